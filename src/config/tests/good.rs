//! Configurations that load, and what comes out of them.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use ketcd_base::types::BrokerId;
use ketcd_security::sasl::Mechanism;
use ketcd_security::tls::Pem;
use parking_lot::Mutex;

use super::{files, load_file, options};
use crate::*;

fn map(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
}

fn with_set(mode: Mode, set: &[&str]) -> Config {
    let mut options = options(mode);
    options.set = set.iter().map(|text| (*text).to_owned()).collect();
    load(&options).unwrap()
}

fn from_env(mode: Mode, env: &[(&str, &str)]) -> Config {
    let mut options = options(mode);
    options.env = map(env);
    load(&options).unwrap()
}

#[test]
fn dev_mode_needs_no_configuration() {
    let config = load(&options(Mode::Dev)).unwrap();
    let broker = config.broker();
    assert_eq!(broker.etcd.endpoints, EtcdEndpoints::Embedded { listen: "127.0.0.1:9292".parse().unwrap() });
    assert_eq!(broker.etcd.prefix, "/ketcd/dev");
    assert_eq!(broker.etcd.session_ttl, Duration::from_secs(9));
    assert_eq!(broker.listeners.len(), 1);
    assert_eq!(
        broker.advertised_listeners,
        [AdvertisedListener { name: "PLAINTEXT".into(), host: "127.0.0.1".into(), port: 9092 }]
    );
    assert_eq!(broker.log_dirs, [PathBuf::from("./ketcd-data")]);
    assert_eq!(broker.node_id, None);
    assert_eq!(broker.queued_max_request_bytes, 256 << 20, "a quarter of the memory limit");
    assert_eq!(broker.admin_listen, Some(SocketAddr::from(([127, 0, 0, 1], 9192))));
    assert!(config.warnings().is_empty() && config.without_effect().is_empty());
}

#[test]
fn later_sources_override_earlier_ones_and_all_origins_are_kept() {
    let mut all = options(Mode::Dev);
    all.env = map(&[("KAFKA_NUM_PARTITIONS", "3"), ("KETCD_NUM_PARTITIONS", "4")]);
    all.flags = vec![Entry::of_flag("--partitions 5", "num.partitions", "5".into())];
    all.set = vec!["num.partitions=6".into()];
    let config = load_file(all, "server.properties", "# mine\nnum.partitions=2\n").unwrap();
    assert_eq!(config.broker().num_partitions, 6);
    let origins: Vec<String> = config
        .settings()
        .layers("num.partitions")
        .map(|setting| format!("{} {}", setting.value.to_text(), setting.origin))
        .collect();
    assert_eq!(
        origins,
        [
            "6 --set num.partitions",
            "5 --partitions 5",
            "4 KETCD_NUM_PARTITIONS",
            "3 KAFKA_NUM_PARTITIONS",
            "2 server.properties:2"
        ]
    );
}

#[test]
fn toml_tables_dotted_names_and_quoted_names_are_equivalent() {
    let text = r#"
etcd.endpoints = ["http://a:2379", "b:2379"]
"max.connections.per.ip" = 7
[max]
connections = 9
[log]
dirs = ["/a", "/b"]
retention.ms = "7d"
[log.segment]
bytes = "64MiB"
[connections.max]
idle.ms = "10m"
"#;
    let config = load_file(options(Mode::Broker), "ketcd.toml", text).unwrap();
    let broker = config.broker();
    assert_eq!(broker.log_dirs, [PathBuf::from("/a"), PathBuf::from("/b")]);
    let limits = config.connection_limits(&crate::Dynamic::default());
    assert_eq!((limits.max, limits.per_ip_max), (9, 7));
    assert_eq!(broker.connections_max_idle, Some(Duration::from_secs(600)));
    assert_eq!(
        broker.etcd.endpoints,
        EtcdEndpoints::Servers(vec!["http://a:2379".into(), "http://b:2379".into()])
    );
    let topic = config.topic_config(&BTreeMap::new(), &Dynamic::default());
    assert_eq!((topic.retention_ms, topic.segment_bytes), (Some(604_800_000), 64 << 20));
    assert_eq!(config.settings().origin("log.segment.bytes").to_string(), "ketcd.toml:10");
}

