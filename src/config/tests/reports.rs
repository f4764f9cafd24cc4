//! Tests the error reports for invalid configurations.

use super::{load_file, options};
use crate::*;

/// Returns the report for `text` as the file `name` of a broker.
fn report(name: &str, text: &str) -> String {
    let mut options = options(Mode::Broker);
    options.set = vec!["etcd.endpoints=embedded".into()];
    load_file(options, name, text).unwrap_err().to_string()
}

fn assert_report(name: &str, text: &str, expected: &str) {
    let report = report(name, text);
    assert!(report == expected.trim_start(), "\n--- got\n{report}\n--- expected\n{}", expected.trim_start());
}

#[test]
fn unreachable_address_is_not_advertised() {
    assert_report(
        "server.properties",
        "listeners=PLAINTEXT://:9092\n\nadvertised.listeners=PLAINTEXT://0.0.0.0:9092\n",
        r#"
error: advertised.listeners = "PLAINTEXT://0.0.0.0:9092" cannot be advertised
  --> server.properties:3
  clients would try to connect to 0.0.0.0
help: set the name clients use, e.g. advertised.listeners=PLAINTEXT://kafka-0.example:9092
      on Kubernetes: KETCD_ADVERTISED_LISTENERS='PLAINTEXT://{pod}.{service}:9092'
1 configuration error"#,
    );
}

#[test]
fn all_mistakes_of_a_file_are_reported_at_once() {
    assert_report(
        "ketcd.toml",
        r#"
num.partition = 3
[log.retention]
ms = "a week"
[log]
segment.bytes = "1KiB"
[retention]
ms = 5
"#,
        r#"
error: log.retention.ms = "a week" must be a whole number
  --> ketcd.toml:4
help: log.retention.ms is of type long in milliseconds; times such as 7d or 1h are understood
      details: `ketcd config explain log.retention.ms`
error: log.segment.bytes = "1KiB" must be at least 1048576
  --> ketcd.toml:6
help: log.segment.bytes is of type int in bytes; sizes such as 64MiB are understood
      details: `ketcd config explain log.segment.bytes`
error: num.partition is not a key of Kafka or ketcd
  --> ketcd.toml:2
help: did you mean num.partitions?
error: retention.ms is not a key of Kafka or ketcd
  --> ketcd.toml:8
  it is a key of topics
help: the key for all topics is log.retention.ms
4 configuration errors"#,
    );
}

#[test]
fn incomplete_and_unsupported_security_is_rejected() {
    let report = report(
        "server.properties",
        "listeners=SASL_SSL://:9093\nsecurity.inter.broker.protocol=SASL_SSL\nsuper.users=admin\n\
         authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n\
         ssl.engine.factory.class=x\nremote.log.storage.system.enable=true\n\
         listener.name.sasl_ssl.sasl.enabled.mechanisms=PLAIN,GSSAPI\nssl.principal.mapping.rules=CN\n\
         scram.initial.users=admin\n",
    );
    for headline in [
        "error: ssl.engine.factory.class = \"x\" is refused\n  --> server.properties:5\n\
         help: ketcd runs no Java classes",
        "error: remote.log.storage.system.enable = true needs remote.storage.url\n  --> \
         server.properties:6\n",
        "error: listener SASL_SSL has no certificate\n",
        "error: ssl.principal.mapping.rules is malformed: \"CN\" begins neither with RULE: nor with \
         DEFAULT\n  --> server.properties:8\n",
        "error: sasl.enabled.mechanisms has GSSAPI, which ketcd does not support\n  --> server.properties:7\n\
         help: supported are SCRAM-SHA-512, SCRAM-SHA-256, OAUTHBEARER, PLAIN\n",
        "error: sasl.mechanism.inter.broker.protocol = \"GSSAPI\", which ketcd does not support\n",
        "error: super.users has \"admin\", which is not a principal\n  --> server.properties:3\n\
         help: write User:admin",
        "error: scram.initial.users has an entry that is not NAME=PASSWORD\n",
        "8 configuration errors",
    ] {
        assert!(report.contains(headline), "{headline} is not in\n{report}");
    }
}

