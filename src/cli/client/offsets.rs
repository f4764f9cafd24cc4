//! Offsets of partitions: start, end, and by timestamp.

use std::collections::BTreeMap;
use std::time::Duration;

use super::reader::leader;
use super::records::{fetch_request, records, timestamp, version_max};
use crate::cli::prelude::*;
use crate::client::inter_broker::{offsets_of_topic, offsets_request};
use crate::protocol::records::batch::split;
use crate::protocol::records::walk;
use crate::types::Millis;

pub use crate::client::inter_broker::{END, START};

impl Cluster {
    /// The offset of the first record of each partition with the timestamp `at` or a later one. Partitions without such a record or without
    /// a leader are left out.
    pub async fn offsets(
        &mut self,
        topic: &MetadataResponseTopic,
        at: Millis,
    ) -> Outcome<BTreeMap<i32, i64>> {
        let name = name_of(topic);
        let request = |led: Vec<i32>| offsets_request(vec![offsets_of_topic(&name, led.into_iter(), at)]);
        let mut found = BTreeMap::new();
        for response in self.call_leaders(topic, request).await? {
            for one in response.topics.iter().flat_map(|topic| &topic.partitions) {
                let what = format_args!("offsets of {name}-{}", one.partition_index);
                self.check(what, one.error_code, &None)?;
                found.extend((one.offset >= 0).then_some((one.partition_index, one.offset)));
            }
        }
        Ok(found)
    }

    /// The timestamp of the first record from `offset` on; `Some(None)` if only markers of transactions follow, `None` if it cannot be read.
    pub async fn timestamp_at(
        &mut self,
        topic: &MetadataResponseTopic,
        partition: i32,
        mut offset: i64,
    ) -> Option<Option<Millis>> {
        loop {
            // A broker returns the first batch, however large it is.
            let request = fetch_request(topic, [(partition, offset)], 1, Duration::ZERO);
            let requests = vec![(leader(topic, partition).ok()?, request)];
            let response = self.call_brokers(requests, version_max(topic)).await.pop()?.1.ok()?;
            let mut partitions = response.responses.into_iter().flat_map(|topic| topic.partitions);
            let data = partitions.find(|data| data.error_code == 0)?;
            let Some((header, batch)) = split(&data.records.unwrap_or_default()).next().transpose().ok()?
            else {
                return Some(None);
            };
            let section = records(&header, &batch).ok()?;
            let mut all =
                walk(&section, header.record_count).map_while(Result::ok).filter(|_| !header.is_control());
            if let Some(record) =
                all.find(|record| header.base_offset + i64::from(record.offset_delta) >= offset)
            {
                return Some(timestamp(&header, &record)).filter(|ms| *ms >= 0).map(Some);
            }
            offset = Some(header.next_offset()).filter(|next| *next > offset)?;
        }
    }
}