#[test]
fn testcontainers_environment_loads_without_controller_listener() {
    let config = from_env(
        Mode::Dev,
        &[
            ("CLUSTER_ID", "4L6g3nShT-eMCtK--X86sw"),
            ("KAFKA_LISTENERS", "PLAINTEXT://:9092,BROKER://:9093,CONTROLLER://:9094"),
            ("KAFKA_ADVERTISED_LISTENERS", "PLAINTEXT://localhost:32768,BROKER://3f2a:9093"),
            (
                "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP",
                "BROKER:PLAINTEXT,PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT",
            ),
            ("KAFKA_INTER_BROKER_LISTENER_NAME", "BROKER"),
            ("KAFKA_PROCESS_ROLES", "broker,controller"),
            ("KAFKA_CONTROLLER_LISTENER_NAMES", "CONTROLLER"),
            ("KAFKA_CONTROLLER_QUORUM_VOTERS", "1@localhost:9094"),
            ("KAFKA_NODE_ID", "1"),
            ("KAFKA_BROKER_ID", "1"),
            ("KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR", "1"),
            ("KAFKA_OFFSETS_TOPIC_NUM_PARTITIONS", "1"),
            ("KAFKA_TRANSACTION_STATE_LOG_REPLICATION_FACTOR", "1"),
            ("KAFKA_TRANSACTION_STATE_LOG_MIN_ISR", "1"),
            ("KAFKA_LOG_FLUSH_INTERVAL_MESSAGES", "9223372036854775807"),
            ("KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS", "0"),
            ("KAFKA_HEAP_OPTS", "-Xmx1G"),
            ("PATH", "/bin"),
        ],
    );
    let broker = config.broker();
    let names: Vec<&str> = broker.listeners.iter().map(|listener| listener.name.as_str()).collect();
    assert_eq!(names, ["PLAINTEXT", "BROKER"]);
    assert_eq!(broker.advertised_listeners[0].port, 32768);
    assert_eq!(broker.node_id, Some(BrokerId(1)));
    assert_eq!(broker.cluster_id.as_deref(), Some("4L6g3nShT-eMCtK--X86sw"));
    assert!(config.warnings().is_empty(), "{:?}", config.warnings());
    let ignored = config.without_effect();
    let quorum = &ignored["ketcd keeps its metadata in etcd: see etcd.endpoints"];
    assert_eq!(*quorum, ["controller.listener.names", "controller.quorum.voters", "process.roles"]);
}

/// `config/server.properties` of Apache Kafka.
const KAFKAS_SAMPLE: &str =
    include_str!("../../../tests/fixtures/config/original/kafka-4.3-server.properties");

fn assert_only_client_listener_is_opened(file: &str, text: &str) {
    let config = load_file(options(Mode::Dev), file, text).unwrap();
    let broker = config.broker();
    let bound: Vec<_> = broker.listeners.iter().map(|one| (one.name.as_str(), one.port)).collect();
    assert_eq!(bound, [("PLAINTEXT", 9092)], "{file}");
    let advertised: Vec<_> = broker.advertised_listeners.iter().map(|one| one.host.as_str()).collect();
    assert_eq!(advertised, ["localhost"], "{file}");
}

#[test]
fn kafka_sample_file_loads_and_converts_without_controller_listener() {
    let without_host = KAFKAS_SAMPLE.replace("CONTROLLER://localhost:9093", "CONTROLLER://:9093");
    for sample in [KAFKAS_SAMPLE, &without_host] {
        assert_only_client_listener_is_opened("server.properties", sample);
        let (toml, problems) = crate::sources::convert::to_toml("server.properties", sample);
        assert!(problems.is_empty(), "{problems:?}");
        assert!(toml.contains("# without CONTROLLER://:9093, a listener of Kafka's own"), "{toml}");
        assert_only_client_listener_is_opened("ketcd.toml", &toml);
    }
}

#[test]
fn advertised_listeners_alone_open_their_ports_on_all_addresses() {
    let config = from_env(Mode::Dev, &[("KAFKA_ADVERTISED_LISTENERS", "PLAINTEXT://kafka:29092")]);
    let listener = &config.broker().listeners[0];
    assert_eq!((listener.host.as_str(), listener.port), ("", 29092));
}

