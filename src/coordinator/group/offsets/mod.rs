//! Committed offsets of the groups of a shard.
//!
//! Live requests and replay use the same changes: [`Offsets::replay`] and [`Offsets::replay_marker`]. The
//! groups check who may commit; this module limits size and retention and answers fetches.

pub mod backup;
mod copies;
mod names;
mod pending;
mod table;
#[cfg(test)]
mod tests;

use ketcd_base::types::mutation::{Mutation, mutated};
use ketcd_base::types::{Millis, Producer, ProducerId, TopicId};
use ketcd_metadata::image::ClusterImage;
use ketcd_metadata::restore::held;
use ketcd_metadata::restored_offsets::SavedOffset;
use ketcd_protocol::error::ErrorCode;
use ketcd_protocol::records::marker::EndMarker;

use self::pending::{GroupPartition, Pending};
pub use self::table::OffsetKey;
use self::table::Table;
use super::command::{
    CommitTopic, EndTransaction, FetchedOffset, FetchedOffsets, MarkerRefusal, Name, OffsetCommit,
    OffsetDelete, OffsetFetch, OffsetFetchTopic, PartitionError, PartitionErrors,
};
use super::context::{Context, TransactionPart};
use super::records::{OffsetCommitValue, Record};

/// When the offsets of a group start to expire, for topics without subscribers (KIP-211; Kafka's
/// `OffsetExpirationCondition`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OffsetExpiration {
    /// They do not expire: the group is in use, or the topics of its members are unknown.
    InUse,
    SinceCommit,
    /// Each from this time (wall clock), when the group became empty, or from its own commit if that is
    /// later. (Kafka uses only the time for classic groups, and only the commits for consumer groups.)
    Since(Millis),
}

/// The retention time of the broker applies (OffsetCommit v2-4).
const RETENTION_OF_BROKER: Millis = -1;

/// Maximum number of tombstones that a cleanup writes in one step. The next step continues the cleanup.
pub const STEP_TOMBSTONES_MAX: usize = 10_000;

/// Committed offsets: group -> topic -> partition.
#[derive(Debug, Default)]
pub struct Offsets {
    table: Table,
    pending: Pending,
}

impl Offsets {
    /// Applies a record of the log. With `transaction`, an offset only counts once this producer's
    /// transaction is committed.
    pub fn replay(
        &mut self,
        group: &Name,
        topic: &Name,
        partition: i32,
        value: Option<OffsetCommitValue>,
        transaction: Option<Producer>,
    ) {
        match (value, transaction) {
            (Some(value), Some(producer)) => {
                self.pending.put(producer, (group.clone(), topic.clone(), partition), value);
            }
            (Some(value), None) => {
                self.pending.remove(group, topic, partition);
                self.table.put(group, topic, partition, value);
            }
            (None, _) => {
                self.pending.remove(group, topic, partition);
                self.table.remove(group, topic, partition);
            }
        }
    }

    /// Applies the marker of a transaction.
    pub fn replay_marker(&mut self, producer: ProducerId, marker: EndMarker) {
        for ((group, topic, partition), value) in self.pending.end(producer, marker) {
            self.table.put(&group, &topic, partition, value);
        }
    }

    /// The groups that have offsets, committed or pending. A group may be repeated.
    pub fn groups(&self) -> Vec<Name> {
        let pending = self.pending.newest().map(|((group, ..), _)| group);
        self.table.groups().chain(pending).cloned().collect()
    }

    /// Whether `group` has offsets, committed or pending.
    pub fn has_group(&self, group: &Name) -> bool {
        self.table.has_group(group) || self.pending.of_group(group).next().is_some()
    }

    /// Writes the allowed offsets. The others get OFFSET_METADATA_TOO_LARGE or the error that `check` returns
    /// for the partition.
    pub fn commit(
        &mut self,
        context: &mut Context<'_>,
        request: &OffsetCommit,
        check: impl Fn(&CommitTopic, i32) -> ErrorCode,
    ) -> PartitionErrors {
        let response = self.write_all(context, request, None, check);
        for topic in &request.topics {
            self.table.saw_id_of(&topic.name, topic.id);
        }
        response
    }

