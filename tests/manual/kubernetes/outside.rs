//! Clients outside the cluster's network.

use std::collections::BTreeSet;

use crate::kubernetes::cluster::Cluster;
use crate::kubernetes::commands::{kubectl, script};

#[test]
fn a_client_outside_produces_to_every_broker_through_node_ports() {
    let cluster = Cluster::apply("external-nodeport", "nodeport", 3);
    let create = ["exec", "ketcd-0", "--", "ketcd", "topic", "create", "orders", "-p", "3", "-r", "3"];
    kubectl(&cluster.namespace, &create);
    // The first connection can use any node.
    let kcat = |arguments: &[&str]| {
        let first = ["timeout", "60", "kcat", "-b", "10.100.0.11:31091"];
        script("outside.sh", &[&first, arguments].concat())
    };
    let metadata = kcat(&["-L", "-J", "-t", "orders"]);
    let metadata: serde_json::Value = serde_json::from_str(&metadata).unwrap();
    let names: BTreeSet<&str> =
        metadata["brokers"].as_array().unwrap().iter().filter_map(|broker| broker["name"].as_str()).collect();
    let expected: BTreeSet<String> = (0..3)
        .map(|id| format!("10.100.0.1{}:{}", cluster.node_of(&format!("ketcd-{id}")), 31_092 + id))
        .collect();
    assert_eq!(names, expected.iter().map(String::as_str).collect());
    let partitions = metadata["topics"][0]["partitions"].as_array().unwrap();
    let leaders: BTreeSet<i64> =
        partitions.iter().filter_map(|partition| partition["leader"].as_i64()).collect();
    assert_eq!(leaders.len(), 3, "every broker leads a partition: {metadata}");
    for partition in ["0", "1", "2"] {
        let produce = format!(
            "echo record-{partition} | kcat -b 10.100.0.12:31091 -P -t orders -p {partition} -X acks=all"
        );
        script("outside.sh", &["timeout", "60", "sh", "-c", &produce]);
    }
    let records = kcat(&["-C", "-t", "orders", "-o", "beginning", "-e", "-q"]);
    assert_eq!(
        records.lines().collect::<BTreeSet<_>>(),
        BTreeSet::from(["record-0", "record-1", "record-2"])
    );
    assert!(cluster.until_health("ketcd-0", "3 brokers").contains("  healthy"));
    cluster.kubectl("scale statefulset/ketcd --replicas=4");
    cluster.until_health("ketcd-0", ":31095, where connections are refused");
    cluster.delete();
}
