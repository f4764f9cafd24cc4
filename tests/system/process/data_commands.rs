//! Commands that change log directories: `log repair`, `adopt`, `export-kraft`. They leave the files to the
//! user that owns the directory, and respect the locks of ketcd and of Apache Kafka.

use std::fs::{self, File};
use std::os::unix::fs::{FileExt as _, MetadataExt as _, PermissionsExt as _, lchown};
use std::path::{Path, PathBuf};

use harness::client::{self, Producer};
use harness::program::ketcd;
use harness::{Broker, directory, skip};
use rustix::fs::{FlockOperation, fcntl_lock, flock};
use tempfile::TempDir;

/// A user that no machine has.
const OWNER: u32 = 43_210;
const EXCLUSIVE: FlockOperation = FlockOperation::NonBlockingLockExclusive;
const SEGMENT: &str = "t-0/00000000000000000000.log";

/// The directory `data` of a stopped broker, with the topic `t` of six batches.
async fn stopped_broker() -> TempDir {
    let place = directory();
    // Other users can reach it.
    fs::set_permissions(place.path(), fs::Permissions::from_mode(0o755)).unwrap();
    let mut node = Broker::dev(&place.path().join("data"), &[]).started();
    client::create_topic(&node.bootstrap(), "t", 1, &[]).await;
    let mut producer = Producer::new(&node.bootstrap(), "t", 0, 100).await;
    for _ in 0..6 {
        producer.send(3).await;
    }
    assert!(node.stop().success());
    place
}

/// Everything in a directory.
fn entries(path: &Path) -> Vec<PathBuf> {
    let mut all = vec![path.to_owned()];
    for entry in fs::read_dir(path).unwrap().map(Result::unwrap) {
        if entry.file_type().unwrap().is_dir() {
            all.extend(entries(&entry.path()));
        } else {
            all.push(entry.path());
        }
    }
    all
}

fn belongs_to_owner(path: &Path) {
    for entry in entries(path) {
        assert_eq!(fs::metadata(&entry).unwrap().uid(), OWNER, "{}", entry.display());
    }
}

/// Damages a record of the batch number `batch` in the segment.
fn damage(segment: &Path, batch: usize) {
    let file = File::options().read(true).write(true).open(segment).unwrap();
    let length_at = |position: u64| {
        let mut length = [0; 4];
        file.read_exact_at(&mut length, position + 8).unwrap();
        12 + u64::from(u32::from_be_bytes(length))
    };
    let position = (0..batch).fold(0, |position, _| position + length_at(position));
    file.write_all_at(b"damaged", position + 100).unwrap();
}

fn succeeds(arguments: &[&str]) -> String {
    let (code, text) = ketcd(arguments);
    assert_eq!(code, 0, "{arguments:?}: {text}");
    text
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn files_that_root_writes_belong_to_the_owner_of_the_directory() {
    if !rustix::process::geteuid().is_root() {
        return skip("only root can work for other users");
    }
    let place = stopped_broker().await;
    let data = place.path().join("data");
    let path = data.to_str().unwrap();
    let segment = data.join(SEGMENT);
    let repair = ["log", "repair", &format!("{path}/t-0"), "--execute"];
    entries(&data).iter().for_each(|entry| lchown(entry, Some(OWNER), Some(OWNER)).unwrap());
    fs::set_permissions(&segment, fs::Permissions::from_mode(0o640)).unwrap();
    fs::remove_file(data.join(".lock")).unwrap();
    let original = fs::read(&segment).unwrap();

    for batch in [1, 3] {
        damage(&segment, batch);
        let text = succeeds(&repair);
        assert!(text.contains("1 damaged range repaired"), "{text}");
        assert_eq!(fs::metadata(&segment).unwrap().mode() & 0o777, 0o640);
    }
    belongs_to_owner(&data);
    let saved = |name: &str| fs::read(data.join(format!("{SEGMENT}.{name}"))).unwrap();
    let differences = saved("damaged").iter().zip(&original).filter(|(a, b)| a != b).count();
    assert!((1..=7).contains(&differences), "the first original has the first damage only: {differences}");
    assert_ne!(saved("damaged.2"), saved("damaged"));

    let new = place.path().join("new");
    let text = succeeds(&["adopt", path, "--data", new.to_str().unwrap(), "--yes"]);
    assert!(text.contains("chown"), "{text}");
    belongs_to_owner(&new);
    succeeds(&["export-kraft", path]);
    belongs_to_owner(&data);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commands_refuse_directories_that_another_process_has_locked() {
    let place = stopped_broker().await;
    let data = place.path().join("data");
    let path = data.to_str().unwrap();
    let new = place.path().join("new");
    let repair = ["log", "repair", &format!("{path}/t-0"), "--execute"];
    let adopt = ["adopt", path, "--data", new.to_str().unwrap(), "--yes"];
    let is_refused = |arguments: &[&str]| {
        let (code, text) = ketcd(arguments);
        assert!(code == 1 && text.contains("or another command"), "{arguments:?}: {text}");
    };
    let locks: [fn(&File) -> rustix::io::Result<()>; 2] =
        [|file| flock(file, EXCLUSIVE), |file| fcntl_lock(file, EXCLUSIVE)];
    for lock in locks {
        let file = File::options().write(true).open(data.join(".lock")).unwrap();
        lock(&file).unwrap();
        is_refused(&repair);
        is_refused(&adopt);
        is_refused(&["export-kraft", path]);
        let mut node = Broker::dev(&data, &[]);
        node.spawn();
        assert!(!node.wait().success(), "{}", node.output());
        drop(file);
    }

    // Another adoption has begun to write.
    fs::create_dir(&new).unwrap();
    let file = File::create(new.join(".lock")).unwrap();
    flock(&file, EXCLUSIVE).unwrap();
    is_refused(&adopt);
    assert!(new.join(".lock").exists(), "the files of the other adoption stay");
    drop(file);
    succeeds(&adopt);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn export_for_kafka_is_outdated_when_ketcd_runs_again() {
    let place = stopped_broker().await;
    let data = place.path().join("data");
    let path = data.to_str().unwrap();
    let exported = data.join("__cluster_metadata-0");
    succeeds(&["export-kraft", path]);
    assert!(exported.is_dir());

    let mut node = Broker::dev(&data, &[]).started();
    assert!(node.output().contains("run `ketcd export-kraft` again"), "{}", node.output());
    client::create_topic(&node.bootstrap(), "later", 1, &[]).await;
    assert!(node.stop().success());
    assert!(exported.is_file(), "Kafka cannot start");
    let text = succeeds(&["adopt", path, "--data", place.path().join("new").to_str().unwrap()]);
    assert!(text.contains("2 topics"), "{text}");
    succeeds(&["export-kraft", path]);
    assert!(exported.is_dir());
}
