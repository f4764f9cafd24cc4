//! Writes the records that a share group cannot process to its dead-letter topic, in the form of Apache Kafka
//! (KIP-1191).
//!
//! A record is finished only after all in-sync replicas of that topic have its dead letter (rule G4). So
//! after a failure it may have two.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ketcd_base::telemetry::events;
use ketcd_base::types::BrokerId;
use ketcd_base::types::{Offset, task};
use ketcd_base::warn;
use ketcd_client::StrBytes;
use ketcd_client::messages::produce_request::{PartitionProduceData, TopicProduceData};
use ketcd_client::messages::{ProduceRequest, TopicName};
use ketcd_config::DeadLetterTopic;
use ketcd_coordinator::share::dead_letters::DeadLetters;
use ketcd_coordinator::share::partition::{DeadLetter, LockOwner};
use ketcd_log::{AppendOptions, ReadOptions};
use ketcd_metadata::image::TopicImage;
use ketcd_protocol::error::ErrorCode;
use ketcd_protocol::records::batch::split;
use ketcd_replication::{Acks, PartitionError, election};

use super::ShareGroups;
use super::loaded::LeaderPartition;
use crate::admin::topics::TopicSpec;
use crate::errors::ApiError;
use crate::peers::ReplicatedWrite;

/// Most dead letters in one batch.
const LETTERS_MAX: usize = 2_000;
/// How much of the log is read for one batch.
const READ_BYTES: usize = 1 << 20;
/// How long the creation of the topic, or a write to it, may take.
const TIMEOUT_MS: u16 = 5_000;
const TIMEOUT: Duration = Duration::from_millis(TIMEOUT_MS as u64);
const ENABLES_TOPIC: &str = "errors.deadletterqueue.group.enable";

impl ShareGroups {
    /// Writes the first dead letters of a share partition. Returns the pause before the next attempt, if that
    /// has failed.
    pub(super) async fn write_dead_letters(&self, source: &LeaderPartition) -> Option<Duration> {
        let slot = &source.slot;
        let image = self.cx.image();
        let rules = self.delivery_rules(&slot.key.group);
        let mut letters: Vec<_> =
            source.loaded.inspect(|core| core.dead_letters(&rules).take(LETTERS_MAX).collect());

        let topic = if image.has_dead_letters() {
            DeadLetterTopic::of(image.group_config(&slot.key.group))
        } else {
            None
        };
        if let Some(topic) = topic {
            match self.write_batch(source, topic, &letters).await {
                Ok(written) => letters.truncate(written),
                Err(ApiError { message: cause, .. }) => {
                    if let Some(kept_back) = self.lines.admit("dead letters", self.cx.clock.moment()) {
                        let partition = self.share_partition_name(&slot.key);
                        warn!(
                            partition,
                            topic = topic.name,
                            cause,
                            kept_back,
                            "dead letters cannot be written, and wait"
                        );
                    }
                    let cause = format!("{}: {cause}", topic.name);
                    return Some(slot.letter_failures.add(self.cx.clock.moment(), cause));
                }
            }
            events::SHARE_RECORDS_DEAD_LETTERED.add(letters.len() as f64);
        }

        slot.letter_failures.end();
        let step = self.step(&slot.key.group, LockOwner::NONE);
        self.change(source, &step, |core, _| core.finish_dead_letters(&letters, topic.is_some()));
        None
    }

    /// Returns how many of the `letters` it has written.
    async fn write_batch(
        &self,
        source: &LeaderPartition,
        topic: DeadLetterTopic<'_>,
        letters: &[DeadLetter],
    ) -> Result<usize, ApiError> {
        let target = self.usable_topic(topic.name).await?;
        let config = self.cx.topic_config(&self.cx.image(), &target.name);
        if !config.takes_dead_letters {
            let repair = format!("ketcd config set --topic {} {ENABLES_TOPIC}=true", target.name);
            return Err(ApiError::invalid(format!("it does not allow dead letters: run {repair}")));
        }

        let (records, end) = match letters.first() {
            Some(first) if topic.has_copies => read(source, first.offset).await?,
            _ => (Vec::new(), i64::MAX),
        };
        let all = Arc::new(DeadLetters {
            group: Arc::clone(&source.slot.key.group),
            from: source.partition.name().clone(),
            now_ms: self.cx.clock.latest_ms(),
            letters: letters.iter().copied().take_while(|letter| letter.offset < end).collect(),
            records,
        });

        let mut bytes_max = config.max_message_bytes.min(config.segment_bytes) as usize;
        loop {
            // The records may be compressed, or not in memory.
            let all = Arc::clone(&all);
            let built = task::spawn_blocking(move || all.first_batch(bytes_max)).await;
            let (batch, count) = built.map_err(ApiError::invalid)?.map_err(ApiError::invalid)?;
            let size = batch.len();
            match self.produce(&target, source.slot.key.index, batch).await {
                // The topic's compression can make a batch larger.
                Err(error) if error.code == ErrorCode::MessageTooLarge && size <= bytes_max => {
                    bytes_max = size - 1
                }
                written => return written.map(|()| count),
            }
        }
    }

