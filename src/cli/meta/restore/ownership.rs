//! Decides whether a restored cluster may change the bucket of tiered storage. Two clusters that both do so
//! delete each other's records.

use ketcd_metadata::backup::Backup;
use ketcd_metadata::image::{ClusterImage, ConfigEntity};
use ketcd_metadata::keys::{ConfigValue, Key};
use ketcd_metadata::tiers::StoreState;

use crate::prelude::*;

/// What a restore does about the bucket.
#[derive(Debug, clap::Args)]
pub struct OwnershipArgs {
    /// With tiered storage: the restored cluster only reads the bucket, so the original one may still run
    #[arg(long, conflicts_with_all = ["take_over", "accept"])]
    pub rehearse: bool,
    /// With tiered storage: the restored cluster replaces the original one, and writes and deletes in the
    /// bucket
    #[arg(long, conflicts_with = "accept")]
    pub take_over: bool,
}

impl OwnershipArgs {
    /// Fails if the flags do not fit the restore of `restored` into an etcd that has `present`.
    pub fn check(&self, present: &ClusterImage, restored: &ClusterImage, is_bucket: bool) -> Outcome {
        let has_cluster = !present.cluster_id.is_empty();
        let is_rehearsal = (has_cluster && present.is_store_read_only()) || restored.is_store_read_only();
        if self.take_over && is_rehearsal {
            Err(Error::failure(
                "a rehearsal cannot take the bucket over: what it has deleted would be deleted there",
            )
            .help("restore a backup of the original cluster into an empty etcd"))
        } else if (self.rehearse || is_rehearsal) && has_cluster && !present.is_store_read_only() {
            Err(Error::failure("this etcd has the original cluster, which a rehearsal must not replace")
                .help("name another etcd, or another --cluster"))
        } else if self.lacks_choice(present, restored, is_bucket) {
            Err(Error::invalid(
                "the cluster uses a bucket, which only one cluster may change: nothing was written",
            )
            .help("if the original cluster is lost, or gets its etcd back: --take-over")
            .help("to try the restore beside it: --rehearse"))
        } else {
            Ok(())
        }
    }

    /// Whether the restore needs one of the two flags, and has none.
    pub fn lacks_choice(&self, present: &ClusterImage, restored: &ClusterImage, is_bucket: bool) -> bool {
        let has_to_choose = is_bucket || (present.cluster_id.is_empty() && restored.store_id().is_some());
        has_to_choose && !self.rehearse && !self.take_over
    }

    /// Sets what `backup` says about the store. `in_bucket`: the store id, if the backup comes from a bucket.
    pub fn apply(&self, present: &ClusterImage, backup: &mut Backup, in_bucket: Option<&str>) {
        let restored = backup.image();
        // An interrupted restore leaves keys without a cluster.
        let mut states = vec![&restored];
        states.extend(Some(present).filter(|present| !present.cluster_id.is_empty()));
        // The id changes with a take-over, which begins a generation.
        states.sort_by_key(|image| image.restore_generation);
        let id = in_bucket.or_else(|| states.iter().rev().find_map(|image| image.store_id()));

        let store = StoreState {
            id: id.map(str::to_owned),
            is_read_only: self.rehearse || states.iter().any(|image| image.is_store_read_only()),
            is_restored_from_bucket: in_bucket.is_some(),
            last_backup: None,
            restored_logs: restored.tiers.store.restored_logs.clone(),
        };
        if store != StoreState::default() {
            backup.put(&Key::Config(ConfigEntity::RemoteStore), ConfigValue { entries: store.encode() });
        }
    }
}
