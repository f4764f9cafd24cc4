//! Writes the records of one topic to another: the work of `ketcd topic copy`.

use std::collections::BTreeMap;

use futures_util::future::LocalBoxFuture;
use ketcd_operations::client::range::Times;
use ketcd_operations::prelude::*;

use super::input::Line;
use super::sender::Written;
use super::{Producer, Sent};
use crate::format::RecordView;
use crate::reading::{Sink, TopicReader};

/// A copy of a range of offsets in each partition of a topic.
pub struct TopicCopy<'a> {
    reader: TopicReader<Target<'a>>,
    /// The offsets in the source before which the target has acknowledged every record.
    acknowledged: BTreeMap<i32, i64>,
}

struct Target<'a> {
    producer: Producer<'a>,
    /// Why a record was not taken. The copy ends exactly before that record.
    refusal: Option<Error>,
    /// Why the target has not acknowledged some of the records that were taken.
    failure: Option<Error>,
}

impl Sink for Target<'_> {
    const RESPONSE_BYTES: i32 = 16 << 20;

    fn is_full(&self) -> bool {
        self.has_refused()
    }

    fn has_refused(&self) -> bool {
        self.refusal.is_some() || self.failure.is_some()
    }

    async fn take(&mut self, record: RecordView<'_>) -> Outcome {
        let line = Line {
            key: record.key.map(|key| key.0.to_vec()),
            value: record.value.map(|value| value.0.to_vec()),
            headers: record
                .headers
                .iter()
                .map(|it| (it.key.0.to_vec(), it.value.map(|it| it.0.to_vec())))
                .collect(),
            timestamp: record.timestamp,
            partition: Some(record.partition),
            ..Line::default()
        };
        let place = || format!("{}-{} at offset {}", record.topic, record.partition, record.offset);
        match self.producer.check_age(&line) {
            Ok(()) => {
                self.failure = self.producer.add(0, Ok(line)).await.err().map(|error| error.at(place()))
            }
            Err(error) => self.refusal = Some(error.at(place())),
        }
        Ok(())
    }
}

impl<'a> TopicCopy<'a> {
    /// Prepares a copy of the records of `times` that lie between `next` and `ends` in the partitions of
    /// `source`. A record keeps its partition if both topics have equally many.
    pub fn new(
        source: MetadataResponseTopic,
        next: BTreeMap<i32, i64>,
        ends: BTreeMap<i32, i64>,
        times: Times,
        mut producer: Producer<'a>,
    ) -> Self {
        producer.keeps_partitions =
            usize::try_from(producer.sender.partition_count()) == Ok(source.partitions.len());
        let target = Target { producer, refusal: None, failure: None };
        let reader = TopicReader::new(source, next.clone(), Some(ends), target).within(times);
        Self { reader, acknowledged: next }
    }

    pub fn is_done(&self) -> bool {
        self.reader.is_done()
    }

    pub const fn keeps_partitions(&self) -> bool {
        self.reader.sink.producer.keeps_partitions
    }

    /// Returns the offsets in the source before which the target has acknowledged every record.
    pub const fn acknowledged(&self) -> &BTreeMap<i32, i64> {
        &self.acknowledged
    }

    pub fn written(&self) -> Vec<Written> {
        self.reader.sink.producer.sender.written()
    }

    pub const fn sent(&self) -> Sent {
        let producer = &self.reader.sink.producer;
        Sent { records: producer.records, bytes: producer.added_bytes, input_bytes: 0 }
    }

    /// Fetches once from each leader of the `source`, and waits until the target has acknowledged those
    /// records. The copy cannot go on after an error.
    pub fn round<'r>(&'r mut self, source: &'r mut Cluster) -> LocalBoxFuture<'r, Outcome> {
        Box::pin(async move {
            let read = retry_with_failover(source.timeout, async || self.reader.round(source).await).await;
            let target = &mut self.reader.sink;
            if let Some(failure) = &target.failure {
                return Err(failure.clone());
            }

            let topic = &target.producer.settings.topic;
            target.producer.send().await.map_err(|error| error.at(format!("topic {topic:?}")))?;
            let refusal = target.refusal.clone();
            self.acknowledged.clone_from(&self.reader.next);
            read.and(refusal.map_or(Ok(()), Err))
        })
    }
}