    /// Returns `None` if the producer's transaction is known to be ongoing, else the number of the
    /// verification that is needed.
    ///
    /// Errors: INVALID_PRODUCER_EPOCH if a newer epoch of the producer has an open transaction.
    pub fn verify(
        &mut self,
        producer: Producer,
        verification: Option<u64>,
    ) -> Result<Option<u64>, ErrorCode> {
        self.pending.verify(producer, verification)
    }

    /// Writes the offsets as a part of the producer's transaction, which must be verified. The step must have
    /// no other records. Offsets with too much metadata get OFFSET_METADATA_TOO_LARGE.
    pub fn commit_in_transaction(
        &mut self,
        context: &mut Context<'_>,
        request: &OffsetCommit,
        producer: Producer,
    ) -> PartitionErrors {
        context.result.transaction = Some(TransactionPart::Records(producer));
        self.write_all(context, request, Some(producer), |_, _| ErrorCode::None)
    }

    /// Writes the marker of a transaction, unless it is a repetition.
    ///
    /// Errors: the marker does not belong to the open transaction, or its coordinator was replaced.
    pub fn end_transaction(
        &mut self,
        context: &mut Context<'_>,
        request: &EndTransaction,
    ) -> Result<(), MarkerRefusal> {
        let EndTransaction { producer, marker, has_new_epoch, may_end } = *request;
        let is_needed =
            self.pending.check_marker(producer, marker, has_new_epoch).map_err(MarkerRefusal::Code)?;
        if let Some(open) = self.pending.open_transaction(producer.id, context.load_id)
            && !open.admits(may_end)
        {
            return Err(MarkerRefusal::OtherTransaction(open));
        }

        if is_needed {
            context.result.transaction = Some(TransactionPart::Marker(producer, marker));
        }
        // This applies even if no marker is written: a verification that began earlier is no longer valid.
        let commits = marker.commits && !mutated(Mutation::T8NotApplied);
        self.replay_marker(producer.id, EndMarker { commits, ..marker });
        Ok(())
    }

    fn write_all(
        &mut self,
        context: &mut Context<'_>,
        request: &OffsetCommit,
        transaction: Option<Producer>,
        check: impl Fn(&CommitTopic, i32) -> ErrorCode,
    ) -> PartitionErrors {
        let commit_timestamp = context.now.wall_ms;
        let expire_timestamp = match request.retention_ms {
            RETENTION_OF_BROKER => -1,
            kept_ms => commit_timestamp.saturating_add(kept_ms).max(0),
        };
        let metadata_max = context.settings.offset_metadata_max_bytes;
        let mut responses = Vec::with_capacity(request.topics.len());
        for topic in &request.topics {
            let is_of_mirror = context.image.mirror(topic.id).is_some();
            let mut errors = Vec::with_capacity(topic.partitions.len());
            for partition in &topic.partitions {
                let metadata = partition.metadata.clone().unwrap_or_default();
                let error = if is_longer(&metadata, metadata_max) {
                    ErrorCode::OffsetMetadataTooLarge
                } else if partition.is_copy()
                    && !self.accepts_copy(context.image, &request.group, topic, partition)
                {
                    ErrorCode::PolicyViolation
                } else {
                    check(topic, partition.index)
                };
                errors.push(PartitionError { index: partition.index, error });
                if error != ErrorCode::None {
                    continue;
                }
                let value = OffsetCommitValue {
                    offset: partition.offset,
                    leader_epoch: partition.leader_epoch,
                    metadata,
                    commit_timestamp,
                    expire_timestamp,
                    topic_id: topic.id,
                    origin: copies::origin_of(partition, is_of_mirror),
                };
                let group = request.group.clone();
                let topic = topic.name.clone();
                let partition = partition.index;
                self.replay(&group, &topic, partition, Some(value.clone()), transaction);
                context.write(Record::OffsetCommit { group, topic, partition, value: Some(value) });
            }
            responses.push((topic.name.clone(), errors));
        }
        responses
    }

    /// Returns the offset that a group has committed for a partition.
    pub fn committed(&self, group: &str, topic: &str, partition: i32) -> Option<i64> {
        self.table.get(group, topic, partition).map(|entry| entry.offset)
    }

    /// Returns the topic and the partition of each offset of a group, and since when that offset has been the
    /// same.
    pub fn unchanged_since(&self, group: &str) -> impl Iterator<Item = (&Name, i32, Millis)> {
        self.table.of_group(group).map(|(key, topic, entry)| (topic, key.partition, entry.unchanged_since()))
    }

