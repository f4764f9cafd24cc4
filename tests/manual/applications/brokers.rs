//! The cluster of an application, its faults, and the check of what the application has written.

use std::ops::Range;

use harness::cluster::Options;
use harness::{Broker, Cluster, eventually_blocking, program};

/// How many numbers an application gets at a time.
pub const BATCH: u32 = 500;

const LOGIN: &str = "sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required";

pub async fn start() -> Cluster {
    let mut cluster = Cluster::start(Options::default()).await.unwrap();
    let login = format!("{LOGIN} username=broker password=one;");
    cluster.restart_with_sasl(&["scram.initial.users=broker=one,application=two", &login]).await;
    cluster
}

/// The properties of a Java client, each with a prefix.
pub fn client_settings(cluster: &Cluster, prefix: &str) -> String {
    let addresses: Vec<_> = cluster.brokers.values().map(Broker::sasl_address).collect();
    format!(
        "{prefix}bootstrap.servers={}\n{prefix}security.protocol=SASL_PLAINTEXT\n\
         {prefix}sasl.mechanism=SCRAM-SHA-512\n{prefix}{LOGIN} username=application password=two;\n",
        addresses.join(",")
    )
}

/// Kills each broker in turn, so every leader and coordinator fails once. The application has the first batch
/// of numbers, and gets more from `write` just before and after each kill. It must copy them to `topic` while
/// the broker is down.
pub async fn assert_copied_once_through_kills(
    cluster: &mut Cluster,
    topic: &str,
    write: impl Fn(&Cluster, Range<u32>),
) {
    let mut end = BATCH;
    let mut write_batch = |cluster: &Cluster| {
        write(cluster, end..end + BATCH);
        end += BATCH;
        end
    };
    assert_copied_once(cluster, topic, BATCH);

    for id in cluster.ids() {
        cluster.until_watching().await;
        write_batch(cluster);
        cluster.kill(id);
        cluster.until(topic, "the broker is gone", |view| !view.brokers.contains_key(&id)).await;
        assert_copied_once(cluster, topic, write_batch(cluster));

        cluster.restart(id).await;
        eventually_blocking("the cluster is healthy", || run(cluster, &["cluster", "health"], ""));
    }

    assert_copied_once(cluster, topic, write_batch(cluster));
    cluster.assert_all_well();
}

/// Waits until the committed records are the numbers below `end`.
fn assert_copied_once(cluster: &Cluster, topic: &str, end: u32) {
    let consume = ["topic", "consume", topic, "--from", "start", "--exit-at-end", "--read-committed"];
    eventually_blocking(&format!("{topic} has {end} numbers"), || {
        let mut numbers: Vec<u32> =
            run(cluster, &consume, "")?.lines().map(|line| line.parse().unwrap()).collect();
        numbers.sort_unstable();
        assert_eq!(numbers.windows(2).find(|pair| pair[0] == pair[1]), None, "a number is there twice");

        if numbers.iter().copied().eq(0..end) { Ok(()) } else { Err(format!("it has {}", numbers.len())) }
    });
}

/// Runs a command against the running brokers.
pub fn run(cluster: &Cluster, arguments: &[&str], input: &str) -> Result<String, String> {
    let output = program::run_with(&[arguments, &["-b", &cluster.answering().join(",")]].concat(), input);
    if output.code == 0 { Ok(output.stdout) } else { Err(output.stdout + &output.stderr) }
}
