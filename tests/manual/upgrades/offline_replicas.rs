//! During a rolling upgrade, a broker of the earlier version returns to topics that this version has created
//! without it.

use harness::client::{self, assigned_topic};
use harness::cluster::Options;
use harness::{Cluster, TIMEOUT, eventually, scenario};

use super::{CURRENT, earlier};

#[test]
fn earlier_broker_copies_the_topics_that_were_created_while_it_was_offline() {
    scenario::run(async {
        let options = Options { program: Some(earlier()), session_ttl: TIMEOUT, ..Options::default() };
        let mut cluster = Cluster::start(options).await.expect("a cluster of the earlier version");
        for id in [1, 2] {
            assert!(cluster.stop(id).success());
            cluster.at(id).set_program(CURRENT);
            cluster.restart(id).await;
        }
        assert!(cluster.stop(3).success());

        cluster.create_topic("placed", 1, 3, &[]).await;
        client::create_on(&cluster.answering(), assigned_topic("chosen", &[&[3, 1, 2]])).await;
        for topic in ["placed", "chosen"] {
            cluster.brokers[&1].run_with(&["topic", "produce", topic], "record\n").ok();
        }

        cluster.restart(3).await;
        for topic in ["placed", "chosen"] {
            cluster.until_in_sync(topic).await;
        }
        eventually("health is good", async || cluster.brokers[&1].run(&["cluster", "health"]).code == 0)
            .await;

        for id in [1, 2] {
            assert!(cluster.stop(id).success());
        }
        for topic in ["placed", "chosen"] {
            cluster.until(topic, "the earlier broker leads", |view| view.led_by(3) == [0]).await;
            let read = cluster.brokers[&3].run(&["topic", "consume", topic, "--from", "start", "-c", "1"]);
            assert_eq!(read.ok(), "record\n");
        }
    });
}
