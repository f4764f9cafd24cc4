//! Chosen histories, one for each way in which an accident could erase acknowledged records.

use std::collections::BTreeSet;

use harness::client::share_member::{ShareMember, lags};
use harness::{client, eventually, eventually_blocking, pause, program, scenario};
use kafka_protocol::messages::FindCoordinatorRequest;
use ketcd::protocol::records::batch::BATCH_HEADER_BYTES;
use serde_json::Value;

use super::Operator;
use super::accidents::FAULT_LASTS;
use super::cases::under_running_brokers;
use super::changes::{AGING, COMPACTED};
use super::records::{Topic, batch_of};
use super::restores::{REFUSALS, Restore, RestoreMethod};

/// Runs `history` on a cluster with the fixed topics, and checks the records afterwards.
fn run(history: impl AsyncFnOnce(&mut Operator)) {
    scenario::run(async {
        let Some(mut operator) = Operator::start(None).await else { return };
        operator.create_fixed_topics().await;
        history(&mut operator).await;
        operator.repair().await;
        operator.check().await;
    });
}

/// The load writes to all topics, so each of them may have strays after brokers were killed: see
/// [`reelect_successor_of_leader`].
fn strays_of(operator: &Operator, topic: &str) -> Vec<Value> {
    let strays = operator.attempt("topic strays -o json").json();
    strays.as_array().unwrap().iter().filter(|stray| stray["topic"] == topic).cloned().collect()
}

/// Kills a leader with a record that no follower has. Its successor is killed too, and reelected before the
/// old leader returns. That one cannot tell whether the successor has lost the record, and sets it aside.
async fn reelect_successor_of_leader(operator: &mut Operator, topic: &str) {
    let partition = operator.cluster.view(topic).await.partitions.remove(&0).unwrap();
    let mut followers = partition.replicas;
    followers.retain(|id| *id != partition.leader);
    followers.iter().for_each(|id| operator.cluster.freeze(*id));

    let request = client::produce_request(topic, 0, 1, Some(batch_of("unreplicated")));
    let response = operator.cluster.at(partition.leader).peer().await.call_at(&request, 12).await.unwrap();
    assert_eq!(response.responses[0].partition_responses[0].error_code, 0);

    let successor = followers[0];
    for _ in 0..2 {
        operator.kill(&operator.cluster.running()).await;
        operator.cluster.restart(successor).await;
        operator
            .cluster
            .until(topic, "the successor leads", |view| view.partitions[&0].leader == successor)
            .await;
    }

    operator.start_others().await;
    for topic in operator.records.names(false) {
        operator.cluster.until_in_sync(&topic).await;
    }
}

#[test]
fn most_complete_log_wins_after_a_power_failure() {
    run(async |operator| {
        operator.lose_power().await;
        operator.repair().await;
        // The former leaders lead again, and report no loss.
        operator.run("cluster elect");
    });
}

#[test]
fn complete_log_that_returns_after_an_unclean_election_is_set_aside() {
    run(async |operator| {
        for topic in [AGING, COMPACTED] {
            let values = operator.elect_stale_replica(topic).await;
            operator.start_others().await;
            operator.check_kept(topic, &values).await;

            let why = operator.run(&format!("why {topic}-1"));
            assert!(why.contains("set_aside") && why.contains("may have lacked records"), "{why}");
        }
    });
}

#[test]
fn records_at_offsets_that_the_new_leader_has_removed_are_set_aside() {
    // The old log ends after the leader's start, there, or before it.
    for beyond in [-1, 0, 1] {
        run(async |operator| {
            operator.run("topic create single -c retention.ms=-1 -c min.insync.replicas=1");
            operator.records.topics().entry("single".to_owned()).or_default();
            let values = operator.elect_stale_replica("single").await;

            for _ in 0..values.len() + 2 {
                operator.records.write_to(&operator.cluster.answering(), "single", 0).await;
            }
            operator.records.topics().get_mut("single").unwrap().give_up();
            let start = values.len() as i64 + beyond;
            operator.run(&format!("topic trim single --partition 0 --before {start} --yes"));

            operator.start_others().await;
            operator.check_kept("single", &values).await;
        });
    }
}

