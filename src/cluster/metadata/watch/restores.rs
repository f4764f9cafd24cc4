//! What the feed does if a full read does not continue what this broker has seen (rules E13, E15, E16).

use std::sync::Arc;

use ketcd_base::warn;

use super::{ImageWatcher, load};
use crate::metadata::backup::{Backup, FILE_NAME};
use crate::metadata::error::MetadataError;
use crate::metadata::etcd::call_error::CallError;
use crate::metadata::image::ClusterImage;
use crate::metadata::image::apply::from_later_snapshot;
use crate::metadata::image::compare::differences;
use crate::metadata::keys::{ClusterValue, Key, UNFINISHED};
use crate::metadata::restore::detection::{IndexAheadOfRevision, RestoreSigns, STALE_READS_MAX};
use crate::metadata::restore::held;
use crate::metadata::restore::history::{Fork, contradiction};
use crate::metadata::txn::Outcome;
use crate::sys::files::small_file;
use crate::types::mutation::{Mutation, mutated};
use crate::types::task;

impl ImageWatcher {
    /// Decides whether `fresh` may follow `known`, and writes to etcd what other brokers must know of a restore. Returns whether etcd has to
    /// be read again.
    ///
    /// Errors: why `fresh` is refused, or the error of a call to etcd.
    pub(super) async fn follow_restore(
        &mut self,
        known: &Arc<ClusterImage>,
        fresh: &ClusterImage,
        signs: RestoreSigns,
    ) -> Result<bool, String> {
        if fresh.restored_revision == UNFINISHED {
            return Err(self.suspect(MetadataError::BeingReplaced));
        }
        if fresh.restore_generation > known.restore_generation && fresh.cluster_id == known.cluster_id {
            // An operator has decided which metadata counts.
            self.context.session.set_after_restore();
            return self.hold_safer_values(known, fresh).await.map_err(|error| error.to_string());
        }
        let is_restored = self.is_restored(signs.lead, fresh.raft_lead);
        let lost = contradiction(known, fresh, is_restored.then_some(signs.snapshot_end));
        let accepts = self.options.accept_rollback;
        if let Some(error) = lost.clone().filter(|_| !accepts && !mutated(Mutation::E13Believes)) {
            return Err(self.suspect(error));
        }
        self.check_if_refused(known).await?;
        let is_older = accepts && lost.is_some_and(|error| error.is_older_etcd());
        if !is_restored && !is_older {
            return Ok(false);
        }
        self.context.session.set_after_restore();
        let now = self.context.clock.now_ms();
        let next = |cluster: &ClusterValue| match is_older {
            // Another broker was first.
            _ if cluster.position(0).restore() != fresh.position().restore() => Some(cluster.clone()),
            true => Some(signs.accept(cluster, known.restore_generation, now)),
            // The comparison has shown that the snapshot lacks nothing of `known`.
            false if known.position().restore() == fresh.position().restore() => {
                RestoreSigns { snapshot_end: signs.snapshot_end.max(known.revision), ..signs }.next(cluster)
            }
            false => signs.next(cluster),
        };
        let changed = self.context.connector.change_cluster(&self.context.keys, next).await;
        changed.map_err(|error| error.to_string())
    }

    /// Whether etcd was restored from a backup since the last full read, or since its cluster's record got the lead `stored`. After an earlier
    /// restore, the lead of the last read may be so low that only the record shows the next one.
    pub(super) fn is_restored(&self, lead: Option<IndexAheadOfRevision>, stored: Option<i64>) -> bool {
        lead.zip(self.raft_lead.max(stored)).is_some_and(|(now, then)| now.is_after_restore(then))
    }

    /// Asks etcd for signs of a restore that the image lacks. Returns its revision if there is none.
    pub(super) async fn revision_unless_restored(&self) -> Result<Option<i64>, CallError> {
        let read = self.context.connector.read(self.context.keys.bytes(&Key::Cluster));
        let ((stored, revision), lead) = tokio::try_join!(read, self.context.connector.raft_lead())?;

        let cluster =
            stored.and_then(|stored| stored.decode::<ClusterValue>().ok()).map(|record| record.value);
        let restore = self.context.cell.image().position().restore();
        let is_restored = cluster.as_ref().is_some_and(|cluster| cluster.position(0).restore() != restore)
            || self.is_restored(lead, cluster.and_then(|cluster| cluster.raft_lead));
        Ok((!is_restored).then_some(revision))
    }

    /// Undoes the harm of the changes that `known` has and the restored metadata lacks, unless the operator has seen it. Returns whether it
    /// has written to etcd.
    async fn hold_safer_values(
        &self,
        known: &Arc<ClusterImage>,
        fresh: &ClusterImage,
    ) -> Result<bool, MetadataError> {
        let Some(fork) = Fork::in_history(known, fresh).filter(|_| !mutated(Mutation::E16NotHeld)) else {
            return Ok(false);
        };
        let (connector, keys) = (&self.context.connector, &self.context.keys);
        let lost = fork.lost(known, fresh, &self.options.topic_defaults);
        let path = self.options.state_dir.join(format!("{FILE_NAME}.{}", known.revision));
        let source =
            format!("{} (on broker {})", path.display(), self.context.session.broker().unwrap_or_default());
        if let Some(first) = lost.first().filter(|first| first.harm.is_some()) {
            warn!(
                first = first.what,
                "the restored metadata lacks changes that this broker has seen: see ketcd cluster health"
            );
            let (known, now) = (Arc::clone(known), self.context.clock.now_ms());
            let keep = move || small_file::replace_secret(&path, &Backup::encode_image(&known, now));
            if let Ok(Err(error)) = task::spawn_blocking(keep).await {
                warn!(%error, "the newer metadata cannot be kept in a file");
            }
        }
        for change in held::hold(keys, (known, fresh), &lost, &source) {
            if !matches!(connector.submit(change).await?, Outcome::Applied { .. }) {
                return Ok(true);
            }
        }
        // Brokers that know no more than this one skip the comparison, so they override no value that an operator has confirmed since.
        let compared = |cluster: &ClusterValue| {
            let mut next = cluster.clone();
            next.continues(
                (cluster.restore_generation == fresh.restore_generation).then(|| known.position()),
            );
            Some(next)
        };
        connector.change_cluster(keys, compared).await
    }

    /// After a refusal, checks that this etcd once had exactly the state that this broker knows. An etcd restored from a backup may have
    /// reached the same revision since, but with other changes.
    async fn check_if_refused(&mut self, known: &ClusterImage) -> Result<(), String> {
        if !self.context.session.is_refused() {
            return Ok(());
        }
        let (connector, keys) = (&self.context.connector, &self.context.keys);
        let then = load::load_at(connector, keys, known.revision).await;
        let why = match then.map(|then| from_later_snapshot(keys, known, &then.entries, known.revision)) {
            Ok(then) => match differences(&then.image, known) {
                0 => return Ok(()),
                found => format!("its history differs in {found} entries"),
            },
            Err(error) => format!("its history cannot be read: {error}"),
        };
        if self.logged.insert(why.clone()) {
            warn!(why, "the state of etcd is still refused: if it is the right etcd, restart this broker");
        }
        Err(why)
    }

    /// Refuses this etcd if it returned an older state too often. Another endpoint is asked next: only one may be wrong.
    fn suspect(&mut self, error: MetadataError) -> String {
        self.context.connector.reset();
        let why = error.to_string();
        self.suspicions += 1;
        if self.suspicions >= STALE_READS_MAX {
            self.context.session.refuse(error);
        }
        why
    }
}
