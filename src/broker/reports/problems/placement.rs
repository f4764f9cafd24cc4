//! Warnings about replicas that one failure would take away together. Only the controller reports them.

use ketcd_base::types::TopicPartition;
use ketcd_base::types::words::count_with_first;
use ketcd_client::reports::{Message, Problem, ProblemKind};
use parking_lot::Mutex;

use crate::controller::locations::Selection;
use crate::reports::Reports;

impl Reports {
    pub(super) fn shared_racks(&self) -> Option<Problem> {
        let (count, first) = self.selected(&self.sharing_racks)?;
        let partitions = count_with_first(count, "partition", first);

        let problem = Message {
            fact: &format!(
                "replicas of {partitions} share a zone (broker.rack) although another zone has none"
            ),
            consequence: "the failure of one zone can stop writes",
            repair: "run `ketcd cluster rebalance`. Replicas that the controller has moved off an offline \
                broker return by themselves",
        }
        .of(ProblemKind::ReplicasShareRack, count);
        Some(problem)
    }

    pub(super) fn shared_nodes(&self) -> Option<Problem> {
        let (count, first) = self.selected(&self.sharing_nodes)?;
        let partitions = count_with_first(count, "partition", first);

        let problem = Message {
            fact: &format!(
                "replicas of {partitions} share a node (broker.node) although another node has fewer"
            ),
            consequence: "the failure of one node can stop writes",
            repair: "spread them with `ketcd cluster rebalance`",
        }
        .of(ProblemKind::ReplicasShareNode, count);
        Some(problem)
    }

    /// On the controller, the number of selected partitions and the first of them.
    fn selected(&self, selection: &Mutex<Selection>) -> Option<(usize, TopicPartition)> {
        let image = self.cx.image();
        let (controller, _) = image.controller?;
        if controller != self.cx.id() {
            return None;
        }

        let mut selection = selection.lock();
        let mut partitions = selection.of(&image);
        let (topic, index, _) = partitions.next()?;
        Some((partitions.count() + 1, TopicPartition::new(topic.name.clone(), index)))
    }
}
