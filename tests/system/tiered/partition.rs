//! A client of one partition, at ketcd or at Apache Kafka. The value of a record tells the offset at which it
//! was acknowledged.

use std::ops::Range;

use bytes::Bytes;
use harness::client::{self, ConsumedRecord, TOPIC, code, named, now_ms, records_of, text};
use harness::{Broker, REQUEST_TIMEOUT, Wait, eventually};
use ketcd::client::BrokerConn;
use ketcd::client::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use ketcd::client::messages::fetch_response::PartitionData;
use ketcd::client::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use ketcd::client::messages::{DeleteRecordsRequest, FetchRequest, IncrementalAlterConfigsRequest};
use ketcd::protocol::error::ErrorCode;
use ketcd::protocol::messages::list_offsets::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic, ListedOffset,
};

/// The special timestamps of ListOffsets.
pub const END: i64 = -1;
pub const START: i64 = -2;
pub const MAX_TIMESTAMP: i64 = -3;
pub const LOCAL_START: i64 = -4;
pub const LAST_COPIED: i64 = -5;
pub const FIRST_UNCOPIED: i64 = -6;

const TIMEOUT_MS: i32 = REQUEST_TIMEOUT.as_millis() as i32;

/// Two batches with such a value fit into a segment of 1024 bytes.
pub fn value(offset: i64) -> String {
    format!("{offset:<400}")
}

/// The size of so many records of [`Partition::write`], as the value of a setting.
pub fn bytes_of(records: usize) -> String {
    (records * client::batch(&[&value(0)]).len()).to_string()
}

pub struct Partition {
    pub brokers: Vec<String>,
    pub topic: String,
    pub index: i32,
}

impl Partition {
    /// The first partition of `t`, at a broker outside of the test's cluster.
    pub fn at(broker: &Broker) -> Self {
        Self { brokers: vec![broker.bootstrap()], topic: "t".to_owned(), index: 0 }
    }

    /// A new connection to the leader.
    pub async fn leader(&self) -> BrokerConn {
        eventually("the leader is reached", async || {
            client::try_connect(&client::elected(&self.brokers, &self.topic, self.index).await).await
        })
        .await
    }

    /// Produces a batch as soon as the leader has its role, and returns its offset.
    pub async fn append(&self, batch: &Bytes) -> i64 {
        eventually("the leader takes the batch", async || {
            let response =
                client::produce(&mut self.leader().await, &self.topic, self.index, batch.clone()).await;
            match code(response.error_code) {
                ErrorCode::None => Ok(response.base_offset),
                error if error.retriable() => Err(format!("{error:?}")),
                _ => panic!("{response:?}"),
            }
        })
        .await
    }

    /// Writes a batch with one record for each of these offsets, which they must get.
    pub async fn write(&self, offsets: Range<i64>) {
        self.write_at(offsets, |_| now_ms()).await;
    }

    /// [`Partition::write`] with a timestamp for each offset.
    pub async fn write_at(&self, offsets: Range<i64>, timestamp: impl Fn(i64) -> i64) {
        for offset in offsets {
            assert_eq!(self.append(&client::batch_at(&[(timestamp(offset), &value(offset))])).await, offset);
        }
    }

    /// A fetch with a short wait.
    pub fn fetch_request(&self, offset: i64) -> FetchRequest {
        client::fetch_request(&self.topic, vec![client::fetch_partition(self.index, offset)])
            .with_max_wait_ms(100)
    }

    pub async fn send(&self, request: &FetchRequest) -> PartitionData {
        self.leader().await.call_at(request, 12).await.unwrap().responses.remove(0).partitions.remove(0)
    }

    pub async fn fetch(&self, offset: i64) -> PartitionData {
        self.send(&self.fetch_request(offset)).await
    }

    /// Repeats a fetch until it has records. An error that a consumer would not retry fails the test.
    pub async fn until_fetched(&self, request: &FetchRequest) -> PartitionData {
        let offset = request.topics[0].partitions[0].fetch_offset;
        eventually(&format!("offset {offset} is fetched"), async || {
            let fetched = self.send(request).await;
            let error = code(fetched.error_code);
            assert!(error.is_none() || error.retriable(), "{error:?} at offset {offset}");
            let has_records = fetched.records.as_ref().is_some_and(|records| !records.is_empty());
            if has_records { Ok(fetched) } else { Err(format!("{fetched:?}")) }
        })
        .await
    }

    /// The records that a consumer gets for these offsets.
    pub async fn read(&self, offsets: Range<i64>) -> Vec<ConsumedRecord> {
        let mut all = Vec::new();
        let mut next = offsets.start;
        while next < offsets.end {
            let records = records_of(self.until_fetched(&self.fetch_request(next)).await.records.as_ref());
            let last = records.last().unwrap().offset;
            assert!(last >= next, "a fetch at {next} ends at {last}");
            all.extend(records.into_iter().filter(|record| (next..offsets.end).contains(&record.offset)));
            next = last + 1;
        }
        all
    }