#[test]
fn tokens_need_keys_and_logins_need_an_encrypted_etcd() {
    let mut options = options(Mode::Broker);
    options.set = vec!["etcd.endpoints=http://etcd:2379".into()];
    let text = "listeners=SASL_PLAINTEXT://:9092\nsasl.enabled.mechanisms=OAUTHBEARER\n\
                sasl.mechanism.inter.broker.protocol=PLAIN\nadvertised.listeners=SASL_PLAINTEXT://a:9092\n";
    let report = load_file(options.clone(), "server.properties", text).unwrap_err().to_string();
    assert!(report.contains("error: listener SASL_PLAINTEXT has no keys to check tokens with"), "{report}");
    assert!(
        report.contains("error: clients authenticate, but the connection to etcd is not encrypted"),
        "{report}"
    );
    options.set.push("etcd.insecure=true".into());
    let report = load_file(options.clone(), "server.properties", text).unwrap_err().to_string();
    assert!(!report.contains("etcd is not encrypted"), "{report}");
}

#[test]
fn help_lists_only_mechanisms_that_work_between_brokers() {
    let report = report(
        "server.properties",
        "listeners=SASL_PLAINTEXT://:9092\nsasl.enabled.mechanisms=OAUTHBEARER\n\
         security.inter.broker.protocol=SASL_PLAINTEXT\nsasl.mechanism.inter.broker.protocol=OAUTHBEARER\n",
    );
    assert!(report.contains("help: supported are SCRAM-SHA-512, SCRAM-SHA-256, PLAIN\n"), "{report}");
}

#[test]
fn contradicting_listeners_are_reported() {
    let report = report(
        "server.properties",
        "listeners=A://:9092,B://:9092,A://[::1]:1\nadvertised.listeners=C://host:1\n\
         inter.broker.listener.name=D\n",
    );
    for headline in [
        "error: listeners has port 9092 twice: A://:9092 and B://:9092\n",
        "error: listeners names A twice: A://:9092 and A://[::1]:1\n",
        "error: listener B://:9092 has no security protocol\n",
        "error: advertised.listeners = \"C://host:1\" names no listener\n  --> server.properties:2\n",
        "error: inter.broker.listener.name = \"D\" is not an advertised listener\n  --> \
         server.properties:3\n",
    ] {
        assert!(report.contains(headline), "{headline} is not in\n{report}");
    }
}

#[test]
fn host_of_a_listener_must_be_a_name_or_an_address() {
    let load = |host: &str| {
        let mut options = options(Mode::Dev);
        options.set = vec![format!("advertised.listeners=PLAINTEXT://{host}:9092")];
        load(&options).map(|config| config.broker().advertised_listeners[0].host.clone())
    };
    for host in
        ["kafka", "my_project_kafka-1", "3f2a.example.com.", "10.0.0.7", "[fd00::5]", "[fe80::1%eth0]"]
    {
        assert_eq!(load(host).unwrap(), host.trim_matches(['[', ']']));
    }
    for host in
        ["<your-host>", "kaf ka", " kafka", "http://kafka", "kafka..example", "a,b", "$HOSTNAME", "999.1.1.1"]
    {
        let report = load(host).unwrap_err().to_string();
        assert!(report.contains("is not a listener: "), "{host}: {report}");
    }
    let report = load("${HOSTNAME}").unwrap_err().to_string();
    let reason = "\"${HOSTNAME}\" is not a host name: an environment variable is written ${env:NAME}";
    assert!(report.contains(reason), "{report}");
}

