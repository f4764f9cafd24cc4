//! What Kafka's own tools leave behind in ZooKeeper does not keep a cluster from moving.

use harness::eventually_blocking;
use harness::zookeeper::run_to_success;

use super::fixture::{Kafka, Mode};
use crate::clients::kafka_tools::assert_contains;

/// Arguments of `kafka-configs --zookeeper`, which stores every value that Java can parse.
const CONFIGS: [&str; 8] = [
    "users --entity-name plain --add-config producer_byte_rate=+100",
    "users --entity-name java --add-config request_percentage=50f,controller_mutation_rate=0x1p3",
    "users --entity-name odd --add-config producer_byte_rate=-1,consumer_byte_rate=0,request_percentage=NaN",
    "clients --entity-name endless --add-config request_percentage=Infinity",
    "users --entity-name gone --add-config SCRAM-SHA-256=[password=secret],producer_byte_rate=100",
    "users --entity-name gone --delete-config SCRAM-SHA-256,producer_byte_rate",
    "ips --entity-name localhost --add-config connection_creation_rate=100",
    "brokers --entity-name 7 --add-config log.retention.ms=5000,unknown.key=1",
];

/// Arguments of `kafka-acls --authorizer-properties`.
const ACLS: [&str; 3] = [
    "--add --operation Read --topic gone",
    "--remove --operation Read --topic gone",
    "--add --operation Describe --delegation-token token",
];

/// Runs a tool of Kafka 2.8, the last version whose tools all write to ZooKeeper. `@` stands for its address.
fn old_tool(kafka: &Kafka, words: &str) {
    let words =
        format!("kafka.admin.{words}").replace('@', &format!("{}/kafka", kafka.zookeeper().address()));
    run_to_success(kafka.zookeeper().java("2.8", &words.split(' ').collect::<Vec<_>>()));
}

fn use_old_tools(kafka: &Kafka) {
    for words in CONFIGS {
        old_tool(kafka, &format!("ConfigCommand --zookeeper @ --alter --entity-type {words}"));
    }
    for words in ACLS {
        let common = "--authorizer-properties zookeeper.connect=@ --force --allow-principal User:alice";
        old_tool(kafka, &format!("AclCommand {common} {words}"));
    }

    old_tool(kafka, "TopicCommand --zookeeper @ --delete --topic gone");
    eventually_blocking("the topic is deleted", || {
        kafka.zookeeper().get("/admin/delete_topics/gone").is_none()
    });
    old_tool(kafka, "ZkSecurityMigrator --zookeeper.connect @ --zookeeper.acl secure");
}

#[test]
fn cluster_comes_over_with_what_old_tools_have_left_in_zookeeper() {
    let Some(mut kafka) = Kafka::start(Mode::ZooKeeper, "") else { return };
    kafka.fill("orders", &[&[1]]);
    kafka.fill("gone", &[&[1]]);
    use_old_tools(&kafka);
    let records = kafka.read("orders", 0);
    let adoption = kafka.adoption("new");
    adoption.check(0);
    kafka.stop();

    // A controller would drop these requests, because their topic does not exist.
    let request = r#"{"version":1,"partitions":[{"topic":"gone","partition":0,"replicas":[1]}]}"#;
    kafka.zookeeper().set("/admin/reassign_partitions", Some(request.as_bytes()));
    kafka.zookeeper().set("/admin/delete_topics/gone", Some(b""));
    let plan = adoption.adopt();

    let _ketcd = adoption.broker().started();
    assert_eq!(kafka.read("orders", 0), records);
    kafka.append("orders", 0, "second");
    kafka.run("cluster health");
    assert_eq!(kafka.run("user list -o plain"), "");

    let quotas = kafka.run("quota list -o plain");
    assert_contains(&quotas, &["plain"]);
    for entity in ["java", "odd", "endless", "localhost"] {
        let is_named = quotas.contains(entity) || plan.contains(entity);
        assert!(is_named, "the quota of {entity} is lost in silence:\n{plan}\n{quotas}");
    }
}
