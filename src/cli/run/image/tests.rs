use std::collections::BTreeMap;
use std::sync::Arc;

use ketcd_config::{LoadOptions, Mode};

use super::adoption::State;
use super::plan::{Container, Plan};

const VOTER: &str = "NODE_ID=2 PROCESS_ROLES=broker,controller CONTROLLER_LISTENER_NAMES=CONTROLLER \
    LOG_DIRS=/nonexistent LISTENERS=PLAINTEXT://:9092,CONTROLLER://:9093 \
    ADVERTISED_LISTENERS=PLAINTEXT://b:9092 CONTROLLER_QUORUM_VOTERS=1@a:9093,2@b:9093,3@c:9093";
const SASL: &str = "LISTENER_SECURITY_PROTOCOL_MAP=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,\
    OUT:SASL_PLAINTEXT LISTENERS=PLAINTEXT://:9092,CONTROLLER://:9093,OUT://:9094 \
    SASL_ENABLED_MECHANISMS=SCRAM-SHA-256";

/// The second of three voters, with some other `KAFKA_*`. An empty value removes a variable.
fn container(changes: &str) -> Container {
    let pairs = VOTER.split(' ').chain(changes.split(' ')).filter_map(|pair| pair.split_once('='));
    let mut env: BTreeMap<_, _> =
        pairs.map(|(name, value)| (format!("KAFKA_{name}"), value.to_owned())).collect();
    env.retain(|_, value| !value.is_empty());

    let process =
        LoadOptions::from_process(Mode::Broker, Arc::new(|_| Err(std::io::ErrorKind::NotFound.into())));
    let options = LoadOptions { env, ..process };
    super::inspect(&options, super::checked_settings(&options).unwrap(), State::Empty)
}

fn runs(container: &Container) -> String {
    match container.plan() {
        Ok(Plan::AsConfigured) => "as configured".to_owned(),
        Ok(Plan::Single { warning }) => {
            warning.map_or_else(|| "single".to_owned(), |warning| format!("warning: {}", warning.text))
        }
        Ok(Plan::Cluster { member: Some(member), has_broker, .. }) => {
            format!(
                "etcd at {} on {}{}",
                member.advertised,
                member.listener,
                if has_broker { ", broker" } else { "" }
            )
        }
        Ok(Plan::Cluster { quorum, .. }) => format!("broker of {}", quorum.endpoints()),
        Err(error) => format!("refused: {}", error.cause),
    }
}

#[test]
fn roles_and_voters_decide_what_runs() {
    let both = "etcd at b:9093 on :9093, broker";
    for (changes, expected) in [
        ("", both),
        ("PROCESS_ROLES=controller LISTENERS=controller://b:9093", "etcd at b:9093 on b:9093"),
        ("PROCESS_ROLES=broker NODE_ID=4", "broker of http://a:9093,http://b:9093,http://c:9093"),
        ("PROCESS_ROLES=broker CONTROLLER_QUORUM_VOTERS=1@[::2]:9093", "broker of http://[::2]:9093"),
        ("CONTROLLER_QUORUM_VOTERS=2@b:9093", "single"),
        ("CONTROLLER_QUORUM_VOTERS= ZOOKEEPER_CONNECT=z:2181 NODE_ID=1", "single"),
        ("CONTROLLER_QUORUM_VOTERS= CONTROLLER_QUORUM_BOOTSTRAP_SERVERS=a:9093,b:9093", both),
        ("CONTROLLER_QUORUM_VOTERS= INITIAL_CONTROLLERS=1@a:9093:x,2@b:9093:y", both),
        ("ETCD_ENDPOINTS=http://etcd:2379", "as configured"),
        (&format!("{SASL} ETCD_INSECURE=true"), both),
    ] {
        assert_eq!(runs(&container(changes)), expected, "{changes}");
    }
}

#[test]
fn cluster_that_cannot_be_mapped_is_refused() {
    for (changes, cause) in [
        (SASL, "has no TLS"),
        ("LISTENER_SECURITY_PROTOCOL_MAP=PLAINTEXT:PLAINTEXT,CONTROLLER:SSL", "has no TLS"),
        ("NODE_ID=4", "one of the voters"),
        ("CONTROLLER_QUORUM_VOTERS= CONTROLLER_QUORUM_BOOTSTRAP_SERVERS=a:9093,c:9093", "one of the voters"),
        ("CONTROLLER_QUORUM_VOTERS=1@a:9093,2@localhost:9093", "cannot reach"),
        ("CONTROLLER_QUORUM_VOTERS=1@a,2@b", "no port"),
        ("LISTENERS=PLAINTEXT://:9393,CONTROLLER://:9093", "9393"),
    ] {
        let runs = runs(&container(changes));
        assert!(runs.starts_with("refused") && runs.contains(cause), "{changes}: {runs}");
    }
}

#[test]
fn broker_that_would_not_join_the_others_starts_only_on_its_old_volume_or_if_it_is_meant_to_be_alone() {
    let zookeeper = "CONTROLLER_QUORUM_VOTERS= ZOOKEEPER_CONNECT=z:2181";
    for (changes, cause) in [
        (format!("{SASL} PROCESS_ROLES=broker CONTROLLER_QUORUM_VOTERS=1@a:9093"), "has no TLS"),
        ("CONTROLLER_QUORUM_VOTERS= CONTROLLER_QUORUM_BOOTSTRAP_SERVERS=a:9093".to_owned(), "does not join"),
        (zookeeper.to_owned(), "the id 2"),
        (format!("{zookeeper} NODE_ID=1 DEFAULT_REPLICATION_FACTOR=2"), "default.replication.factor=2"),
    ] {
        let on_new_volume = runs(&container(&changes));
        assert!(on_new_volume.starts_with("refused") && on_new_volume.contains(cause), "{on_new_volume}");
        let on_old_volume = runs(&Container { has_embedded_store: true, ..container(&changes) });
        assert!(on_old_volume.starts_with("warning"), "{on_old_volume}");

        for has_embedded_store in [false, true] {
            let alone = container(&format!("{changes} ETCD_ENDPOINTS=embedded"));
            assert_eq!(runs(&Container { has_embedded_store, ..alone }), "as configured", "{changes}");
        }
    }
}

#[test]
fn volume_with_other_metadata_gets_no_etcd() {
    assert!(runs(&Container { has_embedded_store: true, ..container(SASL) }).starts_with("warning"));
    assert!(runs(&Container { has_data_of_kafka: true, ..container("") }).starts_with("refused"));
}

#[test]
fn only_a_broker_that_is_a_whole_cluster_is_adopted() {
    let one_voter = "CONTROLLER_QUORUM_VOTERS=2@b:9093";
    for (changes, expected) in [
        (one_voter, "single"),
        ("CONTROLLER_QUORUM_VOTERS= PROCESS_ROLES= ZOOKEEPER_CONNECT=z:2181", "single"),
        (&format!("{one_voter} ETCD_ENDPOINTS=embedded"), "as configured"),
        (&format!("{one_voter} ETCD_ENDPOINTS=http://etcd:2379"), "names another one"),
        (&format!("{one_voter} PROCESS_ROLES=broker"), "several nodes"),
        (&format!("{one_voter} PROCESS_ROLES=controller"), "several nodes"),
        ("", "several nodes"),
    ] {
        let runs = runs(&Container { volume: State::OfKafka, ..container(changes) });
        assert!(runs.ends_with(expected), "{changes}: {runs}");
    }
}
