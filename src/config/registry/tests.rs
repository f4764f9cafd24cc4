//! Compares the registry with the output of Apache Kafka 4.4.0's own definitions (`tests/fixtures/config`).

use super::*;
use crate::key::{Importance, Kind};
use crate::value;

const KAFKA: &str = include_str!("../../../tests/fixtures/config/kafka-4.4.0-keys.tsv");
const PROBES: &str = include_str!("../../../tests/fixtures/config/kafka-4.4.0-probes.txt");

/// Deliberate differences: scope, key, what differs, why.
const DIFFERENCES: &[(&str, &str, &str, &str)] = &[
    ("broker", "log.dir", "default", "data must survive a reboot, which /tmp does not"),
    ("broker", "default.replication.factor", "default", "one replica loses records with one disk"),
    ("broker", "group.streams.heartbeat.interval.ms", "default", "the tasks of a leaver wait for heartbeats"),
    ("broker", "group.streams.min.heartbeat.interval.ms", "default", "it must allow the default"),
    ("group", "streams.heartbeat.interval.ms", "default", "it follows the broker's default"),
    ("broker", "listeners", "update", "listeners are opened at start"),
    ("broker", "listener.security.protocol.map", "update", "listeners are opened at start"),
    ("broker", "num.replica.fetchers", "update", "a partition cannot move between running fetchers"),
    ("broker", "num.recovery.threads.per.data.dir", "update", "read at start"),
    ("broker", "ssl.keystore.type", "update", "Kafka too refuses a change without a listener's prefix"),
    ("broker", "ssl.truststore.type", "update", "Kafka too refuses a change without a listener's prefix"),
    ("broker", "ssl.keystore.location", "update", "read at start; changed certificate files are read again"),
    ("broker", "ssl.keystore.password", "update", "read at start; changed certificate files are read again"),
    ("broker", "ssl.key.password", "update", "read at start; changed certificate files are read again"),
    (
        "broker",
        "ssl.truststore.password",
        "update",
        "read at start; changed certificate files are read again",
    ),
    ("broker", "ssl.keystore.key", "update", "read at start; changed certificate files are read again"),
    (
        "broker",
        "ssl.keystore.certificate.chain",
        "update",
        "read at start; changed certificate files are read again",
    ),
    (
        "broker",
        "ssl.truststore.location",
        "update",
        "read at start; changed certificate files are read again",
    ),
    (
        "broker",
        "ssl.truststore.certificates",
        "update",
        "read at start; changed certificate files are read again",
    ),
    ("broker", "ssl.client.auth", "update", "read at start; changed certificate files are read again"),
    ("broker", "ssl.cipher.suites", "update", "read at start; changed certificate files are read again"),
    ("broker", "ssl.enabled.protocols", "update", "read at start; changed certificate files are read again"),
    (
        "broker",
        "ssl.endpoint.identification.algorithm",
        "update",
        "read at start; changed certificate files are read again",
    ),
    (
        "broker",
        "sasl.enabled.mechanisms",
        "update",
        "read at start; changed certificate files are read again",
    ),
    ("broker", "sasl.jaas.config", "update", "read at start; changed certificate files are read again"),
    (
        "broker",
        "sasl.mechanism.inter.broker.protocol",
        "update",
        "read at start; changed certificate files are read again",
    ),
    ("broker", "controller.quorum.voters", "values", "accepted without effect, so not checked"),
    ("broker", "controller.quorum.bootstrap.servers", "values", "accepted without effect, so not checked"),
    ("broker", "replica.selector.class", "values", "classes of others would need a JVM"),
];

struct KafkaKey<'a> {
    scope: &'a str,
    name: &'a str,
    fields: Vec<&'a str>,
}

fn kafka_keys() -> Vec<KafkaKey<'static>> {
    let lines = KAFKA.lines().filter(|line| !line.starts_with('#'));
    let keys: Vec<_> = lines
        .map(|line| {
            let fields: Vec<&str> = line.split('\t').collect();
            KafkaKey { scope: fields[0], name: fields[1], fields }
        })
        .collect();
    assert_eq!(keys.len(), 444);
    keys
}

