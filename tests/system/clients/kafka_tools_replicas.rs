//! Apache Kafka's tools for replicas, on three brokers.

use harness::{Broker, eventually_blocking};

use crate::clients::kafka_tools::{Tools, assert_contains};

pub const REASSIGN: &str = "org.apache.kafka.tools.reassign.ReassignPartitionsCommand";

/// Runs `look` until its output contains all of `parts`.
pub fn until(parts: &[&str], mut look: impl FnMut() -> String) {
    eventually_blocking(&format!("the tool prints {parts:?}"), || {
        let printed = look();
        if parts.iter().all(|part| printed.contains(part)) { Ok(()) } else { Err(printed) }
    });
}

#[test]
fn reassign_partitions_and_leader_election_move_replicas_and_leaders() {
    if std::env::var_os("KETCD_TEST_BROKER").is_some() {
        // The broker under test may not support `--nodes`.
        return;
    }
    let broker = Broker::start_dev(&["--nodes", "3"]);
    let Some(tools) = Tools::on(broker.bootstrap()) else { return };
    let bootstrap = ["--bootstrap-server", "@"];
    let topic = [&bootstrap[..], &["--topic", "tool-moves"]].concat();
    tools.run("TopicCommand", &[&topic[..], &["--create", "--replica-assignment", "1:2"]].concat());
    // Each broker shows a change a little later, and the tool fails for a topic that its broker does not know
    // yet.
    let describe = || tools.try_run("TopicCommand", &[&topic[..], &["--describe"]].concat(), "").1;
    until(&["Leader: 1", "Replicas: 1,2"], describe);

    let directory = harness::directory();
    let file = directory.path().join("moves.json");
    let file_name = file.to_str().unwrap();
    let moves = |replicas: &str| {
        let partition = format!(r#"{{"topic":"tool-moves","partition":0,"replicas":[{replicas}]}}"#);
        std::fs::write(&file, format!(r#"{{"version":1,"partitions":[{partition}]}}"#)).unwrap();
    };
    let reassign = |step: &str| {
        let file = ["--reassignment-json-file", file_name, step];
        tools.run(REASSIGN, &[&bootstrap[..], &file].concat())
    };
    moves("3,2");
    let execute = ["--reassignment-json-file", file_name, "--execute", "--throttle", "50000000"];
    let begun = tools.run(REASSIGN, &[&bootstrap[..], &execute].concat());
    let limited = "The inter-broker throttle limit was set to 50000000 B/s";
    assert_contains(&begun, &[limited, "Successfully started partition reassignment for tool-moves-0"]);
    let completed = "Reassignment of partition tool-moves-0 is completed.";
    let cleared = "Clearing topic-level throttles on topic tool-moves";
    until(&[completed, cleared], || reassign("--verify"));
    until(&["Leader: 3", "Replicas: 3,2"], describe);
    until(&["No partition reassignments found."], || {
        tools.run(REASSIGN, &[&bootstrap[..], &["--list"]].concat())
    });

    // Only the order changes: the leader stays until it is elected.
    moves("2,3");
    reassign("--execute");
    let election = ["--election-type", "preferred", "--topic", "tool-moves", "--partition", "0"];
    let elect = || tools.run("LeaderElectionCommand", &[&bootstrap[..], &election].concat());
    assert_contains(&elect(), &["Successfully completed leader election (PREFERRED)"]);
    assert_contains(&elect(), &["Valid replica already elected for partitions tool-moves-0"]);
    until(&["Leader: 2", "Replicas: 2,3"], describe);
    tools.run("TopicCommand", &[&topic[..], &["--delete"]].concat());
}
