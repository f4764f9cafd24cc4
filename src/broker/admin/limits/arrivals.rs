//! Refuses the reassignments and the undeletes that would bring a prefix over its limit of bytes on a broker.
//! That broker would otherwise stop the writes to the prefix's other partitions too.

use std::collections::BTreeMap;

use ketcd_base::types::{BrokerId, TopicName, words};
use ketcd_metadata::image::ClusterImage;
use ketcd_protocol::error::ErrorCode;

use crate::admin::Admin;
use crate::admin::reassignments::Reassign;
use crate::errors::ApiError;
use crate::peers::log_dirs;

/// The size of each replica by its topic, its partition and its broker.
#[derive(Debug, Clone, Default)]
struct Sizes(BTreeMap<(String, i32, BrokerId), u64>);

impl Sizes {
    /// Gives a partition these `replicas`, each as large as its largest replica.
    fn reassign(&mut self, topic: &str, partition: i32, replicas: &[BrokerId]) {
        let on = |broker| (topic.to_owned(), partition, broker);
        let earlier = self.0.extract_if(on(BrokerId(i32::MIN))..=on(BrokerId(i32::MAX)), |_, _| true);
        let largest = earlier.map(|(_, bytes)| bytes).max().unwrap_or(0);
        self.0.extend(replicas.iter().map(|broker| (on(*broker), largest)));
    }

    /// Adds up the replicas of each prefix that has a limit of bytes, for each broker.
    fn totals(&self, image: &ClusterImage) -> Totals {
        let mut totals = Totals::new();
        for ((topic, _, broker), bytes) in &self.0 {
            for (prefix, _) in limits_of(image, topic) {
                *totals.entry((prefix.clone(), *broker)).or_default() += bytes;
            }
        }
        totals
    }
}

/// The bytes of each prefix on each broker.
type Totals = BTreeMap<(TopicName, BrokerId), u64>;

/// The bytes of the prefixes before and after a request.
#[derive(Debug, Default)]
pub(in crate::admin) struct Growth {
    before: Totals,
    after: Totals,
}

impl Growth {
    /// Fails if a prefix of `topic` grows on one of `brokers`, and is over its limit there afterwards.
    pub fn check(&self, image: &ClusterImage, topic: &str, brokers: &[BrokerId]) -> Result<(), ApiError> {
        for (prefix, most) in limits_of(image, topic) {
            for broker in brokers {
                let [before, after] = [&self.before, &self.after]
                    .map(|totals| totals.get(&(prefix.clone(), *broker)).copied().unwrap_or(0));
                if after > most.max(before) {
                    let message = format!(
                        "topic {topic} would break the limit of prefix {prefix} bytes={} with {} on broker \
                         {broker}: make room there, or ask for a higher limit",
                        words::bytes(most),
                        words::bytes(after)
                    );
                    return Err(ApiError::new(ErrorCode::PolicyViolation, message));
                }
            }
        }
        Ok(())
    }
}

impl Admin {
    /// Measures what all `requests` together would change. It asks the brokers only if a topic has a limit.
    pub(in crate::admin) async fn growth_by(&self, requests: &[Reassign]) -> Growth {
        let image = self.cx.image();
        let limited = || requests.iter().filter(|it| limits_of(&image, &it.topic).next().is_some());
        if limited().all(|request| request.target.is_none()) {
            return Growth::default();
        }

        let mut sizes = self.replica_sizes(&image).await;
        let before = sizes.totals(&image);
        for Reassign { topic, partition, target } in limited() {
            target.iter().for_each(|replicas| sizes.reassign(topic, *partition, replicas));
        }
        Growth { before, after: sizes.totals(&image) }
    }

    /// Refuses to let `topic` adopt logs of these sizes, by their partitions and brokers.
    pub(in crate::admin) async fn check_bytes_of_adopted(
        &self,
        topic: &TopicName,
        logs: Vec<(i32, BrokerId, u64)>,
    ) -> Result<(), ApiError> {
        let image = self.cx.image();
        if limits_of(&image, topic.as_str()).next().is_none() {
            return Ok(());
        }

        let mut sizes = self.replica_sizes(&image).await;
        let before = sizes.totals(&image);
        sizes.0.extend(
            logs.into_iter().map(|(index, broker, bytes)| ((topic.to_string(), index, broker), bytes)),
        );
        let brokers = Vec::from_iter(image.brokers.keys().copied());
        Growth { before, after: sizes.totals(&image) }.check(&image, topic.as_str(), &brokers)
    }

    /// The replicas of a broker that does not respond are missing.
    async fn replica_sizes(&self, image: &ClusterImage) -> Sizes {
        let mut sizes = Sizes::default();
        for (broker, directories) in log_dirs::describe(&self.peers, image).await {
            for (topic, logs) in directories.iter().flat_map(|directory| &directory.topics) {
                let bytes = |signed: i64| u64::try_from(signed).unwrap_or(0);
                sizes.0.extend(
                    logs.iter().map(|log| ((topic.to_string(), log.index, broker), bytes(log.size_bytes))),
                );
            }
        }
        sizes
    }
}

/// Returns each prefix of `topic` that has a limit of bytes, with that limit.
fn limits_of<'a>(image: &'a ClusterImage, topic: &'a str) -> impl Iterator<Item = (&'a TopicName, u64)> {
    image.limits_of(topic).filter_map(|(prefix, limits)| Some((prefix, limits.bytes?)))
}
