//! `ketcd group` on a running broker, with groups of all types.

use bytes::Bytes;
use harness::client::share_member::{ACCEPT, ShareMember, from_earliest, lags};
use harness::groups::streams;
use harness::program::run;
use harness::{Broker, block_on, eventually};
use serde_json::{Value, json};

use crate::broker::fixture::{groups_are_served, long_times};
use crate::broker::member::{ClassicMember, ConsumerMember, subscription};
use crate::cli::snapshot::assert_snapshot;

/// A broker on which no session or lock ends during the test.
fn start() -> Broker {
    let settings: Vec<_> = long_times().collect();
    Broker::start_ephemeral(&settings.iter().flat_map(|setting| ["--set", setting]).collect::<Vec<_>>())
}

/// A topic of two partitions with five records in each.
fn topic_of_ten<'a>(broker: &Broker, topic: &'a str) -> &'a str {
    broker.run(&["topic", "create", topic, "-p", "2"]).ok();
    for partition in ["0", "1"] {
        let lines = "a\nb\nc\nd\ne\n";
        broker.run_with(&["topic", "produce", topic, "--partition", partition], lines).ok();
    }
    topic
}

/// The assignment of a classic consumer: partition 1 of `topic`.
fn second_partition(topic: &str) -> Bytes {
    let subscription = subscription(topic);
    // It has the layout of a subscription, with the partitions before the user data.
    let (topics, user_data) = subscription.split_at(subscription.len() - 4);
    [topics, &1_i32.to_be_bytes(), &1_i32.to_be_bytes(), user_data].concat().into()
}

#[test]
fn group_help_matches_snapshot() {
    assert_snapshot("help-group.txt", &run(&["group", "--help"]).ok());
    assert_snapshot("help-group-seek.txt", &run(&["group", "seek", "--help"]).ok());
    let nowhere = run(&["group", "seek", "g", "--topic", "t"]);
    assert!(nowhere.code == 2 && nowhere.stderr.contains("--to-earliest"), "{nowhere:?}");
    let twice = run(&["group", "seek", "g", "--topic", "t", "--to-earliest", "--to-latest"]);
    assert_eq!(twice.code, 2, "{twice:?}");
}

#[test]
fn seek_commits_and_moves_offsets_and_delete_removes_them() {
    let broker = start();
    let group = "readers";
    let topic = topic_of_ten(&broker, "offsets");
    let seek = |args: &[&str]| {
        let all: Vec<&str> = ["group", "seek", group].into_iter().chain(args.iter().copied()).collect();
        broker.run(&all)
    };
    let planned = seek(&["--topic", topic, "--to-offset", "3", "--dry-run", "-o", "json"]);
    assert!(planned.stderr.contains("nothing was changed"), "{planned:?}");
    let rows = |before: [Option<i64>; 2], after: [i64; 2]| {
        let row = |partition: usize| {
            json!({
                "topic": topic, "partition": partition, "before": before[partition],
                "after": after[partition], "start": 0, "end": 5,
            })
        };
        json!([row(0), row(1)])
    };
    assert_eq!(planned.json(), rows([None; 2], [3; 2]));
    assert_eq!(broker.run(&["group", "describe", group]).code, 1, "a dry run creates no group");

    let moved = seek(&["--topic", topic, "--to-offset", "3", "--yes", "-o", "json"]).json();
    assert_eq!(moved, rows([None; 2], [3; 2]));
    let partition = seek(&["--topic", topic, "--partition", "1", "--shift-by", "-1", "--yes", "-o", "json"]);
    assert_eq!(partition.json()[0]["after"], 2);
    let lag = broker.run(&["group", "lag", group, "-o", "json"]).json();
    assert_eq!(lag[0]["lag"], 5, "{lag}");
    assert_eq!(lag[0]["partitions"][1]["committed"], 2, "{lag}");
    let page = broker.run(&["group", "lag", group]).ok();
    // The age of the oldest unread record follows, once it is old enough.
    let (_, age) = page.split_once(&format!("total lag: {group} 5")).expect(&page);
    assert!(age == "\n" || age.starts_with(" (") && age.ends_with(" behind)\n"), "{page}");
    let beyond = seek(&["--all-topics", "--shift-by", "100", "--yes", "-o", "json"]).json();
    assert_eq!(beyond, rows([Some(3), Some(2)], [5; 2]), "offsets stop at the end of the log");
    let ago = seek(&["--topic", topic, "--by-duration", "PT1H", "--yes", "-o", "json"]).json();
    assert_eq!(ago, rows([Some(5); 2], [0; 2]));
    let future = seek(&["--topic", topic, "--to-datetime", "2100-01-01T00:00:00Z", "--yes", "-o", "json"]);
    assert_eq!(future.json(), rows([Some(0); 2], [5; 2]));

    let listed = broker.run(&["group", "list", "--state", "empty", "-o", "json"]).json();
    let row = listed.as_array().unwrap().iter().find(|row| row["group"] == group).unwrap().clone();
    assert_eq!((&row["type"], &row["state"]), (&json!("classic"), &json!("Empty")), "{row}");
    let others = broker.run(&["group", "list", "--type", "consumer", "-o", "json"]).json();
    assert!(others.as_array().unwrap().iter().all(|row| row["group"] != group), "{others}");
    let described = broker.run(&["group", "describe", group, "-o", "json"]).json();
    assert_eq!((&described[0]["state"], &described[0]["members"]), (&json!("Empty"), &json!([])));

    let kept = broker.run(&["group", "delete", group, "--dry-run", "-o", "json"]).json();
    assert_eq!(kept, json!([{"group": group, "topic": null, "offsets": 2, "deleted": false}]));
    let some = broker.run(&["group", "delete", group, "--topic", topic, "--yes"]).ok();
    assert_eq!(some, format!("deleted 2 offsets of {group} in {topic}\n"));
    let again = seek(&["--topic", topic, "--to-latest", "--yes", "-o", "json"]).json();
    assert_eq!(again, rows([None; 2], [5; 2]), "no offset is left");
    let gone = broker.run(&["group", "delete", group, "--yes"]).ok();
    assert_eq!(gone, format!("deleted {group} with 2 offsets\n"));
    let missing = broker.run(&["group", "delete", group, "--yes"]);
    let (_cluster, error) = missing.stderr.split_once('\n').unwrap();
    assert_eq!(
        (missing.code, error),
        (
            1,
            &*format!(
                "error: group {group:?} does not exist\n  --> {}\nhelp: list the groups: ketcd group list\n",
                broker.bootstrap()
            )
        )
    );
}

