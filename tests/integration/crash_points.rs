//! Every command that changes something in more than one step is killed after each of its steps, and so is a
//! broker that starts, works and stops. Then the next start serves all acknowledged records, and the same
//! command completes its work.
//!
//! The steps are the system calls that change files or send something, in the order of all threads. What a
//! broker does in the background, such as cleaning and moving, is stopped in the same way by the unit tests
//! of `log`, with the faults of `sys`.

use std::fs;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use etcd_client::{Client, DeleteOptions, GetOptions};
use harness::client::Producer;
use harness::program::ketcd;
use harness::steps::{at_every_step, has_strace, run_and_repeat};
use harness::{Broker, client, copy_directory, eventually_blocking};
use ketcd::client::ClientError;
use ketcd::client::messages::DeleteTopicsRequest;
use ketcd::client::messages::delete_topics_request::DeleteTopicState;
use ketcd::metadata::backup::{Backup, FILE_NAME};
use ketcd::protocol::error::ErrorCode;

use crate::broker::fixture::LONG_MS;

/// Records in the topic `t`, and in each of their batches. Three more batches fill its first segment.
const RECORDS: i32 = 300;
const BATCH: i32 = 100;
const RECORD_BYTES: usize = 2_000;

/// Runs a command, killed at each step, on a new copy of `original` each time. After each kill, it runs again
/// and must succeed; `check` then gets the copy.
fn command_completes_after_any_kill(
    original: &Path,
    mut arguments: impl FnMut(&Path) -> Vec<String>,
    mut check: impl FnMut(&Path),
) {
    at_every_step(|strace| {
        let place = harness::directory();
        let copy = place.path().join("data");
        copy_directory(original, &copy);
        let arguments = arguments(place.path());
        let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
        let is_complete = run_and_repeat(strace, &arguments);
        check(place.path());
        is_complete
    });
}

/// A stopped broker with the topics `t`, of [`RECORDS`] records, and `old`. Returns the producer of `t`.
async fn broker_with_records(data: &Path) -> Producer {
    let mut node = Broker::dev_with_defaults(data, &[]).started();
    let bootstrap = node.bootstrap();
    client::create_topic(&bootstrap, "old", 1, &[]).await;
    Producer::new(&bootstrap, "old", 0, RECORD_BYTES).await.send(BATCH).await;
    client::create_topic(&bootstrap, "t", 1, &[("segment.bytes", "1048576")]).await;
    let mut producer = Producer::new(&bootstrap, "t", 0, RECORD_BYTES).await;
    while producer.next_number < RECORDS {
        producer.send(BATCH).await;
    }
    assert!(node.stop().success());
    producer
}

/// Checks that `t` has the records with these numbers, in this order.
async fn has_records(node: &Broker, numbers: impl Iterator<Item = i32>) {
    let found = client::read_all(&node.bootstrap(), "t", 0, 0).await;
    assert!(found.iter().map(|record| record.number).eq(numbers), "{} records", found.len());
}

