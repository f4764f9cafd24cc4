//! `ketcd apply --prune`, and what a broker creates by itself.

use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Child, Stdio};

use harness::program::run;
use harness::{Broker, block_on, eventually_blocking};
use ketcd::client::requests::configs::{self, Resource};
use ketcd::client::requests::{acls, users};

pub(super) const AUTHORIZER: [&str; 4] = [
    "--set",
    "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "--set",
    "super.users=User:ANONYMOUS",
];

fn topics(names: &[&str]) -> String {
    names.iter().map(|name| format!("---\nkind: KafkaTopic\nmetadata: {{name: {name}}}\n")).collect()
}

fn listed(broker: &Broker) -> Vec<String> {
    let listed = broker.run(&["topic", "list", "-o", "plain"]).ok();
    listed.lines().map(|line| line.split('\t').take(2).collect::<Vec<_>>().join(":")).collect()
}

/// Applies a text with `--prune`, and returns the changes.
fn prune(broker: &Broker, owner: &str, text: &str) -> String {
    let text = format!("kind: ClusterSettings\n---\n{text}");
    broker.run_with(&["apply", "-f", "-", "--prune", "--yes", "--owner", owner], &text).ok()
}

#[test]
fn prune_names_partitions_and_size_of_a_topic() {
    let broker = Broker::start_ephemeral(&[]);
    prune(&broker, "a", "kind: KafkaTopic\nmetadata: {name: orders}\nspec: {partitions: 3}");
    broker.run_with(&["topic", "produce", "orders"], &("x".repeat(10_240) + "\n")).ok();
    for how in ["--dry-run", "--yes"] {
        let ended =
            broker.run_with(&["apply", "-f", "-", "--prune", "--owner", "a", how], "kind: ClusterSettings");
        assert!(
            ended.stderr.contains("  - topic orders: 3 partitions, 10.1 KiB in all replicas\n"),
            "{ended:?}"
        );
    }
}

#[test]
fn topic_that_moves_to_another_owner_is_pruned_only_by_that_one() {
    let broker = Broker::start_ephemeral(&[]);
    prune(&broker, "a", &topics(&["orders"]));
    prune(&broker, "b", &topics(&["orders"]));
    let kept = broker.run_with(&["apply", "-f", "-", "--prune", "--owner", "a"], "kind: ClusterSettings");
    assert!(kept.code == 0 && kept.stderr.contains("the files of owner b list it"), "{kept:?}");
    assert_eq!(listed(&broker), ["orders:1"]);
    assert_eq!(prune(&broker, "b", ""), "- topic orders\n");
    assert_eq!(stored_entries(&broker, "object:topic orders"), 0);
}

#[test]
fn released_topic_stays_after_its_document_is_gone() {
    let broker = Broker::start_ephemeral(&[]);
    prune(&broker, "a", &topics(&["orders"]));
    let released = "kind: KafkaTopic\nmetadata: {name: orders, annotations: {strimzi.io/managed: 'false'}}";
    broker.run_with(&["apply", "-f", "-", "--owner", "a"], released).ok();
    assert_eq!(prune(&broker, "a", ""), "");
}

#[test]
fn user_and_rule_that_were_made_anew_by_hand_are_not_pruned() {
    let broker = Broker::start_ephemeral(&AUTHORIZER);
    let folder = harness::directory();
    let user = |name: &str| {
        std::fs::write(folder.path().join(format!("{name}.password")), "secret").unwrap();
        let acls = "[{resource: {type: topic, name: t}, operations: [Read]}]";
        let spec = format!("{{authentication: {{type: scram-sha-512}}, authorization: {{acls: {acls}}}}}");
        format!("---\nkind: KafkaUser\nmetadata: {{name: {name}}}\nspec: {spec}\n")
    };
    std::fs::write(folder.path().join("users.yaml"), user("alice") + &user("bob")).unwrap();
    broker.run(&["apply", "-f", folder.path().to_str().unwrap(), "--owner", "a"]).ok();
    block_on(async {
        let mut peer = broker.peer().await;
        let hashes = users::list(&mut peer).await.unwrap().remove("alice").unwrap();
        users::delete(&mut peer, "alice", &hashes).await.unwrap();
        users::set_password(&mut peer, "alice", "other").await.unwrap();
        let filter = acls::Filter { resource: None, principal: Some("User:alice".to_owned()) };
        let rules = acls::list(&mut peer, &filter).await.unwrap();
        acls::delete(&mut peer, &rules).await.unwrap();
        acls::create(&mut peer, &rules).await.unwrap();
    });
    assert_eq!(prune(&broker, "a", ""), "- user bob\n- rule for User:bob, allow Read on topic t\n");
}