#[test]
fn bitnami_prefix_is_accepted_and_kubernetes_variables_are_ignored() {
    let config = from_env(
        Mode::Dev,
        &[
            ("KAFKA_CFG_NUM_PARTITIONS", "5"),
            ("KAFKA_PORT", "tcp://10.0.0.1:9092"),
            ("KAFKA_PORT_9092_TCP_ADDR", "10.0.0.1"),
            ("KAFKA_SERVICE_HOST", "10.0.0.1"),
            ("KETCD_SERVICE_PORT_KAFKA", "9092"),
            ("KETCD_PORT_9092_TCP", "tcp://10.0.0.1:9092"),
            ("KETCD_TEST_SOMETHING", "1"),
        ],
    );
    assert_eq!(config.broker().num_partitions, 5);
    assert!(config.warnings().is_empty(), "{:?}", config.warnings());
}

#[test]
fn files_are_read_as_editors_save_them() {
    let text = "log.dirs=/a, /b,\nbroker.rack=Z\u{fc}rich \n\
                etcd.user=\u{431}\netcd.password=s\u{fc}\u{df} \netcd.insecure=true\n";
    for text in [text.to_owned(), text.replace('\n', "\r\n")] {
        let config = load_file(options(Mode::Dev), "server.properties", &text).unwrap();
        let broker = config.broker();
        assert_eq!(broker.log_dirs, [PathBuf::from("/a"), PathBuf::from("/b")]);
        assert_eq!(broker.rack.as_deref(), Some("Z\u{fc}rich"));
        assert_eq!(broker.etcd.credentials, Some(("\u{431}".into(), "s\u{fc}\u{df}".into())));
    }
    let config = load_file(options(Mode::Dev), "KETCD.TOML", "num.partitions = 7\n").unwrap();
    assert_eq!(config.broker().num_partitions, 7);
}

#[test]
fn comma_at_the_end_of_a_list_has_no_effect() {
    // As Testcontainers for .NET writes it.
    let listeners = ("KAFKA_ADVERTISED_LISTENERS", "PLAINTEXT://127.0.0.1:32768,");
    let config = from_env(Mode::Dev, &[listeners]);
    assert_eq!(config.broker().advertised_listeners[0].port, 32768);
    assert_eq!(config.broker().listeners.len(), 1);
}

#[test]
fn secrets_and_placeholders_are_read_from_files_and_environment() {
    let mut options = options(Mode::Broker);
    options.env = map(&[("KETCD_ETCD_PASSWORD_FILE", "/run/secret"), ("ETCD_USER", "ketcd")]);
    options.set = vec![
        "etcd.endpoints=https://etcd:2379".into(),
        "etcd.user=${env:ETCD_USER}".into(),
        "broker.rack=${file:/etc/place.properties:rack}".into(),
        "cluster.name=${directory:/etc/ketcd:name}-${plain}".into(),
    ];
    options.read = files(&[
        ("/run/secret", "hunter2\n"),
        ("/etc/place.properties", "rack = r7\n"),
        ("/etc/ketcd/name", "orders\n"),
    ]);
    let config = load(&options).unwrap();
    assert_eq!(config.broker().etcd.credentials, Some(("ketcd".into(), "hunter2".into())));
    assert_eq!(config.broker().rack.as_deref(), Some("r7"));
    assert_eq!(config.broker().etcd.prefix, "/ketcd/orders-${plain}");
}

#[test]
fn changed_etcd_password_is_read_again() {
    let password = Arc::new(Mutex::new("old\n".to_owned()));
    let mut options = options(Mode::Broker);
    options.env = map(&[("KETCD_ETCD_PASSWORD_FILE", "/run/secret")]);
    options.set = vec!["etcd.endpoints=https://etcd:2379".into(), "etcd.user=ketcd".into()];
    options.read = {
        let password = Arc::clone(&password);
        Arc::new(move |_: &Path| Ok(password.lock().clone()))
    };
    let config = load(&options).unwrap();
    *password.lock() = "new\n".into();
    assert_eq!(config.etcd_password_now().as_deref(), Some("new"));
}

#[test]
fn topic_value_overrides_broker_then_cluster_then_file_then_default() {
    let config = with_set(Mode::Dev, &["log.retention.ms=4"]);
    let none = BTreeMap::new();
    let broker = map(&[("log.retention.ms", "2")]);
    let cluster = map(&[("log.retention.ms", "3")]);
    let retention = |overrides: &[(&str, &str)], dynamic: Dynamic<'_>| {
        config.topic_config(&map(overrides), &dynamic).retention_ms
    };
    let both = Dynamic { broker: Some(&broker), cluster: Some(&cluster) };
    assert_eq!(retention(&[("retention.ms", "1")], both), Some(1));
    assert_eq!(retention(&[], both), Some(2));
    assert_eq!(retention(&[], Dynamic { broker: Some(&none), cluster: Some(&cluster) }), Some(3));
    assert_eq!(retention(&[], Dynamic::default()), Some(4));
    assert_eq!(retention(&[("retention.ms", "-1")], both), None);
    let plain = with_set(Mode::Dev, &[]);
    assert_eq!(plain.topic_config(&none, &Dynamic::default()).retention_ms, Some(604_800_000));
}

