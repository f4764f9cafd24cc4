//! Completes the reassignments that leave fewer copies, after their replicas have checked their logs.
//! [`LogCheck`] decides.
//!
//! This runs beside the controller's other work, because a replica may read for hours, or respond slowly.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use ketcd_base::debug;
use ketcd_base::types::BrokerId;
use ketcd_client::reports::{HOLES, HolesQuestion, ReplicaHoles};
use ketcd_controller::plan::{self, Task, TaskKind};
use ketcd_metadata::image::{ClusterImage, SelectedTopics};
use ketcd_metadata::txn::partitions::Precondition;
use ketcd_replication::reassignment::{self, LogCheck, Question, ReassignmentError};
use tokio_util::sync::CancellationToken;

use super::{carry_out, precondition};
use crate::context::BrokerContext;
use crate::context::image_updates::ImageUpdates;
use crate::context::partitions::PartitionId;
use crate::peers::Peers;
use crate::replicas::Replicas;

/// Pause between two rounds of questions.
const PACE: Duration = Duration::from_millis(200);
/// The most logs that one broker reads at a time for these checks.
const LOGS_PER_BROKER: usize = 16;
/// The sender of the questions. With the controller's own id, the replicas would take them for its request to
/// cut its log.
const NO_REPLICA: BrokerId = BrokerId(-1);

/// Runs the checks while this broker is the controller, until `stop`.
pub(super) async fn run(peers: Arc<Peers>, replicas: Arc<Replicas>, stop: CancellationToken) {
    let mut images = ImageUpdates::new(&peers.cx, stop);
    let mut checks = Checks {
        peers,
        replicas,
        unsettled: SelectedTopics::new(|_, topic| plan::is_unsettled(topic)),
        under_way: BTreeMap::new(),
    };

    let mut pause = None;
    while let Some(image) = images.next(pause).await {
        pause = checks.round(&image).await;
        images.rest(PACE).await;
    }
}

struct Checks {
    peers: Arc<Peers>,
    replicas: Arc<Replicas>,
    unsettled: SelectedTopics,
    under_way: BTreeMap<PartitionId, LogCheck>,
}

impl Checks {
    /// Returns the time until the next round, if no new image arrives before.
    async fn round(&mut self, image: &Arc<ClusterImage>) -> Option<Duration> {
        let sender = match precondition(&self.peers.cx, image) {
            Ok(sender) => sender,
            Err(retry) => {
                self.under_way.clear();
                return retry;
            }
        };

        self.select(image, sender);
        self.ask_replicas().await;
        self.complete(image, sender).await;
        (!self.under_way.is_empty()).then_some(Duration::ZERO)
    }

    /// Keeps a check for exactly those partitions whose reassignment waits for one.
    fn select(&mut self, image: &Arc<ClusterImage>, sender: Precondition) {
        let mut earlier = std::mem::take(&mut self.under_way);
        for topic in self.unsettled.of(image) {
            let min = self.peers.cx.election_rules(image, topic).min_insync_replicas;
            for (index, state) in (0..).zip(&topic.partitions) {
                let needs_check = reassignment::in_progress(state)
                    && reassignment::complete(image.at(topic.id, index), min, sender)
                        == Err(ReassignmentError::NotChecked);
                if needs_check {
                    let check = earlier.remove(&(topic.id, index)).filter(|check| check.is_for(state));
                    self.under_way.insert((topic.id, index), check.unwrap_or_else(|| LogCheck::new(state)));
                }
            }
        }
    }

    async fn ask_replicas(&mut self) {
        let mut asked = Vec::new();
        // Quick questions have a limit of their own, so that checks which wait for a repair do not hold the
        // others back.
        let mut counts: BTreeMap<(BrokerId, bool), usize> = BTreeMap::new();
        for (partition, check) in &self.under_way {
            for question in check.questions() {
                let count = counts.entry((question.broker, question.is_quick)).or_default();
                if *count < LOGS_PER_BROKER {
                    *count += 1;
                    asked.push((*partition, question));
                }
            }
        }

        let mut responses = Vec::new();
        for (partition, question) in &asked {
            responses.push(ask(&self.peers, &self.replicas, *partition, question));
        }
        let reports = join_all(responses).await;

        for ((partition, question), report) in asked.iter().zip(reports) {
            if let Some((check, report)) = self.under_way.get_mut(partition).zip(report) {
                check.note(question, report);
            }
        }
    }

    /// Completes the reassignments whose checks have passed. The next round repeats a change that was not
    /// written.
    async fn complete(&self, image: &ClusterImage, sender: Precondition) {
        let cx: &BrokerContext = &self.peers.cx;
        let mut tasks = Vec::new();
        let mut changes = Vec::new();
        for (&(topic, partition), check) in &self.under_way {
            let Some(found) = image.topic_by_id(topic) else { continue };
            let min = cx.election_rules(image, found).min_insync_replicas;
            if let Some(change) = check.complete(image.at(topic, partition), min, sender) {
                tasks.push(Task { topic, partition, kind: TaskKind::CompleteReassignment });
                changes.push(change);
            }
        }

        if !changes.is_empty() {
            carry_out(cx, &tasks, changes).await;
        }
    }
}

/// The response of a replica; `None` if it cannot give one now.
async fn ask(
    peers: &Peers,
    replicas: &Replicas,
    (topic_id, partition): PartitionId,
    question: &Question,
) -> Option<ReplicaHoles> {
    let broker = question.broker;
    let question =
        HolesQuestion { asker: NO_REPLICA, topic_id, partition, offsets: question.offsets.clone() };
    if broker == peers.cx.id() {
        return replicas.report_holes(&question);
    }

    let report = peers.report_of(broker, &HOLES, &question).await;
    report.inspect_err(|error| debug!(%error, "a reassignment waits for the check of a log")).ok()?
}