/// Runs a future on the runtime of the test, from code that is not async.
fn wait<T>(future: impl Future<Output = T>) -> T {
    tokio::task::block_in_place(|| tokio::runtime::Handle::current().block_on(future))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_broker_starts_after_a_kill_at_any_step_of_its_first_start() {
    if !has_strace() {
        return;
    }
    at_every_step(|strace| {
        let place = harness::directory();
        let data = place.path().join("data");
        let secured = || Broker::dev_with_defaults(&data, &["--tls", "--sasl"]);
        let mut first = secured().under(strace);
        let is_complete = first.serves_or_ends();
        drop(first);
        let node = secured().started();
        let settings = data.join("security/client/java.properties");
        let create = ["topic", "create", "t", "-b", &node.bootstrap(), "--command-config"];
        let (code, text) = ketcd(&[&create[..], &[settings.to_str().unwrap()]].concat());
        assert_eq!(code, 0, "{text}");
        is_complete
    });
}

/// A client that changes topics, and what was acknowledged to it.
struct Changes {
    producer: Producer,
    is_created: bool,
    is_deleted: bool,
}

impl Changes {
    /// Fills a segment of `t`, creates `new` and deletes `old`. After an error, this can be repeated with the
    /// next process of the broker.
    async fn complete(&mut self, bootstrap: &str) -> Result<(), ClientError> {
        self.producer.move_to(bootstrap);
        while self.producer.next_number < 2 * RECORDS {
            assert_eq!(self.producer.try_send(BATCH).await?, ErrorCode::None);
        }
        let (created, message) = client::try_create_topic(bootstrap, "new", 1, &[]).await?;
        let is_new = created == ErrorCode::None && !self.is_created;
        assert!(is_new || created == ErrorCode::TopicAlreadyExists, "{created:?}: {message}");
        self.is_created = true;
        let old = DeleteTopicState::default().with_name(Some(client::named("old")));
        let request = DeleteTopicsRequest::default().with_topics(vec![old]).with_timeout_ms(LONG_MS);
        let deleted = client::try_connect(bootstrap).await?.call(&request).await?.responses[0].error_code;
        let is_gone = client::code(deleted) == ErrorCode::UnknownTopicOrPartition;
        assert!(is_gone || deleted == 0 && !self.is_deleted, "{:?}", client::code(deleted));
        self.is_deleted = true;
        Ok(())
    }
}

/// The number of topics in the embedded etcd of a broker, with those whose deletion is not finished.
async fn topics_in_etcd(node: &Broker) -> i64 {
    let mut client = Client::connect([node.embedded_etcd()], None).await.unwrap();
    let count = GetOptions::new().with_prefix().with_count_only();
    client.get("/ketcd/dev/topics/id/", Some(count)).await.unwrap().count()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acknowledged_changes_survive_a_kill_at_any_step_of_a_broker() {
    if !has_strace() {
        return;
    }
    let place = harness::directory();
    let original = place.path().join("original");
    let mut producer = Some(broker_with_records(&original).await);
    // With these earlier states of the metadata, the first write keeps another one and removes the oldest.
    let earlier = ["2024", "2025"].map(|year| format!("{FILE_NAME}.{year}-01-01T00:00:00.000Z"));
    for name in &earlier {
        fs::copy(original.join(FILE_NAME), original.join(name)).unwrap();
    }
    at_every_step(|strace| {
        let place = harness::directory();
        let data = place.path().join("data");
        copy_directory(&original, &data);
        let mut changes =
            Changes { producer: producer.take().unwrap(), is_created: false, is_deleted: false };
        changes.producer.next_number = RECORDS;
        let mut first = Broker::dev_with_defaults(&data, &[]).under(strace);
        let is_complete = first.serves_or_ends()
            && wait(changes.complete(&first.bootstrap())).is_ok()
            && first.stops_below();
        drop(first);
        for entry in fs::read_dir(&data).unwrap().map(Result::unwrap) {
            if entry.file_name().to_string_lossy().starts_with(FILE_NAME) {
                Backup::decode(&fs::read(entry.path()).unwrap()).unwrap();
            }
        }
        assert!(data.join(&earlier[1]).exists());

        let node = Broker::dev_with_defaults(&data, &[]).started();
        wait(changes.complete(&node.bootstrap())).unwrap();
        wait(has_records(&node, 0..2 * RECORDS));
        eventually_blocking("the deletion is finished", || wait(topics_in_etcd(&node)) == 2);
        wait(client::create_topic(&node.bootstrap(), "old", 1, &[]));
        assert!(wait(client::read_all(&node.bootstrap(), "old", 0, 0)).is_empty());
        assert_eq!(node.lines_with(0, "lost"), 0, "{}", node.output());
        producer = Some(changes.producer);
        is_complete
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn metadata_is_copied_backed_up_and_restored_after_a_kill_at_any_step() {
    if !has_strace() {
        return;
    }
    let place = harness::directory();
    let original = place.path().join("original");
    broker_with_records(&original).await;
    let etcd = Broker::dev_with_defaults(&place.path().join("etcd"), &[]).started();
    let endpoint = etcd.embedded_etcd();
    let mut client = Client::connect([&endpoint], None).await.unwrap();
    let text = |arguments: &[&str]| arguments.iter().map(ToString::to_string).collect::<Vec<_>>();
    let target = ["--etcd", &endpoint, "--cluster", "prod", "--timeout", "1m"];
    let clear = DeleteOptions::new().with_prefix();

    // Each copy has a cluster of its own.
    let mut copies = 0;
    let names = std::cell::RefCell::new(Vec::new());
    command_completes_after_any_kill(
        &original,
        |place| {
            let cluster = format!("prod-{}", names.borrow().len());
            names.borrow_mut().push(cluster.clone());
            let data = place.join("data").display().to_string();
            text(&[
                "meta",
                "copy",
                "--data",
                &data,
                "--etcd",
                &endpoint,
                "--cluster",
                &cluster,
                "--timeout",
                "1m",
            ])
        },
        |place| {
            copies += 1;
            let cluster = format!("cluster.name={}", names.borrow().last().unwrap());
            let node = Broker::on_etcd(&place.join("data"), &endpoint, &[&cluster]).started();
            wait(has_records(&node, 0..RECORDS));
        },
    );
    assert!(copies > 1);

    command_completes_after_any_kill(
        &original,
        |place| {
            wait(client.delete("/ketcd/prod/", Some(clear.clone()))).unwrap();
            let data = place.join("data").display().to_string();
            [text(&["meta", "restore", &data, "--yes", "--replace"]), text(&target)].concat()
        },
        |place| {
            let backup = place.join("backup").display().to_string();
            let (code, printed) = ketcd(&[&["meta", "backup", &backup], &target[..]].concat());
            assert!(code == 0 && printed.contains("2 topics"), "{printed}");
            let node = Broker::on_etcd(&place.join("data"), &endpoint, &["cluster.name=prod"]).started();
            wait(has_records(&node, 0..RECORDS));
        },
    );

    command_completes_after_any_kill(
        &original,
        |place| {
            [text(&["meta", "backup", place.join("new.backup").to_str().unwrap()]), text(&target)].concat()
        },
        |place| {
            let (code, printed) = ketcd(&["meta", "restore", place.join("new.backup").to_str().unwrap()]);
            assert!(code == 0 && printed.contains("2 topics"), "{printed}");
        },
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn directories_are_adopted_exported_and_repaired_after_a_kill_at_any_step() {
    if !has_strace() {
        return;
    }
    let place = harness::directory();
    let original = place.path().join("original");
    broker_with_records(&original).await;
    command_completes_after_any_kill(
        &original,
        |place| {
            let [old, new] = ["data", "new"].map(|name| place.join(name).display().to_string());
            ["adopt", &old, "--data", &new, "--yes"].map(str::to_owned).to_vec()
        },
        |place| {
            let node = Broker::dev_with_defaults(&place.join("new"), &[]).started();
            wait(has_records(&node, 0..RECORDS));
        },
    );
    command_completes_after_any_kill(
        &original,
        |place| {
            let [old, new] = ["data", "new"].map(|name| place.join(name).display().to_string());
            ["adopt", &old, "--data", &new, "--part", "--yes"].map(str::to_owned).to_vec()
        },
        |place| {
            let [part, cluster] =
                ["new/ketcd-part", "cluster"].map(|name| place.join(name).display().to_string());
            let (code, text) = ketcd(&["adopt", &part, "--data", &cluster, "--yes"]);
            assert!(code == 0 && text.contains("2 topics"), "{text}");
        },
    );
    command_completes_after_any_kill(
        &original,
        |place| ["export-kraft", place.join("data").to_str().unwrap()].map(str::to_owned).to_vec(),
        |place| assert!(place.join("data/__cluster_metadata-0").is_dir()),
    );

    let segment =
        fs::File::options().write(true).open(original.join("t-0/00000000000000000000.log")).unwrap();
    // In the second of three batches.
    segment.write_all_at(b"damaged", segment.metadata().unwrap().len() / 2).unwrap();
    command_completes_after_any_kill(
        &original,
        |place| {
            ["log", "repair", place.join("data/t-0").to_str().unwrap(), "--execute"]
                .map(str::to_owned)
                .to_vec()
        },
        |place| {
            let node = Broker::dev_with_defaults(&place.join("data"), &[]).started();
            wait(has_records(&node, (0..BATCH).chain(2 * BATCH..RECORDS)));
        },
    );
}
