//! A new replica copies a compacted log (rule F9).

use std::fs;

use harness::eventually;

use super::{Brokers, RECORDS, SMALL_SEGMENTS, consume, value_of};

const RATE: &str = "follower.replication.throttled.rate";
const COMPACTED: [(&str, &str); 3] =
    [("cleanup.policy", "compact"), ("delete.retention.ms", "1"), ("min.cleanable.dirty.ratio", "0")];

impl Brokers {
    /// Whether a segment of `t-0` on this broker contains `text`.
    fn has_text(&self, id: i32, text: &str) -> bool {
        let contains = |bytes: Vec<u8>| bytes.windows(text.len()).any(|part| part == text.as_bytes());
        self.data_of(id).join("t-0").exists()
            && self.files(id, "t-0", ".log").iter().any(|path| fs::read(path).is_ok_and(contains))
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn copy_of_a_compacted_log_goes_on_with_the_next_leader() {
    // Each response has one batch.
    let settings = ["log.cleaner.backoff.ms=100", "replica.fetch.max.bytes=100"];
    let Some(mut brokers) = Brokers::start(&settings).await else { return };
    brokers.create_topic(1, "t", &[&[1, 2]], &[&COMPACTED[..], &SMALL_SEGMENTS].concat()).await;
    brokers.until_in_sync("t").await;
    for number in 0..RECORDS {
        brokers.put(&number.to_string(), Some(&value_of(number))).await;
    }

    brokers.put("deleted key", None).await;
    eventually("the tombstone expires on both replicas", async || {
        brokers.put("other", Some("v")).await;
        !brokers.has_text(1, "deleted key") && !brokers.has_text(2, "deleted key")
    })
    .await;

    // About one batch each second.
    brokers.alter_broker(3, 3, RATE, Some("80")).await;
    brokers.until_command("topic reassign t 0=1,2,3", 0, "").await;
    eventually("the copy begins", async || brokers.has_text(3, &value_of(0))).await;
    assert!(brokers.stop(1).success());
    brokers.alter_broker(3, 3, RATE, None).await;

    brokers.restart(1).await;
    brokers.until_in_sync("t").await;
    let output = brokers.node(3).output();
    assert!(!output.contains("log cleared"), "{output}");

    (1..=2).for_each(|id| assert!(brokers.stop(id).success()));
    let consumed =
        eventually("broker 3 serves", async || consume(&mut brokers.leader_of_t().await, "t", 0, 0).await)
            .await;
    assert!(consumed.starts_with(&Vec::from_iter((0..RECORDS).map(|number| (number, value_of(number))))));
}
