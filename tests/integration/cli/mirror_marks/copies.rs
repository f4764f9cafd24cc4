//! What becomes of a mark when its topic is undeleted, restored, adopted or exported.

use harness::program::ketcd;
use harness::{Broker, directory, eventually_blocking};
use ketcd::client::requests::mirrors::MARK_SETTING;
use ketcd::types::mirror::MirrorChange::{Promoted, Unpaused};
use ketcd::types::mirror::MirrorMark;

use super::{MARK, assert_fails, change, create_mirror, create_troubled_mirror, mark_of, meta, run};

#[test]
fn undeleted_mirror_is_a_mirror_also_under_another_name() {
    let broker = Broker::start_ephemeral(&["--set", "delete.undo.ms=3600000"]);
    let mark = create_troubled_mirror(&broker, "copy");

    run(&broker, "topic delete copy --yes").ok();
    run(&broker, "cluster health").ok();
    run(&broker, "topic undelete copy --as again").ok();

    assert_eq!(mark_of(&broker, "again"), mark);
}

#[test]
fn restore_names_a_promoted_topic_that_becomes_a_mirror_again_and_keeps_its_records() {
    let broker = Broker::start_dev(&[]);
    let mark = create_troubled_mirror(&broker, "copy");
    let folder = directory();
    let file = folder.path().join("backup").display().to_string();
    meta(&broker, &["backup", &file]).ok();
    change(&broker, "copy", &[Promoted]).unwrap();
    broker.run_with(&["topic", "produce", "copy", "--partition", "0"], "own\n").ok();

    let restored = meta(&broker, &["restore", &file, "--replace", "--yes"]);
    assert_eq!(restored.code, 0, "{restored:?}");
    for said in ["topic copy is a mirror again", "promote copy --force", "in the restored metadata: copy"] {
        assert!(restored.stderr.contains(said), "{restored:?}");
    }
    eventually_blocking("the mark is back", || {
        run(&broker, "topic list -o plain").stdout.contains("old-kafka")
    });
    assert_eq!(mark_of(&broker, "copy"), mark.map(|mark| MirrorMark { is_paused: true, ..mark }));

    // The mark cannot change until the logs have elected leaders.
    eventually_blocking("the promotion", || change(&broker, "copy", &[Promoted]).is_ok());
    broker.run_with(&["topic", "produce", "copy", "--partition", "0"], "later\n").ok();
    assert_eq!(run(&broker, "topic consume copy --from start -e").ok(), "own\nlater\n");
}

/// A change of the mark rewrites the topic's value, which would make the ISRs of the backup look current.
#[test]
fn mark_does_not_change_while_partitions_wait_for_the_election_after_a_restore() {
    let etcd = Broker::start_dev(&["--set", "cluster.name=pair"]);
    let data = directory();
    let settings = ["cluster.name=pair", "node.id=7"];
    let mut second = Broker::on_etcd(data.path(), &etcd.embedded_etcd(), &settings).started();
    eventually_blocking("two brokers", || run(&etcd, "cluster brokers -o plain").ok().lines().count() == 2);
    run(&etcd, &format!("topic create copy -r 2 -c {MARK_SETTING}={MARK}")).ok();
    let file = data.path().join("backup").display().to_string();
    assert!(second.stop().success());
    meta(&etcd, &["backup", &file, "--cluster", "pair"]).ok();

    meta(&etcd, &["restore", &file, "--replace", "--yes", "--cluster", "pair"]).ok();
    eventually_blocking("the partition waits", || run(&etcd, "topic list").stdout.contains("without leader"));
    let refused = change(&etcd, "copy", &[Unpaused]).unwrap_err();
    assert!(refused.to_string().contains("after a restore"), "{refused}");

    std::fs::remove_file(&file).unwrap();
    second.start();
    eventually_blocking("the change", || change(&etcd, "copy", &[Unpaused]).is_ok());
}

#[test]
fn adoption_keeps_the_mark_and_the_export_to_kafka_waits_for_the_promotion() {
    let old = directory();
    let old_path = old.path().to_str().unwrap();
    let mut before = Broker::dev(old.path(), &[]).started();
    let mark = create_troubled_mirror(&before, "copy");
    before.stop();

    let (code, text) = ketcd(&["export-kraft", old_path]);
    assert!(code == 1 && text.contains("cannot serve mirrors: copy"), "{text}");
    assert!(!old.path().join("__cluster_metadata-0").is_dir());

    let new = directory();
    let new_path = new.path().to_str().unwrap();
    let (code, text) = ketcd(&["adopt", old_path, "--data", new_path, "--yes"]);
    assert_eq!(code, 0, "{text}");
    let mut after = Broker::dev(new.path(), &[]).started();
    assert_eq!(mark_of(&after, "copy"), mark);
    assert_fails(run(&after, "cluster features mirror.version=0"), "is a mirror");

    change(&after, "copy", &[Promoted]).unwrap();
    after.stop();
    let (code, text) = ketcd(&["export-kraft", new_path]);
    assert_eq!(code, 0, "{text}");
}

#[test]
fn files_of_resources_neither_list_nor_create_nor_prune_mirrors() {
    let broker = Broker::start_ephemeral(&["--topic", "plain"]);
    create_mirror(&broker, "copy");
    let apply = |text: &str| broker.run_with(&["apply", "-f", "-", "--prune", "--yes"], text);
    let topic = |name: &str, config: &str| {
        format!("kind: KafkaTopic\nmetadata: {{name: {name}}}\nspec: {{config: {{{config}}}}}\n")
    };

    let exported = run(&broker, "export");
    assert!(exported.stderr.contains("left out: the mirrors copy"), "{exported:?}");
    assert!(exported.stdout.contains("plain") && !exported.stdout.contains("copy"), "{exported:?}");
    apply(&exported.stdout).ok();
    assert_fails(apply(&topic("new", &format!("{MARK_SETTING}: '{MARK}'"))), "is not a setting");
    apply(&topic("copy", "retention.ms: 1h")).ok();

    assert!(mark_of(&broker, "copy").is_some());
}
