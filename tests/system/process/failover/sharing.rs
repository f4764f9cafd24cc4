//! Clients, limits and the history in a cluster of three brokers, also while one of them is down.

use harness::eventually;
use harness::program::{self, CommandOutput};
use serde_json::Value;

use super::brokers::Brokers;

fn run(bootstrap: &str, words: &str) -> CommandOutput {
    program::run_with(&words.split(' ').chain(["-b", bootstrap]).collect::<Vec<_>>(), "record\n")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn brokers_that_create_topics_at_once_keep_one_limit_of_partitions() {
    let Some(brokers) = Brokers::start(&[]).await else { return };
    run(&brokers.bootstrap(1), "limit set shop. partitions=20 replicas=2").ok();
    for id in [2, 3] {
        eventually("the limit is known", async || {
            run(&brokers.bootstrap(id), "limit list").ok().contains("shop.")
        })
        .await;
    }

    std::thread::scope(|threads| {
        for (id, bootstrap) in [1, 2, 3].map(|id| (id, brokers.bootstrap(id))) {
            let names: Vec<String> = (0..15).map(|number| format!("shop.{id}-{number}")).collect();
            threads.spawn(move || run(&bootstrap, &format!("topic create {} -p 1 -r 3", names.join(" "))));
        }
    });
    let topics = || run(&brokers.bootstrap(1), "topic list -o json").json();
    eventually("the topics are listed", async || topics().as_array().unwrap().len() >= 20).await;
    assert_eq!(topics().as_array().unwrap().len(), 20);

    let name = topics()[0]["name"].as_str().unwrap().to_owned();
    let fewer = run(&brokers.bootstrap(1), &format!("topic reassign {name} --replication-factor 1"));
    assert!(fewer.code != 0 && fewer.stderr.contains("replicas=2"), "{fewer:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_of_all_brokers_are_added_up_and_the_commands_work_with_one_broker_down() {
    let Some(mut brokers) = Brokers::start(&[]).await else { return };
    let first = brokers.bootstrap(1);
    brokers.create_topic(1, "shop.a", &[&[1, 2, 3], &[2, 3, 1]], &[]).await;
    run(&first, "limit set shop. bytes=1GiB").ok();
    for partition in [0, 1] {
        run(&first, &format!("topic produce shop.a -p {partition}")).ok();
    }
    assert!(brokers.node(1).metric("ketcd_server_produce_phase_seconds_sum{phase=\"followers\"}") > 0.0);

    let writers = run(&first, "clients --topic shop.a -o json").json();
    assert_eq!(
        (writers.as_array().unwrap().len(), &writers[0]["brokers"]),
        (1, &Value::from([1, 2])),
        "{writers}"
    );

    brokers.at(2).stop();
    eventually("broker 2 has left", async || {
        run(&first, "clients --broker 2").stderr.contains("not running")
    })
    .await;
    let clients = run(&first, "clients");
    assert!(clients.stderr.contains("broker 2 is offline") && clients.ok().contains("shop.a"));
    assert!(run(&first, "limit list").ok().contains("on broker"));
    assert!(run(&first, "history").ok().contains("changed limits of prefix shop."));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_refuses_writes_while_the_prefix_is_over_its_bytes_on_a_follower() {
    let Some(brokers) = Brokers::start(&[]).await else { return };
    let first = brokers.bootstrap(1);
    // Broker 3 follows two partitions, and leads none.
    brokers.create_topic(1, "shop.a", &[&[1, 3], &[2, 3], &[1, 2]], &[]).await;
    run(&first, "limit set shop. bytes=100000").ok();
    let produce = |partition, bytes| {
        program::run_with(&["topic", "produce", "shop.a", "-p", partition, "-b", &first], &"x".repeat(bytes))
    };
    produce("0", 60_000).ok();
    produce("1", 60_000).ok();

    eventually("a refusal", async || produce("0", 1).stderr.contains("too large on broker 3")).await;
    produce("2", 1).ok();

    run(&first, "topic trim shop.a --partition 1 --before end --yes").ok();
    eventually("the follower has room", async || produce("0", 1).code == 0).await;

    produce("1", 30_000).ok();
    produce("2", 30_000).ok();
    let moved = run(&first, "topic reassign shop.a 2=1,3");
    assert!(moved.code != 0 && moved.stderr.contains("bytes=97.7 KiB"), "{moved:?}");
}
