//! Chosen histories, one for each rule of restores.

use harness::{client, eventually_blocking, scenario};

use super::Operator;
use super::records::BROKEN;
use super::restores::{Restore, RestoreMethod};

pub const fn under_running_brokers(way: RestoreMethod) -> Restore {
    Restore { way, stopped: Vec::new(), new_disk: None }
}

/// Both replicas have moved since the backup that undoes a mistake.
async fn replace_after_a_move(bug: Option<&'static str>) {
    let Some(mut operator) = Operator::start(bug).await else { return };
    let topic = operator.create_topic(1, 2, false).await;
    let backup = operator.backup();
    operator.reassign(&topic).await;
    operator.restore(under_running_brokers(RestoreMethod::Replace(backup))).await;
    operator.repair().await;
    operator.check().await;
}

#[test]
fn logs_that_have_moved_since_the_backup_lead() {
    scenario::run(replace_after_a_move(None));
}

/// Each snapshot lacks one change that no record of a partition shows.
async fn snapshots_that_lack_one_change(bug: Option<&'static str>) {
    let Some(mut operator) = Operator::start(bug).await else { return };
    let topic = operator.create_topic(1, 2, true).await;
    operator.allow();
    for lost in ["the removal of an ACL", "a longer retention", "an undelete"] {
        if lost == "an undelete" {
            operator.delete(&topic);
        }
        let path = operator.snapshot();
        let refusals = operator.refusals();
        match lost {
            "the removal of an ACL" => operator.revoke(),
            "a longer retention" => operator.set_retention(&topic, "-1").await,
            _ => operator.undelete(topic.clone()).await,
        }
        operator
            .restore(under_running_brokers(RestoreMethod::Snapshot { path, raises_revision: true }))
            .await;
        assert!(operator.refusals() > refusals, "{BROKEN} no broker misses {lost}");
        operator.repair().await;
        operator.check().await;
    }
}

#[test]
fn snapshot_that_lacks_a_setting_an_acl_or_an_undelete_is_refused() {
    scenario::run(snapshots_that_lack_one_change(None));
}

#[test]
fn snapshot_that_lacks_nothing_raises_no_alarm_at_a_later_start() {
    scenario::run(async {
        let Some(mut operator) = Operator::start(None).await else { return };
        let scratch = operator.create_topic(1, 1, false).await;
        operator.create_topic(1, 3, false).await;
        let path = operator.snapshot();
        operator
            .restore(under_running_brokers(RestoreMethod::Snapshot { path, raises_revision: true }))
            .await;
        operator.repair().await;
        let other = operator.cluster.view(&scratch).await.partitions[&0].leader % 4 + 1;
        operator.cluster.stop(other);
        operator.run(&format!("topic delete {scratch} --now --yes"));
        operator.records.topics().remove(&scratch);
        operator.cluster.restart(other).await;
        operator.repair().await;
        operator.check().await;
        assert_eq!(operator.refusals(), 0);
    });
}

/// The first restore leaves the lead of the raft log lower than the second one does.
#[test]
fn older_snapshot_is_noticed_after_an_earlier_restore() {
    scenario::run(async {
        let Some(mut operator) = Operator::start(None).await else { return };
        let older = operator.snapshot();
        operator.create_topic(1, 2, false).await;
        (0..10).for_each(|_| operator.allow());
        let newer = operator.snapshot();
        operator
            .restore(under_running_brokers(RestoreMethod::Snapshot { path: newer, raises_revision: false }))
            .await;
        operator.repair().await;
        let running = operator.cluster.running();
        let refusals = operator.refusals();
        running.iter().for_each(|id| operator.cluster.freeze(*id));
        operator.cluster.etcd.restore_snapshot(&older).await;
        operator.write_as_other_clients().await;
        running.iter().for_each(|id| operator.cluster.thaw(*id));
        eventually_blocking("a broker refuses it", || operator.refusals() > refusals);
    });
}

/// The backup lacks a longer retention, the removal of an ACL, a partition and a move. One broker starts
/// first, on a new disk.
async fn older_backup_after_the_loss_of_etcd(bug: Option<&'static str>) {
    let Some(mut operator) = Operator::start(bug).await else { return };
    let topic = operator.create_topic(1, 2, true).await;
    operator.allow();
    let backup = operator.backup();
    operator.revoke();
    operator.set_retention(&topic, "-1").await;
    operator.add_partition(&topic).await;
    operator.reassign(&topic).await;
    operator.cluster.until_in_sync(&topic).await;
    let mut stopped = operator.cluster.ids();
    let leader = operator.cluster.view(&topic).await.partitions[&0].leader;
    stopped.sort_by_key(|id| *id == leader);
    operator
        .restore(Restore { way: RestoreMethod::Lost(Some(backup)), new_disk: Some(stopped[0]), stopped })
        .await;
    operator.cluster.until(&topic, "the added partition is back", |view| view.partitions.len() == 2).await;
    operator.check().await;
    eventually_blocking("health names what is held", || {
        let health = operator.attempt("cluster health -o json").stdout;
        ["retention.ms 3600000 instead of -1", "comes back", "--accept"]
            .iter()
            .all(|part| health.contains(part))
    });
    operator.confirm("meta restore --accept");
    assert!(operator.revoked.is_empty() && operator.records.topics()[&topic].is_short, "both were printed");
    operator.repair().await;
    assert!(operator.run(&format!("topic describe {topic} -o json")).contains("3600000"));
}

