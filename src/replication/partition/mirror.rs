//! The start of a mirror's partition, which follows the source instead of the topic's retention (rule M4).

use ketcd_base::types::{MaybeFuture, Offset};
use ketcd_log::RemovalReason;

use super::Partition;

impl Partition {
    /// Gives up the records before `source_start`, the log start offset of the mirror's source, but no record
    /// from the high watermark on. Does nothing unless this broker leads the partition.
    ///
    /// A tiered partition does so in its next round of tiering, because the caller must not wait for the
    /// store (rule R5).
    pub fn follow_source_start(&self, source_start: Offset) -> MaybeFuture<()> {
        let start = source_start.min(self.log.high_watermark());
        if start <= self.start_or_zero() || self.check_leader(None).is_err() {
            return MaybeFuture::Ready(());
        }

        if let Some(tier) = self.tier() {
            tier.leader().inspect(|leader| leader.note_source_start(start));
            return MaybeFuture::Ready(());
        }

        let partition = self.downgrade();
        self.log.raise_log_start(start, RemovalReason::SourceStart { start }).map(move |()| {
            // The followers of an idle partition would otherwise not learn the new start.
            partition.upgrade().inspect(|partition| partition.watches.offsets_changed(true));
        })
    }
}
