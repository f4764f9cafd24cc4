//! The API server accepts every overlay, and its pods become ready.

use std::time::{Duration, Instant};

use harness::eventually_blocking;

use crate::kubernetes::cluster::Cluster;
use crate::kubernetes::commands::{kubectl, print_time, run};

/// How long a new cluster may take to start, including its etcd.
const READY_WITHIN: Duration = Duration::from_secs(45);

fn is_ready_soon(overlay: &str, namespace: &str, brokers: i32) -> Cluster {
    let begun = Instant::now();
    let cluster = Cluster::apply(overlay, namespace, brokers);
    let took = print_time(&format!("overlay {overlay}: {brokers} brokers are ready"), begun);
    assert!(took < READY_WITHIN, "{took:?}");
    cluster
}

#[test]
fn dev_becomes_ready() {
    is_ready_soon("dev", "dev", 1).delete();
}

#[test]
fn external_loadbalancer_becomes_ready() {
    is_ready_soon("external-loadbalancer", "loadbalancer", 3).delete();
}

#[test]
fn monitoring_becomes_ready_with_prometheus_operator() {
    run("kubectl", &["apply", "-f", "tests/manual/kubernetes/operator.yaml"]);
    run("kubectl", &["wait", "--for=condition=Established", "crd", "--all", "--timeout=60s"]);
    is_ready_soon("monitoring", "monitored", 3).delete();
}

#[test]
fn production_is_secured_and_takes_over_a_renewed_certificate() {
    run("tests/manual/kubernetes/etcd-tls.sh", &[]);
    let cluster = is_ready_soon("production-brokers", "ketcd", 3);
    let zones = "jsonpath={.items[*].metadata.labels.topology\\.kubernetes\\.io/zone}";
    let zones = kubectl("ketcd", &["get", "pods", "-o", zones]);
    let mut zones: Vec<&str> = zones.split_whitespace().collect();
    zones.sort_unstable();
    assert_eq!(zones, ["zone-1", "zone-2", "zone-3"], "one broker in each");

    let created = kubectl("ketcd", &["exec", "ketcd-0", "--", "ketcd", "topic", "create", "orders"]);
    assert!(created.contains("created orders"), "{created}");
    let serial = || {
        let shown = "openssl s_client -connect ketcd-1.ketcd.ketcd:9092 </dev/null 2>/dev/null | openssl \
            x509 -noout -serial";
        run("sh", &["-c", shown])
    };
    let pods = || kubectl("ketcd", &["get", "pods", "-o", "jsonpath={.items[*].status.startTime}"]);
    let old = serial();
    let before = pods();
    run("tests/manual/kubernetes/tls-secret.sh", &["ketcd"]);
    let begun = Instant::now();
    eventually_blocking("the new certificate is in use", || serial() != old);
    print_time("a renewed certificate is in use", begun);
    assert_eq!(pods(), before, "no pod was restarted");
    cluster.delete();
    kubectl("etcd", &["delete", "namespace", "etcd", "--wait=false"]);
}
