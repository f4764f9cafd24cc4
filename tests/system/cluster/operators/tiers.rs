//! Tiered topics, and a store that goes away.

use harness::bucket::Bucket;
use harness::load::tiers;

use super::Operator;
use super::records::BROKEN;

/// A setting for the brokers.
pub const FREQUENT_ROUNDS: &str = "remote.log.manager.task.interval.ms=200";
pub const ENABLE: &str = "remote.storage.enable";
/// A segment has about ten records, and is evicted as soon as it is copied.
pub const SETTINGS: [&str; 3] =
    ["remote.storage.enable=true", "internal.segment.bytes=1200", "local.retention.bytes=1"];

impl Operator {
    pub(super) async fn enable_tiering(&self, topic: &str) {
        self.run(&format!("config set --topic {topic} {}", SETTINGS.join(" ")));
        self.until_all_describe(topic, ENABLE);
        if let Some(topic) = self.records.topics().get_mut(topic) {
            topic.is_tiered = true;
            topic.may_have_lost_tiering = false;
        }
        self.records.write_to_all(topic).await;
    }

    /// Enables tiering again where a command has shown its end. That must bring back the records in the
    /// bucket.
    pub(super) async fn check_tiering(&self, topic: &str, described: &str) {
        if self.records.topics()[topic].is_tiered {
            let was_shown = self.records.topics()[topic].may_have_lost_tiering;
            assert!(described.contains(ENABLE) || was_shown, "{BROKEN} {topic} is no longer tiered");
            // A restore may also have removed the small segments and the local retention, which loses
            // nothing.
            self.enable_tiering(topic).await;
        }
    }

    /// Waits until each partition of the tiered topics has an acknowledged record that is only in the bucket.
    pub(super) async fn until_evicted(&self) {
        for name in self.records.names(false) {
            let firsts = self
                .records
                .topics()
                .get(&name)
                .filter(|topic| topic.is_tiered)
                .map(|topic| topic.first_offsets());
            for (partition, first) in firsts.unwrap_or_default() {
                tiers::until_evicted(&self.cluster.answering(), &name, partition, first + 1).await;
            }
        }
    }

    pub(super) fn store_returns(&self) {
        self.bucket.iter().for_each(Bucket::heal);
    }
}
