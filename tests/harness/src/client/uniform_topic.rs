//! Fills and reads all partitions of a topic alike, quickly also without optimisation.

use bytes::Bytes;
use ketcd::client::messages::produce_request::PartitionProduceData;
use ketcd::client::messages::{FetchRequest, ProduceRequest};
use ketcd::protocol::records::{BatchBuilder, NewRecord};

use super::{connect, fetch_partition, fetch_request, now_ms, produce_request, try_connect};
use crate::eventually;

/// Timestamps begin so long ago, and thus stay in the past.
const AGE_MS: i64 = 3_600_000;
/// Apache Kafka answers later versions also before it leads a partition.
const LEADER_ONLY_FETCH_VERSION: i16 = 10;

/// A topic whose partitions have one leader and the same batches. Each batch has one record, the same size,
/// and a later time than the last.
pub struct UniformTopic {
    pub leader: String,
    pub name: String,
    pub partitions: i32,
    /// The offset after the last batch that was sent.
    pub end: i64,
    value: Vec<u8>,
    first_timestamp: i64,
}

impl UniformTopic {
    /// The last version of Produce and Fetch that identifies topics by name.
    pub const VERSION: i16 = 12;

    /// Waits until the leader serves this topic, which must be empty.
    pub async fn open(leader: &str, name: &str, partitions: i32, value_bytes: usize) -> Self {
        let topic = Self {
            leader: leader.to_owned(),
            name: name.to_owned(),
            partitions,
            end: 0,
            value: vec![b'x'; value_bytes],
            first_timestamp: now_ms() - AGE_MS,
        };
        topic.until_served().await;
        topic
    }

    pub const fn timestamp_of(&self, offset: i64) -> i64 {
        self.first_timestamp + offset
    }

    fn next_batch(&self) -> Bytes {
        let timestamp = self.timestamp_of(self.end);
        let mut builder = BatchBuilder::new();
        builder
            .push(NewRecord { timestamp, key: None, value: Some(&self.value), headers: &[] })
            .expect("it fits");
        builder.build()
    }

    /// A request with the next batch of each partition and acks=all, which the caller must send.
    pub fn next_produce(&mut self) -> ProduceRequest {
        let batch = self.next_batch();
        self.end += 1;

        let data =
            |index| PartitionProduceData::default().with_index(index).with_records(Some(batch.clone()));
        let mut request = produce_request(&self.name, 0, -1, None);
        request.topic_data[0].partition_data = (0..self.partitions).map(data).collect();
        request
    }

    /// Appends the given number of batches to each partition.
    pub async fn append(&mut self, batches: usize) {
        let mut peer = connect(&self.leader).await;
        for _ in 0..batches {
            let response = peer.call_at(&self.next_produce(), Self::VERSION).await.expect("an answer");
            for partition in &response.responses[0].partition_responses {
                assert_eq!(partition.error_code, 0, "{partition:?}");
            }
        }
    }

    /// Appends at least `bytes` to each partition.
    pub async fn append_bytes(&mut self, bytes: usize) {
        self.append(bytes.div_ceil(self.next_batch().len())).await;
    }

    /// A request for all partitions from `offset` on.
    pub fn fetch_at(&self, offset: i64) -> FetchRequest {
        fetch_request(&self.name, (0..self.partitions).map(|index| fetch_partition(index, offset)).collect())
    }

    /// Reads each partition from `offset` to its end.
    pub async fn read_from(&self, offset: i64) {
        let batch_bytes = self.next_batch().len();
        let mut peer = connect(&self.leader).await;
        let mut request = self.fetch_at(offset).with_max_wait_ms(500);

        while !request.topics[0].partitions.is_empty() {
            let response = peer.call_at(&request, Self::VERSION).await.expect("an answer");
            let unfinished = &mut request.topics[0].partitions;
            for (asked, fetched) in unfinished.iter_mut().zip(&response.responses[0].partitions) {
                assert_eq!(fetched.partition_index, asked.partition);
                assert_eq!(fetched.error_code, 0);
                assert_eq!(fetched.high_watermark, self.end);
                asked.fetch_offset += (fetched.records.as_ref().map_or(0, Bytes::len) / batch_bytes) as i64;
            }
            unfinished.retain(|asked| asked.fetch_offset < self.end);
        }
    }

    /// Whether each partition serves a consumer at its end, which reads no record. The error says why not.
    pub async fn check_served(&self) -> Result<(), String> {
        let mut peer = try_connect(&self.leader).await.map_err(|error| error.to_string())?;
        let response = peer.call_at(&self.fetch_at(self.end), LEADER_ONLY_FETCH_VERSION).await;
        let response = response.map_err(|error| error.to_string())?;

        let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
        let served = partitions.filter(|one| one.error_code == 0 && one.high_watermark == self.end).count();
        if served < self.partitions as usize {
            return Err(format!("{served} of {} partitions of {} are served", self.partitions, self.name));
        }
        Ok(())
    }

    pub async fn until_served(&self) {
        eventually("all partitions are served", async || self.check_served().await).await;
    }
}
