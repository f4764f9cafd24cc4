//! Builds the message that `ketcd cluster health` shows while elections wait to compare the logs of replicas.

use std::collections::BTreeSet;
use std::time::Duration;

use ketcd_base::types::BrokerId;
use ketcd_base::types::words::count_with_first;
use ketcd_client::reports::{Message, Problem, ProblemKind};
use ketcd_metadata::image::ClusterImage;
use ketcd_replication::election::WAIT_AFTER_POWER_FAILURE;

use crate::context::partitions::PartitionId;

/// The most topics in the advised command. When these have leaders, the message names the next ones.
const TOPICS_MAX: usize = 20;

/// The elections of this broker that wait, and the brokers that they wait for.
#[derive(Default)]
pub(super) struct Waiting {
    partitions: BTreeSet<PartitionId>,
    offline: BTreeSet<BrokerId>,
    /// Registered brokers that have not said how far a log reaches.
    silent: BTreeSet<BrokerId>,
    /// At least one of the elections waits for its brokers without a limit.
    is_unlimited: bool,
}

impl Waiting {
    pub fn add_offline(&mut self, partition: PartitionId, brokers: Vec<BrokerId>, limit: Option<Duration>) {
        self.partitions.insert(partition);
        self.offline.extend(brokers);
        self.is_unlimited |= limit.is_none();
    }

    pub fn add_silent(&mut self, partition: PartitionId, broker: BrokerId) {
        self.partitions.insert(partition);
        self.silent.insert(broker);
        self.is_unlimited = true;
    }

    pub fn problem(&self, image: &ClusterImage) -> Option<Problem> {
        let (topic, index) = self.partitions.first()?;
        let topic = &image.topics.get(topic)?.name;
        let partitions = count_with_first(self.partitions.len(), "partition", format!("{topic}-{index}"));

        let lacks_disk = |id: &BrokerId| image.brokers.get(id).is_some_and(|live| !live.takes_records());
        let offline = self.offline.iter().map(|id| {
            if lacks_disk(id) {
                format!("the log directories of broker {id} are full or have failed")
            } else {
                format!("broker {id} is offline")
            }
        });
        let silent =
            self.silent.iter().map(|id| format!("broker {id} still recovers its log, or does not respond"));
        let causes: Vec<_> = offline.chain(silent).collect();

        let limit = if self.is_unlimited {
            String::new()
        } else {
            format!(", but waits {} minutes at most", WAIT_AFTER_POWER_FAILURE.as_secs() / 60)
        };
        let action = if self.offline.is_empty() {
            "wait for these brokers"
        } else if self.offline.iter().any(lacks_disk) {
            "free or repair these disks, and start the brokers that are offline"
        } else {
            "start the offline brokers"
        };
        let arguments = if self.partitions.len() == 1 {
            format!("{topic} --partition {index}")
        } else {
            self.topics(image)
        };

        let message = Message {
            fact: &format!(
                "the election of {partitions} waits for replicas that may have more records: {}",
                causes.join("; ")
            ),
            consequence: &format!(
                "such a partition has no leader until the logs of its replicas are compared{limit}"
            ),
            repair: &format!(
                "{action}. To go on without their records, run `ketcd cluster elect {arguments} --unclean`"
            ),
        };
        Some(message.of(ProblemKind::LogsNotCompared, self.partitions.len()))
    }

    /// The names of the first topics, as arguments of a command.
    fn topics(&self, image: &ClusterImage) -> String {
        let ids: BTreeSet<_> = self.partitions.iter().map(|(topic, _)| topic).collect();
        let topics = ids.into_iter().filter_map(|id| image.topics.get(id)).take(TOPICS_MAX);
        topics.map(|topic| topic.name.as_str()).collect::<Vec<_>>().join(" ")
    }
}
