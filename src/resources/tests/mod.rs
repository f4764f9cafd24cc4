mod owners;
mod reading;

use std::path::Path;

use ketcd_base::types::TopicId;
use ketcd_security::sasl::scram::Hash;

use super::current::{Current, CurrentTopic};
use super::export;
use super::files::Files;
use super::plan::{Plan, hold_back_dependents};

const ALICE: &str = "
kind: KafkaUser
metadata: {name: alice}
spec:
  authentication: {type: scram-sha-512}
  quotas: {producerByteRate: 1024, requestPercentage: 12.5}
  authorization:
    type: simple
    acls:
      - {resource: {type: topic, name: or, patternType: prefix}, operations: [Read, Write]}
      - {resource: {type: cluster}, operation: Alter, type: deny, host: 10.0.0.7}
";

const SETTINGS: &str = "
kind: ClusterSettings
spec:
  config: {log.retention.ms: 1d}
  quotas: [{clientId: '*', quotas: {consumerByteRate: 5}}, \
     {ip: 10.0.0.7, quotas: {connectionCreationRate: 2}}]
  acls: [{principal: 'User:*', resource: {type: transactionalId, name: '*'}, operations: [Describe]}]
";

fn files(text: &str) -> Files {
    let mut files = Files::default();
    files.add_text("f.yaml", Path::new("/nonexistent"), text.to_owned());
    files
}

fn topic(name: &str, spec: &str) -> String {
    format!("kind: KafkaTopic\nmetadata: {{name: {name}}}\nspec: {{{spec}}}\n---\n")
}

/// A cluster that is as the text says. Topics have one replica, and ids from 1 on.
fn cluster(text: &str) -> Current {
    let Files { wanted, errors, .. } = files(text);
    assert_eq!(errors, []);
    let topics = (1..).zip(wanted.topics).map(|(id, (name, topic))| {
        let replicas = (0..topic.partitions.unwrap_or(1)).map(|partition| (partition, vec![1])).collect();
        let id = TopicId::new(uuid::Uuid::from_u128(id)).unwrap();
        let configs = topic.configs.unwrap_or_default();
        let min_in_sync = configs.get("min.insync.replicas").map(|text| text.parse().unwrap());
        (name, CurrentTopic { id, is_internal: false, is_mirror: false, replicas, configs, min_in_sync })
    });
    Current {
        topics: topics.collect(),
        users: wanted.users.into_keys().map(|user| (user, Hash::ALL.into())).collect(),
        acls: wanted.acls,
        quotas: wanted.quotas,
        broker_configs: wanted.broker_configs,
        ..Current::default()
    }
}

fn plan(text: &str, present: &Current) -> Plan {
    let files = files(text);
    assert_eq!(files.errors, []);
    Plan::new(&files.wanted, present, None)
}

fn lines(plan: &Plan) -> Vec<String> {
    plan.changes.iter().map(ToString::to_string).collect()
}

/// Clusters have stored these subjects.
#[test]
fn plan_for_an_empty_cluster_has_a_line_for_each_thing() {
    let text = topic("orders", "partitions: 6, config: {retention.ms: 1h}") + ALICE + "---" + SETTINGS;
    let plan = plan(&text, &Current::default());
    let expected = [
        "+ all brokers, log.retention.ms: 86400000",
        "+ topic orders: partitions=6 retention.ms=3600000",
        "+ quota of address 10.0.0.7, connection_creation_rate: 2",
        "+ quota of every client id, consumer_byte_rate: 5",
        "+ quota of user alice, producer_byte_rate: 1024",
        "+ quota of user alice, request_percentage: 12.5",
        "+ rule for User:alice, deny Alter on cluster kafka-cluster from 10.0.0.7",
        "+ rule for User:alice, allow Read on topic with prefix or",
        "+ rule for User:alice, allow Write on topic with prefix or",
        "+ rule for User:*, allow Describe on transactionalId *",
        "+ user alice",
    ];
    assert_eq!(lines(&plan), expected);
    assert!(plan.left().next().unwrap().error.as_ref().unwrap().contains("alice.password"));
}

