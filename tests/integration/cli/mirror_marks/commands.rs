//! What the commands and the routes of the web UI show about a mirror.

use harness::client::produce_request;
use harness::{Broker, block_on};
use ketcd::client::requests::mirrors::{COPY_TAG, CopiedFrom};
use ketcd::protocol::records::{BatchBuilder, NewRecord};
use ketcd::types::mirror::MIRRORED_PRODUCER_BIT;
use ketcd::types::mirror::MirrorChange::{Promoted, Resumed};
use serde_json::{Value, json};

use super::{assert_fails, broker_with_acls, change, create_mirror, create_troubled_mirror, run};

const TRANSACTIONAL: i16 = 0x10;

#[test]
fn list_gets_a_last_column_only_if_there_are_mirrors() {
    let broker = Broker::start_ephemeral(&["--topic", "plain"]);
    let without = run(&broker, "topic list --records -o plain").ok();
    create_troubled_mirror(&broker, "standby");

    let with = run(&broker, "topic list --records -o plain").ok();
    assert!(with.starts_with(&format!("{}\t-\n", without.trim_end())), "{with}");
    assert!(with.ends_with("\t0\told-kafka\n"), "{with}");
    let table = run(&broker, "topic list").ok();
    assert!(table.contains("MIRROR OF") && table.contains("old-kafka (1 stopped)"), "{table}");

    let listed = run(&broker, "topic list -o json").json();
    assert_eq!(listed[0].get("mirror"), None);
    assert_eq!(listed[1]["mirror"]["source_cluster_id"], "old-kafka");
}

#[test]
fn describe_and_the_web_ui_show_the_source_the_losses_and_the_stops() {
    let broker = Broker::start_ephemeral(&[]);
    create_troubled_mirror(&broker, "copy");

    let page = run(&broker, "topic describe copy").ok();
    for shown in [
        "read-only mirror of cluster old-kafka",
        "partition 0: 5 to 8",
        "partition 1: the source was truncated",
        "ketcd mirror promote copy --force",
    ] {
        assert!(page.contains(shown), "{page}");
    }
    assert_eq!(run(&broker, "topic describe copy -o plain").ok().lines().count(), 2);

    let mirror = &run(&broker, "topic describe copy -o json").json()[0]["mirror"];
    assert_eq!(mirror["lost"], json!([{"partition": 0, "start": 5, "end": 9}]));
    assert_eq!(mirror["stopped"][0]["cause"], "truncated");
    for route in ["/api/topics", "/api/topic?topic=copy"] {
        let topics: Value = serde_json::from_str(&broker.admin(route).1).unwrap();
        let topic = topics.as_array().unwrap().iter().find(|topic| topic["name"] == "copy").unwrap();
        assert_eq!(&topic["mirror"], mirror, "{route}");
    }
}

#[test]
fn user_who_may_not_describe_settings_still_lists_a_mirror() {
    let broker = broker_with_acls();
    create_mirror(&broker, "copy");
    run(&broker, "acl add --user ANONYMOUS --topic copy --operation describe").ok();

    let listed = run(&broker, "topic list -o json").json();

    assert_eq!(listed[0]["name"], "copy");
    assert_eq!(listed[0].get("mirror"), None);
}

#[test]
fn health_reports_stopped_partitions_in_one_short_problem_until_they_go_on() {
    let broker = Broker::start_ephemeral(&[]);
    let names = Vec::from_iter((0..7).map(|number| format!("copy{number}")));
    for name in &names {
        create_troubled_mirror(&broker, name);
    }

    let health = run(&broker, "cluster health");
    assert_eq!(health.code, 1, "{health:?}");
    for said in [
        "stopped in 7 partitions of 7 mirrors (copy0, copy1, copy2, copy3, copy4, ...)",
        "In copy0-1, the source was truncated",
        "ketcd mirror promote copy0 --force",
        "docs/failures.md#a-mirror-has-stopped",
    ] {
        assert_eq!(health.stdout.matches(said).count(), 1, "{health:?}");
    }

    change(&broker, &names[0], &[Promoted]).unwrap();
    for name in &names[1..] {
        change(&broker, name, &[Resumed { partition: 1 }]).unwrap();
    }
    run(&broker, "cluster health").ok();
}

#[test]
fn producing_to_a_mirror_says_how_to_promote_it() {
    let broker = Broker::start_ephemeral(&[]);
    create_mirror(&broker, "copy");

    let refused = broker.run_with(&["topic", "produce", "copy"], "a\n");

    assert!(!refused.stderr.contains("ketcd config describe"), "{refused:?}");
    assert_fails(refused, "ketcd mirror promote copy --from");
}

#[test]
fn open_transaction_of_the_source_hangs_only_after_the_promotion() {
    let broker = Broker::start_ephemeral(&[]);
    create_mirror(&broker, "copy");
    let mut batch = BatchBuilder::new().producer(MIRRORED_PRODUCER_BIT | 7, 0, 0).attributes(TRANSACTIONAL);
    batch.push(NewRecord { timestamp: 1000, value: Some(b"open"), ..NewRecord::default() }).unwrap();
    let mut request = produce_request("copy", 0, -1, Some(batch.build()));
    let source = CopiedFrom { topic_id: None, log_start: 0 };
    request.topic_data[0].partition_data[0].unknown_tagged_fields.insert(COPY_TAG, source.encode());
    let response = block_on(async { broker.peer().await.call_at(&request, 12).await }).unwrap();
    assert_eq!(response.responses[0].partition_responses[0].error_code, 0, "{response:?}");

    let hanging = || run(&broker, "txn hanging --older-than 0s -o json").json();
    assert_eq!(hanging(), json!([]));
    change(&broker, "copy", &[Promoted]).unwrap();
    assert_eq!(hanging()[0]["topic"], "copy");
}
