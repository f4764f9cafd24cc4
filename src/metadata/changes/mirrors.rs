//! Changes the mark of a mirror, which is part of the topic's value.

use std::ops::Range;
use std::sync::Arc;

use ketcd_base::types::mirror::{MirrorChange, MirrorMark, PAUSE_CAUSE, Promotion, Stop};
use ketcd_base::types::{TopicId, TopicName};

use super::{CurrentState, Decision};
use crate::error::MetadataError;
use crate::handle::Metadata;
use crate::keys::{Key, TopicValue};
use crate::txn::GuardedTxn;

/// The largest mark, as JSON. A topic's value must fit into one etcd transaction, also after the deletion of
/// the topic has added to it.
const MARK_BYTES_MAX: usize = 256 << 10;
/// Kafka's cluster ids have 22 characters, but an operator can choose another id.
const CLUSTER_ID_BYTES_MAX: usize = 255;

/// Why a mark was not stored.
#[derive(Debug, thiserror::Error)]
pub enum MarkError {
    #[error("there is no topic {name} with the id {id}")]
    UnknownTopic { name: TopicName, id: TopicId },
    #[error("topic {0} is not a mirror")]
    NoMirror(TopicName),
    #[error("the logs of topic {0} are being compared after a restore of etcd: see ketcd cluster health")]
    BeingRestored(TopicName),
    #[error("mirror {0} is paused: {PAUSE_CAUSE}")]
    Paused(TopicName),
    #[error("the mark of the mirror is not valid: {0}")]
    Invalid(String),
    #[error(transparent)]
    Metadata(#[from] MetadataError),
}

impl Metadata {
    /// Applies all `changes` to the mark of the topic that has this id and this name. It writes nothing if
    /// the mark stays as it is. Returns the revision of the topic's value once this broker's image has it.
    ///
    /// A promotion stores `ends` if that list has an entry for each partition.
    pub async fn change_mark(
        &self,
        id: TopicId,
        name: TopicName,
        changes: Vec<MirrorChange>,
        ends: Vec<Option<i64>>,
    ) -> Result<i64, MarkError> {
        self.change(Key::TopicById(id), move |now| change_mark(id, &name, &changes, &ends, now)).await
    }
}

fn change_mark(
    id: TopicId,
    name: &TopicName,
    changes: &[MirrorChange],
    ends: &[Option<i64>],
    now: &CurrentState<TopicValue>,
) -> Result<Decision, MarkError> {
    let record = now.record.clone().filter(|record| !record.value.deleting && record.value.name == *name);
    let mut record = record.ok_or_else(|| MarkError::UnknownTopic { name: name.clone(), id })?;
    let ends_pause =
        |change: &MirrorChange| matches!(change, MirrorChange::Unpaused | MirrorChange::Promoted);
    if now.image.is_paused_mirror(id) && !changes.iter().any(ends_pause) {
        return Err(MarkError::Paused(name.clone()));
    }

    let restore = Some(now.image.position().restore());
    let changed = mark_after(&record.value, changes)?.map(|mark| MirrorMark { restore, ..mark });
    if changed.as_ref() == record.value.mirror.as_deref() {
        return Ok(Decision::Unchanged);
    }

    // A newer revision of the topic's value would make the ISRs of a backup look current (rule E13).
    if let Some(topic) = now.image.topics.get(&id)
        && topic.partitions.iter().any(|state| now.image.is_from_backup(topic, state))
    {
        return Err(MarkError::BeingRestored(name.clone()));
    }

    if changed.is_none()
        && let Some(mark) = &record.value.mirror
    {
        let is_complete = ends.len() == record.value.assignment.len();
        record.value.promotion = Some(Arc::new(Promotion {
            source_cluster_id: mark.source_cluster_id.clone(),
            source_topic_id: mark.source_topic_id,
            ends: if is_complete { ends.to_vec() } else { Vec::new() },
        }));
        record.value.was_mirror = true;
    }
    record.value.mirror = changed.map(Arc::new);
    let txn = GuardedTxn::new(format!("change of mirror {name}"));
    Ok(Decision::Write(txn.put(now.bytes(&Key::TopicById(id)), record.encode())))
}

/// Returns the mark that `topic` has after `changes`, or `None` if they promote it.
pub fn mark_after(topic: &TopicValue, changes: &[MirrorChange]) -> Result<Option<MirrorMark>, MarkError> {
    let Some(mark) = topic.mirror.as_deref() else {
        let is_repeated_promotion = changes == [MirrorChange::Promoted];
        return if is_repeated_promotion { Ok(None) } else { Err(MarkError::NoMirror(topic.name.clone())) };
    };

    let partitions = topic.assignment.len();
    for change in changes {
        match change {
            MirrorChange::Lost { partition, offsets } => check_loss(*partition, offsets, partitions)?,
            MirrorChange::Stopped { partition, stop } => check_stop(*partition, stop, partitions)?,
            MirrorChange::Synced { .. }
            | MirrorChange::Acknowledged { .. }
            | MirrorChange::Resumed { .. }
            | MirrorChange::Unpaused
            | MirrorChange::Promoted => {}
        }
    }

    let changed = changes.iter().try_fold(mark.clone(), MirrorMark::changed);
    changed.iter().try_for_each(check_size)?;
    Ok(changed)
}

/// Checks the mark of a new topic with this number of `partitions`. Its size needs no check, because a string
/// in a request has at most 32,767 bytes.
pub fn check_new_mark(mark: &MirrorMark, partitions: usize) -> Result<(), MarkError> {
    if mark.source_cluster_id.len() > CLUSTER_ID_BYTES_MAX {
        let why = format!("the id of the source's cluster is longer than {CLUSTER_ID_BYTES_MAX} bytes");
        return Err(MarkError::Invalid(why));
    }
    if mark.first_offsets.iter().any(|offset| *offset < 0) {
        return Err(MarkError::Invalid("a first offset is negative".to_owned()));
    }

    for (partition, ranges) in &mark.lost {
        ranges.iter().try_for_each(|offsets| check_loss(*partition, offsets, partitions))?;
    }
    mark.stopped.iter().try_for_each(|(partition, stop)| check_stop(*partition, stop, partitions))
}

fn check_loss(partition: i32, offsets: &Range<i64>, partitions: usize) -> Result<(), MarkError> {
    if offsets.start < 0 || offsets.is_empty() {
        return Err(MarkError::Invalid(format!("{offsets:?} is not a range of offsets")));
    }
    check_partition(partition, partitions)
}

fn check_stop(partition: i32, stop: &Stop, partitions: usize) -> Result<(), MarkError> {
    // The source's offset may be -1, because one cause has no use for it.
    if stop.mirror_end < 0 || stop.source_offset < -1 {
        return Err(MarkError::Invalid(format!("partition {partition} is stopped at a negative offset")));
    }
    check_partition(partition, partitions)
}

fn check_partition(partition: i32, partitions: usize) -> Result<(), MarkError> {
    if usize::try_from(partition).is_ok_and(|index| index < partitions) {
        return Ok(());
    }
    Err(MarkError::Invalid(format!("the topic has no partition {partition}")))
}

fn check_size(mark: &MirrorMark) -> Result<(), MarkError> {
    let bytes = serde_json::to_vec(mark).map_or(0, |json| json.len());
    if bytes > MARK_BYTES_MAX {
        return Err(MarkError::Invalid(format!("it has {bytes} bytes, and the limit is {MARK_BYTES_MAX}")));
    }
    Ok(())
}
