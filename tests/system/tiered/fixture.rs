//! A cluster with a bucket.

use std::collections::BTreeMap;
use std::path::PathBuf;

use bytes::Bytes;
use harness::bucket::{Call, Kind};
use harness::cluster::Options;
use harness::program::{self, CommandOutput};
use harness::{Bucket, Cluster, Wait, block_on, client, eventually_blocking, pause_blocking, skip};
use ketcd::client::messages::BrokerId;
use ketcd::client::messages::create_topics_request::CreatableReplicaAssignment;
use serde_json::Value;

use super::partition::{Partition, value};

/// The interval of rounds and of retention.
const ROUND_MS: u64 = 100;

/// Copied segments stay on disk.
pub const KEEP_LOCAL: (&str, &str) = ("local.retention.bytes", "-2");

pub struct Tiered {
    pub cluster: Cluster,
    pub bucket: Bucket,
}

/// Runs a test on brokers with the ids from 1 on, and with more settings. It is skipped if etcd or MinIO is
/// missing.
pub fn run(brokers: i32, settings: &[&str], test: impl AsyncFnOnce(&mut Tiered)) {
    block_on(async {
        let mut tiered = match Tiered::start(brokers, settings).await {
            Ok(tiered) => tiered,
            Err(why) => return skip(&why),
        };
        test(&mut tiered).await;
        for (id, broker) in &tiered.cluster.brokers {
            assert_eq!(broker.lines_with(0, "panicked at"), 0, "broker {id} panicked:\n{}", broker.output());
        }
    });
}

/// The settings of a tiered topic with tiny segments that keeps its records for ever, unless `more` says
/// otherwise.
pub fn topic_settings<'a>(more: &[(&'a str, &'a str)]) -> Vec<(&'a str, &'a str)> {
    let mut settings = BTreeMap::from([
        ("remote.storage.enable", "true"),
        ("internal.segment.bytes", "1024"),
        ("local.retention.bytes", "1"),
        ("retention.ms", "-1"),
        ("file.delete.delay.ms", "0"),
    ]);
    settings.extend(more.iter().copied());
    settings.into_iter().collect()
}

/// Lets ten rounds pass, in which something must not happen.
pub fn pause_for_rounds() {
    pause_blocking(std::time::Duration::from_millis(10 * ROUND_MS));
}

/// Whether a call is for a partition, and not for the marker or a backup.
pub fn is_for_partition(call: &Call) -> bool {
    call.name.starts_with("topics/")
}

pub fn reads_records(call: &Call) -> bool {
    call.kind == Kind::Get && call.name.ends_with(".log")
}

pub fn writes_manifest(call: &Call) -> bool {
    call.kind == Kind::Put && call.name.contains("/manifests/")
}

/// The last claims of a partition stay in the bucket.
fn is_claim(name: &str) -> bool {
    name.ends_with("-0")
}

/// The first offset of the remote segment to which an object belongs.
fn remote_segment_of(name: &str) -> Option<i64> {
    Some(name.split_once("/pieces/")?.1.split('-').next()?.parse().expect("an offset"))
}

impl Tiered {
    pub async fn start(brokers: i32, more: &[&str]) -> Result<Self, String> {
        let bucket = Bucket::start()?;
        let mut settings = bucket.settings();
        settings.extend([
            format!("remote.log.manager.task.interval.ms={ROUND_MS}"),
            format!("log.retention.check.interval.ms={ROUND_MS}"),
            format!("default.replication.factor={brokers}"),
            format!("offsets.topic.replication.factor={brokers}"),
            format!("transaction.state.log.replication.factor={brokers}"),
            format!("share.coordinator.state.topic.replication.factor={brokers}"),
        ]);
        let constant = [
            "min.insync.replicas=1",
            "transaction.state.log.min.isr=1",
            "share.coordinator.state.topic.min.isr=1",
            "share.coordinator.state.topic.num.partitions=1",
            "group.initial.rebalance.delay.ms=0",
            "auto.leader.rebalance.enable=false",
            // A call that hangs does so for longer than any wait of a test.
            "remote.storage.request.timeout.ms=600000",
        ];
        settings.extend(constant.iter().chain(more).map(ToString::to_string));
        let cluster = Cluster::start(Options { brokers, settings, ..Options::default() }).await?;
        Ok(Self { cluster, bucket })
    }

    /// Creates the topic `t` with one partition and [`topic_settings`]. The first replica leads.
    pub async fn create(&self, replicas: &[i32], settings: &[(&str, &str)]) -> Partition {
        self.create_named("t", replicas, settings).await
    }

