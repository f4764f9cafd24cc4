//! The replicas of a new topic if `default.replication.factor` is not set.

use harness::etcd::Release;
use harness::{Broker, Etcd, block_on, client, directory};

/// The number of replicas of a new topic, which DescribeConfigs must have announced.
fn replicas_of_new(broker: &Broker, topic: &str) -> u64 {
    let settings = broker.run(&["config", "describe", "--broker", "1", "--all", "-o", "plain"]).ok();
    broker.run(&["topic", "create", topic]).ok();
    let described = broker.run(&["topic", "describe", topic, "-o", "json"]).json();
    let replicas = described[0]["replication_factor"].as_u64().unwrap();

    assert!(settings.contains(&format!("default.replication.factor\t{replicas}\t")), "{settings}");
    replicas
}

#[test]
fn topic_gets_one_replica_for_each_running_or_offline_broker_and_at_most_three() {
    let Some(etcd) = super::or_skip(block_on(Etcd::start(Release::default()))) else { return };
    let data = directory();
    let mut brokers: Vec<Broker> = Vec::new();
    let until_shown = |first: &Broker, count| {
        let bootstrap = [first.bootstrap()];
        block_on(client::until(&bootstrap, "none", "the brokers", |view| view.brokers.len() == count));
    };

    for (id, expected) in [(1, 1), (2, 2), (3, 3), (4, 3)] {
        let folder = data.path().join(id.to_string());
        brokers.push(Broker::on_etcd(&folder, &etcd.endpoint(), &[&format!("node.id={id}")]).started());
        until_shown(&brokers[0], id);
        assert_eq!(replicas_of_new(&brokers[0], &format!("on-{id}")), expected);
    }

    for broker in &mut brokers[2..] {
        assert!(broker.stop().success());
    }
    until_shown(&brokers[0], 2);
    assert_eq!(replicas_of_new(&brokers[0], "two-offline"), 3);
    brokers[0].run_with(&["topic", "produce", "two-offline"], "a\n").ok();
}