#[test]
fn endpoint_of_etcd_must_have_a_host_and_a_port() {
    let load = |endpoint: &str| {
        let mut options = options(Mode::Broker);
        options.set = vec![format!("etcd.endpoints={endpoint}")];
        load(&options)
    };
    for endpoint in ["http://etcd-0.etcd:2379/", "https://[fd00::5]:2379", "my_etcd:2379", "10.0.0.7:2379"] {
        load(endpoint).unwrap();
    }
    for address in
        ["<etcd>:2379", "${ETCD}:2379", "a b:2379", ":2379", "*:2379", "10.0.0.300:2379", "etcd:0", "etcd"]
    {
        let report = load(&format!("http://{address}")).unwrap_err().to_string();
        assert!(report.contains("which is not an address of etcd"), "{address}: {report}");
    }
}

#[test]
fn inter_broker_protocol_must_belong_to_a_listener_and_be_set_once() {
    let report = report(
        "server.properties",
        "security.inter.broker.protocol=SSL\ninter.broker.listener.name=PLAINTEXT\n",
    );
    let other = self::report("server.properties", "security.inter.broker.protocol=SSL\n");
    let headline = "error: security.inter.broker.protocol = \"SSL\" is not the protocol of an advertised \
        listener\n  --> server.properties:1\n";
    assert!(other.contains(headline), "{other}");
    let headline = "error: security.inter.broker.protocol and inter.broker.listener.name are both set\n";
    assert!(report.contains(headline), "{headline} is not in\n{report}");
}

#[test]
fn missing_etcd_endpoints_are_reported_with_examples() {
    let errors = load(&options(Mode::Broker)).unwrap_err();
    assert_eq!(
        errors.to_string(),
        "error: etcd.endpoints is not set\n  a broker keeps its metadata in etcd\n\
         help: etcd.endpoints=http://etcd-0:2379,http://etcd-1:2379,http://etcd-2:2379\n      \
         for one node without a server: etcd.endpoints=embedded, or `ketcd dev`\n1 configuration error"
    );
}

#[test]
fn misspelt_variables_are_reported_without_secrets() {
    let mut options = options(Mode::Dev);
    options.env = [
        ("KETCD_NUM_PARTITION", "3"),
        ("KAFKA_NUM_PARTITION", "3"),
        ("KETCD_ETCD_PASSWORD", "hunter2"),
        ("KETCD_ETCD_SESSION_TTL", "1s"),
    ]
    .map(|(name, value)| (name.to_owned(), value.to_owned()))
    .into();
    let report = load(&options).unwrap_err().to_string();
    for headline in [
        "warning: KAFKA_NUM_PARTITION is not a key of Kafka or ketcd\n  --> environment variable \
         KAFKA_NUM_PARTITION\nhelp: did you mean KAFKA_NUM_PARTITIONS?\n",
        "error: KETCD_NUM_PARTITION is not a key of Kafka or ketcd\n",
        "error: etcd.session.ttl = \"1s\" must be from 2000 to 300000\n  --> environment variable \
         KETCD_ETCD_SESSION_TTL\n",
        "error: etcd.password is set without etcd.user\n",
        "3 configuration errors",
    ] {
        assert!(report.contains(headline), "{headline} is not in\n{report}");
    }
    assert!(!report.contains("hunter2"));
}

#[test]
fn unknown_keys_of_properties_file_are_warnings() {
    let mut options = options(Mode::Dev);
    options.set = vec!["num.partitions".into(), "nothing.like.it=1".into()];
    let report =
        load_file(options, "server.properties", "my.plugin.key=1\nlog.dirs=a\nlog.dirs=b\n").unwrap_err();
    assert_eq!(
        report.to_string(),
        "warning: log.dirs is set twice\n  --> server.properties:3\n  also at server.properties:2; this one \
         applies\nhelp: remove one of them\n\
         warning: my.plugin.key is not a key of Kafka or ketcd\n  --> server.properties:1\n\
         help: `ketcd config list` shows every key\n\
         error: \"num.partitions\" is not key=value\n  --> command line: --set num.partitions\n\
         help: --set num.partitions=3\n\
         error: nothing.like.it is not a key of Kafka or ketcd\n  --> command line: --set nothing.like.it\n\
         help: `ketcd config list` shows every key\n2 configuration errors"
    );
}

