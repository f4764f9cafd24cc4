//! Logs borrow the file descriptors that connections do not use, and give them back (rule S13).

use harness::client::{connect, create_topic, produce_values, try_connect};
use harness::{Broker, directory, eventually};

const REOPENINGS: &str = "ketcd_log_reopenings_total{limit=\"open_files\"}";
/// More than a quarter of the limit, and less than five eighths.
const PARTITIONS: i32 = 280;
/// Less than four fifths of half the limit, which one address may have.
const CONNECTIONS: usize = 190;

/// Writes a record to each partition, twice in turn.
async fn write_in_turn(broker: &Broker) {
    let mut peer = connect(&broker.bootstrap()).await;
    for partition in (0..PARTITIONS).chain(0..PARTITIONS) {
        produce_values(&mut peer, "t", partition, &["v"]).await;
    }
}

#[tokio::test]
async fn logs_stay_open_until_connections_need_the_descriptors_and_then_health_names_the_limit() {
    let data = directory();
    let broker = Broker::dev(data.path(), &[]).under(&["prlimit", "--nofile=512"]).started();
    create_topic(&broker.bootstrap(), "t", PARTITIONS, &[]).await;
    write_in_turn(&broker).await;
    assert_eq!(broker.metric(REOPENINGS).to_string(), "0");

    let mut connections = Vec::new();
    while connections.len() < CONNECTIONS {
        let connect = async || try_connect(&broker.bootstrap()).await.ok();
        connections.push(eventually("the logs have made room for a connection", connect).await);
    }
    eventually("health names the limit", async || {
        write_in_turn(&broker).await;
        let health = broker.run(&["cluster", "health"]);
        (health.stdout + &health.stderr).contains("Raise the limit of open files").then_some(())
    })
    .await;
    assert!(broker.metric(REOPENINGS) >= 100.0);
}