fn ours(key: &KafkaKey<'_>) -> &'static Key {
    let scope = match key.scope {
        "topic" => &TOPIC_KEYS,
        "group" => &GROUP_KEYS,
        _ => &BROKER_KEYS,
    };
    scope.get(key.name).unwrap_or_else(|| panic!("{} {} is not in the registry", key.scope, key.name))
}

#[test]
fn every_kafka_key_has_the_same_type_default_rule_and_update_mode() {
    let mut differences = Vec::new();
    for kafka in kafka_keys() {
        let key = ours(&kafka);
        let mut compare = |what: &'static str, kafkas: &str, mine: &str| {
            if kafkas != mine {
                differences.push((
                    kafka.scope,
                    kafka.name,
                    what,
                    format!("Kafka {kafkas:?}, ketcd {mine:?}"),
                ));
            }
        };
        compare("type", kafka.fields[2], &key.kind.name().to_uppercase());
        let default = if kafka.fields[3] == "<required>" { "null" } else { kafka.fields[3] };
        compare("default", default, key.default.unwrap_or("null"));
        let importance = match key.importance {
            Importance::High => "HIGH",
            Importance::Medium => "MEDIUM",
            Importance::Low => "LOW",
        };
        compare("importance", kafka.fields[4], importance);
        compare("visibility", kafka.fields[5], if key.internal { "internal" } else { "public" });
        let update = match key.update {
            Update::ReadOnly => "read-only",
            Update::PerBroker => "per-broker",
            Update::ClusterWide => "cluster-wide",
            Update::Topic => "topic",
            Update::Group => "group",
        };
        compare("update", kafka.fields[6], update);
        let synonyms: Vec<String> = key
            .synonyms
            .iter()
            .map(|synonym| match synonym.factor {
                1 => synonym.name.to_owned(),
                factor => format!("{}*{factor}", synonym.name),
            })
            .collect();
        let synonyms = if synonyms.is_empty() { "-".to_owned() } else { synonyms.join(",") };
        // Kafka lists them only for topics.
        if kafka.scope != "group" {
            compare("synonyms", kafka.fields[7], &synonyms);
        }
        if key.kind != Kind::Class {
            let accepted: String = PROBES
                .lines()
                .map(|probe| if value::parse(key, probe).is_ok() { '+' } else { '.' })
                .collect();
            compare("values", kafka.fields[8], &accepted);
        }
    }
    let deliberate = |(scope, name, what, _): &(&str, &str, &str, String)| {
        DIFFERENCES
            .iter()
            .any(|difference| (difference.0, difference.1, difference.2) == (*scope, *name, *what))
    };
    let unexpected: Vec<_> = differences.iter().filter(|difference| !deliberate(difference)).collect();
    assert!(unexpected.is_empty(), "{unexpected:#?}");
    for (scope, name, what, why) in DIFFERENCES {
        let there = differences.iter().any(|d| (d.0, d.1, d.2) == (*scope, *name, *what));
        assert!(there, "{scope} {name} {what} does not differ any more ({why})");
    }
}

#[test]
fn keys_outside_of_kafka_are_either_ketcds_or_retired() {
    let kafka = kafka_keys();
    let known = |scope: &str, name: &str| kafka.iter().any(|key| key.scope == scope && key.name == name);
    // These Kafka keys are not in Kafka's broker definitions, for example the dynamic quotas and the keys of
    // Kafka's own authorizer.
    let elsewhere = [
        "leader.replication.throttled.rate",
        "follower.replication.throttled.rate",
        "replica.alter.log.dirs.io.max.bytes.per.second",
        "super.users",
        "allow.everyone.if.no.acl.found",
        "inter.broker.protocol.version",
    ];
    for key in BROKER_KEYS.iter() {
        let explained =
            key.ketcd || elsewhere.contains(&key.name) || key.heading == "Keys of older Kafka releases";
        assert!(known("broker", key.name) != explained, "{}", key.name);
    }
    for key in TOPIC_KEYS.iter() {
        assert!(known("topic", key.name) != key.ketcd, "{}", key.name);
    }
}

#[test]
fn every_key_is_declared_once_with_a_valid_default() {
    for scope in [&*BROKER_KEYS, &*TOPIC_KEYS, &*GROUP_KEYS] {
        assert_eq!(scope.keys.len(), scope.iter().count(), "a key is declared twice");
        for key in scope.iter() {
            assert!(key.doc.ends_with('.') && key.doc.len() > 10, "{}", key.name);
            if let Some(default) = key.default {
                let value = value::parse(key, default);
                assert!(value.is_ok() || default.is_empty(), "{}: {value:?}", key.name);
            }
            for other in &key.see {
                assert!(BROKER_KEYS.get(other).is_some() || TOPIC_KEYS.get(other).is_some(), "{other}");
            }
            for synonym in &key.synonyms {
                assert!(BROKER_KEYS.get(synonym.name).is_some(), "{}", synonym.name);
            }
        }
    }
}

#[test]
fn topic_key_default_matches_default_of_its_broker_keys() {
    for key in TOPIC_KEYS.iter().chain(GROUP_KEYS.iter()).filter(|key| !key.synonyms.is_empty()) {
        let from_synonyms = key.synonyms.iter().find_map(|synonym| {
            let value = BROKER_KEYS.get(synonym.name)?.default_value()?;
            Some(crate::dynamic::converted(value, *synonym))
        });
        assert_eq!(from_synonyms, key.default_value(), "{}", key.name);
    }
}

#[test]
fn misspelt_key_finds_similar_key() {
    for (wrong, right) in [
        ("num.partition", "num.partitions"),
        ("log.retention.mss", "log.retention.ms"),
        ("advertised.listener", "advertised.listeners"),
        ("etcd.endpoint", "etcd.endpoints"),
        ("lgo.dirs", "log.dirs"),
    ] {
        assert_eq!(BROKER_KEYS.nearest(wrong), Some(right));
    }
    assert_eq!(BROKER_KEYS.nearest("something.else.entirely"), None);
}
