//! `ketcd export-kraft` must copy the files that an adoption has hard-linked, and checks the space first.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use harness::disk::{MemoryDisk, checksums, files_below};
use harness::program::{ketcd, run};
use harness::{Broker, client};

use crate::process::or_skip;

const MIB: u64 = 1 << 20;
/// The size of the records of one broker.
const LOG_BYTES: u64 = 4 * MIB;
const SEGMENT: &str = "t-0/00000000000000000000.log";

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

/// Fills a broker in `old`, adopts it into `new`, and serves that once. Returns the new directory.
async fn adopted(disk: &MemoryDisk) -> PathBuf {
    let old = disk.path().join("old");
    let mut broker = Broker::dev(&old, &[]).started();
    client::create_topic(&broker.bootstrap(), "t", 1, &[]).await;
    let mut producer = client::Producer::new(&broker.bootstrap(), "t", 0, 64 << 10).await;
    while fs::metadata(old.join(SEGMENT)).map_or(0, |file| file.len()) < LOG_BYTES {
        producer.send(1).await;
    }
    assert!(broker.stop().success());

    let new = disk.path().join("new");
    run(&["adopt", text(&old), "--data", text(&new), "--yes"]).ok();
    assert!(Broker::dev(&new, &[]).started().stop().success());
    new
}

fn leave_free(disk: &MemoryDisk, bytes: u64) {
    let space = rustix::fs::statvfs(disk.path()).unwrap();
    disk.resize(&((space.f_blocks - space.f_bfree) * space.f_frsize + bytes).to_string());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn export_that_does_not_fit_writes_nothing_and_works_after_the_advised_command() {
    let Some(disk) = or_skip(MemoryDisk::mount("200m")) else { return };
    let new = adopted(&disk).await;
    leave_free(&disk, MIB);

    let files = checksums(&new);
    let (code, output) = ketcd(&["export-kraft", text(&new)]);
    assert!(code == 1 && output.contains("needs 4.") && output.contains("only 1.0 MiB are free"), "{output}");
    assert_eq!(checksums(&new), files);

    let advice = output.lines().find_map(|line| line.trim().strip_prefix("ketcd ")).unwrap();
    run(&advice.split(' ').collect::<Vec<_>>()).ok();
    run(&["export-kraft", text(&new)]).ok();
    assert_eq!(checksums(&new)[Path::new(SEGMENT)], files[Path::new(SEGMENT)]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn directories_on_one_file_system_must_fit_together() {
    let Some(disk) = or_skip(MemoryDisk::mount("200m")) else { return };
    let first = adopted(&disk).await;
    let second = disk.path().join("second");
    run(&["adopt", text(&disk.path().join("old")), "--data", text(&second), "--yes"]).ok();
    leave_free(&disk, LOG_BYTES + MIB);

    let (code, output) = ketcd(&["export-kraft", text(&first), text(&second)]);
    assert!(code == 1 && output.contains("needs 8."), "{output}");
    run(&["export-kraft", text(&first)]).ok();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn repeated_export_needs_no_space_for_what_it_has_copied() {
    let Some(disk) = or_skip(MemoryDisk::mount("200m")) else { return };
    let new = adopted(&disk).await;
    let segment = new.join(SEGMENT);
    // An export that was killed just before it renamed its copy.
    fs::copy(&segment, segment.with_extension("log.tmp")).unwrap();
    leave_free(&disk, MIB);

    for _ in 0..2 {
        run(&["export-kraft", text(&new)]).ok();
        assert!(files_below(&new, "").iter().all(|file| fs::metadata(file).unwrap().nlink() == 1));
        assert!(files_below(&new, ".tmp").is_empty());
    }
}