    /// The topic of this name, if the brokers' settings allow it. Creates it if they say so.
    async fn usable_topic(&self, name: &str) -> Result<TopicImage, ApiError> {
        let image = self.cx.image();
        let allowed = self.cx.config.dead_letters(&self.cx.dynamic(&image));
        if !name.starts_with(&allowed.name_prefix) || name.starts_with("__") {
            let prefix = allowed.name_prefix;
            return Err(ApiError::invalid(format!(
                "its name must begin with errors.deadletterqueue.topic.name.prefix, {prefix:?}"
            )));
        }

        if image.topic(name).is_none() && allowed.creates_topics {
            let configs = [(ENABLES_TOPIC, "true"), ("message.timestamp.type", "CreateTime")];
            let configs = BTreeMap::from(configs.map(|(key, value)| (key.to_owned(), value.to_owned())));
            let spec = TopicSpec {
                name: name.to_owned(),
                configs,
                who: "share group".to_owned(),
                is_automatic: true,
                ..TopicSpec::default()
            };
            self.admin.create_topic(spec, false, TIMEOUT).await?;
        }

        let missing = || {
            ApiError::invalid(format!(
                "it does not exist: run ketcd topic create {name} -c {ENABLES_TOPIC}=true"
            ))
        };
        self.cx.image().topic(name).map(|topic| TopicImage::clone(topic)).ok_or_else(missing)
    }

    /// Writes with acks=all, to the partition that belongs to the partition `of` the records.
    async fn produce(&self, topic: &TopicImage, of: i32, batch: Bytes) -> Result<(), ApiError> {
        let index = of.checked_rem(i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX)).unwrap_or(0);
        let leader = topic.partition(index).and_then(|state| election::leader_now(&self.cx.image(), state));
        let leader =
            leader.ok_or_else(|| ApiError::invalid(format!("its partition {index} has no leader")))?;

        if leader == self.cx.id() {
            let acks = Acks {
                all_within: Some(TIMEOUT),
                role_timeout: TIMEOUT,
                lease_over: self.cx.may_be_deposed(),
            };
            let partition = self.cx.replica(topic.name.as_str(), index)?;
            partition.append_as_leader(batch, acks, AppendOptions::default()).await?;
            return Ok(());
        }
        self.produce_at(leader, topic, index, batch).await
    }

    async fn produce_at(
        &self,
        leader: BrokerId,
        topic: &TopicImage,
        index: i32,
        batch: Bytes,
    ) -> Result<(), ApiError> {
        let partition = PartitionProduceData::default().with_index(index).with_records(Some(batch));
        let data = TopicProduceData::default()
            .with_name(TopicName(StrBytes::from_string(topic.name.to_string())))
            .with_topic_id(topic.id.uuid())
            .with_partition_data(vec![partition]);
        let request = ProduceRequest::default().with_acks(-1).with_timeout_ms(TIMEOUT_MS.into());
        let request = ReplicatedWrite { request: request.with_topic_data(vec![data]), timeout: TIMEOUT };

        let response = self.peers.ask_leader(leader, &request).await.ok();
        let reply = response.and_then(|mut response| response.responses.pop()?.partition_responses.pop());
        let reply = reply
            .ok_or_else(|| ApiError::invalid(format!("its leader, broker {leader}, does not respond")))?;
        match ErrorCode::from_code(reply.error_code).unwrap_or(ErrorCode::UnknownServerError) {
            ErrorCode::None => Ok(()),
            code => Err(ApiError::new(code, reply.error_message.as_deref().unwrap_or(code.message()))),
        }
    }
}

/// Reads batches from the offset `from` on. Also returns the offset below which the log has no other records.
async fn read(source: &LeaderPartition, from: i64) -> Result<(Vec<Bytes>, i64), ApiError> {
    let log = source.partition.log();
    let start = source.partition.start_or_zero();
    let Some(from) = Offset::new(from).filter(|from| *from >= start) else {
        return Ok((Vec::new(), start.get()));
    };
    // The high watermark of a new leader may still be below records that were delivered.
    let options =
        ReadOptions { max_bytes: READ_BYTES, min_one_batch: true, end: log.log_end_offset(), cursor: None };
    let read = match source.partition.tier_leader()? {
        Some(tier) if from < log.log_start_offset() => {
            tier.wait(|| tier.read(from, options)).await.map_err(PartitionError::from)?.0
        }
        _ => log.read(from, options).await?,
    };
    let chunks = read.chunks.to_vec();
    let last = chunks.last().and_then(|chunk| split(chunk).map_while(Result::ok).last());
    let end = last.map_or(i64::MAX, |(header, _)| header.next_offset());
    Ok((chunks, end))
}
