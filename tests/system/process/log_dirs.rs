//! A broker with two log directories: a partition moves between them while the broker is killed, and one of
//! them is missing at a start.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use harness::client::{self, Producer, named, text};
use harness::{Broker, Random, Wait, Weight, directory, eventually, pause};
use ketcd::client::messages::alter_replica_log_dirs_request::{AlterReplicaLogDir, AlterReplicaLogDirTopic};
use ketcd::client::messages::describe_log_dirs_response::DescribeLogDirsResult;
use ketcd::client::messages::{AlterReplicaLogDirsRequest, DescribeLogDirsRequest};
use tempfile::TempDir;

use crate::process::{crash, history};

const KILLS: usize = 12;
/// The pace of the producer that writes during the moves.
const PACE: Duration = Duration::from_millis(5);

async fn move_to(bootstrap: &str, path: &str) {
    let topic = AlterReplicaLogDirTopic::default().with_name(named("t")).with_partitions(vec![0]);
    let directory = AlterReplicaLogDir::default().with_path(text(path)).with_topics(vec![topic]);
    let request = AlterReplicaLogDirsRequest::default().with_dirs(vec![directory]);
    let response = client::connect(bootstrap).await.call(&request).await.unwrap();
    assert_eq!(response.results[0].partitions[0].error_code, 0);
}

/// The log directory of the partition, once no move is in progress.
async fn place(bootstrap: &str) -> String {
    let wait = Wait::until("the move ends");
    loop {
        let request = DescribeLogDirsRequest::default().with_topics(None);
        let response = client::connect(bootstrap).await.call(&request).await.unwrap();
        let is_there = |directory: &&DescribeLogDirsResult| {
            directory.topics.iter().any(|topic| topic.name.as_str() == "t")
        };
        let places: Vec<_> = response.results.iter().filter(is_there).collect();
        if let [place] = places.as_slice() {
            return place.log_dir.to_string();
        }
        wait.again(format!("{response:?}")).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acked_records_survive_kill_during_move_between_log_dirs() {
    let _permit = Weight::Heavy.take();
    let mut random = Random::new(harness::seed());
    let data = directory();
    let root = data.path().canonicalize().unwrap();
    let paths = ["a", "b"].map(|name| root.join(name).display().to_string());
    let mut node = Broker::dev(paths.join(",").as_ref(), &[]).started();
    let bootstrap = node.bootstrap();
    client::create_topic(&bootstrap, "t", 1, &[("segment.bytes", "1048576"), ("retention.ms", "-1")]).await;

    let stop = Arc::new(AtomicBool::new(false));
    let mut producer = Producer::new(&bootstrap, "t", 0, 2_000).await;
    // Enough data that a copy takes longer than some of the pauses.
    for _ in 0..100 {
        producer.send(200).await;
    }
    let running = tokio::spawn({
        let stop = Arc::clone(&stop);
        async move {
            while !stop.load(Ordering::Relaxed) {
                producer.send(7).await;
                pause(PACE).await;
            }
            producer
        }
    });
    let mut moves = 0;
    for _ in 0..KILLS {
        let from = place(&bootstrap).await;
        let to = paths.iter().find(|path| **path != from).unwrap();
        let moved_before = node.line_count();
        move_to(&bootstrap, to).await;
        crash::until_a_random_moment(&mut random).await;
        moves += node.lines_with(moved_before, "log moved");
        node.kill();
        node.start();
        // The move is complete, or continues.
        assert_eq!(place(&bootstrap).await, *to, "{}", node.output());
    }
    eprintln!("{moves} of {KILLS} moves ended before the kill");
    stop.store(true, Ordering::Relaxed);
    let mut producer = running.await.unwrap();
    producer.send(1).await;
    history::check(&[&producer], &client::read_all(&bootstrap, "t", 0, 0).await);
    assert!(node.stop().success(), "{}", node.output());
    let copies = |path: &String| {
        let names =
            std::fs::read_dir(path).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
        names.filter(|name| name.starts_with("t-0")).collect::<Vec<_>>()
    };
    let left: Vec<_> = paths.iter().flat_map(copies).collect();
    assert_eq!(left, ["t-0"], "{}", node.output());
}

/// A broker with the log directories `a` and `b`, which each have some partitions of `t` with five records.
async fn with_two_directories() -> (Broker, PathBuf, TempDir) {
    let data = directory();
    let root = data.path().canonicalize().unwrap();
    let paths = ["a", "b"].map(|name| root.join(name).display().to_string());
    let node = Broker::dev(paths.join(",").as_ref(), &[]).started();
    client::create_topic(&node.bootstrap(), "t", 4, &[]).await;
    for partition in 0..4 {
        Producer::new(&node.bootstrap(), "t", partition, 10).await.send(5).await;
    }
    (node, root, data)
}

/// The partitions of `t` in a log directory.
fn partitions_in(directory: &Path) -> Vec<i32> {
    (0..4).filter(|partition| directory.join(format!("t-{partition}")).exists()).collect()
}

#[tokio::test]
async fn partitions_in_a_missing_log_directory_are_offline_until_it_is_back() {
    let (mut node, root, _data) = with_two_directories().await;
    let here = partitions_in(&root.join("a"));
    let there = partitions_in(&root.join("b"));
    assert!(!here.is_empty() && !there.is_empty() && here.len() + there.len() == 4);
    assert!(node.stop().success());
    std::fs::rename(root.join("b"), root.join("away")).unwrap();
    std::fs::write(root.join("b"), "a file").unwrap();
    let before = node.line_count();
    node.start();
    node.wait_for_line(before, "may be in a directory that cannot be used");
    for partition in &here {
        assert_eq!(client::read_all(&node.bootstrap(), "t", *partition, 0).await.len(), 5);
    }
    assert!(node.stop().success());
    assert_eq!(partitions_in(&root.join("a")), here, "no new log hides an old one");
    std::fs::remove_file(root.join("b")).unwrap();
    std::fs::rename(root.join("away"), root.join("b")).unwrap();
    node.start();
    for partition in 0..4 {
        assert_eq!(client::read_all(&node.bootstrap(), "t", partition, 0).await.len(), 5);
    }
}

#[tokio::test]
async fn partitions_of_a_replaced_log_directory_take_records_again() {
    let (mut node, root, _data) = with_two_directories().await;
    let lost = partitions_in(&root.join("b"));
    node.kill();
    std::fs::remove_dir_all(root.join("b")).unwrap();
    node.start();
    for partition in lost {
        Producer::new(&node.bootstrap(), "t", partition, 10).await.send(1).await;
    }
}

#[tokio::test]
async fn partitions_of_a_removed_log_directory_are_reported_and_take_records_again() {
    let (mut node, root, _data) = with_two_directories().await;
    let here = partitions_in(&root.join("a"));
    let lost = partitions_in(&root.join("b"));
    assert!(node.stop().success());
    let node = Broker::dev(&root.join("a"), &[]).started();
    for partition in &lost {
        Producer::new(&node.bootstrap(), "t", *partition, 10).await.send(1).await;
    }
    let reported = || node.lines_with(0, "an empty log replaces a missing one");
    eventually("the new logs are reported", async || reported() >= lost.len()).await;
    assert_eq!(reported(), lost.len());
    for partition in here {
        assert_eq!(client::read_all(&node.bootstrap(), "t", partition, 0).await.len(), 5);
    }
}