#[test]
fn invalid_toml_and_unreadable_file_are_reported() {
    let report = report("ketcd.toml", "log.dirs = /data\nnum.partitions = 3\n");
    assert!(report.starts_with("error: this is not TOML: "), "{report}");
    assert!(report.contains("  --> ketcd.toml:1\n"), "{report}");
    let mut options = options(Mode::Dev);
    options.file = Some("/nowhere.toml".into());
    let errors = load(&options).unwrap_err().to_string();
    assert!(errors.starts_with("error: configuration file \"/nowhere.toml\" cannot be read\n"), "{errors}");
}

#[test]
fn more_in_sync_replicas_than_replicas_is_a_warning() {
    let mut options = options(Mode::Dev);
    options.set = vec!["min.insync.replicas=3".into()];
    assert!(load(&options).unwrap().warnings().is_empty());
    options.set = vec!["min.insync.replicas=4".into()];
    assert!(load(&options).unwrap().warnings()[0].to_string().contains("more than the 3 replicas"));

    options.set = vec!["min.insync.replicas=2".into(), "default.replication.factor=1".into()];
    let config = load(&options).unwrap();
    assert_eq!(
        config.warnings()[0].to_string(),
        "warning: min.insync.replicas = 2 is more than default.replication.factor = 1\n  \
         --> command line: --set min.insync.replicas\n  \
         topics created without a replication factor could not be written with acks=all\n\
         help: raise default.replication.factor or lower min.insync.replicas"
    );
}

#[test]
fn contradicting_group_keys_are_reported() {
    let message = |set: &[&str]| {
        let mut options = options(Mode::Dev);
        options.set = set.iter().map(ToString::to_string).collect();
        load(&options).unwrap_err().to_string()
    };
    for (set, words) in [
        (&["group.consumer.session.timeout.ms=70000"][..], "is not between its bounds 45000 and 60000"),
        (
            &["group.consumer.heartbeat.interval.ms=45000", "group.consumer.max.heartbeat.interval.ms=50000"],
            "is not less than group.consumer.session.timeout.ms",
        ),
        (&["group.coordinator.rebalance.protocols=consumer"], "does not have classic"),
        (&["group.consumer.assignors=mine"], "not an assignor of this broker"),
        (&["offsets.topic.compression.codec=7"], "is not a codec"),
        (&["group.min.session.timeout.ms=9", "group.max.session.timeout.ms=8"], "is more than"),
    ] {
        let message = message(set);
        assert!(message.contains(words), "{set:?}: {message}");
    }
}

#[test]
fn kafka_assignors_can_be_named_by_class() {
    let mut options = options(Mode::Dev);
    let package = "org.apache.kafka.coordinator.group.assignor";
    options.set = vec![format!("group.consumer.assignors={package}.RangeAssignor,uniform")];
    let assignors = load(&options).unwrap().broker().groups.consumer_assignors.clone();
    assert_eq!(assignors.iter().map(AsRef::as_ref).collect::<Vec<_>>(), ["range", "uniform"]);
}

#[test]
fn listener_with_sasl_that_closes_the_metrics_gets_a_warning() {
    let warns = |more: &str| {
        let text = format!("admin.listen=0.0.0.0:9192\nsasl.enabled.mechanisms=SCRAM-SHA-512\n{more}");
        let config = load_file(options(Mode::Dev), "server.properties", &text).unwrap();
        config.warnings().iter().any(|warning| warning.to_string().contains("/metrics is closed"))
    };
    let sasl = "listeners=PLAINTEXT://:9092,SASL_PLAINTEXT://:9093\n";
    assert!(warns(sasl) && !warns("") && !warns(&format!("{sasl}admin.metrics.token=t")));
}
