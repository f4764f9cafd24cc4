//! The backups in a bucket that refuses deletions, or expires objects.

use harness::bucket::{Action, Kind};
use harness::eventually_blocking;

use super::{OFTEN, commit, until_announced};
use crate::tiered::fixture::{pause_for_rounds, run};

#[test]
fn refused_deletions_neither_repeat_backups_nor_hold_back_offsets() {
    run(1, &[OFTEN], async |tiered| {
        tiered.bucket.treat(Action::Answer(403, "AccessDenied"), |call| call.kind == Kind::Delete);
        let partition = tiered.create_evicted(&[1]).await;
        while let count @ ..=6 = tiered.backups("/metadata/").len() {
            partition.configure(&[("flush.ms", &format!("1{count}000"))]).await;
            eventually_blocking("the change has a backup", || tiered.backups("/metadata/").len() > count);
        }

        for group in ["a", "b", "c"] {
            commit(tiered, group, "t", 1).await;
        }
        until_announced(tiered, &["group a", "group b", "group c"]);
        assert!(tiered.until_problem("remote_backup_failing").contains("Allow the brokers to delete"));
        eventually_blocking("an idle cluster writes no backup", || {
            let before = tiered.backups("/");
            (0..3).for_each(|_| pause_for_rounds());
            tiered.backups("/") == before
        });

        tiered.bucket.heal();
        tiered.until_healthy();
        assert_eq!(tiered.backups("/metadata/").len(), 5);
    });
}

#[test]
fn idle_cluster_renews_its_backups() {
    run(1, &["remote.storage.backup.interval.ms=5"], async |tiered| {
        tiered.create_evicted(&[1]).await;
        commit(tiered, "readers", "t", 1).await;
        for _ in 0..3 {
            until_announced(tiered, &["group readers"]);
            tiered.backups("/").iter().for_each(|name| tiered.bucket.delete(name));
        }
    });
}