#[test]
fn safer_values_hold_after_an_older_backup_until_they_are_confirmed() {
    scenario::run(older_backup_after_the_loss_of_etcd(None));
}

#[test]
fn topic_that_gets_its_old_name_back_is_served_with_its_later_retention() {
    scenario::run(async {
        let Some(mut operator) = Operator::start(None).await else { return };
        let topic = operator.create_topic(1, 2, true).await;
        let backup = operator.backup();
        operator.set_retention(&topic, "-1").await;
        operator.delete(&topic);
        eventually_blocking("it comes back", || {
            operator.attempt(&format!("topic undelete {topic} --as other")).code == 0
        });
        operator.cluster.until_in_sync("other").await;
        operator.records.topics().get_mut(&topic).unwrap().is_deleted = false;
        operator.restore(under_running_brokers(RestoreMethod::Lost(Some(backup)))).await;
        operator.cluster.until(&topic, "it has its old name", |view| view.is_led()).await;
        operator.check().await;
    });
}

/// The backup lacks the tiering of one topic, and all of another.
#[test]
fn evicted_records_outlive_a_backup_from_before_their_tiering() {
    scenario::run(async {
        let Some(mut operator) = Operator::start_tiered().await else { return };
        let older = operator.create_topic(1, 2, false).await;
        let backup = operator.backup();
        let newer = operator.create_topic(1, 2, false).await;
        operator.enable_tiering(&older).await;
        operator.enable_tiering(&newer).await;
        operator.until_evicted().await;
        operator.delete(&older);
        operator.undelete(older.clone()).await;
        operator.restore(under_running_brokers(RestoreMethod::Lost(Some(backup)))).await;
        eventually_blocking("health names what is held", || {
            operator
                .attempt("cluster health -o json")
                .stdout
                .contains("remote.storage.enable the default instead of true")
        });
        operator.records.check(&older).await;
        operator.confirm("meta restore --accept");
        assert!(operator.records.topics()[&older].may_have_lost_tiering, "it was printed");
        operator.repair().await;
        operator.check().await;
    });
}

/// With `min.insync.replicas=1`, a broker has acknowledged records alone, and none of the others knows that.
#[test]
fn longer_log_that_comes_after_the_election_is_kept_as_a_stray() {
    scenario::run(async {
        let Some(mut operator) = Operator::start(None).await else { return };
        let topic = operator.create_topic(1, 3, false).await;
        let backup = operator.backup();
        let late = operator.cluster.view(&topic).await.partitions[&0].leader;
        let others: Vec<i32> = operator.cluster.ids().into_iter().filter(|id| *id != late).collect();
        operator.stop(&others);
        operator.run(&format!("config set --topic {topic} min.insync.replicas=1"));
        let leader = client::elected(&operator.cluster.answering(), &topic, 0).await;
        client::Producer::new(&leader, &topic, 0, 10).await.send(5).await;
        operator.stop(&[late]);
        operator.cluster.etcd.restart_empty().await;
        operator.confirm(&format!("meta restore {}", backup.display()));
        for id in others {
            operator.cluster.restart(id).await;
        }
        operator.cluster.until(&topic, "a leader", |view| view.is_led()).await;
        operator.cluster.restart(late).await;
        eventually_blocking("its log is a stray", || {
            operator.attempt("topic strays -o plain").stdout.contains(&topic)
        });
    });
}

#[cfg(feature = "seeded-bugs")]
mod seeded {
    use super::*;

    #[test]
    #[should_panic(expected = "no broker misses")]
    fn e15_only_epochs_is_found() {
        scenario::run(snapshots_that_lack_one_change(Some("E15OnlyEpochs")));
    }

    #[test]
    #[should_panic(expected = "has a shorter retention")]
    fn e16_not_held_is_found() {
        scenario::run(older_backup_after_the_loss_of_etcd(Some("E16NotHeld")));
    }

    #[test]
    #[should_panic(expected = "acknowledged records")]
    fn e17_only_assigned_is_found() {
        scenario::run(replace_after_a_move(Some("E17OnlyAssigned")));
    }

    #[test]
    #[should_panic(expected = "acknowledged records")]
    fn e18_deletes_is_found() {
        scenario::run(replace_after_a_move(Some("E18Deletes")));
    }
}

#[test]
fn deleted_topic_that_comes_back_without_its_only_disk_is_reported_and_can_be_deleted_again() {
    scenario::run(async {
        let Some(mut operator) = Operator::start(None).await else { return };
        let topic = operator.create_topic(1, 1, false).await;
        let leader = operator.cluster.view(&topic).await.partitions[&0].leader;
        let way = RestoreMethod::Replace(operator.backup());
        operator.delete(&topic);

        operator.restore(Restore { way, stopped: vec![leader], new_disk: Some(leader) }).await;
        eventually_blocking("health reports the lost log", || {
            operator.attempt("cluster health -o json").stdout.contains("lost_logs")
        });
        operator.repair().await;
    });
}