    /// The committed offsets; -1 if there is none, also if a deleted topic had the name. With
    /// [`OffsetFetch::require_stable`], UNSTABLE_OFFSET_COMMIT for those that an open transaction may change.
    pub fn fetch(&self, image: &ClusterImage, request: &OffsetFetch) -> Vec<FetchedOffsets> {
        let Some(requested) = &request.topics else { return self.fetch_all(image, request) };
        let fetched = |topic: &OffsetFetchTopic| {
            let partitions = topic.partitions.iter().map(|index| {
                let entry = self.table.get(&request.group, &topic.name, *index);
                let entry = entry.filter(|entry| is_same(entry.topic_id, topic.id));
                self.fetch_one(request, &topic.name, topic.id, *index, entry)
            });
            FetchedOffsets { name: topic.name.clone(), id: topic.id, partitions: partitions.collect() }
        };
        requested.iter().map(fetched).collect()
    }

    fn fetch_all(&self, image: &ClusterImage, request: &OffsetFetch) -> Vec<FetchedOffsets> {
        let mut topics: Vec<FetchedOffsets> = Vec::new();
        let all = self.table.of_group(&request.group);
        for (key, name, entry) in all.filter(|(_, name, entry)| !is_gone(image, name, entry.topic_id)) {
            let one = self.fetch_one(request, name, entry.topic_id, key.partition, Some(entry));
            match topics.last_mut() {
                Some(last) if last.name == *name => last.partitions.push(one),
                _ => {
                    let id = image.topic_names.get(&**name).copied().unwrap_or_default();
                    topics.push(FetchedOffsets { name: name.clone(), id, partitions: vec![one] });
                }
            }
        }
        topics
    }

    fn fetch_one(
        &self,
        request: &OffsetFetch,
        topic: &Name,
        id: TopicId,
        index: i32,
        entry: Option<&table::StoredOffset>,
    ) -> FetchedOffset {
        let may_change = || self.pending.topic_ids(&request.group, topic, index).any(|it| is_same(it, id));
        if request.require_stable && may_change() {
            let error = ErrorCode::UnstableOffsetCommit;
            return FetchedOffset { index, error, ..FetchedOffset::default() };
        }
        let Some(entry) = entry else { return FetchedOffset { index, ..FetchedOffset::default() } };
        let table::StoredOffset { offset, leader_epoch, .. } = *entry;
        FetchedOffset { index, offset, leader_epoch, metadata: entry.metadata(), ..FetchedOffset::default() }
    }

    /// Deletes offsets of topics without subscribers; returns GROUP_SUBSCRIBED_TO_TOPIC for topics that the
    /// group `reads`.
    pub fn delete(
        &mut self,
        context: &mut Context<'_>,
        request: &OffsetDelete,
        reads: impl Fn(&str) -> bool,
    ) -> PartitionErrors {
        let mut responses = Vec::with_capacity(request.topics.len());
        for (topic, partitions) in &request.topics {
            let error = if reads(topic) { ErrorCode::GroupSubscribedToTopic } else { ErrorCode::None };
            if error == ErrorCode::None {
                for partition in partitions {
                    let committed = self.table.get(&request.group, topic, *partition).is_some();
                    if committed || self.pending.contains(&request.group, topic, *partition) {
                        self.delete_one(context, &request.group, topic, *partition);
                    }
                }
            }
            let errors = partitions.iter().map(|index| PartitionError { index: *index, error });
            responses.push((topic.clone(), errors.collect()));
        }
        responses
    }

    /// Deletes all offsets of a group, including the pending offsets of open transactions.
    pub fn delete_group(&mut self, context: &mut Context<'_>, group: &Name) {
        let all: Vec<_> =
            self.table.of_group(group).map(|(key, topic, _)| (topic.clone(), key.partition)).collect();
        for (topic, partition) in all {
            self.delete_one(context, group, &topic, partition);
        }
        // Deletes the pending offsets of partitions without a committed offset.
        let pending: Vec<GroupPartition> = self.pending.of_group(group).cloned().collect();
        for (group, topic, partition) in pending {
            self.delete_one(context, &group, &topic, partition);
        }
    }

