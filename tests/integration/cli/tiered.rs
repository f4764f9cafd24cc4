//! `ketcd dev --tiered`, and the commands that show its topics. Those that need an S3 server are in
//! `tests/system/tiered`.

use std::fs;

use harness::program::{CommandOutput, ketcd};
use harness::{Broker, directory, eventually_blocking};

fn run(broker: &Broker, words: &str) -> CommandOutput {
    broker.run(&words.split(' ').collect::<Vec<_>>())
}

/// The topic `events`, whose two records are only in the store.
fn create_evicted(broker: &Broker) {
    run(broker, "topic create events -p 1 -c remote.storage.enable=true -c local.retention.ms=1").ok();
    broker.run_with(&["topic", "produce", "events"], "a\nb\n").ok();
    eventually_blocking("the records are evicted", || {
        run(broker, "topic describe events -o json").json()[0]["partitions"][0]["tiers"]["local_start"] == 2
    });
}

fn assert_reads(broker: &Broker) {
    assert_eq!(run(broker, "topic consume events --from start -e").ok(), "a\nb\n");
}

#[test]
fn dev_keeps_its_store_without_the_flag_and_export_refuses_it() {
    let parent = directory();
    let data = parent.path().join("my data #1 %20");
    let mut broker = Broker::dev(&data, &["--tiered"]).started();
    create_evicted(&broker);
    broker.stop();

    let (code, text) = ketcd(&["export-kraft", data.to_str().unwrap()]);
    assert!(code == 1 && text.contains("tiered topics: events"), "{text}");
    assert!(!data.join("__cluster_metadata-0").exists());

    let broker = Broker::dev(&data, &[]).started();
    broker.wait_for_line(0, "/tiered-store, for topics");
    assert_reads(&broker);
    assert!(!run(&broker, "cluster health").ok().contains("stray"));
}

#[test]
fn nodes_share_one_store() {
    let data = directory();
    let cluster = Broker::dev_with_defaults(data.path(), &["--nodes", "2", "--tiered"]).started();
    create_evicted(&cluster);
    assert_reads(&cluster);
    assert!(data.path().join("tiered-store/topics").exists());
}

#[test]
fn describe_shows_both_tiers() {
    let broker = Broker::start_ephemeral(&["--tiered", "--topic", "plain"]);
    create_evicted(&broker);
    let described = run(&broker, "topic describe events plain -o json").json();
    assert_eq!(described[1]["partitions"][0].get("tiers"), None);
    let remote = described[0]["partitions"][0]["tiers"]["remote"]["size_bytes"].as_u64().unwrap();
    assert!(remote > 0);
    eventually_blocking("the table has the sizes", || {
        let text = run(&broker, "topic describe events").ok();
        let words = text.split_whitespace().collect::<Vec<_>>().join(" ");
        words.contains(&format!("REMOTE-SIZE NOT-COPIED 0 2 0 B 2 {remote} B 0 B")).then_some(()).ok_or(text)
    });
}

#[test]
fn trim_and_delete_say_what_the_bucket_has() {
    let broker = Broker::start_dev(&["--tiered"]);
    create_evicted(&broker);
    for command in ["topic trim events --before 0 --yes", "topic delete events --yes"] {
        assert!(run(&broker, command).stderr.contains(" in the bucket"), "{command}");
    }
}

#[test]
fn doctor_names_unknown_folders_and_a_wrong_marker() {
    let broker = Broker::start_dev(&["--tiered"]);
    create_evicted(&broker);
    let store = broker.data().join("tiered-store");
    fs::create_dir(store.join("topics/other")).unwrap();
    fs::write(store.join("topics/other/object"), "").unwrap();
    let text = run(&broker, "doctor").ok();
    assert!(text.contains("sees: topics/other\n") && text.contains("nothing is left"), "{text}");

    fs::remove_dir_all(store.join("store")).unwrap();
    assert!(run(&broker, "doctor").stderr.contains("has no marker"));
    fs::create_dir(store.join("store")).unwrap();
    fs::write(store.join("store/theirs.1"), "").unwrap();
    assert!(run(&broker, "doctor").stderr.contains("belongs to cluster theirs"));
}
