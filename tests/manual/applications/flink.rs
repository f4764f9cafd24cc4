//! Flink reads a topic and writes another with its exactly-once sink: `flink/Copy.java`.

use std::ops::Range;

use harness::{Cluster, Java, Weight, directory};

use crate::applications::brokers::{self, BATCH};

fn produce(cluster: &Cluster, numbers: Range<u32>) {
    let lines: Vec<_> = numbers.map(|number| number.to_string()).collect();
    brokers::run(cluster, &["topic", "produce", "numbers"], &lines.join("\n")).unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sink_writes_each_record_once_although_brokers_are_killed_and_the_job_fails() {
    let _permit = Weight::Heavy.take();
    let mut cluster = brokers::start().await;
    for topic in ["numbers", "copies"] {
        cluster.create_topic(topic, 3, 3, &[]).await;
    }
    produce(&cluster, 0..BATCH);

    let folder = directory();
    let temporary = format!("-Djava.io.tmpdir={}", folder.path().display());
    let logging = "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn";
    let settings = brokers::client_settings(&cluster, "");
    // The job gets this number while the first broker is down.
    let failing = (3 * BATCH - 1).to_string();
    let job =
        Java::Flink.spawn("Flink", &[&temporary, logging, "Copy", &settings, "numbers", "copies", &failing]);

    brokers::assert_copied_once_through_kills(&mut cluster, "copies", produce).await;
    job.wait_for_line(0, "the planned failure");
}