    /// Asserts that each of these records is read once, at its offset.
    pub async fn assert_reads(&self, offsets: Range<i64>) {
        let records = self.read(offsets.clone()).await;
        let number = |value: &str| value.split(' ').next().unwrap().parse::<i64>().unwrap();
        let read: Vec<_> = records.iter().map(|record| (record.offset, number(&record.value))).collect();
        assert_eq!(read, offsets.map(|offset| (offset, offset)).collect::<Vec<_>>());
    }

    /// Asserts that the partition has exactly these records.
    pub async fn assert_has(&self, offsets: Range<i64>) {
        self.assert_reads(offsets.clone()).await;
        assert_eq!(self.offset(START).await..self.offset(END).await, offsets);
        if offsets.start > 0 {
            assert_eq!(code(self.fetch(offsets.start - 1).await.error_code), ErrorCode::OffsetOutOfRange);
        }
    }

    /// Fetches until the answer is KAFKA_STORAGE_ERROR. No answer may have records, or make a consumer skip
    /// them.
    pub async fn until_unreadable(&self, offset: i64) {
        let wait = Wait::until(&format!("a fetch at {offset} fails"));
        loop {
            let fetched = self.fetch(offset).await;
            assert_eq!(records_of(fetched.records.as_ref()), []);
            match code(fetched.error_code) {
                ErrorCode::KafkaStorageError => return,
                error => assert!(error.is_none() || error.retriable(), "{error:?} at offset {offset}"),
            }
            wait.again(format!("{fetched:?}")).await;
        }
    }

    /// Sends one ListOffsets request. With a timeout of 0 the broker's setting applies.
    pub async fn list(&self, timestamp: i64, timeout_ms: i32) -> ListedOffset {
        let partitions =
            vec![ListOffsetsPartition { index: self.index, current_leader_epoch: -1, timestamp }];
        let topics = vec![ListOffsetsTopic { name: text(&self.topic), partitions }];
        let request = ListOffsetsRequest { topics, timeout_ms, ..ListOffsetsRequest::default() };
        self.leader().await.call_at(&request, 11).await.unwrap().topics[0].partitions[0]
    }

    /// The first answer to ListOffsets without an error.
    pub async fn listed(&self, timestamp: i64) -> ListedOffset {
        eventually(&format!("ListOffsets {timestamp} is answered"), async || {
            let listed = self.list(timestamp, TIMEOUT_MS).await;
            if listed.error.is_none() { Ok(listed) } else { Err(format!("{listed:?}")) }
        })
        .await
    }

    pub async fn offset(&self, timestamp: i64) -> i64 {
        self.listed(timestamp).await.offset
    }

    pub async fn until_offset(&self, timestamp: i64, wanted: i64) {
        eventually(&format!("ListOffsets {timestamp} gives {wanted}"), async || {
            let offset = self.offset(timestamp).await;
            (offset == wanted).then_some(()).ok_or(offset)
        })
        .await;
    }

    pub async fn until_local_start(&self, wanted: i64) {
        self.until_offset(LOCAL_START, wanted).await;
    }

    /// Sends one DeleteRecords request, and returns the new start.
    pub async fn try_trim(&self, before: i64, timeout_ms: i32) -> Result<i64, ErrorCode> {
        let partition =
            DeleteRecordsPartition::default().with_partition_index(self.index).with_offset(before);
        let topic =
            DeleteRecordsTopic::default().with_name(named(&self.topic)).with_partitions(vec![partition]);
        let request = DeleteRecordsRequest::default().with_topics(vec![topic]).with_timeout_ms(timeout_ms);
        let result =
            self.leader().await.call_at(&request, 2).await.unwrap().topics.remove(0).partitions.remove(0);
        if result.error_code == 0 { Ok(result.low_watermark) } else { Err(code(result.error_code)) }
    }

    pub async fn trim(&self, before: i64) -> Result<i64, ErrorCode> {
        self.try_trim(before, TIMEOUT_MS).await
    }

    /// Changes settings of the topic in one request to the leader.
    pub async fn try_configure(&self, settings: &[(&str, &str)]) -> ErrorCode {
        let set = |(key, value): &(&str, &str)| {
            AlterableConfig::default().with_name(text(key)).with_value(Some(text(value)))
        };
        let resource = AlterConfigsResource::default()
            .with_resource_type(TOPIC)
            .with_resource_name(text(&self.topic))
            .with_configs(settings.iter().map(set).collect());
        let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
        code(self.leader().await.call(&request).await.unwrap().responses[0].error_code)
    }

    pub async fn configure(&self, settings: &[(&str, &str)]) {
        assert_eq!(self.try_configure(settings).await, ErrorCode::None, "{settings:?}");
    }

    /// Turns tiering off, which deletes the records that only the bucket has.
    pub async fn disable_tiering(&self) {
        self.configure(&[("remote.storage.enable", "false"), ("remote.log.delete.on.disable", "true")]).await;
    }
}
