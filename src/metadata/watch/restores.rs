//! What the feed does if a full read does not continue what this broker has seen (rules E13, E15, E16).

use std::sync::Arc;

use ketcd_base::sys::files::small_file;
use ketcd_base::types::task;
use ketcd_base::warn;

use super::ImageWatcher;
use crate::backup::difference::Difference;
use crate::backup::{Backup, FILE_NAME};
use crate::error::MetadataError;
use crate::etcd::call_error::CallError;
use crate::image::ClusterImage;
use crate::keys::{ClusterValue, Key};
use crate::restore::continuity::{Continuity, Evidence, classify};
use crate::restore::detection::{IndexAheadOfRevision, RestoreSigns, STALE_READS_MAX};
use crate::restore::held;
use crate::restore::history;
use crate::restore::last_write::InHistory;
use crate::txn::TxnOutcome;

impl ImageWatcher {
    /// Acts on whether `fresh` continues `known`, and writes to etcd what other brokers must know of a
    /// restore. Returns whether etcd has to be read again.
    ///
    /// Errors: why `fresh` is refused, or the error of a call to etcd.
    pub(super) async fn follow_restore(
        &mut self,
        known: &Arc<ClusterImage>,
        fresh: &ClusterImage,
        signs: RestoreSigns,
    ) -> Result<bool, MetadataError> {
        let seen = self.state_file.state();
        let last_write = seen.last_write_before(fresh.position());
        let evidence = Evidence {
            snapshot_end: self.is_restored(signs.lead, fresh.raft_lead).then_some(signs.snapshot_end),
            last_write: self.context.connector.find_write(&self.context.keys, last_write).await?,
            refusal: self.context.session.refusal().or_else(|| seen.refusal_in(fresh.restore_generation)),
            with_deleted_keys: self.with_deleted_keys.clone(),
            accepts_rollback: self.options.accept_rollback,
        };

        match classify(known, fresh, &evidence) {
            Continuity::Continues => Ok(false),
            Continuity::LacksKeys(lost) => self.hold(known, fresh, &lost).await.map(|_| true),
            Continuity::Restored => {
                // The comparison has shown that the snapshot lacks nothing of `known`.
                let common =
                    if known.position().restore() == fresh.position().restore() { known.revision } else { 0 };
                let signs = RestoreSigns { snapshot_end: signs.snapshot_end.max(common), ..signs };
                self.mark_restored(fresh, |cluster| signs.next(cluster)).await
            }
            Continuity::Accepted => {
                let now = self.context.clock.now_ms();
                self.mark_restored(fresh, |cluster| {
                    Some(signs.accept(cluster, known.restore_generation, now))
                })
                .await
            }
            Continuity::Replaced => {
                self.context.session.set_after_restore();
                self.hold_safer_values(known, fresh).await
            }
            Continuity::Refused(error) if error.is_empty_etcd() && self.options.accept_rollback => {
                self.create_cluster_again();
                Err(error)
            }
            Continuity::Refused(error) => {
                let may_be_right = fresh.cluster_id == known.cluster_id
                    && matches!(error, MetadataError::ClusterIdMismatch { .. });
                if may_be_right && self.logged.insert(error.to_string()) {
                    warn!(
                        "the state of etcd is still refused, because its history cannot be read: if it is \
                         the right etcd, restart this broker"
                    );
                }
                self.suspect(&error).await;
                Err(error)
            }
        }
    }

    /// Makes the session register again, which creates this broker's cluster in an empty etcd. Until then the
    /// image stays as it is: without its cluster id, the broker would follow any cluster that appears there.
    fn create_cluster_again(&mut self) {
        let session = &self.context.session;
        self.suspicions = 0;
        session.lose(session.epoch());
        if session.is_refused() {
            session.accept();
        }
    }

    /// Changes the cluster's record of `fresh`, unless another broker was first. Returns whether etcd has to
    /// be read again.
    async fn mark_restored(
        &self,
        fresh: &ClusterImage,
        mark: impl FnOnce(&ClusterValue) -> Option<ClusterValue>,
    ) -> Result<bool, MetadataError> {
        self.context.session.set_after_restore();
        let next = |cluster: &ClusterValue| {
            if cluster.position(0).restore() == fresh.position().restore() {
                mark(cluster)
            } else {
                Some(cluster.clone())
            }
        };
        self.context.connector.change_cluster(&self.context.keys, next).await
    }