#[test]
fn coarser_broker_keys_apply_if_finer_ones_are_not_set() {
    let retention = |set: &[&str]| {
        with_set(Mode::Dev, set).topic_config(&BTreeMap::new(), &Dynamic::default()).retention_ms
    };
    assert_eq!(retention(&["log.retention.hours=1"]), Some(3_600_000));
    assert_eq!(retention(&["log.retention.hours=1", "log.retention.minutes=1"]), Some(60_000));
    assert_eq!(retention(&["log.retention.hours=-1"]), None);
}

#[test]
fn topic_defaults_match_kafka() {
    let topic = with_set(Mode::Dev, &[]).topic_config(&BTreeMap::new(), &Dynamic::default());
    assert_eq!(topic, TopicConfig::default());
    assert_eq!((topic.cleanup_delete, topic.cleanup_compact), (true, false));
    assert_eq!((topic.flush_messages, topic.flush_ms, topic.flush_ack), (None, None, false));
    assert_eq!((topic.retention_bytes, topic.retention_ms), (None, Some(604_800_000)));
    assert_eq!((topic.compression, topic.compression_gzip_level), (CompressionType::Producer, -1));
    assert_eq!((topic.log_append_time, topic.validation_full), (false, true));
    assert_eq!((topic.segment_bytes, topic.min_cleanable_dirty_ratio), (1 << 30, 0.5));
}

fn row<'a>(rows: &'a [ConfigRow], name: &str) -> &'a ConfigRow {
    rows.iter().find(|row| row.name == name).unwrap_or_else(|| panic!("no row {name}"))
}

#[test]
fn described_topic_has_values_sources_and_synonyms() {
    let config = with_set(Mode::Dev, &["log.retention.hours=2"]);
    let cluster = map(&[("log.segment.bytes", "1048576")]);
    let dynamic = Dynamic { broker: None, cluster: Some(&cluster) };
    let rows = config.describe_topic(&map(&[("cleanup.policy", "compact")]), &dynamic, |_| true);
    let policy = row(&rows, "cleanup.policy");
    assert_eq!((policy.value.as_deref(), policy.source), (Some("compact"), ConfigSource::Topic));
    assert_eq!((policy.read_only, policy.kind.code()), (false, 7));
    let synonyms: Vec<_> = policy.synonyms.iter().map(|s| (s.name, s.source.code())).collect();
    assert_eq!(synonyms, [("cleanup.policy", 1), ("log.cleanup.policy", 5)]);
    let retention = row(&rows, "retention.ms");
    assert_eq!((retention.value.as_deref(), retention.source.code()), (Some("7200000"), 4));
    let segment = row(&rows, "segment.bytes");
    assert_eq!((segment.value.as_deref(), segment.source.code()), (Some("1048576"), 3));
    let flush = row(&rows, "flush.ms");
    assert_eq!((flush.value.as_deref(), flush.source), (Some("9223372036854775807"), ConfigSource::Default));
    assert!(rows.iter().all(|row| row.name != "internal.segment.bytes"));
    assert_eq!(row(&rows, "ketcd.flush").value.as_deref(), Some("none"));
}

