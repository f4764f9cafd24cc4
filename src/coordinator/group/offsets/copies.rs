//! The offsets that `ketcd mirror` copies from a mirror's source (rule M7).
//!
//! Each offset of a mirror remembers its origin. A copied offset follows the source, and an offset that a
//! client has committed here is never replaced by a copy.

use ketcd_base::types::TopicId;
use ketcd_metadata::image::ClusterImage;
use ketcd_protocol::messages::offsets::OffsetOrigin;

use super::table::StoredOffset;
use super::{Offsets, is_same};
use crate::group::command::{CommitPartition, CommitTopic, FetchedOffsets, Name};
use crate::group::context::Context;

/// A copied offset asks for a new commit after this part of `offsets.retention.minutes`. So it expires
/// hardly earlier than it does at the source.
const RENEWAL_PART: i64 = 100;

impl Offsets {
    /// Whether the `copy` of an offset may be stored.
    ///
    /// The copy names the offset that it replaces. A copy that arrives late could otherwise undo the last
    /// copy of a promotion.
    pub(super) fn accepts_copy(
        &self,
        image: &ClusterImage,
        group: &Name,
        topic: &CommitTopic,
        copy: &CommitPartition,
    ) -> bool {
        if !image.takes_copies(topic.id) || self.pending.contains(group, &topic.name, copy.index) {
            return false;
        }
        let Some(stored) = self.stored(group, &topic.name, topic.id, copy.index) else { return true };
        let is_expected = stored.offset == copy.replaces || stored.offset == copy.offset;
        match stored.origin {
            OffsetOrigin::Own => false,
            OffsetOrigin::Unknown => is_expected && stored.offset <= copy.offset,
            OffsetOrigin::Copied | OffsetOrigin::CopiedLongAgo => is_expected,
        }
    }

    /// Writes the origin of each offset into the `topics` that were fetched for `group`.
    pub fn add_origins(&self, context: &Context<'_>, group: &Name, topics: &mut [FetchedOffsets]) {
        let renewed_since = context.now.wall_ms - context.settings.offsets_retention_ms / RENEWAL_PART;
        for FetchedOffsets { name, id, partitions } in topics {
            for fetched in partitions {
                let Some(stored) = self.stored(group, name, *id, fetched.index) else { continue };
                let is_old_copy =
                    stored.origin == OffsetOrigin::Copied && stored.commit_timestamp < renewed_since;
                fetched.origin = if is_old_copy { OffsetOrigin::CopiedLongAgo } else { stored.origin };
            }
        }
    }

    /// Returns a committed offset, unless it belongs to an earlier topic of the same name.
    fn stored(&self, group: &str, topic: &str, id: TopicId, partition: i32) -> Option<&StoredOffset> {
        self.table.get(group, topic, partition).filter(|stored| is_same(stored.topic_id, id))
    }
}

/// Returns the origin that is stored with an offset. Only the offsets of mirrors get one, so that the records
/// of all other topics are exactly as Kafka writes them.
pub(super) const fn origin_of(partition: &CommitPartition, is_of_mirror: bool) -> OffsetOrigin {
    match (partition.is_copy(), is_of_mirror) {
        (true, _) => OffsetOrigin::Copied,
        (false, true) => OffsetOrigin::Own,
        (false, false) => OffsetOrigin::Unknown,
    }
}
