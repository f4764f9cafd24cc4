//! Commands that move replicas and leaders, on three brokers.

use harness::Broker;
use serde_json::json;

#[test]
fn running_move_is_listed_with_progress_and_can_be_cancelled() {
    let brokers = Broker::start_dev(&["--nodes", "3"]);
    let ketcd = |arguments: &[&str]| brokers.run_with(arguments, "");
    ketcd(&["topic", "create", "large", "-p", "1", "-r", "1"]).ok();
    let records = ("x".repeat(1000) + "\n").repeat(2000);
    brokers.run_with(&["topic", "produce", "large"], &records).ok();
    let described = ketcd(&["topic", "describe", "large", "-o", "json"]).json();
    let before = described[0]["partitions"][0]["replicas"][0].as_i64().unwrap();
    let target = before % 3 + 1;
    // The first response uses up this rate for hours.
    ketcd(&["config", "set", "follower.replication.throttled.rate=1"]).ok();
    let late = ketcd(&["topic", "reassign", "large", &format!("0={target}"), "--wait", "1s"]);
    assert_eq!(late.code, 75, "{late:?}");
    assert!(late.stderr.contains("1 partition to move, "), "{late:?}");
    let running = ketcd(&["topic", "reassign", "-o", "json"]).json();
    assert_eq!((&running[0]["adding"], &running[0]["removing"]), (&json!([target]), &json!([before])));
    assert!(running[0]["total_bytes"].as_u64() > Some(1_000_000), "{running}");
    let cancelled = ketcd(&["topic", "reassign", "large", "--cancel"]).ok();
    assert_eq!(cancelled, "large: cancelled the moves of 1 partition\n");
    assert_eq!(ketcd(&["topic", "reassign", "-o", "json"]).json(), json!([]));
    let described = ketcd(&["topic", "describe", "large", "-o", "json"]).json();
    assert_eq!(described[0]["partitions"][0]["replicas"], json!([before]));
}

#[test]
fn reassign_and_apply_warn_when_no_replica_could_fail() {
    let brokers = Broker::start_dev(&["--nodes", "3", "--set", "min.insync.replicas=2"]);
    brokers.run(&["topic", "create", "orders", "-p", "1", "-r", "3"]).ok();
    let warning = "warning: topic orders: with replication factor 2 and min.insync.replicas=2";
    for (change, warns) in [("-r2", true), ("0=1,2", true), ("-r3", false)] {
        let ended = brokers.run(&["topic", "reassign", "orders", change, "--dry-run"]);
        assert!(ended.code == 0 && ended.stderr.contains(warning) == warns, "{change}: {ended:?}");
    }
    for (name, replicas, warns) in [("orders", 2, true), ("new", 2, true), ("new", 3, false)] {
        let text = format!("kind: KafkaTopic\nmetadata: {{name: {name}}}\nspec: {{replicas: {replicas}}}");
        let ended = brokers.run_with(&["apply", "-f", "-", "--dry-run"], &text);
        assert!(
            ended.code == 3 && ended.stderr.contains(&warning.replace("orders", name)) == warns,
            "{ended:?}"
        );
    }
}

#[test]
fn replicas_and_leaders_move_to_chosen_brokers() {
    let brokers = Broker::start_dev(&["--nodes", "3"]);
    let ketcd = |arguments: &[&str]| brokers.run_with(arguments, "");
    ketcd(&["topic", "create", "moves", "-p", "3", "-r", "1"]).ok();
    let replicas = || {
        let described = ketcd(&["topic", "describe", "moves", "-o", "json"]).json();
        let partitions = described[0]["partitions"].as_array().unwrap().clone();
        partitions.into_iter().map(|partition| partition["replicas"].clone()).collect::<Vec<_>>()
    };
    let reassign = |more: &[&str]| ketcd(&[&["topic", "reassign", "moves"], more].concat());

    let before = replicas();
    let planned = reassign(&["--replication-factor", "2", "--dry-run", "-o", "json"]).json();
    assert_eq!(planned.as_array().unwrap().len(), 3);
    assert_eq!(replicas(), before, "a dry run changes nothing");
    reassign(&["-r", "2", "--wait"]).ok();
    let after = replicas();
    for (before, after) in before.iter().zip(&after) {
        assert!(after.as_array().unwrap().len() == 2 && after[0] == before[0], "{before} became {after}");
    }

    reassign(&["0=3,1", "1=1,2", "2=2,3", "--wait", "2m"]).ok();
    assert_eq!(replicas(), [json!([3, 1]), json!([1, 2]), json!([2, 3])]);
    reassign(&["--brokers", "1,2", "--wait", "2m"]).ok();
    assert!(replicas().iter().all(|ids| !ids.as_array().unwrap().contains(&json!(3))), "{:?}", replicas());
    let idle = ketcd(&["topic", "reassign"]);
    assert_eq!((idle.code, &*idle.stdout, &*idle.stderr), (0, "", "no replicas are being moved\n"));

    // Only the order changes, so the leader stays until an election.
    reassign(&["0=1,2"]).ok();
    reassign(&["0=2,1", "--wait"]).ok();
    ketcd(&["cluster", "elect", "moves"]).ok();
    let described = ketcd(&["topic", "describe", "moves", "-o", "json"]).json();
    assert_eq!(described[0]["partitions"][0]["leader"], 2, "{described}");

    for (arguments, words) in [
        (&["-r", "4"][..], "4 replicas need 4 brokers, and there are 3"),
        (&["--brokers", "9"], "broker 9 is not in the cluster"),
        (&["0=9"], "the replicas of moves-0 were not moved"),
        (&["0=x"], "is not PARTITION=ID,ID"),
    ] {
        let refused = reassign(arguments);
        assert!(refused.code != 0 && refused.stderr.contains(words), "{arguments:?}: {refused:?}");
    }
}

#[test]
fn topic_of_a_dev_cluster_is_spread_over_all_nodes() {
    let brokers = Broker::start_dev(&["--nodes", "3", "--topic", "one:3:1"]);

    let described = brokers.run(&["topic", "describe", "one", "-o", "json"]).json();
    let partitions = described[0]["partitions"].as_array().unwrap();
    let mut leaders: Vec<_> =
        partitions.iter().map(|partition| partition["leader"].as_i64().unwrap()).collect();
    leaders.sort_unstable();
    assert_eq!(leaders, [1, 2, 3]);
}
