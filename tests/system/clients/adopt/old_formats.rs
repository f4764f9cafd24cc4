//! Two brokers of Kafka 2.8 with the message formats 0 and 1, and without topic ids: their conversion, and
//! kills of the commands.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use harness::disk::{checksums, files_below};
use harness::steps::{at_every_step, has_strace, run_and_repeat};
use harness::zookeeper::ZooKeeper;
use harness::{Broker, Process, Weight, block_on, client, directory, program, skip};
use tempfile::TempDir;

use super::ends_with;
use crate::clients::family::{missing_kafka_or_python, python};
use crate::clients::kafka_tools::assert_contains;

const SEGMENT: &str = "00000000000000000000.log";

/// A stopped cluster, whose directories are `old/1` and `old/2`.
struct Stopped {
    zookeeper: ZooKeeper,
    home: TempDir,
    records: String,
}

impl Stopped {
    fn new() -> Self {
        let home = directory();
        let zookeeper = ZooKeeper::start("2.8", "127.0.0.1");
        let settings = format!(
            "inter.broker.protocol.version=2.7\nlog.message.format.version=2.7\nlog.cleaner.backoff.ms=200\n\
             java.security.auth.login.config={}",
            zookeeper.file("jaas.conf").display()
        );
        let mut brokers = [1, 2]
            .map(|id| zookeeper.broker(id, "PLAINTEXT", &home.path().join(format!("old/{id}")), &settings));
        brokers.iter_mut().for_each(|broker| broker.start());

        old_formats(&brokers[0].address, "fill");
        let records = old_formats(&brokers[0].address, "read");
        for broker in brokers.iter_mut().rev() {
            broker.process.stop();
        }
        Self { zookeeper, home, records }
    }

    fn old(&self, name: &str) -> PathBuf {
        self.home.path().join("old").join(name)
    }

    /// The command that takes over these brokers.
    fn adopt(&self, ids: &[&str], new: &Path) -> String {
        let old: Vec<String> = ids.iter().map(|id| self.old(id).display().to_string()).collect();
        let properties = self.zookeeper.file("server-1.properties");
        format!("adopt {} --data {} --kafka-config {}", old.join(" "), new.display(), properties.display())
    }
}

fn old_formats(bootstrap: &str, task: &str) -> String {
    let done = python("old_formats.py").args([bootstrap, task]).output().unwrap();
    assert!(done.status.success(), "{}", String::from_utf8_lossy(&done.stderr));
    String::from_utf8(done.stdout).unwrap()
}

/// The format and the codec of each batch or message.
fn kinds(segment: &Path) -> Vec<(u8, u8)> {
    let bytes = fs::read(segment).unwrap();
    let mut rest = bytes.as_slice();
    let mut kinds = Vec::new();
    while !rest.is_empty() {
        kinds.push((rest[16], rest[if rest[16] < 2 { 17 } else { 22 }] & 7));
        rest = &rest[12 + u32::from_be_bytes(rest[8..12].try_into().unwrap()) as usize..];
    }
    kinds
}

/// The checksums of the files in the directories of partitions.
fn logs(directory: &Path) -> BTreeMap<PathBuf, u32> {
    let mut files = checksums(directory);
    files.retain(|path, _| path.to_string_lossy().contains("-0/"));
    files
}

#[test]
fn old_message_formats_are_converted_batch_for_batch() {
    if let Some(why) = missing_kafka_or_python() {
        return skip(&why);
    }
    let _permit = Weight::Heavy.take();
    let kafka = Stopped::new();
    let mixed = kafka.old("1/mixed-0").join(SEGMENT);
    assert_eq!(BTreeSet::from_iter(kinds(&mixed)).len(), 12, "three formats with four codecs");
    let before = checksums(&kafka.old(""));

    let new = directory();
    let plan = ends_with(0, &(kafka.adopt(&["1", "2"], new.path()) + " --yes"));
    assert_contains(&plan, &["formats 0 and 1 in appended,compacted,lowered,mixed,one,zero"]);
    for old in files_below(&kafka.old("1"), ".log") {
        let name = old.strip_prefix(kafka.old("1")).unwrap();
        let [one, other] = ["node-1", "node-2"].map(|node| new.path().join(node).join(name));
        assert!(kinds(&old).into_iter().map(|(_, codec)| (2, codec)).eq(kinds(&one)), "{name:?}");
        assert_eq!(one.metadata().unwrap().modified().unwrap(), old.metadata().unwrap().modified().unwrap());
        // Replicas roll and clean the small segments at different points.
        let may_differ = name.starts_with("compacted-0") || name.starts_with("one-0");
        assert!(may_differ || fs::read(one).unwrap() == fs::read(other).unwrap(), "{name:?}");
    }

    let mut ketcd = Broker::dev(new.path(), &["--nodes", "2"]).started();
    assert_eq!(old_formats(&ketcd.bootstrap(), "read"), kafka.records);
    for topic in ["zero", "one", "mixed", "lowered", "compacted"] {
        block_on(client::until_in_sync(&[ketcd.bootstrap()], topic));
        ketcd.run_with(&["topic", "produce", topic, "--key", "k"], "later").ok();
    }
    assert!(ketcd.stop().success());
    assert!(!ketcd.output().contains("truncat"), "{}", ketcd.output());
    ends_with(0, &format!("log verify --allow-gaps {}/node-2", new.path().display()));
    assert_eq!(checksums(&kafka.old("")), before);

    let second = directory();
    let done = ends_with(0, &(kafka.adopt(&["1", "2"], second.path()) + " --yes"));
    assert!(!done.contains("ketcd dev"), "it has the default retention: {done}");
    ketcd.start();
    let copy =
        format!("meta copy --data {} --etcd {} --timeout 1m", second.path().display(), ketcd.embedded_etcd());
    assert_contains(&ends_with(1, &copy), &["another adoption"]);

    let mut bytes = fs::read(&mixed).unwrap();
    bytes[30] ^= 1;
    fs::write(&mixed, bytes).unwrap();
    let refusal = ends_with(1, &kafka.adopt(&["1"], directory().path()));
    assert_contains(&refusal, &["mixed-0", SEGMENT, "position 0", "checksum"]);
}

