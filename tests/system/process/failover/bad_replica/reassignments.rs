//! Reassignments and preferred elections do not rely on a replica that is dead or damaged (rule U4).

use std::fs;

use harness::program::{self, ketcd};
use harness::{client, directory, eventually};
use ketcd::client::messages::ElectLeadersRequest;
use ketcd::client::messages::elect_leaders_request::TopicPartitions;
use serde_json::json;

use super::{Brokers, RECORDS, consume, value_of};

const DAMAGE: &str = "t-0 from offset 5 to before 6";

impl Brokers {
    /// Flips a bit of record 5 on these brokers. Nothing reads it before a consumer or a check does.
    async fn damage_unnoticed(&mut self, ids: &[i32]) {
        self.restart_all_after(|it| ids.iter().for_each(|id| it.flip_record(*id, 5))).await;
        self.until_in_sync("t").await;
    }

    /// Starts a cluster in which broker 1 knows its damage, and follows broker 2. Its repair waits, because
    /// broker 3 is stopped.
    async fn with_damaged_preferred_replica(settings: &[&str]) -> Option<Self> {
        let mut brokers = Self::start(settings).await?;
        brokers.create_topic(1, "t", &[&[1, 2, 3]], &[("min.insync.replicas", "2")]).await;
        for number in 0..RECORDS {
            brokers.put("key", Some(&value_of(number))).await;
        }

        assert!(brokers.stop(1).success());
        brokers.flip_record(1, 5);
        brokers.restart(1).await;
        brokers.until_in_sync("t").await;
        assert!(brokers.stop(3).success());

        eventually("broker 1 has led, found its damage and handed over", async || {
            brokers.command("cluster elect");
            let consumed = consume(&mut brokers.leader_of_t().await, "t", 0, 0).await;
            consumed.is_ok() && brokers.command("cluster health").1.contains(DAMAGE)
        })
        .await;
        client::until_all(&brokers.answering(), "t", "broker 2 leads", |view| view.led_by(2) == [0]).await;
        Some(brokers)
    }

    async fn leader_epoch(&self) -> i32 {
        self.view("t").await.partitions[&0].epoch
    }

