//! Compose files for ZooKeeper with the image `kafka`. Such a file does not list its brokers.

use harness::etcd::Release;
use harness::skip;

use super::container::Container;

const VARIABLES: &str = "SHELL=sh KAFKA_ZOOKEEPER_CONNECT=zookeeper:2181 KETCD_ADMIN_LISTEN=127.0.0.1:0 \
    KAFKA_OFFSETS_TOPIC_NUM_PARTITIONS=1 KETCD_TIMEOUT=120s";

/// `up ID` starts a broker, and leaves its process id in `$!`.
const FUNCTIONS: &str = r#"
for id in 0 1 2 3; do echo "127.0.0.1$id kafka$id" >>/etc/hosts; done
up() {
    KAFKA_BROKER_ID=$1 KAFKA_LOG_DIRS=/data$1 KAFKA_LISTENERS=PLAINTEXT://kafka$1:9092 /etc/kafka/docker/run &
}
"#;

fn start() -> Option<Container> {
    let mut services = Container::start(VARIABLES, "")?;
    services.ok(FUNCTIONS);
    Some(services)
}

#[test]
fn three_brokers_refuse_to_be_three_clusters_and_become_one_as_the_error_says() {
    let Some(mut services) = start() else { return };
    services.ok("export KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR=3");
    for id in [1, 2, 3] {
        services.fails(&format!("up {id}; wait $!"), 78, "ID@HOST:9093 in KAFKA_CONTROLLER_QUORUM_VOTERS");
        // A file of the refused start could make the next one take the volume for an old one.
        services.ok(&format!("test ! -e /data{id}"));
    }

    if Release::Debian.etcd().inspect_err(|why| skip(why)).is_err() {
        return;
    }
    services.ok("export KAFKA_CONTROLLER_QUORUM_VOTERS=1@kafka1:9093,2@kafka2:9093,3@kafka3:9093");
    // The members of etcd listen on all addresses unless a listener names one, and here they share a network.
    services.ok("for id in 1 2 3; do KAFKA_CONTROLLER_LISTENER_NAMES=CONTROLLER \
         KETCD_LISTENERS=PLAINTEXT://kafka$id:9092,CONTROLLER://kafka$id:9093 up $id; done");
    services.ok("cub kafka-ready -b kafka1:9092 3 120");
}

#[test]
fn single_broker_with_the_id_0_or_1_starts_without_a_warning() {
    let Some(mut services) = start() else { return };
    for id in [0, 1] {
        services.ok(&format!("up {id}; kafka-topics --bootstrap-server kafka{id}:9092 --create --topic t"));
        services.ok(&format!("! ketcd cluster health -b kafka{id} 2>&1 | grep 'a cluster of its own'"));
    }
}

#[test]
fn broker_with_a_higher_id_starts_if_it_is_meant_to_be_alone_or_has_run_alone() {
    let Some(mut services) = start() else { return };
    services.fails("up 2; wait $!", 78, "meant to be alone, set KETCD_ETCD_ENDPOINTS=embedded");

    let tool = "kafka-topics --bootstrap-server kafka2:9092 --topic kept";
    services
        .ok(&format!("(export KETCD_ETCD_ENDPOINTS=embedded; up 2; {tool} --create && kill $! && wait $!)"));

    services.ok(&format!("up 2; {tool} --describe"));
    services
        .ok("until ketcd cluster health -b kafka2 2>&1 | grep 'a cluster of its own'; do sleep 0.5; done");
}

#[test]
fn check_of_the_variables_names_a_broker_that_would_be_refused() {
    let Some(mut services) = start() else { return };
    services.ok("for id in 1 2; do echo KAFKA_BROKER_ID=$id >$id.env; done");

    services.fails("ketcd config check 2.env", 78, "ketcd:kafka would not start on a new volume");
    services.ok("! ketcd config check 1.env 2>&1 | grep ketcd:kafka");
    services.ok("KETCD_ETCD_ENDPOINTS=embedded ketcd config check 2.env");
}