fn stored_entries(broker: &Broker, name: &str) -> usize {
    let resource = Resource::Applied(name.to_owned());
    block_on(async { configs::describe_one(&mut broker.peer().await, &resource, None).await.unwrap().len() })
}

#[test]
fn lists_of_earlier_versions_are_taken_over() {
    let broker = Broker::start_ephemeral(&["--topic", "made,moved,by-hand"]);
    broker.run(&["config", "set", "log.retention.ms=5000000"]).ok();
    let id = |name: &str| {
        let described = broker.run(&["topic", "describe", name, "-o", "json"]).json();
        described[0]["id"].as_str().unwrap().to_owned()
    };
    let made = id("made");
    let moved = id("moved");
    // This is the request of b74b40ae.
    let list = [
        ("topic made", Some(&*made)),
        ("topic moved", Some(&*moved)),
        ("all brokers, log.retention.ms", Some("")),
    ];
    let resource = Resource::Applied("a".to_owned());
    block_on(async { configs::alter(&mut broker.peer().await, &resource, list).await.unwrap() });
    prune(&broker, "b", &topics(&["moved"]));
    assert_eq!(stored_entries(&broker, "a"), 0, "an earlier version would prune by this list");
    assert_eq!(prune(&broker, "a", ""), "- topic made\n- all brokers, log.retention.ms: 5000000\n");
    assert_eq!(prune(&broker, "b", ""), "- topic moved\n");
}

/// 120 quotas whose names together are longer than a value of etcd, and than what a pipe holds.
fn long_quotas() -> String {
    let quota =
        |number| format!("{{clientId: {}-{number}, quotas: {{requestPercentage: 1}}}}", "c".repeat(10_000));
    format!(
        "---\nkind: ClusterSettings\nspec: {{quotas: [{}]}}",
        (0..120).map(quota).collect::<Vec<_>>().join(", ")
    )
}

#[test]
fn owner_has_more_objects_than_one_value_of_etcd_could_name() {
    let broker = Broker::start_ephemeral(&[]);
    prune(&broker, "a", &long_quotas());
    assert_eq!(prune(&broker, "a", "").lines().count(), 120);
}

/// An `apply --prune` of owner `a` that has created the topic `first`. It cannot reach its end until its
/// output is read.
fn unfinished_apply(broker: &Broker) -> Child {
    let mut command = harness::program::command();
    command.args(["apply", "-f", "-", "--prune", "--yes", "--owner", "a", "-b", &broker.bootstrap()]);
    let mut apply =
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    apply.stdin.take().unwrap().write_all((topics(&["first"]) + &long_quotas()).as_bytes()).unwrap();
    let mut line = String::new();
    BufReader::new(apply.stdout.as_mut().unwrap()).read_line(&mut line).unwrap();
    assert_eq!(line, "+ topic first\n");
    apply
}

#[test]
fn what_an_interrupted_apply_has_reported_is_pruned() {
    let broker = Broker::start_ephemeral(&[]);
    let mut apply = unfinished_apply(&broker);
    apply.kill().unwrap();
    apply.wait().unwrap();
    assert!(prune(&broker, "a", "").ends_with("- topic first\n"));
}

#[test]
fn topic_that_another_owner_lists_while_a_prune_runs_stays() {
    let broker = Broker::start_ephemeral(&[]);
    prune(&broker, "a", &topics(&["orders"]));
    let apply = unfinished_apply(&broker);
    prune(&broker, "b", &topics(&["orders"]));
    let errors = String::from_utf8(apply.wait_with_output().unwrap().stderr).unwrap();
    assert!(errors.contains("the files of owner b list it now"), "{errors}");
    assert_eq!(listed(&broker), ["first:1", "orders:1"]);
}

#[test]
fn folder_of_the_controller_keeps_a_topic_from_the_prune_of_another_owner() {
    let folder = harness::directory();
    let broker = Broker::start_ephemeral(&["--set", &format!("resources.path={}", folder.path().display())]);
    let list = |names: &[&str]| {
        std::fs::write(folder.path().join(".new"), topics(names)).unwrap();
        std::fs::rename(folder.path().join(".new"), folder.path().join("all.yaml")).unwrap();
        let last = format!("object:topic {}", names.last().unwrap());
        eventually_blocking("the folder is applied", || stored_entries(&broker, &last) > 0);
    };
    prune(&broker, "a", &topics(&["orders"]));
    list(&["orders", "one"]);
    assert_eq!(prune(&broker, "a", ""), "");
    list(&["one", "two"]);
    assert_eq!(prune(&broker, "resources.path", &topics(&["one", "two"])), "- topic orders\n");
}