    async fn until_replicas_are(&self, replicas: &[i32]) {
        self.until("t", "the reassignment is complete", |view| view.partitions[&0].replicas == replicas)
            .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fewer_replicas_wait_for_the_dead_one_that_they_keep() {
    let Some(mut brokers) = Brokers::filled(&[1, 2, 3], &[]).await else { return };
    brokers.kill(3);
    let last = brokers.put("new", Some("v")).await;

    let (_, said) = brokers.command("topic reassign t 0=1,3 --wait 2s");
    assert!(said.contains("still moving"), "{said}");
    assert_eq!(brokers.view("t").await.partitions[&0].isr, [1, 2]);

    brokers.restart(3).await;
    brokers.until_replicas_are(&[1, 3]).await;
    assert!(brokers.stop(1).success());
    brokers.until_consumed(&Vec::from_iter(0..=last)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reassignment_gives_a_running_move_another_goal() {
    let Some(mut brokers) = Brokers::filled(&[1, 2], &[]).await else { return };
    brokers.kill(3);
    let bootstrap = brokers.bootstrap(1);
    let reassign = |options: &[&str]| {
        let command = ["topic", "reassign", "t", "-o", "json", "-b", &bootstrap];
        program::run(&[&command, options].concat()).json()[0]["to"].clone()
    };
    assert_eq!(reassign(&["0=1,3"]), json!([1, 3]));
    brokers.until_replicas_are(&[1, 3, 2]).await;

    assert_eq!(reassign(&["--brokers", "1,2", "--dry-run"]), json!([1, 2]));
    assert_eq!(reassign(&["0=1,3,2"]), json!([1, 3, 2]));
    brokers.restart(3).await;
    brokers.until_command("topic reassign t --wait", 0, "").await;
    assert_eq!(brokers.view("t").await.partitions[&0].replicas, [1, 3, 2]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_remaining_replica_repairs_unknown_damage_before_the_others_are_removed() {
    let Some(mut brokers) = Brokers::filled(&[1, 2, 3], &[]).await else { return };
    brokers.damage_unnoticed(&[1]).await;

    brokers.until_command("topic reassign t 0=1", 0, "").await;
    brokers.until_replicas_are(&[1]).await;
    brokers.until_consumed(&Vec::from_iter(0..RECORDS)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn second_reassignment_to_fewer_replicas_checks_the_log_again() {
    let Some(brokers) = Brokers::filled(&[1, 2, 3], &[]).await else { return };
    brokers.until_command("topic reassign t 0=1,2", 0, "").await;
    brokers.until_replicas_are(&[1, 2]).await;
    brokers.flip_record(1, 5);

    brokers.until_command("topic reassign t 0=1", 0, "").await;
    brokers.until_replicas_are(&[1]).await;
    brokers.until_consumed(&Vec::from_iter(0..RECORDS)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn old_replica_repairs_unknown_damage_before_a_cancelled_move_removes_the_new_one() {
    for command in ["topic reassign t --cancel", "topic reassign t 0=1"] {
        let Some(mut brokers) = Brokers::filled(&[1], &[]).await else { return };
        assert!(brokers.stop(3).success());
        brokers.until_command("topic reassign t 0=2,3", 0, "").await;
        brokers.until("t", "broker 2 has caught up", |view| view.partitions[&0].isr.contains(&2)).await;
        brokers.flip_record(1, 5);

        brokers.until_command(command, 0, "").await;
        brokers.until_replicas_are(&[1]).await;
        brokers.until_consumed(&Vec::from_iter(0..RECORDS)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn damage_that_all_replicas_share_does_not_block_fewer_replicas() {
    let Some(mut brokers) = Brokers::filled(&[1, 2, 3], &[]).await else { return };
    brokers.damage_unnoticed(&[1, 2, 3]).await;

    brokers.until_command("topic reassign t 0=2", 0, "").await;
    brokers.until_replicas_are(&[2]).await;
    eventually("the records after the damage are served", async || {
        consume(&mut brokers.leader_of_t().await, "t", 0, 6).await
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lower_replication_factor_removes_the_damaged_replica() {
    let folder = directory();
    let file = folder.path().join("t.yaml");
    fs::write(
        &file,
        "kind: KafkaTopic\nmetadata: {name: t}\n\
         spec: {partitions: 1, replicas: 1, config: {min.insync.replicas: 2}}",
    )
    .unwrap();

    for command in ["topic reassign t -r 1".to_owned(), format!("apply -f {}", file.display())] {
        let Some(brokers) = Brokers::with_damaged_preferred_replica(&[]).await else { return };
        let (code, said) = brokers.command(&command);
        assert_eq!(code, 0, "{said}");
        brokers.until_replicas_are(&[2]).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn preferred_election_skips_a_damaged_replica_until_it_is_repaired() {
    let Some(mut brokers) = Brokers::with_damaged_preferred_replica(&[]).await else { return };
    let epoch = brokers.leader_epoch().await;

    for id in [1, 2] {
        let (code, said) = ketcd(&["cluster", "elect", "-b", &brokers.bootstrap(id)]);
        assert_eq!(code, 0, "{said}");
        let (code, said) = ketcd(&["cluster", "elect", "t", "-b", &brokers.bootstrap(id)]);
        assert!(code != 0 && said.contains("has damaged records"), "{said}");
    }
    assert_eq!(brokers.leader_epoch().await, epoch);

    brokers.restart(3).await;
    brokers.until_command("cluster health", 0, "").await;
    brokers.until_command("cluster elect t", 0, "").await;
    brokers.until("t", "broker 1 leads", |view| view.led_by(1) == [0]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn preferred_election_skips_a_replica_whose_broker_does_not_answer() {
    let Some(brokers) = Brokers::start(&[]).await else { return };
    let controller = brokers.until("t", "a controller", |view| view.controller > 0).await.controller;
    let preferred = controller % 3 + 1;
    brokers.create_topic(controller, "t", &[&[preferred, controller]], &[]).await;
    brokers.until_command(&format!("cluster drain {preferred} --wait"), 0, "").await;
    brokers.until_command(&format!("cluster drain {preferred} --undo"), 0, "").await;
    brokers.node(preferred).wait_for_line(0, "no longer draining");
    brokers.node(preferred).freeze();

    let partitions = TopicPartitions::default().with_topic(client::named("t")).with_partitions(vec![0]);
    let request = ElectLeadersRequest::default().with_topic_partitions(Some(vec![partitions]));
    let response = brokers.node(controller).peer().await.call(&request).await.unwrap();
    let result = &response.replica_election_results[0].partition_result[0];
    assert!(result.error_message.as_deref().is_some_and(|why| why.contains("does not answer")), "{result:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn automatic_rebalance_of_leaders_skips_a_damaged_replica() {
    let settings = ["auto.leader.rebalance.enable=true", "leader.imbalance.check.interval.seconds=1"];
    let Some(brokers) = Brokers::with_damaged_preferred_replica(&settings).await else { return };
    let epoch = brokers.leader_epoch().await;

    // The new leader of another topic shows that the controller has checked the balance.
    brokers.create_topic(1, "other", &[&[2, 1]], &[]).await;
    brokers.until_command("topic reassign other 0=1,2", 0, "").await;
    brokers.until("other", "the preferred replica leads", |view| view.led_by(1) == [0]).await;
    assert_eq!(brokers.leader_epoch().await, epoch);
}
