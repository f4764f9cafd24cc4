//! The life of the mark that makes a topic a mirror. These tests send the requests of `ketcd mirror`
//! themselves, so they need no source.

mod commands;
mod copies;
mod requests;

use harness::client::{create_topic, try_create_topic};
use harness::program::CommandOutput;
use harness::{Broker, block_on};
use ketcd::client::requests::AdminError;
use ketcd::client::requests::mirrors::{self, MARK_SETTING, MarkChanges};
use ketcd::protocol::error::ErrorCode;
use ketcd::types::TopicId;
use ketcd::types::mirror::{MirrorChange, MirrorMark, Stop, StopCause};

const MARK: &str = r#"{"source_cluster_id":"old-kafka","source_topic_id":null,"synced_ms":1000}"#;
const LOSS: MirrorChange = MirrorChange::Lost { partition: 0, offsets: 5..9 };
const TRUNCATED: Stop = Stop { cause: StopCause::Truncated, mirror_end: 20, source_offset: 12 };
const STOP: MirrorChange = MirrorChange::Stopped { partition: 1, stop: TRUNCATED };

fn run(broker: &Broker, words: &str) -> CommandOutput {
    broker.run(&words.split(' ').collect::<Vec<_>>())
}

#[track_caller]
fn assert_fails(output: CommandOutput, reason: &str) {
    assert!(output.code != 0 && output.stderr.contains(reason), "{output:?}");
}

/// Creates a mirror with two partitions.
fn create_mirror(broker: &Broker, name: &str) {
    block_on(create_topic(&broker.bootstrap(), name, 2, &[(MARK_SETTING, MARK)]));
}

/// Creates a mirror that has lost offsets and a stopped partition, and returns its mark.
fn create_troubled_mirror(broker: &Broker, name: &str) -> Option<MirrorMark> {
    create_mirror(broker, name);
    change(broker, name, &[LOSS, STOP]).unwrap();
    mark_of(broker, name)
}

fn try_create(broker: &Broker, name: &str, settings: &[(&str, &str)]) -> (ErrorCode, String) {
    block_on(try_create_topic(&broker.bootstrap(), name, 2, settings)).unwrap()
}

fn id_of(broker: &Broker, topic: &str) -> TopicId {
    let listed = run(broker, "topic list -o json").json();
    let found = listed.as_array().unwrap().iter().find(|listed| listed["name"] == topic).unwrap();
    found["id"].as_str().unwrap().parse().unwrap()
}

fn mark_of(broker: &Broker, topic: &str) -> Option<MirrorMark> {
    let described = block_on(async { mirrors::marks(&mut broker.peer().await, [topic.to_owned()]).await });
    described.unwrap().remove(topic).unwrap().unwrap()
}

fn change(broker: &Broker, topic: &str, changes: &[MirrorChange]) -> Result<(), AdminError> {
    change_by_id(broker, topic, id_of(broker, topic), changes)
}

fn change_by_id(
    broker: &Broker,
    topic: &str,
    topic_id: TopicId,
    changes: &[MirrorChange],
) -> Result<(), AdminError> {
    let changes = MarkChanges::new(topic_id, changes.to_vec());
    block_on(async { mirrors::change_mark(&mut broker.peer().await, topic, &changes).await })
}

/// Runs a command of `ketcd meta` on the broker's embedded etcd.
fn meta(broker: &Broker, arguments: &[&str]) -> CommandOutput {
    harness::program::run(&[&["meta"], arguments, &["--etcd", &broker.embedded_etcd()]].concat())
}

/// A broker with an authorizer, which allows everything on a resource without ACLs.
fn broker_with_acls() -> Broker {
    let authorizer = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    Broker::start_ephemeral(&["--set", authorizer, "--set", "allow.everyone.if.no.acl.found=true"])
}