/// Kills the command after each step, and repeats it. It gets a new directory each time, as does `check`.
fn completes_after_any_kill(mut command: impl FnMut(&Path) -> String, mut check: impl FnMut(&Path)) {
    at_every_step(|strace| {
        let new = directory();
        let is_complete = run_and_repeat(strace, &command(new.path()).split(' ').collect::<Vec<_>>());
        check(new.path());
        is_complete
    });
}

#[test]
fn adoption_completes_after_a_kill_at_any_step() {
    if let Some(why) = missing_kafka_or_python() {
        return skip(&why);
    }
    if !has_strace() {
        return;
    }
    let _permit = Weight::Heavy.take();
    let kafka = Stopped::new();
    let before = (checksums(&kafka.old("")), kafka.zookeeper.state());
    let store = Broker::start_ephemeral(&[]);
    let etcd = store.embedded_etcd();
    let name = |place: &Path| format!("c{}", &place.file_name().unwrap().to_string_lossy()[1..]);
    let has_topics = |place: &Path| {
        let backup = format!(
            "meta backup {}/backup --etcd {etcd} --timeout 1m --cluster {}",
            place.display(),
            name(place)
        );
        assert_contains(&ends_with(0, &backup), &["6 topics"]);
    };
    let has_store = |new: &Path| {
        ends_with(
            0,
            &format!("meta copy --data {} --etcd {etcd} --timeout 1m --cluster {}", new.display(), name(new)),
        );
        has_topics(new);
    };

    let parts = directory();
    let part = |id: &str| parts.path().join(format!("node-{id}"));
    for id in ["1", "2"] {
        ends_with(0, &(kafka.adopt(&[id], &part(id)) + " --part --yes"));
    }
    let files = format!("{}/ketcd-part {}/ketcd-part", part("1").display(), part("2").display());
    completes_after_any_kill(|new| format!("adopt {files} --data {} --yes", new.display()), has_store);
    completes_after_any_kill(
        |new| kafka.adopt(&["1", "2"], new) + " --yes",
        |new| {
            assert_eq!(logs(new), logs(parts.path()));
            has_store(new);
        },
    );

    let in_etcd = |place: &Path| {
        format!(
            "--set etcd.endpoints={etcd} --set {} --set cluster.name={}",
            Broker::LONG_ETCD_REQUESTS,
            name(place)
        )
    };
    let wait = |id: &str, new: &Path, place: &Path| {
        format!("{} --wait --set log.dirs={} {}", kafka.adopt(&[id], new), new.display(), in_etcd(place))
    };
    let mut confirmed = PathBuf::new();
    at_every_step(|strace| {
        let place = directory();
        confirmed = place.path().to_owned();
        let join = format!("adopt --join --yes {}", in_etcd(&confirmed));
        let waiting = ["1", "2"].map(|id| {
            assert_contains(&ends_with(1, &join), &["no part yet"]);
            let command = wait(id, &confirmed.join(format!("node-{id}")), &confirmed);
            let mut process =
                Process::new("a part", program::path(), &command.split(' ').collect::<Vec<_>>());
            process.spawn();
            process.wait_for_line(0, "waiting for the confirmation");
            process
        });
        assert_eq!(checksums(&confirmed), BTreeMap::new());

        let is_complete = run_and_repeat(strace, &join.split(' ').collect::<Vec<_>>());
        for mut process in waiting {
            assert!(process.wait().success(), "{}", process.output());
        }
        assert_eq!(logs(&confirmed), logs(parts.path()));
        has_topics(&confirmed);
        is_complete
    });
    completes_after_any_kill(|new| wait("1", new, &confirmed), |new| assert_eq!(logs(new), logs(&part("1"))));
    assert_eq!((checksums(&kafka.old("")), kafka.zookeeper.state()), before);
}