#[test]
fn described_broker_has_effective_values_and_hides_secrets() {
    let mut options = options(Mode::Dev);
    options.set = vec!["etcd.password=hunter2".into(), "etcd.user=u".into(), "num.partitions=3".into()];
    let config = load(&options).unwrap();
    let broker = map(&[("log.retention.ms", "5")]);
    let rows = config.describe_broker(BrokerId(4), &Dynamic { broker: Some(&broker), cluster: None });
    let password = row(&rows, "etcd.password");
    assert_eq!((password.value.as_deref(), password.sensitive), (None, true));
    assert!(password.synonyms.iter().all(|synonym| synonym.value.is_none()));
    assert!(!format!("{rows:?}").contains("hunter2"));
    for (name, value, source, read_only) in [
        ("num.partitions", "3", 4, true),
        ("node.id", "4", 5, true),
        ("log.retention.ms", "5", 2, false),
        ("inter.broker.protocol.version", "4.1-IV1", 5, true),
        ("log.dirs", "./ketcd-data", 4, true),
        ("advertised.listeners", "PLAINTEXT://127.0.0.1:9092", 5, true),
        ("delete.topic.enable", "true", 5, true),
    ] {
        let row = row(&rows, name);
        assert_eq!(
            (row.value.as_deref(), row.source.code(), row.read_only),
            (Some(value), source, read_only),
            "{name}"
        );
    }
    assert!(rows.iter().all(|row| !row.documentation.is_empty() && row.name != "zookeeper.connect"));
}

fn set(name: &str, value: &str) -> Change {
    Change::new(name, AlterOp::Set, Some(value))
}

#[test]
fn topic_changes_are_applied_to_current_configuration() {
    let config = with_set(Mode::Dev, &[]);
    let dynamic = Dynamic::default();
    let current = map(&[("retention.ms", "1"), ("gone.with.the.update", "x")]);
    let changes = [
        set("segment.bytes", " 1048576 "),
        Change::new("retention.ms", AlterOp::Delete, None),
        Change::new("cleanup.policy", AlterOp::Append, Some("compact")),
        Change::new("gone.with.the.update", AlterOp::Delete, None),
        Change::new("never.was", AlterOp::Delete, None),
    ];
    let after = validate_change(&config, &dynamic, Owner::Topic, &current, &changes).unwrap();
    assert_eq!(after, map(&[("segment.bytes", "1048576"), ("cleanup.policy", "delete,compact")]));
    let subtract = [Change::new("cleanup.policy", AlterOp::Subtract, Some("delete"))];
    let after = validate_change(&config, &dynamic, Owner::Topic, &after, &subtract).unwrap();
    assert_eq!(after["cleanup.policy"], "compact");
    let repeated = [set("cleanup.policy", "delete, compact,delete")];
    let after = validate_change(&config, &dynamic, Owner::Topic, &after, &repeated).unwrap();
    assert_eq!(after["cleanup.policy"], "delete,compact");
}

#[test]
fn rejected_changes_report_key_value_and_rule() {
    let config = with_set(Mode::Dev, &[]);
    let topic = |change: Change| {
        validate_change(&config, &Dynamic::default(), Owner::Topic, &BTreeMap::new(), &[change]).unwrap_err()
    };
    for (change, text) in [
        (set("retention.mss", "1"), "Unknown topic config name: retention.mss"),
        (
            set("segment.bytes", "1"),
            "Invalid value 1 for configuration segment.bytes: Value must be at least 1048576",
        ),
        (
            set("segment.bytes", "1GiB"),
            "Invalid value 1GiB for configuration segment.bytes: Not a number of type INT",
        ),
        (
            set("cleanup.policy", "shred"),
            "Invalid value shred for configuration cleanup.policy: String must be one of: compact, delete",
        ),
        (
            Change::new("retention.ms", AlterOp::Append, Some("1")),
            "Can't APPEND to key retention.ms because its type is not LIST.",
        ),
        (
            set("remote.storage.enable", "true"),
            "Invalid value true for configuration remote.storage.enable: it needs remote.storage.url on all \
             brokers",
        ),
        (
            set("max.compaction.lag.ms", "${file:/etc/passwd}"),
            "Invalid value ${file:/etc/passwd} for configuration max.compaction.lag.ms: Not a number of \
             type LONG",
        ),
    ] {
        let error = topic(change);
        assert_eq!(error.to_string(), text);
        assert!(matches!(error, AlterError::Config(_)));
    }
    let none = topic(Change::new("retention.ms", AlterOp::Set, None));
    assert!(matches!(none, AlterError::Request(_)));
    let lags = [set("min.compaction.lag.ms", "9"), set("max.compaction.lag.ms", "8")];
    let error =
        validate_change(&config, &Dynamic::default(), Owner::Topic, &BTreeMap::new(), &lags).unwrap_err();
    assert_eq!(error.to_string(), "min.compaction.lag.ms = 9 is more than max.compaction.lag.ms = 8");
}