#[test]
fn listed_config_is_complete_and_a_missing_one_changes_nothing() {
    let throttled = "leader.replication.throttled.replicas: '0:1'";
    let present = cluster(&topic("t", &format!("config: {{retention.ms: 1, segment.ms: 2, {throttled}}}")));
    let changed =
        plan(&topic("t", "partitions: '2', replicas: 3, config: {retention.ms: 5, flush.ms: 7}"), &present);
    let expected = [
        "~ topic t, partitions: 1 -> 2",
        "~ topic t, replicas: 1 -> 3",
        "+ topic t, flush.ms: 7",
        "~ topic t, retention.ms: 1 -> 5",
        "- topic t, segment.ms: 2",
    ];
    assert_eq!(lines(&changed), expected);
    let silent = plan(&topic("t", ""), &present);
    assert!(
        silent.changes.is_empty() && silent.notes[0].contains("keeps retention.ms, segment.ms:"),
        "{silent:?}"
    );
}

#[test]
fn other_spellings_of_a_value_are_no_change() {
    let config = "retention.ms: 604800000, cleanup.policy: 'compact,delete', min.cleanable.dirty.ratio: 0.5, \
         preallocate: true";
    let present = cluster(&topic("t", &format!("config: {{{config}}}")));
    for retention in ["7d", "'604800000'", "6.048e+08"] {
        let others =
            "cleanup.policy: [compact, delete], min.cleanable.dirty.ratio: '0.50', preallocate: 'TRUE'";
        assert_eq!(
            lines(&plan(&topic("t", &format!("config: {{retention.ms: {retention}, {others}}}")), &present)),
            [""; 0]
        );
    }
}

#[test]
fn fewer_partitions_are_refused_with_the_reason() {
    let plan = plan(&topic("t", "partitions: 2"), &cluster(&topic("t", "partitions: 3")));
    assert!(plan.left().next().unwrap().error.as_ref().unwrap().contains("records would be lost"));
}

#[test]
fn user_loses_the_rules_and_quotas_that_its_lists_lack() {
    let less = ALICE.replace("[Read, Write]", "[Read]").replace(", requestPercentage: 12.5", "");
    let expected = [
        "- quota of user alice, request_percentage: 12.5",
        "- rule for User:alice, allow Write on topic with prefix or",
    ];
    assert_eq!(lines(&plan(&less, &cluster(&format!("{ALICE}---{SETTINGS}")))), expected);
}

#[test]
fn grants_wait_for_a_refused_denial_of_their_principal() {
    let bob = "kind: KafkaUser\nmetadata: {name: bob}\nspec: {authorization: {acls: [{resource: {type: \
               cluster}, operation: Alter}]}}";
    let mut plan = plan(&format!("{ALICE}---\n{bob}"), &Current::default());
    plan.changes.retain(|change| change.subject.starts_with("rule"));
    plan.changes[0].error = Some("too many ACLs".to_owned());
    hold_back_dependents(&mut plan.changes, 1);

    let made = plan.changes.iter().filter(|change| change.error.is_none()).map(ToString::to_string);
    assert_eq!(Vec::from_iter(made), ["+ rule for User:bob, allow Alter on cluster kafka-cluster"]);
}

#[test]
fn rights_quotas_and_password_that_stay_because_a_block_was_removed_get_a_note() {
    let present = cluster(ALICE);
    assert_eq!(plan(ALICE, &present).notes, [""; 0]);
    let bare = plan("kind: KafkaUser\nmetadata: {name: alice}\nspec: {}", &present);
    let [permissions, quotas, password] = &bare.notes[..] else { panic!("{bare:?}") };
    assert!(
        permissions.contains("alice keeps its ACLs") && permissions.contains("allow Write on topic"),
        "{permissions}"
    );
    assert!(quotas.contains("alice keeps producer_byte_rate, request_percentage"), "{quotas}");
    assert!(password.contains("alice keeps its password") && bare.changes.is_empty(), "{bare:?}");
    let emptied = plan(
        "kind: KafkaUser\nmetadata: {name: alice}\nspec: {authorization: {acls: []}, quotas: {}}",
        &present,
    );
    assert_eq!((emptied.changes.len(), emptied.notes.len()), (5, 1));
}

