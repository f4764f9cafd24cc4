//! Five brokers on three nodes.

use std::collections::BTreeSet;

use harness::etcd::Release;
use harness::program::{CommandOutput, run};
use harness::{Broker, Etcd, client, directory, eventually};

use crate::process::or_skip;

/// The number of partitions of a topic that have two replicas on one node.
async fn sharing(broker: &Broker, topic: &str) -> usize {
    let view =
        client::until(&[broker.bootstrap()], topic, "it is known", |view| !view.partitions.is_empty()).await;
    let nodes = |replicas: &[i32]| replicas.iter().map(|id| id % 3).collect::<BTreeSet<_>>().len();
    view.partitions.values().filter(|known| nodes(&known.replicas) < known.replicas.len()).count()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replicas_are_placed_on_different_nodes_and_a_rebalance_spreads_the_others() {
    let Some(etcd) = or_skip(Etcd::start(Release::Current).await) else { return };
    let data = directory();
    let brokers = [0, 1, 2, 3, 4].map(|id| {
        let settings = [format!("node.id={id}"), format!("broker.node=node-{}", id % 3)];
        Broker::on_etcd(
            &data.path().join(id.to_string()),
            &etcd.endpoint(),
            &settings.each_ref().map(String::as_str),
        )
        .started()
    });
    let all = brokers.each_ref().map(Broker::bootstrap);
    client::until_all(&all, "none", "five brokers", |view| view.brokers.len() == 5).await;
    let ask = |command: &str| -> CommandOutput {
        run(&command.split(' ').chain(["-b", &all[0]]).collect::<Vec<_>>())
    };

    ask("topic create new -p 20 -r 3").ok();
    ask("topic create grown -p 10 -r 1").ok();
    ask("topic reassign grown --replication-factor 3 --wait").ok();
    assert_eq!((sharing(&brokers[0], "new").await, sharing(&brokers[0], "grown").await), (0, 0));

    ask("topic reassign new 0=0,3,1 --wait").ok();
    let is_warned = || ask("cluster health").stdout.contains(") share a node");
    eventually("health warns", async || is_warned()).await;
    ask("cluster rebalance --wait").ok();
    eventually("the replicas are spread", async || sharing(&brokers[0], "new").await == 0 && !is_warned())
        .await;
}