#[test]
fn records_that_the_disk_of_a_reelected_leader_has_lost_unnoticed_are_set_aside() {
    run(async |operator| {
        let leader = operator.cluster.view(AGING).await.partitions[&0].leader;
        operator.kill(&operator.cluster.ids()).await;
        let values = operator.records.topics().get_mut(AGING).unwrap().take_values();

        // No checkpoint knows of the records yet.
        for id in operator.cluster.ids() {
            for file in ["replication-offset-checkpoint", "recovery-point-offset-checkpoint"] {
                std::fs::write(operator.cluster.data_of(id).join(file), "0\n0\n").unwrap();
            }
        }
        operator.shorten_last_segment(leader, &format!("{AGING}-0"));
        operator.cluster.restart(leader).await;
        operator.cluster.until(AGING, "it leads again", |view| view.partitions[&0].leader == leader).await;

        operator.start_others().await;
        operator.check_kept(AGING, &values).await;
    });
}

#[test]
fn damaged_log_that_returns_after_an_unclean_election_keeps_its_intact_records() {
    run(async |operator| {
        operator.run("topic create single -c retention.ms=-1");
        operator.records.topics().entry("single".to_owned()).or_default();
        operator.records.write_to_all("single").await;
        let last = operator.elect_stale_replica("single").await.pop().unwrap();

        for id in operator.cluster.view("single").await.partitions[&0].replicas.clone() {
            if !operator.cluster.brokers[&id].is_running() {
                let segment = operator.cluster.data_of(id).join(format!("single-0/{:020}.log", 0));
                let mut bytes = std::fs::read(&segment).unwrap();
                bytes[BATCH_HEADER_BYTES] ^= 1;
                std::fs::write(segment, bytes).unwrap();
            }
        }
        operator.start_others().await;
        operator.cluster.until_in_sync("single").await;

        let strays = strays_of(operator, "single");
        assert_eq!(strays.len(), 2, "{strays:?}");
        for stray in strays {
            let dump = program::run(&["log", "dump", stray["directory"].as_str().unwrap(), "--records"]);
            assert!(dump.stdout.contains(&last), "{}{}", dump.stdout, dump.stderr);
            operator.run(&format!("topic delete --id={} --yes", stray["topic_id"].as_str().unwrap()));
        }
    });
}

#[test]
fn log_that_was_replaced_after_an_unclean_election_is_set_aside() {
    run(async |operator| {
        let values = operator.elect_stale_replica(AGING).await;
        operator.run(&format!("topic reassign {AGING} 1={} --wait", operator.cluster.running()[0]));
        operator.start_others().await;
        eventually_blocking("a stray", || {
            operator.attempt("topic strays -o json").stdout.contains(&format!("{AGING}-1"))
        });
        operator.check_kept(AGING, &values).await;
    });
}

