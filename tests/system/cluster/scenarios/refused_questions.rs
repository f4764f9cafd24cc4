//! A broker that refuses the question of another broker has not answered it.

use harness::cluster::Options;
use harness::program::run;
use harness::{eventually, scenario};

use super::cluster;

#[test]
fn adoption_does_not_take_a_refusal_for_a_broker_without_strays() {
    scenario::run(async {
        let settings = vec![
            "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer".to_owned(),
            "allow.everyone.if.no.acl.found=true".to_owned(),
            "etcd.insecure=true".to_owned(),
        ];
        let Some(cluster) = cluster(Options { brokers: 2, settings, ..Options::default() }).await else {
            return;
        };
        let brokers = cluster.answering().join(",");
        let allowed = "alter,describe,create,cluster-action";
        run(&["acl", "add", "--user", "ANONYMOUS", "--cluster", "--operation", allowed, "-b", &brokers]).ok();

        eventually("the adoption names the refusal", async || {
            let adopt = run(&["topic", "adopt", "ASNFZ4mrze_-3LqYdlQyEA", "--name", "jobs", "-b", &brokers]);
            let is_named = adopt.stderr.contains("refuses a question of another broker");
            if is_named { Ok(()) } else { Err(adopt.stderr) }
        })
        .await;
    });
}