#[test]
fn change_that_leaves_no_replica_to_spare_gets_a_warning() {
    let mut present = cluster(&(topic("one", "") + &topic("tight", "config: {min.insync.replicas: 2}")));
    present.topics.get_mut("tight").unwrap().replicas.insert(0, vec![1, 2]);
    present.defaults.replicas = Some(3);
    present.defaults.min_in_sync = Some(2);
    let for_all = "kind: ClusterSettings\nspec: {config: {min.insync.replicas: 3}}";
    for (text, warns) in [
        (topic("new", "replicas: 2"), true),
        (topic("new", "config: {min.insync.replicas: 3}"), true),
        (topic("new", "") + for_all, true),
        (topic("one", "replicas: 2"), true),
        (topic("tight", "replicas: 1"), true),
        (topic("new", ""), false),
        (topic("new", "replicas: 1, config: {min.insync.replicas: 1}"), false),
        (topic("tight", "replicas: 2"), false),
        (topic("tight", "replicas: 3"), false),
    ] {
        assert_eq!(plan(&text, &present).warnings.len(), usize::from(warns), "{text}");
    }
}

#[test]
fn file_that_does_not_mention_tiering_does_not_disable_it() {
    let present = cluster(&topic("t", "config: {remote.storage.enable: true}"));
    for (config, refused) in [("config: {}", 1), ("config: {remote.storage.enable: false}", 0)] {
        let plan = plan(&topic("t", config), &present);
        assert_eq!((plan.changes.len(), plan.left().count()), (1, refused), "{config}");
    }
}

#[test]
fn refusal_holds_back_all_changes_of_its_topic_and_no_others() {
    let present =
        cluster(&topic("t", "partitions: 2, config: {remote.storage.enable: true, retention.ms: -1}"));
    for outdated in ["partitions: 2, config: {}", "partitions: 1, config: {remote.storage.enable: true}"] {
        let plan = plan(&(topic("t", outdated) + &topic("u", "")), &present);
        let made: Vec<_> = plan
            .changes
            .iter()
            .filter(|change| change.error.is_none())
            .map(|change| &*change.subject)
            .collect();
        assert_eq!((made, plan.left().count()), (vec!["topic u"], 2), "{outdated}");
    }
}

#[test]
fn export_says_what_it_leaves_out() {
    let throttled = topic("moving", "partitions: 2, config: {leader.replication.throttled.replicas: '0:1'}");
    let mut present = cluster(&(throttled + &topic("__consumer_offsets", "") + ALICE));
    present.topics.get_mut("moving").unwrap().replicas.insert(0, vec![1, 2]);
    present.topics.get_mut("__consumer_offsets").unwrap().is_internal = true;
    let said = export::left_out(&present).join("\n");
    for part in [
        "passwords of alice",
        "topics __consumer_offsets",
        "number, of moving",
        "replicas of moving",
        "single brokers",
    ] {
        assert!(said.contains(part), "{part}: {said}");
    }
}

#[test]
fn export_describes_the_same_cluster() {
    let names = ["orders", "Orders_EU", "orders.EU", "'007'", "'no'", "'1.10'", "'null'", "'-'"];
    let text = names.map(|name| topic(name, "partitions: 2, config: {cleanup.policy: compact}")).concat()
        + ALICE
        + "---"
        + SETTINGS;
    let exported = export::export(cluster(&text)).unwrap();
    assert_eq!(format!("{:?}", cluster(&exported)), format!("{:?}", cluster(&text)), "{exported}");
    assert!(
        exported.contains("topicName: Orders_EU") && exported.contains("producerByteRate: 1024\n"),
        "{exported}"
    );
}

