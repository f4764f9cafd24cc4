//! A broker whose disk and embedded store go back to a snapshot together, while its bucket stays.

use harness::{Broker, client, directory, eventually_blocking, process, program};

use super::fixture::{pause_for_rounds, topic_settings};
use super::partition::Partition;

/// Lets the broker lose the topic `later` and the offsets from 7 on, and take another record 7. Returns its topics after the restore with
/// these arguments.
async fn topics_after_restore(arguments: &str) -> String {
    let (folder, parent) = (directory(), directory());
    let (url, data) = (format!("file://{}", folder.path().display()), parent.path().join("data"));
    let restore = |arguments: &str| {
        let words = format!("meta restore --timeout 60s --data {} {arguments}", data.display());
        program::run(&words.replace("URL", &url).split(' ').collect::<Vec<_>>())
    };
    let mut broker = Broker::dev(&data, &["--set", &format!("remote.storage.url={url}")]);
    broker.add_settings(&["remote.log.manager.task.interval.ms=100"]);
    broker.start();
    client::create_topic(&broker.bootstrap(), "t", 1, &topic_settings(&[])).await;
    let partition = Partition { brokers: vec![broker.bootstrap()], topic: "t".to_owned(), index: 0 };
    let raise_revision = async |times| {
        for number in 1..=times {
            partition.configure(&[("flush.ms", &format!("{number}000"))]).await;
        }
    };
    partition.write(0..7).await;
    partition.until_local_start(6).await;
    broker.stop();
    let snapshot = parent.path().join("snapshot");
    assert!(process::command("cp").arg("-a").args([&data, &snapshot]).status().unwrap().success());

    broker.start();
    partition.write(7..11).await;
    partition.until_local_start(10).await;
    raise_revision(20).await;
    client::create_topic(&broker.bootstrap(), "later", 1, &[]).await;
    eventually_blocking("the bucket has the topic", || restore("URL").stderr.contains("topic later"));
    broker.stop();
    std::fs::remove_dir_all(&data).unwrap();
    std::fs::rename(snapshot, &data).unwrap();

    broker.start();
    partition.write(7..8).await;
    until_outdated(&broker);
    raise_revision(40).await;
    broker.stop();
    broker.start();
    until_outdated(&broker);
    broker.stop();

    restore(arguments).ok();
    broker.start();
    partition.write(10..13).await;
    partition.until_local_start(12).await;
    partition.assert_has(0..13).await;
    eventually_blocking("the other record is kept", || {
        broker.run(&["topic", "strays", "-o", "json"]).json().as_array().is_some_and(|all| all.len() == 1)
    });
    broker.run(&["topic", "list"]).ok()
}

fn until_outdated(broker: &Broker) {
    eventually_blocking("health names the cause", || {
        pause_for_rounds();
        broker.run(&["cluster", "health"]).stdout.contains("the bucket has later metadata")
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn later_metadata_stays_in_the_bucket_and_can_replace_the_older_one() {
    assert!(topics_after_restore("URL --replace --take-over --yes").await.contains("later"));
}

#[tokio::test(flavor = "multi_thread")]
async fn older_metadata_can_be_accepted() {
    assert!(!topics_after_restore("--accept --yes").await.contains("later"));
}