#[test]
fn prune_deletes_only_what_this_owner_has_made_and_asks_first() {
    let broker = Broker::start_ephemeral(&["--topic", "before"]);
    let apply = |more: &[&str], names: &[&str]| {
        broker.run_with(&[&["apply", "-f", "-"], more].concat(), &topics(names))
    };
    apply(&[], &["again", "before", "listed", "made"]).ok();
    apply(&["--owner", "others"], &["theirs"]).ok();
    broker.run(&["topic", "delete", "again", "--yes"]).ok();
    broker.run(&["topic", "create", "again"]).ok();
    assert_eq!(apply(&[], &["listed"]).ok(), "");
    let dry = apply(&["--prune", "--dry-run"], &["listed"]);
    assert_eq!((dry.code, dry.stdout.as_str()), (3, "- topic made\n"));
    let unasked = apply(&["--prune"], &["listed", "new"]);
    assert!(unasked.code == 2 && unasked.stderr.contains("no longer list:\n  - topic made"), "{unasked:?}");
    assert_eq!(apply(&["--prune", "--yes"], &[]).code, 1, "an empty input is a mistake");
    assert_eq!(listed(&broker).len(), 5);
    assert_eq!(apply(&["--prune", "--yes"], &["listed"]).ok(), "- topic made\n");
    assert_eq!(listed(&broker), ["again:1", "before:1", "listed:1", "theirs:1"]);
}

#[test]
fn topics_of_the_options_exist_when_the_broker_is_ready_and_a_refused_one_is_a_problem() {
    let broker = Broker::start_ephemeral(&["--topic", "orders:6,state:1:1:compact", "--topic", "wide:1:3"]);
    assert_eq!(listed(&broker), ["orders:6", "state:1"]);
    assert!(broker.run(&["topic", "describe", "state"]).ok().contains("cleanup.policy  compact"));
    assert!(
        broker.run(&["cluster", "health"]).stdout.contains("topic wide of create.topics is not created yet")
    );
    let wrong = run(&["dev", "--ephemeral", "--port", "0", "--topic", "orders:six"]);
    assert!(wrong.code == 78 && wrong.stderr.contains("\"six\" is not a number"), "{wrong:?}");
}

#[test]
fn controller_needs_no_rights_to_apply_its_folder() {
    let folder = harness::directory();
    let rule = "{principal: 'User:*', resource: {type: topic, name: open}, operations: [Describe]}";
    let text = topics(&["closed", "open"]) + &format!("---\nkind: ClusterSettings\nspec: {{acls: [{rule}]}}");
    std::fs::write(folder.path().join("all.yaml"), text).unwrap();
    let path = format!("resources.path={}", folder.path().display());
    let authorizer = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let broker = Broker::start_ephemeral(&["--set", &path, "--set", authorizer]);
    eventually_blocking("the rule is there", || listed(&broker) == ["open:1"]);
    assert_eq!(
        broker.run_with(&["apply", "-f", "-"], &topics(&["mine"])).code,
        1,
        "a client has only that right"
    );
}

#[test]
fn retention_stays_in_its_old_place_if_the_new_one_does_not_get_it() {
    let broker = Broker::start_ephemeral(&[]);
    let apply = |defaults: &str, topic: &str| {
        let text = format!(
            "kind: ClusterSettings\nspec: {{config: {{{defaults}}}}}\n---\nkind: KafkaTopic\n{topic}"
        );
        broker.run_with(&["apply", "-f", "-", "--prune", "--yes"], &text)
    };
    let topic = |spec: &str| format!("metadata: {{name: t}}\nspec: {{{spec}}}");
    let assert_has_a_year = |after: &dyn std::fmt::Debug| {
        let settings = broker.run(&["config", "describe", "--topic", "t", "-o", "json"]).ok();
        assert!(settings.contains("31536000000"), "{after:?}");
    };

    apply("log.retention.ms: 365d", &topic("config: {segment.bytes: 2000000}")).ok();
    for (defaults, topic) in [
        ("", topic("replicas: 3, config: {retention.ms: 365d}")),
        (
            "log.retention.ms: 3d, log.segment.bytes: 2000000",
            topic("replicas: 3, config: {retention.ms: 365d}"),
        ),
        ("", topic("config: {log.retention.ms: 365d}")),
        ("retention.ms: 365d", topic("")),
        (
            "",
            "metadata: {name: t, annotations: {strimzi.io/pause-reconciliation: 'true'}}\nspec: {}"
                .to_owned(),
        ),
    ] {
        assert_has_a_year(&apply(defaults, &topic));
    }

    apply("", &topic("config: {retention.ms: 365d}")).ok();
    assert_has_a_year(&apply("retention.ms: 365d", &topic("config: {}")));
}