#[test]
fn wrong_documents_are_errors_that_name_the_place() {
    let with_password =
        |password: &str| ALICE.replace("scram-sha-512", &format!("scram-sha-512, password: {password}"));
    for (text, why) in [
        (topic("t", "partitons: 3"), "KafkaTopic t: spec.partitons is not a field: did you mean partitions?"),
        (topic("t", "partitions: many"), "spec.partitions: invalid type"),
        (topic("t", "partitions: 0"), "1 or more"),
        (topic("t", "config: {retention.sm: 1}"), "did you mean retention.ms?"),
        (topic("t", "config: {retention.ms: soon}"), "retention.ms is \"soon\""),
        (topic("t", "config: {retention.ms: }"), "needs a string"),
        (
            topic("t", "") + "kind: KafkaTopic\nmetadata: {name: u}\nconfig: {}",
            "config is in the wrong place",
        ),
        (topic("t", "").repeat(2), "topic t is described twice"),
        (topic("a/b", ""), "a/b"),
        ("kind: KafkaTopics".to_owned(), "is not a kind"),
        ("kind: KAFKATOPIC".to_owned(), "is not a kind"),
        ("name: t".to_owned(), "document 1: it has no kind"),
        ("kind: [".to_owned(), "line 1"),
        ("a: 1\na: 2".to_owned(), "it has no kind"),
        ("[".repeat(100_000), "f.yaml"),
        (ALICE.replace("Write", "Wirte"), "\"Wirte\" is not one of All, Read, Write"),
        (ALICE.replace("1024", "0"), "greater than 0"),
        (with_password("hunter2"), "must not contain a password"),
        (with_password("{valueFrom: {secretKeyRef: {name: s, key: k}}}"), "/nonexistent/s/k"),
        (with_password("{valueFrom: {secretKeyRef: {name: .., key: k}}}"), "a path"),
        (SETTINGS.replace("principal: 'User:*', ", ""), "needs a principal"),
        (
            SETTINGS.replace("log.retention.ms: 1d", "ssl.key.password: hunter2"),
            "belongs in the configuration file",
        ),
    ] {
        let errors: String = files(&text).errors.iter().map(ToString::to_string).collect();
        assert!(errors.contains(why) && !errors.contains("hunter2"), "{why}: {errors}");
    }
}

#[test]
fn mounted_config_map_is_read_once_with_the_passwords_beside_it() {
    let folder = support::directory();
    let data = folder.path().join("..2026_01_31");
    std::fs::create_dir(&data).unwrap();
    for (name, text) in [("users.yaml", ALICE), ("alice.password", "\u{feff}secret\r\n")] {
        std::fs::write(data.join(name), text).unwrap();
        std::os::unix::fs::symlink(data.join(name), folder.path().join(name)).unwrap();
    }
    let mut files = Files::default();
    files.add_path(folder.path());
    assert_eq!((files.errors, &files.wanted.users["alice"]), (vec![], &Some("secret".into())));
}

#[test]
fn setting_that_moves_between_a_topic_and_the_default_is_set_first_and_never_moves_by_half() {
    let default = |time| format!("kind: ClusterSettings\nspec: {{config: {{log.retention.ms: {time}}}}}");
    let in_topic = topic("t", "config: {retention.ms: 365d}") + &default("1d");
    let in_default = topic("t", "config: {}") + &default("365d");

    for (before, after) in [(&in_topic, &in_default), (&in_default, &in_topic)] {
        let mut changes = plan(after, &cluster(before)).changes;
        assert_eq!(changes[0].new.as_deref(), Some("31536000000"));

        changes[0].error = Some("refused".into());
        super::plan::hold_back_dependents(&mut changes, 1);
        assert!(changes[1].error.as_ref().unwrap().contains("held back"));
    }
}