    /// Deletes expired offsets of `group` for topics that no member `reads`. An offset with its own expire
    /// timestamp (retention of OffsetCommit v2-4) expires then. One that an open transaction may change is
    /// kept. Returns whether none are left. Stops at [`STEP_TOMBSTONES_MAX`] records.
    pub fn expire(
        &mut self,
        context: &mut Context<'_>,
        group: &Name,
        offset_expiration: OffsetExpiration,
        reads: impl Fn(&str) -> bool,
    ) -> bool {
        let now = context.now.earliest_ms();
        let retention_ms = context.settings.offsets_retention_ms;
        if offset_expiration != OffsetExpiration::InUse {
            let mut topic_read: Option<(&Name, bool)> = None;
            let mut due = Vec::new();
            let records_left = STEP_TOMBSTONES_MAX.saturating_sub(context.result.records.len());
            for (key, topic, entry) in self.table.of_group(group) {
                let is_read = match topic_read {
                    Some((last, is_read)) if last == topic => is_read,
                    _ => topic_read.insert((topic, reads(topic))).1,
                };
                let is_due = match (entry.expire_timestamp(), offset_expiration) {
                    (Some(at_ms), _) => now >= at_ms,
                    (None, OffsetExpiration::Since(empty_since)) => {
                        now.saturating_sub(empty_since.max(entry.commit_timestamp)) >= retention_ms
                    }
                    (None, _) => now.saturating_sub(entry.commit_timestamp) >= retention_ms,
                };
                let is_kept = is_read || self.pending.contains(group, topic, key.partition);
                if is_due && !is_kept && due.len() < records_left {
                    due.push((topic.clone(), key.partition));
                }
            }
            for (topic, partition) in due {
                self.delete_one(context, group, &topic, partition);
            }
        }
        !self.has_group(group)
    }

    /// Deletes offsets of topics that are being deleted, and of topics that were recreated under the same
    /// name. Keeps offsets of topics that are only missing in the image or can come back. Costs one lookup in
    /// the image per topic with offsets. Returns whether [`STEP_TOMBSTONES_MAX`] left some for the next step.
    pub fn forget_deleted_topics(&mut self, context: &mut Context<'_>) -> bool {
        if self.forget_pending_of_deleted_topics(context) {
            return true;
        }
        let image = context.image;
        let suspects: Vec<Name> = self
            .table
            .topics()
            .filter(|(name, topic)| topic.had_other_id || is_gone(image, name, topic.id))
            .map(|(name, _)| name.clone())
            .collect();
        for topic in suspects {
            let Some(last_id) = self.table.id_of(&topic) else { continue };
            let gone = |id| is_gone(image, &topic, if id == TopicId::ZERO { last_id } else { id });
            let records_left = STEP_TOMBSTONES_MAX.saturating_sub(context.result.records.len());
            let stale = self.table.of_topic(&topic).filter(|(_, _, entry)| gone(entry.topic_id));
            // A tombstone would also delete a pending offset, which belongs to the present topic. And a
            // deleted topic may come back, as may one that has vanished in a restore.
            let mut are_kept = false;
            let stale = stale.filter(|(key, group, entry)| {
                let is_kept = self.pending.contains(group, &topic, key.partition)
                    || image.undo(entry.topic_id).is_some()
                    || held::has_vanished(image, &topic);
                are_kept |= is_kept;
                !is_kept
            });
            let stale: Vec<_> =
                stale.map(|(key, group, _)| (group.clone(), key.partition)).take(records_left + 1).collect();
            for (group, partition) in stale.iter().take(records_left) {
                self.follow_renamed_topic(context, group, &topic, *partition);
                self.delete_one(context, group, &topic, *partition);
            }
            if stale.len() > records_left {
                return true;
            }
            if !are_kept {
                self.table.settled(&topic);
            }
        }
        false
    }

