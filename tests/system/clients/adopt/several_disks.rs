//! A broker with two disks is adopted in place: each log stays on its disk.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use harness::disk::{MemoryDisk, files_below};
use harness::skip;

use super::ends_with;
use super::fixture::{Adoption, Kafka, Mode};
use crate::clients::kafka_tools::assert_contains;

/// The segments of the topic `orders` that have records.
fn segments(directory: &str) -> Vec<PathBuf> {
    let mut files = files_below(Path::new(directory), ".log");
    files.retain(|path| path.to_string_lossy().contains("/orders-") && path.metadata().unwrap().len() > 0);
    files
}

fn inodes(directory: &str) -> Vec<u64> {
    segments(directory).iter().map(|path| path.metadata().unwrap().ino()).collect()
}

fn is_adopted_in_place(mode: Mode) {
    let mount = || MemoryDisk::mount("256m").inspect_err(|why| skip(why)).ok();
    let Some(first) = mount() else { return };
    let Some(second) = mount() else { return };
    let on_both = |name: &str| [&first, &second].map(|disk| format!("{}/{name}", disk.path().display()));
    let old = on_both("kafka");
    let new = on_both("ketcd");

    let Some(mut kafka) = Kafka::without_brokers(mode) else { return };
    kafka.add_broker(&old, "");
    kafka.fill("orders", &[&[1], &[1], &[1], &[1]]);
    let read_all = |kafka: &Kafka| [0, 1, 2, 3].map(|partition| kafka.read("orders", partition));
    let records = read_all(&kafka);

    // The mounts decide where a log goes, so the order of the new directories does not matter.
    let adoption = Adoption { new: format!("{},{}", new[1], new[0]), ..kafka.adoption("new") };
    adoption.check(0);
    kafka.stop();
    assert_contains(&adoption.adopt(), &["0 B to copy"]);
    for (old, new) in old.iter().zip(&new) {
        assert_eq!(inodes(old).len(), 2, "Kafka spreads the partitions evenly");
        assert_eq!(inodes(new), inodes(old));
    }

    for only in &new {
        let mut broker = Adoption { new: only.clone(), ..adoption.clone() }.broker();
        assert!(!broker.serves_or_ends(), "it serves with {only} alone:\n{}", broker.output());
        assert!(!broker.wait().success());
        assert_contains(&broker.output(), &["log.dirs"]);
    }

    let mut ketcd = adoption.broker().started();
    assert_eq!(read_all(&kafka), records);
    ketcd.stop();

    assert_contains(&ends_with(1, &format!("export-kraft {}", new[1])), &["2 log directories"]);
    ends_with(0, &format!("adopt --remove-old --data {} --yes", adoption.new));
    for (old, new) in old.iter().zip(&new) {
        assert_eq!(segments(old), Vec::<PathBuf>::new());
        assert!(segments(new).iter().all(|path| path.metadata().unwrap().nlink() == 1));
    }
    ketcd.start();
    assert_eq!(read_all(&kafka), records);
    ketcd.stop();
    ends_with(0, &format!("export-kraft {}", adoption.new));
}

#[test]
fn broker_with_two_disks_and_zookeeper_is_adopted_in_place() {
    is_adopted_in_place(Mode::ZooKeeper);
}

#[test]
fn broker_with_two_disks_and_kraft_is_adopted_in_place() {
    is_adopted_in_place(Mode::KRaft);
}

#[test]
fn separate_metadata_log_is_found_through_kafkas_file() {
    let Some(mut kafka) = Kafka::without_brokers(Mode::KRaft) else { return };
    kafka.add_broker(&[kafka.path("old")], &format!("metadata.log.dir={}", kafka.path("metadata")));
    kafka.fill("orders", &[&[1]]);
    let records = kafka.read("orders", 0);

    let adoption = kafka.adoption("new");
    adoption.check(0);
    kafka.stop();
    adoption.adopt();
    let _ketcd = adoption.broker().started();
    assert_eq!(kafka.read("orders", 0), records);
}
