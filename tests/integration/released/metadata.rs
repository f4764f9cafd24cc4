//! A deleted topic that can come back, and the broker's copy of the metadata with its journal.

use std::path::Path;

use harness::client::{connect, new_topic};
use harness::{Broker, eventually_blocking, program};
use ketcd::client::messages::CreateTopicsRequest;
use serde_json::json;

use super::release::{DATA, FOREVER_MS, Feature, Release, run, run_with};

/// The archive of a copy of the metadata and its journal.
const JOURNAL_ARCHIVE: &str = "journal.tar.gz";
const COPY: &str = "ketcd-metadata";
const JOURNAL: &str = "ketcd-metadata-changes";
/// With this number of topics, a broker writes changes to the journal for three seconds after it has written
/// the whole copy.
const MANY_TOPICS: usize = 300;

pub fn write_deleted_topic(broker: &Broker) {
    run(broker, &format!("config set delete.undo.ms={FOREVER_MS}")).ok();
    run(broker, "topic create deleted -p 1 -c retention.ms=-1").ok();
    run_with(broker, "topic produce deleted", "a\nb\nc\n").ok();
    run(broker, "group seek waiting --topic deleted --to-offset 1 --yes").ok();
    run(broker, "topic delete deleted --yes").ok();
}

#[test]
fn deleted_topic_comes_back_with_records_settings_and_offsets() {
    for release in Release::all_with(Feature::Undelete) {
        let broker = release.open();
        assert_eq!(run(&broker, "topic describe deleted").code, 1);
        assert_eq!(run(&broker, "topic list --deleted -o json").json()[0]["name"], "deleted");
        run(&broker, "topic undelete deleted").ok();
        assert_eq!(
            run(&broker, "topic describe deleted -o json").json()[0]["configs"],
            json!({"retention.ms": "-1"})
        );
        run_with(&broker, "topic produce deleted", "d\n").ok();
        assert_eq!(run(&broker, "topic consume deleted --from start -e").ok(), "a\nb\nc\nd\n");
        assert_eq!(run(&broker, "topic consume deleted --group waiting -e").ok(), "b\nc\nd\n");
    }
}

/// Restores the copy in a directory to an empty store, and returns the names of its topics.
fn restored_topics(directory: &Path) -> Vec<String> {
    let store = Broker::start_ephemeral(&[]);
    let target = ["--etcd", &store.embedded_etcd(), "--cluster", "restored", "--timeout", "2m"];
    program::run(&[&["meta", "restore", directory.to_str().unwrap(), "--yes"], &target[..]].concat()).ok();
    let keys = program::run(&[&["meta", "get", "topics/name/", "-o", "json"], &target[..]].concat()).json();
    let name =
        |entry: &serde_json::Value| entry["key"].as_str().unwrap().rsplit('/').next().unwrap().to_owned();
    keys.as_array().unwrap().iter().map(name).collect()
}

#[test]
fn copy_of_the_metadata_is_restored() {
    for release in Release::all_with(Feature::MetadataCopy) {
        let topics = restored_topics(release.unpack(DATA).path());
        for topic in
            ["__consumer_offsets", "compacted", "events", "idempotent", "limited", "payments", "records"]
        {
            assert!(topics.iter().any(|restored| restored == topic), "{topic} is not in {topics:?}");
        }
    }
}

/// A broker that stops merges the journal into the copy, so another broker is killed for these two files.
/// Only the journal has the topic `late`.
pub async fn write_journal(release: &Release, program: &Path) {
    let data = harness::directory();
    let mut broker = Broker::dev_with_defaults(data.path(), &[]);
    broker.set_program(program);
    broker.start();
    let topics = (0..MANY_TOPICS).map(|number| new_topic(&format!("early-{number}"), 1, 1, &[]));
    let create = CreateTopicsRequest::default().with_timeout_ms(60_000).with_topics(topics.collect());
    connect(&broker.bootstrap()).await.call(&create).await.unwrap();
    let copy = data.path().join(COPY);
    let journal = data.path().join(JOURNAL);
    eventually_blocking("the copy has all topics", || {
        let checked = program::run(&["meta", "restore", copy.to_str().unwrap()]);
        (checked.stdout + &checked.stderr).contains(&format!(" {MANY_TOPICS} topics")) && !journal.exists()
    });
    run(&broker, "topic create late -p 1").ok();
    eventually_blocking("the journal has the change", || journal.metadata().is_ok_and(|file| file.len() > 0));
    broker.kill();
    release.pack(JOURNAL_ARCHIVE, data.path(), &[COPY, JOURNAL]);
}

#[test]
fn journal_of_the_metadata_is_restored_with_its_copy() {
    for release in Release::all_with(Feature::MetadataJournal) {
        let files = release.unpack(JOURNAL_ARCHIVE);
        let topics = restored_topics(files.path());
        assert_eq!((topics.len(), topics.last().unwrap().as_str()), (MANY_TOPICS + 1, "late"));
        std::fs::remove_file(files.path().join(JOURNAL)).unwrap();
        assert_eq!(restored_topics(files.path()).len(), MANY_TOPICS, "only the journal has the last topic");
    }
}
