//! The restore from a bucket after the loss of all volumes, by the steps of docs/disaster-recovery.md.

use harness::load::Target as _;
use harness::{Bucket, client, copy_directory, directory};

use crate::kubernetes::cluster::{Cluster, create_login};
use crate::kubernetes::commands::{LIMIT, until_says};
use crate::kubernetes::helm::{UPGRADE, helm};

/// The address of the tests in the cluster's network.
const HOST: &str = "10.100.0.1";

fn new_namespace(name: &str, brokers: i32, bucket: &Bucket) -> Cluster {
    let cluster = Cluster::empty(name, brokers);
    create_login(name);
    cluster.kubectl(&format!(
        "create secret generic ketcd-store --from-file={}",
        bucket.credentials_file().display()
    ));
    cluster
}

fn install_chart(cluster: &Cluster, bucket: &Bucket, more: &str) {
    let values = format!(
        "tiered.url={},tiered.endpoint={},tiered.credentialsSecret=ketcd-store",
        bucket.url(),
        bucket.endpoint()
    );
    helm(cluster, &format!("install ketcd deploy/helm/ketcd --set {values}{more}"));
}

async fn write_and_lose(cluster: Cluster, bucket: &Bucket) {
    cluster.until_rolled_out();
    cluster.kubectl(
        "exec ketcd-0 -- ketcd topic create events -p 1 -c remote.storage.enable=true -c \
         local.retention.ms=1",
    );
    let leader = client::elected(&cluster.bootstraps(), "events", 0).await;
    client::produce_values(&mut client::connect(&leader).await, "events", 0, &["before"]).await;

    let preview = format!("exec ketcd-0 -- ketcd meta restore {} --data /data/none", bucket.url());
    // The plan goes to the error output, which is returned only after a failure.
    until_says("events-0: offsets 0 to 0", || cluster.attempt(&format!("{preview} --yes")));
    cluster.delete();
}

fn assert_waits(cluster: &Cluster) {
    until_says("brings it back", || cluster.attempt("logs ketcd-0"));
}

fn assert_restored(cluster: Cluster) {
    cluster.until_rolled_out();
    until_says("before", || cluster.attempt("exec ketcd-0 -- ketcd topic consume events --from start -e"));
    cluster.delete();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_comes_back_with_the_job_of_the_chart_and_of_the_overlay() {
    let bucket = Bucket::start_at(HOST).unwrap();
    let lost = new_namespace("lost", 3, &bucket);
    install_chart(&lost, &bucket, "");
    write_and_lose(lost, &bucket).await;

    let cluster = new_namespace("by-chart", 3, &bucket);
    install_chart(&cluster, &bucket, ",replicas=0");
    cluster.kubectl(&format!("rollout status statefulset/ketcd-etcd {LIMIT}"));
    cluster.run_job("restore-bucket");
    helm(&cluster, &format!("{UPGRADE} --set replicas=3"));
    assert_restored(cluster);

    let folder = directory();
    let manifests = folder.path().join("kubernetes");
    copy_directory("deploy/kubernetes".as_ref(), &manifests);
    let file = manifests.join("overlays/tiered/kustomization.yaml");
    let overlay =
        std::fs::read_to_string(&file).unwrap().replace("s3://amzn-s3-demo-bucket/ketcd", &bucket.url());
    std::fs::write(file, overlay.replace("REGION=eu-central-1", &format!("ENDPOINT={}", bucket.endpoint())))
        .unwrap();

    let cluster = new_namespace("by-overlay", 3, &bucket);
    cluster.kubectl(&format!("apply -k {}/overlays/tiered", manifests.display()));
    assert_waits(&cluster);
    cluster.kubectl(&format!("exec ketcd-0 -- ketcd meta restore {}", bucket.url()));
    cluster.run_job("restore-bucket");
    assert_restored(cluster);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn broker_with_an_embedded_store_comes_back_with_the_job_of_the_chart() {
    const EMBEDDED: &str = ",replicas=1,etcd.type=embedded";

    let bucket = Bucket::start_at(HOST).unwrap();
    let lost = new_namespace("lost-single", 1, &bucket);
    install_chart(&lost, &bucket, EMBEDDED);
    write_and_lose(lost, &bucket).await;

    let cluster = new_namespace("single", 1, &bucket);
    install_chart(&cluster, &bucket, EMBEDDED);
    assert_waits(&cluster);
    helm(&cluster, &format!("{UPGRADE} --set replicas=0"));
    cluster.run_job("restore-bucket");
    helm(&cluster, &format!("{UPGRADE} --set replicas=1"));
    assert_restored(cluster);
}
