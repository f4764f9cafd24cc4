//! The topic that is copied: JSON events in lz4 batches, as an idempotent producer writes them.

use std::fmt;

use bytes::Bytes;
use harness::client::{
    UniformTopic, connect, create_topic, fetch_partition, fetch_request, named, now_ms, produce_request,
    records_of,
};
use harness::measure::short;
use harness::{Broker, Random};
use ketcd::client::BrokerConn;
use ketcd::client::messages::ListOffsetsRequest;
use ketcd::client::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use ketcd::client::messages::produce_request::PartitionProduceData;
use ketcd::protocol::records::compression::Codec;
use ketcd::protocol::records::{BatchBuilder, NewRecord};

const RECORDS_PER_BATCH: i64 = 100;
/// With these fields an event has about 500 bytes, like the events of `benches/peers/application`.
const FIELDS: usize = 16;
/// `ketcd mirror run` computes the checksum again only for a batch that has a producer id.
const PRODUCER_ID: i64 = 1;
/// The timestamp with which ListOffsets asks for the end of a partition.
const LATEST: i64 = -1;
const LIST_OFFSETS_VERSION: i16 = 7;

/// A topic of the source. All its partitions have the same batches, but no partition repeats a record.
pub struct Backlog<'a> {
    pub source: &'a Broker,
    pub topic: &'static str,
    partitions: i32,
    /// The end offset of each partition.
    end: i64,
    last_value: String,
    stored_bytes: usize,
    uncompressed_bytes: usize,
    random: Random,
}

impl<'a> Backlog<'a> {
    /// Creates the topic, without records.
    pub async fn create(source: &'a Broker, topic: &'static str, partitions: i32) -> Self {
        create_topic(&source.bootstrap(), topic, partitions, &[]).await;
        UniformTopic::open(&source.bootstrap(), topic, partitions, 0).await;

        Self {
            source,
            topic,
            partitions,
            end: 0,
            last_value: String::new(),
            stored_bytes: 0,
            uncompressed_bytes: 0,
            random: Random::new(1),
        }
    }

    /// The size of the source's log.
    pub fn gb(&self) -> f64 {
        self.stored_bytes as f64 / 1e9
    }

    pub fn records(&self) -> i64 {
        self.end * i64::from(self.partitions)
    }

    /// Appends to all partitions until the source stores at least `gb`.
    pub async fn grow_to(&mut self, gb: f64) {
        let mut peer = self.source.peer().await;
        while self.gb() < gb {
            let batch = self.next_batch();
            let data =
                |index| PartitionProduceData::default().with_index(index).with_records(Some(batch.clone()));
            let mut request = produce_request(self.topic, 0, -1, None);
            request.topic_data[0].partition_data = (0..self.partitions).map(data).collect();

            let response = peer.call_at(&request, UniformTopic::VERSION).await.expect("an answer");
            for partition in &response.responses[0].partition_responses {
                assert_eq!(partition.error_code, 0, "{partition:?}");
            }
        }
    }

    /// Builds the next batch, and counts it as appended to every partition.
    fn next_batch(&mut self) -> Bytes {
        let mut builder =
            BatchBuilder::new().codec(Codec::Lz4, None).producer(PRODUCER_ID, 0, self.end as i32);
        for _ in 0..RECORDS_PER_BATCH {
            let key = format!("customer-{}", self.random.below(1_000_000));
            self.last_value = event(&mut self.random);
            let record = NewRecord {
                timestamp: now_ms(),
                key: Some(key.as_bytes()),
                value: Some(self.last_value.as_bytes()),
                headers: &[],
            };
            builder.push(record).expect("it fits");
        }

        self.end += RECORDS_PER_BATCH;
        self.uncompressed_bytes += builder.size_bytes() * self.partitions as usize;
        let batch = builder.build();
        self.stored_bytes += batch.len() * self.partitions as usize;
        batch
    }

    /// The number of records in a broker's copy of the topic. A partition that it lacks has none.
    pub async fn records_at(&self, peer: &mut BrokerConn) -> i64 {
        let asked =
            |index| ListOffsetsPartition::default().with_partition_index(index).with_timestamp(LATEST);
        let topic = ListOffsetsTopic::default()
            .with_name(named(self.topic))
            .with_partitions((0..self.partitions).map(asked).collect());
        let request = ListOffsetsRequest::default().with_replica_id((-1).into()).with_topics(vec![topic]);

        let response = peer.call_at(&request, LIST_OFFSETS_VERSION).await.expect("an answer");
        let partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
        partitions.filter(|partition| partition.error_code == 0).map(|partition| partition.offset).sum()
    }

    /// Fails unless each partition of `target` ends at the source's offset, and with the source's record.
    pub async fn assert_copied_to(&self, target: &Broker) {
        let mut peer = connect(&target.bootstrap()).await;
        for partition in 0..self.partitions {
            let request = fetch_request(self.topic, vec![fetch_partition(partition, self.end - 1)]);
            let response = peer.call_at(&request, UniformTopic::VERSION).await.expect("an answer");
            let fetched = &response.responses[0].partitions[0];
            assert_eq!(fetched.high_watermark, self.end, "the end of partition {partition}");

            let last = records_of(fetched.records.as_ref()).pop().expect("a record");
            assert_eq!(last.value, self.last_value, "the last record of partition {partition}");
        }
    }
}

impl fmt::Display for Backlog<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            formatter,
            "The backlog has {} records in {} partitions: {} GB stored, {} GB uncompressed.",
            self.records(),
            self.partitions,
            short(self.gb()),
            short(self.uncompressed_bytes as f64 / 1e9)
        )
    }
}

/// A JSON object whose names repeat and whose values are random.
fn event(random: &mut Random) -> String {
    let field = |number| format!(r#""field_{number}": "value {}""#, random.below(1_000_000_000));
    format!("{{{}}}", (0..FIELDS).map(field).collect::<Vec<_>>().join(", "))
}
