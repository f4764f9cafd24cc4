//! Commands that change or read many things need few requests, and each thing keeps its own result.

use harness::Broker;

use super::prune::AUTHORIZER;

/// The number of requests of this API that the broker has served.
fn requests(broker: &Broker, api: &str) -> String {
    broker.metric(&format!("ketcd_server_request_duration_seconds_count{{api=\"{api}\"}}")).to_string()
}

/// A user whose `operations` on 150 topics each have one grant, and who has one denial.
fn user(operations: &str, denied: &str) -> String {
    let grant =
        |number| format!("{{resource: {{type: topic, name: t{number}}}, operations: [{operations}]}}");
    let grants = Vec::from_iter((0..150).map(grant)).join(", ");
    let denial = format!("{{resource: {{type: topic, name: {denied}}}, operations: [Read], type: deny}}");
    format!(
        "kind: KafkaUser\nmetadata: {{name: a}}\nspec: {{authorization: {{acls: [{grants}, {denial}]}}}}\n"
    )
}

#[test]
fn apply_sends_one_request_for_each_step_of_the_order_of_acls_and_each_acl_has_its_entry_and_its_owner() {
    let broker = Broker::start_ephemeral(&AUTHORIZER);
    broker.run_with(&["apply", "-f", "-"], &user("Read", "old")).ok();
    assert_eq!(requests(&broker, "CreateAcls"), "2");

    broker.run_with(&["apply", "-f", "-"], &user("Write", "new")).ok();
    assert_eq!([requests(&broker, "CreateAcls"), requests(&broker, "DeleteAcls")], ["4", "2"]);
    let history = broker.run(&["history", "-n", "1000", "-o", "plain"]).ok();
    assert_eq!(history.matches("deleted ACLs of").count(), 151);

    let pruned = broker.run_with(&["apply", "-f", "-", "--prune", "--yes"], "kind: ClusterSettings").ok();
    assert_eq!(pruned.matches("- rule for User:a").count(), 151);
}

#[test]
fn apply_changes_many_topics_with_one_request_and_a_refused_one_holds_back_no_other() {
    let broker = Broker::start_ephemeral(&[]);
    let topic = |number, config: &str| {
        format!("---\nkind: KafkaTopic\nmetadata: {{name: t{number}}}\nspec: {{config: {{{config}}}}}\n")
    };
    broker.run_with(&["apply", "-f", "-"], &String::from_iter((0..40).map(|number| topic(number, "")))).ok();
    let before: u32 = requests(&broker, "IncrementalAlterConfigs").parse().unwrap();

    let config = |number| if number == 7 { "log.retention.hours: 1" } else { "segment.ms: 1h" };
    let files = String::from_iter((0..40).map(|number| topic(number, config(number))));
    let applied = broker.run_with(&["apply", "-f", "-"], &files);
    assert!(applied.code == 1 && applied.stderr.contains("1 of 40 changes"), "{applied:?}");
    assert_eq!(requests(&broker, "IncrementalAlterConfigs"), (before + 1).to_string());
    assert_eq!(broker.run(&["export"]).ok().matches("segment.ms").count(), 39);
}

#[test]
fn lag_of_many_groups_and_topics_needs_a_fetch_only_for_each_offset_of_one_partition() {
    let broker = Broker::start_ephemeral(&["--topic", "a:1,b:1,c:1"]);
    for topic in ["a", "b", "c"] {
        let records = "{\"timestamp\": 1000, \"value\": \"old\"}\n{\"value\": \"new\"}\n";
        broker.run(&["config", "set", "--topic", topic, "retention.ms=-1"]).ok();
        broker.run_with(&["topic", "produce", topic, "-i", "json"], records).ok();
        for number in 0..4 {
            let seek = format!("group seek {topic}{number} --topic {topic} --to-offset {} --yes", number % 2);
            broker.run(&Vec::from_iter(seek.split(' '))).ok();
        }
    }
    let before: u32 = requests(&broker, "DescribeGroups").parse().unwrap();

    let lags = broker.run(&["group", "lag", "-o", "json"]).json();
    for (number, group) in lags.as_array().unwrap().iter().enumerate() {
        let is_old = group["partitions"][0]["behind_ms"].as_i64().unwrap() > 1 << 40;
        assert_eq!(is_old, number % 2 == 0, "{group}");
    }
    assert_eq!(lags.as_array().unwrap().len(), 12);
    assert_eq!(requests(&broker, "Fetch"), "2");
    assert_eq!(requests(&broker, "OffsetFetch"), "1");
    assert_eq!(requests(&broker, "DescribeGroups"), (before + 1).to_string());
}