#[test]
fn group_configuration_respects_bounds_and_heartbeat_interval() {
    let config = with_set(Mode::Dev, &["group.consumer.min.heartbeat.interval.ms=1000"]);
    let dynamic = Dynamic::default();
    let nothing = BTreeMap::new();
    let change =
        |name, value| validate_change(&config, &dynamic, Owner::Group, &nothing, &[set(name, value)]);
    let after = change("consumer.heartbeat.interval.ms", "1000").unwrap();
    assert_eq!(after, map(&[("consumer.heartbeat.interval.ms", "1000")]));
    for (name, value, bound) in [
        ("consumer.heartbeat.interval.ms", "999", "group.consumer.min.heartbeat.interval.ms"),
        ("consumer.session.timeout.ms", "60001", "group.consumer.max.session.timeout.ms"),
        ("consumer.assignment.interval.ms", "15001", "group.consumer.max.assignment.interval.ms"),
    ] {
        let error = change(name, value).unwrap_err();
        assert!(error.to_string().contains(bound) && matches!(error, AlterError::Config(_)), "{error}");
    }
    let loose = with_set(
        Mode::Dev,
        &["group.consumer.min.session.timeout.ms=1", "group.consumer.min.heartbeat.interval.ms=1"],
    );
    let changes = [set("consumer.session.timeout.ms", "5000")];
    let error = validate_change(&loose, &dynamic, Owner::Group, &nothing, &changes).unwrap_err();
    assert!(error.to_string().contains("consumer.heartbeat.interval.ms = 5000"), "{error}");
    let rows = config.describe_group(&after, &dynamic);
    let interval = row(&rows, "consumer.heartbeat.interval.ms");
    assert_eq!((interval.value.as_deref(), interval.source), (Some("1000"), ConfigSource::Group));
    assert_eq!(row(&rows, "consumer.session.timeout.ms").source, ConfigSource::Default);
    // A value outside of bounds that were changed later can still be deleted.
    let delete = [Change::new("consumer.heartbeat.interval.ms", AlterOp::Delete, None)];
    assert_eq!(validate_change(&config, &dynamic, Owner::Group, &after, &delete), Ok(BTreeMap::new()));
}

#[test]
fn only_dynamic_broker_keys_change_at_run_time() {
    let config = with_set(Mode::Dev, &[]);
    let change = |scope, change: Change| {
        validate_change(&config, &Dynamic::default(), scope, &BTreeMap::new(), &[change])
            .map_err(|error| error.to_string())
    };
    assert_eq!(
        change(Owner::AllBrokers, set("log.retention.ms", "5")).unwrap(),
        map(&[("log.retention.ms", "5")])
    );
    assert_eq!(
        change(Owner::Broker, set("num.partitions", "5")).unwrap_err(),
        "Cannot update these configs dynamically: [num.partitions]"
    );
    assert_eq!(
        change(Owner::AllBrokers, set("cordoned.log.dirs", "/a")).unwrap_err(),
        "configuration cordoned.log.dirs cannot be set for all brokers: set it for each"
    );
    assert!(change(Owner::Broker, set("ssl.engine.factory.class", "x")).unwrap_err().contains("is refused"));
    assert!(change(Owner::AllBrokers, set("log.cleaner.threads", "0")).is_err(), "compaction would stop");
}

#[test]
fn keys_of_single_listeners_are_rejected_at_run_time_with_the_reason() {
    let config = with_set(Mode::Dev, &[]);
    let error = |name| {
        let change = [set(name, "x")];
        validate_change(&config, &Dynamic::default(), Owner::Broker, &BTreeMap::new(), &change)
            .unwrap_err()
            .to_string()
    };
    let restart = "cannot be changed at run time: set it in the broker's file and restart";
    for (name, reason) in [
        ("listener.name.out.ssl.client.auth", restart),
        ("listener.name.out.scram-sha-512.sasl.jaas.config", restart),
        (
            "listener.name.out.ssl.keystore.location",
            &format!("{restart} (the broker reads a file that changes again by itself)"),
        ),
        (
            "listener.name.out.max.connections",
            "is refused: only keys of TLS and SASL can differ between listeners",
        ),
    ] {
        assert_eq!(error(name), format!("configuration {name} {reason}"));
    }
}