#[test]
fn active_classic_group_is_described_and_not_changed() {
    let broker = start();
    let group = "readers";
    let topic = topic_of_ten(&broker, "classic");
    block_on(async {
        groups_are_served(&broker.bootstrap()).await;
        let mut classic = ClassicMember::new(&broker.bootstrap(), group, 5).await;
        classic.metadata = subscription(topic);
        classic.lead_alone(second_partition(topic)).await;
        let member = classic.member.to_string();
        let described = broker.run(&["group", "describe", group, "-o", "json"]).json();
        assert_eq!(described[0]["state"], "Stable", "{described}");
        assert_eq!(described[0]["type"], "classic");
        assert_eq!(described[0]["assignor"], "range");
        assert_eq!(described[0]["members"][0]["member"], member.as_str());
        assert_eq!(described[0]["members"][0]["assignment"], json!({topic: [1]}));
        let lag = broker.run(&["group", "lag", group, "-o", "json"]).json();
        assert_eq!(
            lag[0]["partitions"][1],
            json!({
                "topic": topic, "partition": 1, "committed": null, "end": 5, "lag": null, "member": member,
                "client": "tests", "host": "127.0.0.1", "behind_ms": null, "lag_max": 5,
                "warning": "no offset is committed, and the partition has 5 records",
            })
        );
        assert_eq!(lag[0]["partitions"][0]["member"], json!(null), "no member holds the other partition");
        for refused in [
            &["group", "seek", group, "--topic", topic, "--to-earliest", "--yes"][..],
            &["group", "delete", group, "--yes"],
        ] {
            let ended = broker.run(refused);
            let is_refused = ended.stderr.contains("is active (Stable, 1 member): nothing was");
            assert!(ended.code == 1 && is_refused, "{ended:?}");
        }
        assert_eq!(classic.leave().await, 0);
    });
    broker.run(&["group", "seek", group, "--topic", topic, "--to-earliest", "--yes"]).ok();
    broker.run(&["group", "delete", group, "--yes"]).ok();
}

