//! `ketcd apply`: what it says before it changes something, and what the controller tries again.

use harness::{Broker, eventually_blocking};

fn topic(name: &str, spec: &str) -> String {
    format!("---\nkind: KafkaTopic\nmetadata: {{name: {name}}}\nspec: {{{spec}}}\n")
}

#[test]
fn dry_run_fails_where_the_apply_would_and_changes_nothing() {
    let broker = Broker::start_ephemeral(&["--topic", "old"]);
    let before = broker.run(&["export"]).ok();
    let settings = |spec: &str| format!("---\nkind: ClusterSettings\nspec: {{{spec}}}\n");
    let good = topic("new", "")
        + &topic("old", "partitions: 2, config: {retention.ms: 1h}")
        + &settings(
            "config: {log.retention.ms: 1d}, quotas: [{clientId: c, quotas: {requestPercentage: 5}}]",
        );
    assert_eq!(broker.run_with(&["apply", "-f", "-", "--dry-run"], &good).code, 3);
    for text in [
        topic("new", "replicas: 3"),
        topic("new", "config: {message.format.version: 2.8-IV1}"),
        topic("new", "config: {log.retention.hours: 1}"),
        topic("old", "replicas: 3"),
        topic("old", "partitions: 2000000000"),
        topic("old", "config: {log.retention.hours: 1}"),
        settings("quotas: [{clientId: c, quotas: {producerByteRate: 0.5}}]"),
        settings("acls: [{principal: 'User:a', resource: {type: cluster}, operations: [Alter]}]"),
    ] {
        let dry = broker.run_with(&["apply", "-f", "-", "--dry-run"], &text);
        assert!(dry.code == 1 && dry.stderr.contains("1 of 1 change cannot be made"), "{text}: {dry:?}");
        assert_eq!(broker.run_with(&["apply", "-f", "-"], &text).code, 1, "{text}");
    }
    let after = broker.run(&["export"]);
    assert!(after.stdout == before && after.stderr.contains("note: left out: records"), "{after:?}");
}

#[test]
fn notes_come_before_the_question_and_the_changes() {
    let broker = Broker::start_ephemeral(&[]);
    broker.run_with(&["apply", "-f", "-"], &topic("made", "")).ok();
    let unasked = broker.run_with(&["apply", "-f", "-", "--prune"], &(topic("new", "") + "status: {}"));
    assert!(
        unasked.code == 2 && unasked.stderr.lines().nth(1) == Some("note: no use here: status"),
        "{unasked:?}"
    );
}

#[test]
fn dry_run_of_a_user_who_may_only_read_says_that_the_cluster_differs() {
    let authorizer = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let broker =
        Broker::start_ephemeral(&["--set", authorizer, "--set", "allow.everyone.if.no.acl.found=true"]);
    broker.run(&["topic", "create", "old"]).ok();
    broker
        .run(&["acl", "add", "--user", "*", "--topic", "*", "--operation", "describe,describe-configs"])
        .ok();
    broker.run(&["acl", "add", "--user", "*", "--cluster", "--operation", "describe"]).ok();
    let text = topic("new", "") + &topic("old", "partitions: 2, config: {retention.ms: 1h}");
    let tried = broker.run_with(&["apply", "-f", "-", "--dry-run"], &text);
    assert!(tried.code == 3 && tried.stderr.contains("3 of the changes were not tried"), "{tried:?}");
}

#[test]
fn rights_that_stay_without_authorization_get_a_note() {
    let authorizer = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let broker = Broker::start_ephemeral(&["--set", authorizer, "--set", "super.users=User:ANONYMOUS"]);
    let apply = |spec: &str| {
        broker.run_with(
            &["apply", "-f", "-"],
            &format!("kind: KafkaUser\nmetadata: {{name: al}}\nspec: {{{spec}}}"),
        )
    };
    apply("authorization: {acls: [{resource: {type: topic, name: pay}, operations: [All]}]}").ok();
    let bare = apply("");
    assert!(bare.code == 0 && bare.stderr.contains("note: user al keeps its ACLs"), "{bare:?}");
}

#[test]
fn controller_tries_again_only_what_has_failed_also_after_a_restart() {
    let data = harness::directory();
    let folder = harness::directory();
    // Kafka refuses two topics whose names differ only in . and _.
    let text = topic("orders", "config: {retention.ms: 1111111}") + &topic("a.b", "");
    let mut broker =
        Broker::dev(data.path(), &["--set", &format!("resources.path={}", folder.path().display())]);
    broker.start();
    broker.run(&["topic", "create", "a_b"]).ok();
    std::fs::write(folder.path().join(".new"), text).unwrap();
    std::fs::rename(folder.path().join(".new"), folder.path().join("all.yaml")).unwrap();
    let has_problem = |broker: &Broker| broker.run(&["cluster", "health"]).stdout.contains("+ topic a.b");
    eventually_blocking("the refusal is a problem", || has_problem(&broker));
    broker.run(&["topic", "alter", "orders", "-c", "retention.ms=2222222"]).ok();
    broker.stop();
    broker.start();
    eventually_blocking("the refusal is a problem again", || has_problem(&broker));
    broker.run(&["topic", "delete", "a_b", "--yes"]).ok();
    eventually_blocking("the topic is created", || broker.run(&["topic", "describe", "a.b"]).code == 0);
    assert!(broker.run(&["topic", "describe", "orders"]).ok().contains("2222222"));
}

#[test]
fn grant_and_quota_stay_until_no_owner_lists_them() {
    let authorizer = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let broker = Broker::start_ephemeral(&["--set", authorizer, "--set", "super.users=User:ANONYMOUS"]);
    let apply = |owner: &str, acls: &str, quotas: &str| {
        let spec = format!("authorization: {{acls: [{acls}]}}, quotas: {{{quotas}}}");
        let text = format!("kind: KafkaUser\nmetadata: {{name: ads}}\nspec: {{{spec}}}");
        broker.run_with(&["apply", "-f", "-", "--owner", owner], &text)
    };
    for owner in ["hr", "ads"] {
        apply(owner, "{resource: {type: topic, name: hr.events}, operations: [Read]}", "producerByteRate: 9")
            .ok();
    }

    let kept = apply("ads", "", "");
    assert_eq!(kept.stderr.matches("stays: the files of owner hr list it").count(), 2, "{kept:?}");
    assert_eq!(kept.ok(), "");
    assert_eq!(
        apply("hr", "", "").ok(),
        "- quota of user ads, producer_byte_rate: 9\n- rule for User:ads, allow Read on topic hr.events\n"
    );
}