#[test]
fn stored_values_that_break_a_rule_do_not_block_other_changes() {
    let config = with_set(
        Mode::Dev,
        &["log.cleaner.max.compaction.lag.ms=8", "group.consumer.max.session.timeout.ms=50000"],
    );
    let dynamic = Dynamic::default();
    let stored = map(&[("log.retention.ms", "0")]);
    let change = [set("log.segment.bytes", "1048576")];
    let after = validate_change(&config, &Dynamic::default(), Owner::Broker, &stored, &change).unwrap();
    assert_eq!(after.len(), 2);
    let stored = map(&[("min.compaction.lag.ms", "9")]);
    let after =
        validate_change(&config, &dynamic, Owner::Topic, &stored, &[set("retention.ms", "1")]).unwrap();
    assert_eq!(after.len(), 2);
    let stored = map(&[("consumer.session.timeout.ms", "55000")]);
    let change = [set("consumer.heartbeat.interval.ms", "6000")];
    let after = validate_change(&config, &dynamic, Owner::Group, &stored, &change).unwrap();
    assert_eq!(after.len(), 2);
}

#[test]
fn log_cleaner_configuration_follows_dynamic_keys() {
    let defaults = load(&options(Mode::Dev)).unwrap().cleaner(&Dynamic::default());
    // The memory limit counts as 1 GiB here. The map gets a sixteenth, without the write buffer.
    let dedupe_buffer_bytes = (64 << 20) - (256 << 10);
    assert_eq!(defaults, CleanerConfig { dedupe_buffer_bytes, ..CleanerConfig::default() });
    let config = with_set(Mode::Dev, &["log.cleaner.threads=2", "log.cleaner.dedupe.buffer.size=1000"]);
    let fixed = config.cleaner(&Dynamic::default());
    assert_eq!((fixed.threads, fixed.dedupe_buffer_bytes), (2, 2 << 20), "a MiB for each thread at least");
    let cluster = map(&[("log.cleaner.backoff.ms", "7"), ("log.cleaner.io.max.bytes.per.second", "1000.5")]);
    let changed = config.cleaner(&Dynamic { broker: None, cluster: Some(&cluster) });
    let expected = CleanerConfig { backoff_ms: 7, io_max_bytes_per_second: 1000.5, ..fixed };
    assert_eq!(changed, expected);
}

#[test]
fn security_of_a_listener_has_its_own_keys_before_common_ones() {
    let text = "listeners=INSIDE://:9092,OUT_SIDE://:9093\n\
        listener.security.protocol.map=INSIDE:SASL_PLAINTEXT,OUT_SIDE:SASL_SSL\n\
        inter.broker.listener.name=INSIDE\nsasl.mechanism.inter.broker.protocol=SCRAM-SHA-512\n\
        sasl.enabled.mechanisms=SCRAM-SHA-512\nssl.keystore.location=/common.pem\n\
        super.users=User:broker;User:admin\n\
        authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n\
        listener.name.out_side.ssl.keystore.location=/outside\n\
        listener.name.out_side.sasl.enabled.mechanisms=PLAIN\n\
        listener.name.out_side.plain.sasl.jaas.config=\
        org.apache.kafka.common.security.plain.PlainLoginModule required user_ann=\"x\";\n\
        listener.name.inside.scram-sha-512.sasl.jaas.config=ScramLoginModule required username=\"broker\" \
        password=\"y\";\nscram.initial.users=broker=y\n";
    let mut options = options(Mode::Broker);
    options.set = vec!["etcd.endpoints=embedded".to_owned()];
    let config = load_file(options, "server.properties", text).unwrap();
    let keys = config.broker();
    let [inside, outside] = keys.listeners.as_slice() else { panic!("{:?}", keys.listeners) };
    assert_eq!(inside.security.protocol().name(), "SASL_PLAINTEXT");
    let tls = outside.security.tls.as_ref().unwrap();
    assert_eq!(tls.identity, Some(Pem::File("/outside".into())));
    let sasl = outside.security.sasl.as_ref().unwrap();
    assert_eq!((sasl.mechanisms.as_slice(), sasl.plain_users.len()), (&[Mechanism::Plain][..], 1));
    let credentials = keys.between_brokers.credentials.as_ref().unwrap();
    assert_eq!((credentials.mechanism.name(), credentials.user.as_str()), ("SCRAM-SHA-512", "broker"));
    assert_eq!(keys.between_brokers.tls, None);
    assert_eq!(keys.access.as_ref().unwrap().superusers.len(), 2);
    assert_eq!(keys.initial_users, [("broker".to_owned(), "y".into())]);
    assert_eq!(config.warnings(), []);
}
