//! A broker that starts with tiered partitions, each of which has got a remote segment an hour for a year.
//!
//! The year is pretended: the test splits one real remote segment into a row for each record, and creates
//! objects of one byte for those rows.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use harness::client::{self, UniformTopic};
use harness::{Broker, directory, eventually_blocking, pause_blocking};
use ketcd::tier::{Base, Manifest, RemoteSegment, Version};
use ketcd::types::{Offset, checksum};

use crate::scale::run::at_two_sizes;
use crate::scale::{KIB, MIB};

const HEAP: &str = "RssAnon";
const PARTITIONS: usize = 40;
/// The number of partitions that get their objects. A listing is slow without optimisation, so it is small.
/// The leaders of the other partitions have to remember that all objects are missing.
const WITH_OBJECTS: usize = 4;
const PARTITION_BYTES: usize = 256 * KIB;
const LISTINGS_BYTES: usize = 12 * MIB;
/// A bucket in a folder is read by threads that S3 does not need. Each of them keeps its stack and its freed
/// buffers until it has been idle for ten seconds.
const FOLDER_THREAD_BYTES: usize = 256 * KIB;
const TITLE: &str = "ketcd-manifest 1";

#[test]
fn heap_of_a_new_leader_hardly_grows_with_remote_segments() {
    at_two_sizes(876, "remote segments in each of 40 partitions", async |run| {
        let bucket = directory();
        let url = format!("remote.storage.url=file://{}", bucket.path().display());
        let mut broker = run.broker(1, &[&url, "remote.log.manager.task.interval.ms=200"]);
        let empty = EmptyBroker::of(&broker);
        copy_and_evict(&broker, run.size).await;
        let folders = partition_folders(bucket.path());

        assert!(broker.stop().success());
        broker.add_settings(&["remote.log.manager.task.interval.ms=3600000"]);
        for (index, folder) in folders.iter().enumerate() {
            split_remote_segment(folder, index < WITH_OBJECTS);
        }
        let orphans: Vec<_> = folders.iter().take(WITH_OBJECTS).map(|folder| add_orphan(folder)).collect();
        broker.start();
        let peak = peak_growth(&broker, &empty, || {
            until_deleted(&orphans);
            eventually_blocking("the other leaders have listed their objects", || {
                broker.lines_with(0, "remote segments are missing") == PARTITIONS - WITH_OBJECTS
            });
        });
        broker.wait_until_asleep();

        let budget = PARTITIONS * PARTITION_BYTES;
        run.count_bytes("more heap at the peak", peak, budget + LISTINGS_BYTES);
        run.count_bytes("more heap afterwards", empty.growth(&broker), budget);
    });
}

/// The size of a broker without topics.
struct EmptyBroker {
    heap_bytes: usize,
    threads: usize,
}

impl EmptyBroker {
    fn of(broker: &Broker) -> Self {
        broker.wait_until_asleep();
        Self { heap_bytes: broker.memory_bytes(HEAP), threads: threads_of(broker) }
    }

    /// How much the heap has grown, apart from what the bucket's folder costs.
    fn growth(&self, broker: &Broker) -> usize {
        let for_folder = threads_of(broker).saturating_sub(self.threads) * FOLDER_THREAD_BYTES;
        broker.memory_bytes(HEAP).saturating_sub(self.heap_bytes + for_folder)
    }
}

fn threads_of(broker: &Broker) -> usize {
    fs::read_dir(format!("/proc/{}/task", broker.pid())).unwrap().count()
}

/// Gives each partition one remote segment with this number of `records`, and an empty log.
async fn copy_and_evict(broker: &Broker, records: usize) {
    let address = broker.bootstrap();
    let settings =
        [("remote.storage.enable", "true"), ("local.retention.bytes", "0"), ("retention.ms", "-1")];
    client::create_topic(&address, "year", PARTITIONS as i32, &settings).await;

    let mut request = UniformTopic::open(&address, "year", PARTITIONS as i32, 1).await.next_produce();
    let batch = client::batch(&vec!["x"; records]);
    for partition in &mut request.topic_data[0].partition_data {
        partition.records = Some(batch.clone());
    }
    client::connect(&address).await.call_at(&request, UniformTopic::VERSION).await.unwrap();

    for partition in 0..PARTITIONS {
        let first_segment = broker.data().join(format!("year-{partition}/{:020}.log", 0));
        eventually_blocking("the records are evicted", || !first_segment.exists());
    }
}

fn entries(folder: &Path) -> Vec<PathBuf> {
    fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()).collect()
}

fn partition_folders(bucket: &Path) -> Vec<PathBuf> {
    let topic = entries(&bucket.join("topics")).remove(0);
    entries(&entries(&topic).remove(0))
}

/// Adds an object that the next leader deletes when it has listed all objects of the partition.
fn add_orphan(folder: &Path) -> PathBuf {
    let orphan = folder.join(format!("pieces/{:020}-0.0.0.0-1.log", 0));
    fs::write(&orphan, "").unwrap();
    orphan
}

fn until_deleted(orphans: &[PathBuf]) {
    for orphan in orphans {
        eventually_blocking("the orphan is deleted", || !orphan.exists());
    }
}

/// Rewrites the newest manifest, so that its base lists a remote segment for each record.
fn split_remote_segment(folder: &Path, creates_objects: bool) {
    let manifests = entries(&folder.join("manifests")).into_iter();
    let newest = manifests.max_by_key(|path| Version::of_manifest(path.to_str().unwrap())).unwrap();
    let object = fs::read(&newest).unwrap();
    let manifest: Manifest = serde_json::from_slice(checksum::strip(TITLE, &object).unwrap()).unwrap();
    let whole = manifest.remote_segments.first().unwrap();

    let row = |hour: i64| RemoteSegment {
        start: Offset::new(hour).unwrap(),
        end: Offset::new(hour + 1).unwrap(),
        version: Version { number: 100 + 2 * hour.unsigned_abs(), ..whole.version },
        size_bytes: 1,
        meta_bytes: 1,
        largest_timestamp: whole.largest_timestamp - (whole.end.get() - 1 - hour) * 3_600_000,
        ..whole
    };
    let base = Manifest { remote_segments: (0..whole.end.get()).map(row).collect(), ..manifest.clone() };
    let name = format!("pieces/{:020}-{}.base", whole.end.get(), Version { number: 99, ..whole.version });
    fs::write(folder.join(&name), checksum::add_to_json(TITLE, &base)).unwrap();

    if creates_objects {
        let one_byte = folder.join("one-byte");
        fs::write(&one_byte, "x").unwrap();
        for (name, _) in base.remote_segments.iter().flat_map(|row| row.objects(folder.to_str().unwrap())) {
            fs::hard_link(&one_byte, name).unwrap();
        }
    }

    let base = Some(Base { end: whole.end, name });
    let rest = Manifest { remote_segments: Default::default(), base, ..manifest };
    fs::write(newest, checksum::add_to_json(TITLE, &rest)).unwrap();
}

/// Samples the heap while `wait` runs, because Linux keeps a peak only together with mapped files.
fn peak_growth(broker: &Broker, empty: &EmptyBroker, wait: impl FnOnce()) -> usize {
    let is_over = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let sampler = scope.spawn(|| {
            let mut peak = 0;
            while !is_over.load(Ordering::Relaxed) {
                peak = peak.max(empty.growth(broker));
                pause_blocking(Duration::from_millis(5));
            }
            peak
        });

        let waited = std::panic::catch_unwind(std::panic::AssertUnwindSafe(wait));
        is_over.store(true, Ordering::Relaxed);
        waited.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        sampler.join().unwrap()
    })
}