    /// Whether etcd was restored from a backup since the last full read, or since its cluster's record got
    /// the lead `stored`. After an earlier restore, the lead of the last read may be so low that only the
    /// record shows the next one.
    pub(super) fn is_restored(&self, lead: Option<IndexAheadOfRevision>, stored: Option<i64>) -> bool {
        lead.zip(self.raft_lead.max(stored)).is_some_and(|(now, then)| now.is_after_restore(then))
    }

    /// Asks etcd for signs that it has another cluster, or of a restore that the image lacks. Returns its
    /// revision if there is none.
    pub(super) async fn revision_unless_restored(&self) -> Result<Option<i64>, CallError> {
        let read = self.context.connector.read(self.context.keys.bytes(&Key::Cluster));
        let seen = self.state_file.state();
        let last_write = self.context.connector.find_write(&self.context.keys, seen.last_write.as_ref());
        let ((stored, revision), lead, last_write) =
            tokio::try_join!(read, self.context.connector.raft_lead(), last_write)?;

        let cluster =
            stored.and_then(|stored| stored.decode::<ClusterValue>().ok()).map(|record| record.value);
        let image = self.context.cell.image();
        let is_replaced = |cluster: &ClusterValue| {
            *cluster.cluster_id != *image.cluster_id
                || cluster.position(0).restore() != image.position().restore()
        };
        let is_restored = cluster.as_ref().is_some_and(is_replaced)
            || matches!(last_write, InHistory::Missing { .. })
            || self.is_restored(lead, cluster.and_then(|cluster| cluster.raft_lead));
        Ok((!is_restored).then_some(revision))
    }

    /// Undoes the harm of the changes that `known` has and the restored metadata lacks, unless the operator
    /// has seen it. Returns whether it has written to etcd.
    async fn hold_safer_values(
        &self,
        known: &Arc<ClusterImage>,
        fresh: &ClusterImage,
    ) -> Result<bool, MetadataError> {
        let has_refused = self.state_file.state().has_refused_rollback;
        let Some(lost) = history::lost_in_restore(known, fresh, has_refused, &self.options.topic_defaults)
        else {
            return Ok(false);
        };
        if !self.hold(known, fresh, &lost).await? {
            return Ok(true);
        }
        self.state_file.update_soon(|state| state.has_refused_rollback = false).await;

        // Brokers that know no more than this one skip the comparison, so they override no value that an
        // operator has confirmed since.
        let compared = |cluster: &ClusterValue| {
            let mut next = cluster.clone();
            next.continues(
                (cluster.restore_generation == fresh.restore_generation).then(|| known.position()),
            );
            Some(next)
        };
        self.context.connector.change_cluster(&self.context.keys, compared).await
    }

    /// Keeps `known` in a file, and writes the safer values of what is `lost`. Returns false if another
    /// broker has changed one of the keys.
    async fn hold(
        &self,
        known: &Arc<ClusterImage>,
        fresh: &ClusterImage,
        lost: &[Difference],
    ) -> Result<bool, MetadataError> {
        let path = self.options.state_dir.join(format!("{FILE_NAME}.{}", known.revision));
        let source =
            format!("{} (on broker {})", path.display(), self.context.session.broker().unwrap_or_default());
        if let Some(first) = lost.first().filter(|first| first.harm.is_some()) {
            warn!(
                first = first.what,
                "the restored metadata lacks changes that this broker has seen: see ketcd cluster health"
            );
            let known = Arc::clone(known);
            let now = self.context.clock.now_ms();
            let keep = move || small_file::replace_secret(&path, &Backup::encode_image(&known, now));
            if let Ok(Err(error)) = task::spawn_blocking(keep).await {
                warn!(%error, "the newer metadata cannot be kept in a file");
            }
        }

        for change in held::hold(&self.context.keys, known, fresh, lost, &source) {
            if !matches!(self.context.connector.submit(change).await?, TxnOutcome::Applied { .. }) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Refuses this etcd if it returned an older state too often. Another endpoint is asked next: only one
    /// may be wrong.
    async fn suspect(&mut self, error: &MetadataError) {
        self.context.connector.reset();
        self.suspicions += 1;
        if self.suspicions >= STALE_READS_MAX {
            self.context.connector.note_refusal(&self.context.keys, &self.state_file, error).await;
            self.context.session.refuse(error.clone());
        }
    }
}