    pub async fn create_named(&self, name: &str, replicas: &[i32], settings: &[(&str, &str)]) -> Partition {
        let replicas = replicas.iter().copied().map(BrokerId).collect();
        let topic = client::new_topic(name, -1, -1, &topic_settings(settings))
            .with_assignments(vec![CreatableReplicaAssignment::default().with_broker_ids(replicas)]);
        client::create_on(&self.cluster.answering(), topic).await;
        self.cluster.until_in_sync(name).await;
        self.partition(name, 0)
    }

    /// [`Tiered::create`] with seven records, of which only the last is still on the leader's disk.
    pub async fn create_evicted(&self, replicas: &[i32]) -> Partition {
        let partition = self.create(replicas, &[]).await;
        partition.write(0..7).await;
        partition.until_local_start(6).await;
        partition
    }

    /// [`Tiered::create`] with one sealed segment of so many records of a megabyte.
    pub async fn create_large(&self, records: i64) -> Partition {
        let segment_bytes = (records * 1_000_000 + 500_000).to_string();
        let partition = self.create(&[1], &[("internal.segment.bytes", &segment_bytes)]).await;
        for offset in 0..=records {
            partition.append(&client::batch(&[&(value(offset) + &"x".repeat(1_000_000))])).await;
        }
        partition
    }

    pub fn partition(&self, topic: &str, index: i32) -> Partition {
        Partition { brokers: self.cluster.bootstraps(), topic: topic.to_owned(), index }
    }

    /// Runs a command of `ketcd`, whose words are separated by spaces.
    pub fn command(&self, words: &str) -> CommandOutput {
        let brokers = self.cluster.answering().join(",");
        program::run(&words.split(' ').chain(["-b", &brokers]).collect::<Vec<_>>())
    }

    /// Stops a broker and starts it again, with an empty cache and without its manifests.
    pub async fn restart(&mut self, id: i32) {
        assert!(self.cluster.stop(id).success());
        self.cluster.restart(id).await;
    }

    /// Waits until all brokers that answer show this leader of `t`.
    pub async fn until_leader(&self, id: i32) {
        let leads = |view: &client::View| view.led_by(id) == [0];
        client::until_all(&self.cluster.answering(), "t", &format!("broker {id} leads"), leads).await;
    }

    /// Waits until the newest backup of the metadata has this field.
    pub fn until_backup_has(&self, field: &str) {
        eventually_blocking(&format!("the backup of the metadata has the field {field}"), || {
            let newest = self.backups("/metadata/").pop();
            newest.is_some_and(|name| String::from_utf8_lossy(&self.bucket.get(&name)).contains(field))
        });
    }

    /// The names of the backups that contain `kind`, the newest last.
    pub fn backups(&self, kind: &str) -> Vec<String> {
        self.bucket.list("backup").into_iter().filter(|name| name.contains(kind)).collect()
    }

    /// Waits until `cluster health` has this problem, and returns its text.
    pub fn until_problem(&self, kind: &str) -> String {
        let wait = Wait::until(&format!("health has the problem {kind}"));
        loop {
            let health = self.command("cluster health -o json");
            let report: Value = serde_json::from_str(&health.stdout).unwrap_or_default();
            if let Some(found) =
                report["broker_problems"].as_array().into_iter().flatten().find(|it| it["kind"] == kind)
            {
                assert_ne!(health.code, 0);
                return found["text"].as_str().unwrap().to_owned();
            }
            // A problem takes seconds to appear, and each look starts a process.
            pause_for_rounds();
            wait.again_blocking(report);
        }
    }

    /// Runs the command with which the text of this problem ends.
    pub fn follow_advice(&self, kind: &str) {
        let text = self.until_problem(kind);
        let (_, command) = text.trim_end_matches("`.").rsplit_once("`ketcd ").unwrap();
        self.command(&format!("{command} --yes --timeout 60s")).ok();
    }

    /// Waits until `cluster health` has this warning, and returns the report.
    pub fn until_warning(&self, kind: &str) -> CommandOutput {
        eventually_blocking(&format!("health has the warning {kind}"), || {
            pause_for_rounds();
            Some(self.command("cluster health -o json")).filter(|health| health.stdout.contains(kind))
        })
    }