#[test]
fn consumer_group_shows_epochs() {
    let broker = start();
    let group = "readers";
    let topic = topic_of_ten(&broker, "consumer");
    block_on(async {
        groups_are_served(&broker.bootstrap()).await;
        let mut member = ConsumerMember::new(&broker.bootstrap(), group, &[topic]).await;
        eventually("the member has its partitions", async || {
            assert_eq!(member.heartbeat().await.error_code, 0);
            !member.owned.is_empty()
        })
        .await;
        let described = broker.run(&["group", "describe", group, "-o", "json"]).json();
        assert_eq!(described[0]["type"], "consumer", "{described}");
        assert_eq!(described[0]["state"], "Stable");
        assert_eq!(described[0]["assignor"], "uniform");
        assert_eq!(described[0]["epoch"], described[0]["assignment_epoch"]);
        assert_eq!(described[0]["members"][0]["assignment"], json!({topic: [0, 1]}));
        let page = broker.run(&["group", "describe", group]).ok();
        assert!(page.starts_with(&format!("group {group}  consumer  Stable  epoch ")), "{page}");
        assert!(page.contains(&format!("{topic}:0-1")), "{page}");
        let listed = broker.run(&["group", "list", "--type", "consumer", "-o", "plain"]).ok();
        assert!(
            listed.lines().any(|line| line.starts_with(&format!("{group}\tconsumer\tStable\t"))),
            "{listed}"
        );
        member.epoch = -1;
        assert_eq!(member.heartbeat().await.error_code, 0);
    });
    let row = broker.run(&["group", "describe", group, "-o", "json"]).json();
    assert_eq!(row[0]["state"], "Empty", "{row}");
    broker.run(&["group", "seek", group, "--topic", topic, "--to-latest", "--yes"]).ok();
    broker.run(&["group", "delete", group, "--yes"]).ok();
}

#[test]
fn command_retries_while_restarted_coordinator_loads() {
    let mut broker = Broker::start_dev(&[]);
    let group = "readers";
    let topic = topic_of_ten(&broker, "killed");
    broker.run(&["group", "seek", group, "--topic", topic, "--to-offset", "2", "--yes"]).ok();
    broker.kill();
    broker.start();
    let lag = broker.run(&["group", "lag", group, "-o", "json"]).json();
    assert_eq!(lag[0]["lag"], 6, "{lag}");
    broker.run(&["group", "delete", group, "--yes"]).ok();
}

#[test]
fn share_group_is_listed_described_moved_and_deleted() {
    let broker = start();
    let topic = topic_of_ten(&broker, "queue");
    let group = "share";
    let json = |arguments: &[&str]| broker.run(&[&["group"], arguments, &["-o", "json"]].concat()).json();
    let position =
        || ["committed", "lag"].map(|field| json(&["lag", group])[0]["partitions"][0][field].clone());
    block_on(async {
        from_earliest(&broker.bootstrap(), group).await;
        let mut member = ShareMember::join(&broker.bootstrap(), group, "m", topic).await;
        member.fetch().await;
        member.acknowledge(1..3, ACCEPT).await;
        assert_eq!(json(&["list", "--type", "share"])[0]["group"], json!(group));
        assert_eq!(json(&["describe", group])[0]["members"][0]["assignment"][topic][0], 0);
        assert_eq!(position(), [0, 3]);
        assert!(
            broker.run(&["group", "delete", group, "--topic", topic, "--yes"]).stderr.contains("is active")
        );
        member.close().await;
    });
    json(&["seek", group, "--all-topics", "--shift-by", "4", "--yes"]);
    assert_eq!(position(), [4, 1]);
    assert_eq!(json(&["delete", group, "--topic", topic, "--yes"])[0]["offsets"], 1);
    assert_eq!(json(&["lag", group])[0]["partitions"], json!([]));
    json(&["delete", group, "--yes"]);
    assert_eq!(json(&["list"]), json!([]));
}

#[tokio::test]
async fn offsets_of_a_share_group_are_deleted_also_if_it_has_no_start_offset() {
    let broker = start();
    let topic = topic_of_ten(&broker, "never-read");
    let group = "never-read";
    let mut member = ShareMember::join(&broker.bootstrap(), group, "m", topic).await;
    member.leave().await;
    assert_eq!(lags(&mut member.coordinator, group).await.first(), Some(&(-1, -1)));
    for _ in 0..2 {
        broker.run(&["group", "delete", group, "--topic", topic, "--yes"]).ok();
        assert_eq!(lags(&mut member.coordinator, group).await, []);
    }
}

#[test]
fn streams_group_has_metrics_of_lag_and_a_page_in_the_web_ui() {
    let broker = Broker::start_ephemeral(&["--topic", "t:1"]);
    broker.run_with(&["topic", "produce", "t"], "a\nb\nc\n").ok();
    broker.run(&["topic", "consume", "t", "--group", "app", "--from", "start", "-n", "1"]).ok();
    block_on(streams::join(&broker, "app", "t"));

    let lag = broker.metric(r#"ketcd_group_lag{group="app",topic="t",partition="0"}"#);
    assert_eq!(lag.to_string(), "2");
    let get = |path| serde_json::from_str::<Value>(&broker.admin(path).1).unwrap();
    assert_eq!(get("/api/groups")[0]["type"], "streams");
    assert_eq!(get("/api/lag")[0]["lag"], 2);
    let member = get("/api/group?group=app")[0]["members"][0].take();
    assert_eq!((&member["assignment"], &member["standby"]), (&json!({"t": [0]}), &json!({})));
}