    /// Copies an offset whose topic has come back under another name, unless the group has committed there
    /// already.
    fn follow_renamed_topic(
        &mut self,
        context: &mut Context<'_>,
        group: &Name,
        before: &Name,
        partition: i32,
    ) {
        let stored = |topic: &str| self.table.get(group, topic, partition);
        let Some(entry) = stored(before) else { return };
        let Some(now) = context.image.topic_by_id(entry.topic_id) else { return };
        let is_newer = stored(now.name.as_str()).is_some_and(|there| there.topic_id == now.id);
        if !is_newer && !self.pending.contains(group, &now.name.as_str().into(), partition) {
            let topic = Name::from(now.name.as_str());
            let value = Some(entry.value());
            self.replay(group, &topic, partition, value.clone(), None);
            context.write(Record::OffsetCommit { group: group.clone(), topic, partition, value });
        }
    }

    /// Deletes the pending offsets of open transactions whose topics are being deleted or were recreated.
    /// Returns whether [`STEP_TOMBSTONES_MAX`] left some offsets for the next step.
    fn forget_pending_of_deleted_topics(&mut self, context: &mut Context<'_>) -> bool {
        let records_left = STEP_TOMBSTONES_MAX.saturating_sub(context.result.records.len());
        let pending = self.pending.newest();
        let gone = pending.filter(|((_, topic, _), value)| is_gone(context.image, topic, value.topic_id));
        let gone: Vec<GroupPartition> = gone.map(|(key, _)| key.clone()).take(records_left + 1).collect();
        for (group, topic, partition) in gone.iter().take(records_left) {
            self.delete_one(context, group, topic, *partition);
        }
        gone.len() > records_left
    }

    /// Returns every committed offset as (group, topic, partition, offset). Offsets of deleted topics are
    /// skipped.
    pub fn iter(&self, image: &ClusterImage) -> impl Iterator<Item = (&Name, &Name, i32, i64)> {
        let present = self.table.iter().filter(|(_, topic, _, entry)| !is_gone(image, topic, entry.topic_id));
        present.map(|(group, topic, partition, entry)| (group, topic, partition, entry.offset))
    }

    /// Calls `visit` with the group, topic, partition, offset and commit time of at most `count` committed
    /// offsets after the key `last`. Offsets of deleted topics are skipped. Returns the key for the next
    /// call, or `None` if no offset was left.
    pub fn visit_after(
        &self,
        last: Option<OffsetKey>,
        count: usize,
        image: &ClusterImage,
        mut visit: impl FnMut(&Name, &Name, i32, i64, Millis),
    ) -> Option<OffsetKey> {
        let mut visited = None;
        for (key, group, topic, entry) in self.table.after(last).take(count) {
            if !is_gone(image, topic, entry.topic_id) {
                visit(group, topic, key.partition, entry.offset, entry.commit_timestamp);
            }
            visited = Some(key);
        }
        visited
    }

    /// Every committed offset, for a backup.
    pub fn saved(&self, image: &ClusterImage) -> Vec<SavedOffset> {
        let saved = self.table.iter().map(|(group, topic, partition, entry)| {
            let by_name =
                if entry.topic_id == TopicId::ZERO { image.topic_names.get(&**topic) } else { None };
            let group = group.clone();
            let topic = topic.clone();
            let topic_id = *by_name.unwrap_or(&entry.topic_id);
            let offset = entry.offset;
            let metadata = entry.metadata();
            SavedOffset { group, topic, topic_id, partition, offset, metadata }
        });
        saved.collect()
    }

    /// Deletes the committed offset of a partition and the pending ones.
    fn delete_one(&mut self, context: &mut Context<'_>, group: &Name, topic: &Name, partition: i32) {
        self.replay(group, topic, partition, None, None);
        let group = group.clone();
        let topic = topic.clone();
        context.write(Record::OffsetCommit { group, topic, partition, value: None });
    }
}

/// Whether the topic with this name and id is being deleted, was recreated, or has another name now. `false`
/// if unknown.
fn is_gone(image: &ClusterImage, name: &str, id: TopicId) -> bool {
    match image.topics.get(&id) {
        Some(topic) => topic.deleting || topic.name.as_str() != name,
        None => image.topic_names.get(name).is_some_and(|now| !is_same(id, *now)),
    }
}

/// Whether two ids may be of the same topic: the zero id is an unknown one.
fn is_same(one: TopicId, other: TopicId) -> bool {
    one == other || one == TopicId::ZERO || other == TopicId::ZERO
}

/// Kafka's limit counts UTF-16 code units, the length of a Java string.
fn is_longer(text: &str, max: usize) -> bool {
    text.len() > max && text.encode_utf16().count() > max
}
