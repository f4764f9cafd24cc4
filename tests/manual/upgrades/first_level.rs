//! A cluster that the first release has created stays at level 1 of `ketcd.version` until an operator raises
//! it. Such a cluster must start, and its backups must restore.

use harness::{Broker, program};

use super::{CURRENT, earlier, levels, restart};

/// The binary of the first release.
fn first_release() -> String {
    std::env::var("KETCD_FIRST").expect("KETCD_FIRST names a program: run make upgrades")
}

fn produce(broker: &Broker, record: &str) {
    broker.run_with(&["topic", "produce", "t", "--timeout", "2m"], &format!("{record}\n")).ok();
}

fn assert_whole_at_level_1(broker: &Broker, records: &str) {
    assert!(levels(broker).iter().any(|level| level == "ketcd.version=1"));
    assert_eq!(
        broker.run(&["topic", "consume", "t", "--from", "start", "-e", "--timeout", "2m"]).ok(),
        records
    );
}

#[test]
fn cluster_at_level_1_starts_and_is_restored_from_a_backup_of_the_previous_release() {
    let (data, backups) = (harness::directory(), harness::directory());
    let mut broker = Broker::dev_with_defaults(data.path(), &[]);
    broker.set_program(first_release());
    broker.start();
    broker.run(&["topic", "create", "t", "-p", "1"]).ok();
    produce(&broker, "first");

    restart(&mut broker, &earlier());
    produce(&broker, "previous");
    assert!(broker.stop().success());
    let backup = backups.path().join("ketcd-metadata");
    std::fs::copy(data.path().join("ketcd-metadata"), &backup).unwrap();

    broker.set_program(CURRENT);
    broker.start();
    produce(&broker, "present");
    assert_whole_at_level_1(&broker, "first\nprevious\npresent\n");

    assert!(broker.stop().success());
    std::fs::remove_file(data.path().join("metadata.redb")).unwrap();
    let (backup, data) = (backup.to_str().unwrap(), data.path().to_str().unwrap());
    program::run(&["meta", "restore", backup, "--data", data, "--yes"]).ok();
    broker.start();
    produce(&broker, "restored");
    assert_whole_at_level_1(&broker, "first\nprevious\npresent\nrestored\n");
    assert!(broker.stop().success());
}