    /// The numbers in the values that a consumer of `topic` gets.
    pub fn consume(&self, topic: &str) -> Vec<i64> {
        let values = self.command(&format!("topic consume {topic} --from start --read-committed -e")).ok();
        values.lines().map(|value| value.split(' ').next().unwrap().parse().unwrap()).collect()
    }

    pub fn until_healthy(&self) {
        eventually_blocking("health is good", || {
            let health = self.command("cluster health");
            (health.code == 0).then_some(()).ok_or(health.stdout)
        });
    }

    /// The objects of all partitions.
    pub fn objects(&self) -> Vec<String> {
        self.bucket.list("topics")
    }

    /// The newest comes last.
    pub fn manifests(&self) -> Vec<String> {
        let mut names = self.objects();
        names.retain(|name| name.contains("/manifests/") && !is_claim(name));
        names.sort_by_key(|name| ketcd::tier::Version::of_manifest(name));
        names
    }

    /// Deletes all objects of partitions, and returns them.
    pub fn remove_folder(&self) -> Vec<(Bytes, String)> {
        let objects: Vec<_> = self.objects().into_iter().map(|name| (self.bucket.get(&name), name)).collect();
        objects.iter().for_each(|(_, name)| self.bucket.delete(name));
        objects
    }

    /// Puts back what [`Tiered::remove_folder`] has returned.
    pub fn put_back(&self, objects: &[(Bytes, String)]) {
        objects.iter().for_each(|(content, name)| self.bucket.put(name, content.clone()));
    }

    /// Flips a bit of an object, and returns its content from before.
    pub fn flip(&self, name: &str, position: usize) -> Bytes {
        let intact = self.bucket.get(name);
        let mut damaged = intact.to_vec();
        damaged[position] ^= 1;
        self.bucket.put(name, damaged);
        intact
    }

    /// The name of the `.log` or the `.meta` of the remote segment that begins at `start`.
    pub fn remote_segment(&self, start: i64, suffix: &str) -> String {
        let is_it = |name: &String| remote_segment_of(name) == Some(start) && name.ends_with(suffix);
        self.objects().into_iter().find(is_it).expect("the remote segment is in the bucket")
    }

    /// Whether the bucket has the remote segments with these first offsets, and nothing else of a partition
    /// but manifests and claims.
    pub fn has_only(&self, remote_segments: &[i64]) -> Result<(), String> {
        let mut objects = self.objects();
        objects.retain(|name| !name.contains("/manifests/"));
        let starts = |suffix| {
            let named = objects.iter().filter(|name| name.ends_with(suffix));
            let mut starts: Vec<_> = named.filter_map(|name| remote_segment_of(name)).collect();
            starts.sort_unstable();
            starts
        };
        let is_so = starts(".log") == remote_segments
            && starts(".meta") == remote_segments
            && objects.len() == 2 * remote_segments.len();
        is_so.then_some(()).ok_or_else(|| objects.join("\n"))
    }

    #[track_caller]
    pub fn until_only(&self, remote_segments: &[i64]) {
        eventually_blocking(&format!("the bucket has only the remote segments {remote_segments:?}"), || {
            self.has_only(remote_segments)
        });
    }

    #[track_caller]
    pub fn until_no_objects(&self) {
        eventually_blocking("the objects are deleted", || self.objects().pop().map_or(Ok(()), Err));
    }

    /// The number of the chosen calls so far.
    pub fn count(&self, is_chosen: impl Fn(&Call) -> bool) -> usize {
        self.bucket.calls().into_iter().filter(is_chosen).count()
    }

    /// The sorted files of a broker's replica of `t` that have this extension.
    pub fn files(&self, id: i32, extension: &str) -> Vec<PathBuf> {
        let entries = std::fs::read_dir(self.cluster.data_of(id).join("t-0")).into_iter().flatten().flatten();
        let mut files: Vec<_> = entries.map(|entry| entry.path()).collect();
        files.retain(|file| file.extension().is_some_and(|it| it == extension));
        files.sort();
        files
    }

    /// The base offsets of the segments of a broker's replica of `t`.
    pub fn segments(&self, id: i32) -> Vec<i64> {
        let base = |file: &PathBuf| file.file_stem().unwrap().to_str().unwrap().parse().unwrap();
        self.files(id, "log").iter().map(base).collect()
    }

    #[track_caller]
    pub fn until_segments(&self, id: i32, wanted: &[i64]) {
        eventually_blocking(&format!("broker {id} has the segments {wanted:?}"), || {
            let segments = self.segments(id);
            (segments == wanted).then_some(()).ok_or(format!("{segments:?}"))
        });
    }
}