#[test]
fn records_that_were_set_aside_are_a_warning_until_they_expire() {
    run(async |operator| {
        reelect_successor_of_leader(operator, COMPACTED).await;
        operator.elect_stale_replica(AGING).await;
        operator.start_others().await;
        let health = || operator.attempt("cluster health -o json");
        eventually_blocking("the cluster is healthy", || health().code == 0);
        assert!(health().stdout.contains("records_set_aside"));

        operator.records.topics().remove(AGING);
        operator.run(&format!("config set --topic {AGING} retention.ms=1"));
        eventually_blocking("the strays expire", || {
            let strays = strays_of(operator, AGING);
            if strays.is_empty() { Ok(()) } else { Err(format!("{strays:?}")) }
        });

        // The strays of a topic that is only compacted stay until they are deleted.
        assert!(health().stdout.contains("records_set_aside"));
        let strays = strays_of(operator, COMPACTED);
        assert!(!strays.is_empty());
        for id in strays.iter().map(|stray| stray["topic_id"].as_str().unwrap()).collect::<BTreeSet<_>>() {
            operator.run(&format!("topic delete --id={id} --yes"));
        }
        eventually_blocking("the warning ends", || !health().stdout.contains("records_set_aside"));

        let brokers = operator.cluster.brokers.values();
        assert!(
            brokers.map(|it| it.metric(r#"ketcd_log_removals_total{reason="stray_expired"}"#)).sum::<f64>()
                >= 2.0
        );
    });
}

#[test]
fn retention_goes_on_without_etcd_only_if_no_broker_can_know_a_later_setting() {
    run(async |operator| {
        operator.run("topic create short -c retention.ms=1000");
        operator.run("topic reassign short 0=1,2,3 --wait");
        operator.run("config set --topic short retention.ms=2000");
        operator.until_all_describe("short", "2000");
        let removals = |operator: &Operator| {
            (1..=3).map(|id| operator.cluster.brokers[&id].lines_with(0, "retention_time")).sum::<usize>()
        };

        operator.cluster.freeze(4);
        operator.cluster.etcd.kill();
        operator.records.topics().insert("short".to_owned(), Topic::new(true));
        operator.records.write_to(&operator.cluster.answering(), "short", 0).await;
        pause(FAULT_LASTS).await;
        assert_eq!(removals(operator), 0);

        operator.cluster.thaw(4);
        eventually_blocking("the records expire", || removals(operator) > 0);
        operator.cluster.etcd.restart().await;
    });
}

#[test]
fn clock_that_is_ahead_removes_no_record() {
    run(async |operator| {
        let preferred = operator.cluster.view(AGING).await.partitions[&0].replicas[0];
        operator.with_wrong_clock(preferred, 30, |_| ()).await;
    });
}

#[test]
fn topic_that_was_deleted_while_a_clock_was_behind_can_be_undeleted() {
    run(async |operator| {
        let delete = |operator: &mut Operator| {
            program::run(&[
                "topic",
                "delete",
                COMPACTED,
                "--yes",
                "-b",
                &operator.cluster.brokers[&1].bootstrap(),
            ])
            .ok();
            operator.records.topics().get_mut(COMPACTED).unwrap().is_deleted = true;
        };
        operator.with_wrong_clock(1, -30, delete).await;
        for topic in operator.records.names(true) {
            operator.undelete(topic).await;
        }
    });
}

/// The topic had no settings in the volume, so no key of the rolled back etcd has an older revision.
async fn volume_without_a_first_setting(operator: &mut Operator) -> std::path::PathBuf {
    operator.run("topic create plain");
    let volume = operator.volume();
    operator.records.topics().entry("plain".to_owned()).or_default();
    operator.set_retention("plain", "-1").await;
    volume
}

#[test]
fn volume_of_etcd_that_has_caught_up_is_refused() {
    for stopped in [vec![], vec![1, 2, 3, 4]] {
        run(async |operator| {
            let path = volume_without_a_first_setting(operator).await;
            operator
                .restore(Restore {
                    way: RestoreMethod::Volume { path, catches_up: true },
                    stopped,
                    new_disk: None,
                })
                .await;
            assert!(operator.refusals() > 0);
            operator.run("config set --topic plain retention.ms=-1 segment.ms=1000000");
        });
    }
}

#[test]
fn rollback_stays_refused_after_a_restart_although_the_history_is_compacted() {
    run(async |operator| {
        let volume = volume_without_a_first_setting(operator).await;
        operator.restore_volume(&volume, false).await;
        operator.cluster.at(1).wait_for_line(0, REFUSALS[1]);
        operator.cluster.kill(1);

        operator.write_as_other_clients().await;
        let mut etcd = operator.cluster.etcd.client().await;
        let revision = etcd.get("another", None).await.unwrap().header().unwrap().revision();
        etcd.compact(revision, None).await.unwrap();

        operator.cluster.at(1).spawn();
        operator.cluster.at(1).wait_for_line(0, REFUSALS[0]);
        operator.until_restored(Some(0)).await;
        operator.run("config set --topic plain retention.ms=-1 segment.ms=1000000");
    });
}

#[test]
fn broker_that_has_missed_the_lost_changes_waits_while_others_refuse_etcd() {
    run(async |operator| {
        // In the volume, it is still in sync.
        operator.cluster.freeze(4);
        let volume = operator.volume();
        operator.kill(&[4]).await;
        for partition in [0, 1] {
            operator.records.write_to(&operator.cluster.answering(), AGING, partition).await;
        }

        operator.restore_volume(&volume, true).await;
        operator.cluster.at(1).wait_for_line(0, REFUSALS[1]);
        operator.cluster.at(4).spawn();
        operator.cluster.at(4).wait_for_line(0, "another broker refuses this etcd");
        operator.until_restored(Some(0)).await;
    });
}

#[test]
fn broker_that_has_followed_a_rollback_does_not_replace_the_newer_settings() {
    for accepts in [true, false] {
        run(async |operator| {
            operator.stop(&[4]);
            operator.run("topic create plain");
            let volume = operator.volume();
            operator.run("config set --topic plain retention.ms=-1");
            operator.until_all_describe("plain", "-1");
            operator.records.topics().entry("plain".to_owned()).or_default();
            operator.records.write_to(&operator.cluster.answering(), "plain", 0).await;

            operator.stop(&[1, 2, 3]);
            operator.restore_volume(&volume, true).await;
            operator.cluster.restart(4).await;
            for id in 1..=3 {
                operator.cluster.at(id).spawn();
                operator.cluster.at(id).wait_for_line(0, REFUSALS[0]);
            }
            operator.cluster.at(4).wait_for_line(0, "etcd_refused_by_other");

            let copies = operator.copies().unwrap();
            let decision = if accepts { "--accept".to_owned() } else { format!("{copies} --replace") };
            operator.confirm(&format!("meta restore {decision}"));
            operator.until_restored(None).await;
            operator.until_all_describe("plain", "-1");
            assert_eq!(operator.has_held_values(), accepts);
            operator.run("config set --topic plain retention.ms=-1 segment.ms=1000000");
        });
    }
}

#[test]
fn settings_whose_key_is_deleted_hold_until_an_operator_decides() {
    run(async |operator| {
        operator.run("topic create unset -c retention.ms=-1");
        operator.run("config unset --topic unset retention.ms");

        for stopped in [vec![], vec![1, 2, 3, 4]] {
            let topic = operator.create_topic(1, 3, false).await;
            assert!(!operator.has_held_values());

            operator.stop(&stopped);
            operator.delete_keys(&[&format!("config/topics/{topic}")]).await;
            operator.start_others().await;

            eventually_blocking("health names the key", || {
                operator.attempt("cluster health -o json").stdout.contains("its key was deleted")
            });
            operator.run(&format!("config set --topic {topic} segment.ms=1000000"));
            operator.until_all_describe(&topic, "-1");
        }
    });
}

#[test]
fn etcd_that_lacks_some_keys_of_a_topic_is_refused() {
    for keys in ["partitions/", "topics/name/", "topics/id/"] {
        run(async |operator| {
            operator.run(&format!("topic reassign {AGING} 0=1,2 1=3,4 --wait"));
            operator.until_copy_is_current();
            operator.delete_keys(&[keys]).await;
            operator.cluster.at(1).wait_for_line(0, REFUSALS[1]);

            operator.confirm(&format!("meta restore {} --replace", operator.cluster.data_of(1).display()));
            operator.until_restored(None).await;
        });
    }
}

#[test]
fn broker_that_has_missed_a_deletion_and_its_undoing_sees_no_rollback() {
    run(async |operator| {
        operator.run("topic create single -r 1 -c retention.ms=-1");
        for broker in [1, 2] {
            operator.run(&format!("topic reassign single 0={broker} --wait"));
        }
        operator.stop(&[4]);
        operator.run("topic delete single --yes");
        operator.run("topic undelete single");

        operator.start_others().await;
        assert_eq!(operator.refusals(), 0);
        assert!(!operator.has_held_values());
    });
}

#[test]
fn topic_whose_keys_are_deleted_is_not_auto_created() {
    for keys in [&["topics/"][..], &["topics/", "config/brokers/"]] {
        run(async |operator| {
            operator.run("config set log.retention.ms=-1");
            operator.delete_keys(keys).await;
            for broker in operator.cluster.bootstraps() {
                eventually_blocking("the topics vanish", || {
                    !program::run(&["topic", "list", "-b", &broker]).ok().contains(AGING)
                });
            }
            operator.request_vanished_topics().await;
        });
    }
}

#[test]
fn restore_of_deleted_keys_changes_no_setting() {
    run(async |operator| {
        operator.until_copy_is_current();
        operator.restore(under_running_brokers(RestoreMethod::DeletedKeys)).await;
        assert!(operator.run(&format!("topic describe {COMPACTED} -o json")).contains(r#""compact""#));
    });
}

#[test]
fn first_broker_after_a_restore_of_deleted_keys_waits_for_the_logs_of_the_others() {
    for (keys, flag) in [("", ""), ("brokers/", " --replace")] {
        run(async |operator| {
            operator.stop(&[1]);
            operator.records.write_to(&operator.cluster.answering(), AGING, 0).await;
            operator.stop(&[2, 3, 4]);
            operator.delete_keys(&[keys]).await;
            operator.confirm(&format!("meta restore {}{flag}", operator.cluster.data_of(2).display()));

            operator.cluster.restart(1).await;
            operator.cluster.at(1).wait_for_line(0, "Start the missing brokers (2, 3, 4)");
            operator.start_others().await;
        });
    }
}

#[test]
fn topic_that_has_vanished_in_a_restore_is_not_auto_created_and_keeps_its_offsets() {
    run(async |operator| {
        operator.run(&format!("topic consume {AGING} --group other --from start -n 1"));
        for way in [RestoreMethod::Replace, |path| RestoreMethod::Lost(Some(path))] {
            let backup = operator.backup();
            let topic = operator.create_topic(1, 3, false).await;
            operator.run(&format!("group seek {topic} --topic {topic} --to-offset 1 --yes"));

            operator.restore(under_running_brokers(way(backup))).await;
            operator.request_vanished_topics().await;
            operator.repair().await;
            let lag = operator.attempt(&format!("group lag {topic} -o json")).json();
            assert_eq!(lag[0]["partitions"][0]["committed"], 1);
        }
    });
}

#[test]
fn topic_that_was_undeleted_after_the_backup_is_not_auto_created() {
    run(async |operator| {
        let topic = operator.create_topic(1, 2, false).await;
        operator.run(&format!("topic delete {topic} --yes"));
        let backup = operator.backup();
        operator.run(&format!("topic undelete {topic}"));
        operator.cluster.until_in_sync(&topic).await;

        operator.restore(under_running_brokers(RestoreMethod::Lost(Some(backup)))).await;
        operator.request_vanished_topics().await;
    });
}

#[test]
fn topic_that_has_vanished_unseen_is_not_auto_created_by_the_brokers_with_its_logs() {
    run(async |operator| {
        let topic = operator.create_topic(1, 4, false).await;
        let id = operator.attempt(&format!("topic describe {topic} -o json")).json()[0]["id"]
            .as_str()
            .unwrap()
            .to_owned();
        operator.stop(&[1, 2, 3, 4]);
        operator
            .delete_keys(&[
                &format!("topics/name/{topic}"),
                &format!("topics/id/{id}"),
                &format!("partitions/{id}"),
            ])
            .await;

        operator.start_others().await;
        operator.request_vanished_topics().await;
    });
}

#[test]
fn share_group_keeps_its_start_offset_in_a_topic_that_has_vanished() {
    run(async |operator| {
        let address = operator.cluster.at(1).bootstrap();
        // The backup must have the internal topics.
        ShareMember::join(&address, "other", "m", AGING).await;
        let backup = operator.backup();

        operator.run("topic create jobs -p 1 -c retention.ms=-1");
        operator.records.topics().entry("jobs".to_owned()).or_default();
        operator.records.write_to_all("jobs").await;
        let mut member = ShareMember::join(&address, "workers", "m", "jobs").await;
        member.fetch_loaded(|request| request.max_wait_ms = 100).await;
        let start = eventually("the start is stored", async || {
            lags(&mut member.coordinator, "workers").await.first().map(|lag| lag.0).filter(|start| *start > 0)
        })
        .await;

        operator.restore(under_running_brokers(RestoreMethod::Lost(Some(backup)))).await;
        operator.repair().await;
        eventually_blocking("the group has its start", || {
            let lag = operator.attempt("group lag workers -o json");
            lag.code == 0 && lag.json()[0]["partitions"][0]["committed"] == start
        });
    });
}

#[test]
fn default_of_the_brokers_elects_no_stale_replica_of_the_transaction_log() {
    const LOG: &str = "__transaction_state";
    const UNCLEAN: &str = "unclean.leader.election.enable";

    run(async |operator| {
        let find = FindCoordinatorRequest::default()
            .with_key_type(1)
            .with_coordinator_keys(vec![client::text("id")]);
        operator.cluster.at(1).peer().await.call_at(&find, 4).await.unwrap();
        operator.cluster.until_in_sync(LOG).await;
        // As earlier versions have created it.
        assert!(operator.run(&format!("topic describe {LOG} -o json")).contains(UNCLEAN));
        operator.run(&format!("config unset --topic {LOG} {UNCLEAN}"));
        operator.run(&format!("config set {UNCLEAN}=true"));

        let stale = operator.cluster.view(AGING).await.partitions[&0].replicas[0];
        operator.kill(&[stale]).await;
        for topic in [LOG, AGING] {
            operator
                .cluster
                .until(topic, "it leaves the ISRs", |view| {
                    view.partitions.values().all(|it| !it.isr.contains(&stale))
                })
                .await;
        }
        operator.kill(&operator.cluster.running()).await;
        operator.records.topics().values_mut().for_each(|topic| topic.give_up());

        operator.cluster.restart(stale).await;
        operator
            .cluster
            .until(AGING, "an unclean election", |view| view.partitions[&0].leader == stale)
            .await;
        assert_eq!(operator.cluster.view(LOG).await.led_by(stale), [0; 0]);
        operator.start_others().await;
    });
}
