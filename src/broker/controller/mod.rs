//! Runs the controller: carries out the changes that [`plan`] finds due while this broker is the controller.
//!
//! Every change is conditional on this broker's candidacy, so that a controller that was replaced cannot
//! write. A change that was rejected, or whose outcome is unknown, is never repeated: the next image decides
//! again, and the compare of the record's revision makes the old change harmless if it arrives late.

pub mod balance;
pub(super) mod locations;
mod log_checks;
pub mod rebalance_preview;
mod replacement;
mod space;

use std::sync::Arc;
use std::time::Duration;

use ketcd_base::telemetry::events;
use ketcd_base::telemetry::labels::ElectionLabel;
use ketcd_base::types::{Moment, random};
use ketcd_base::{debug, info, warn};
use ketcd_controller::plan::{self, ELECTIONS_MAX, Task, TaskKind};
use ketcd_metadata::PartitionOutcome;
use ketcd_metadata::image::{ClusterImage, SelectedTopics};
use ketcd_metadata::txn::partitions::{PartitionChange, Precondition};
use ketcd_replication::reassignment;
use tokio_util::sync::CancellationToken;

use super::context::BrokerContext;
use super::context::image_updates::ImageUpdates;
use super::election::damaged;
use super::peers::Peers;
use super::replicas::Replicas;

/// Changes decided from one image.
const BATCH_MAX: usize = 1_000;
/// Shortest time between two evaluations of the image.
const PACE: Duration = Duration::from_millis(100);
/// Shortest pause after changes that were not written. A random part of up to the same length is added.
const BACK_OFF_MS: u64 = 500;
/// Time until a controller that may not act now checks again.
const INACTIVE_RETRY: Duration = Duration::from_secs(1);

/// Runs the controller until `stop`.
pub async fn run(peers: Arc<Peers>, replicas: Arc<Replicas>, stop: CancellationToken) {
    tokio::join!(follow_plans(&peers, stop.clone()), log_checks::run(Arc::clone(&peers), replicas, stop));
}

async fn follow_plans(peers: &Peers, stop: CancellationToken) {
    let mut images = ImageUpdates::new(&peers.cx, stop);
    let mut unsettled = SelectedTopics::new(|_, topic| plan::is_unsettled(topic));
    let mut balance_at = None;
    let mut pause = None;
    while let Some(image) = images.next(pause).await {
        pause = round(peers, &image, &mut unsettled, &mut balance_at).await;
        images.rest(PACE).await;
    }
}

/// Carries out the changes that are due in `image`. Returns when to check again even if no new image arrives.
/// `balance_at`: when to check the balance of the leaders next; `None` if this broker was not the controller.
async fn round(
    peers: &Peers,
    image: &Arc<ClusterImage>,
    unsettled: &mut SelectedTopics,
    balance_at: &mut Option<Moment>,
) -> Option<Duration> {
    let cx = &*peers.cx;
    let precondition = match precondition(cx, image) {
        Ok(precondition) => precondition,
        Err(retry) => {
            *balance_at = None;
            return retry;
        }
    };
    let keys = &cx.broker_config().replication;
    let interval = keys.leader_imbalance_check_interval;
    let now = cx.clock.moment();
    let due = balance_at.get_or_insert(now + interval);
    let balance = keys.auto_leader_rebalance && now >= *due;
    if balance {
        *due = now + interval;
    }
    let planned = if balance {
        let planned = plan::plan(image, image.topics.values(), true);
        without_damaged_preferred(peers, image, planned).await
    } else {
        plan::plan(image, unsettled.of(image), false)
    };
    let (tasks, changes) = decide(cx, image, precondition, planned);
    let is_full = changes.len() >= BATCH_MAX.min(ELECTIONS_MAX);
    if !changes.is_empty() && !carry_out(cx, &tasks, changes).await {
        return Some(Duration::from_millis(BACK_OFF_MS + random::below(BACK_OFF_MS)));
    }
    if balance && is_full {
        // As in Kafka, the next batch of leaders follows immediately, unless nothing was written.
        *due = now;
    }
    keys.auto_leader_rebalance.then_some(*due - now)
}

/// Leaves out the elections of preferred replicas that are damaged.
async fn without_damaged_preferred(peers: &Peers, image: &ClusterImage, mut tasks: Vec<Task>) -> Vec<Task> {
    let elections = tasks.iter().filter(|task| task.kind == TaskKind::PreferLeader);
    let partitions = elections.map(|task| (task.topic, task.partition)).collect();
    let skipped = damaged::with_damaged_preferred(peers, image, partitions).await;

    tasks.retain(|task| {
        task.kind != TaskKind::PreferLeader || !skipped.contains(&(task.topic, task.partition))
    });
    tasks
}

/// The compare that proves that this broker is the controller. If it may not act as one, the error says when
/// to check again even if no new image arrives.
fn precondition(cx: &BrokerContext, image: &ClusterImage) -> Result<Precondition, Option<Duration>> {
    // A broker that is fenced or cannot reach etcd stops acting immediately.
    let precondition = cx.is_acting_controller().then(|| plan::precondition(image, cx.replica_entry()));
    precondition.flatten().ok_or_else(|| {
        // No new image announces the end of that state, so it is polled.
        let elected = image.controller.is_some_and(|(controller, _)| controller == cx.id());
        elected.then_some(INACTIVE_RETRY)
    })
}

/// The changes that are due and possible, at most one for each partition.
fn decide(
    cx: &BrokerContext,
    image: &ClusterImage,
    precondition: Precondition,
    planned: Vec<Task>,
) -> (Vec<Task>, Vec<PartitionChange>) {
    let mut due: Vec<(Task, PartitionChange)> = Vec::new();
    for task in planned {
        // The tasks of one partition are adjacent in the list.
        let is_busy =
            due.last().is_some_and(|(last, _)| (last.topic, last.partition) == (task.topic, task.partition));
        if due.len() < BATCH_MAX
            && !is_busy
            && let Some(change) = change_of(cx, image, &task, precondition)
        {
            due.push((task, change));
        }
    }
    due.into_iter().unzip()
}

fn change_of(
    cx: &BrokerContext,
    image: &ClusterImage,
    task: &Task,
    precondition: Precondition,
) -> Option<PartitionChange> {
    let min = cx.election_rules(image, image.topics.get(&task.topic)?).min_insync_replicas;
    let at = image.at(task.topic, task.partition);
    match task.kind {
        TaskKind::CompleteReassignment => reassignment::complete(at, min, precondition)
            .inspect_err(|wait| {
                debug!(
                    topic = %task.topic, partition = task.partition, %wait, "reassignment is not complete"
                )
            })
            .ok()?,
        TaskKind::PreferLeader => reassignment::prefer(at, min, precondition),
        TaskKind::TidyElr => reassignment::tidy_elr(at, min, precondition),
    }
}

/// Sends the changes. Returns false if any of them was not written.
async fn carry_out(cx: &BrokerContext, tasks: &[Task], changes: Vec<PartitionChange>) -> bool {
    let asked = changes.len();
    let mut written = 0;
    for (task, outcome) in tasks.iter().zip(cx.metadata.change_partitions(changes).await) {
        match outcome {
            PartitionOutcome::Written(_) => {
                written += 1;
                match task.kind {
                    TaskKind::CompleteReassignment => {
                        events::COMPLETED_REASSIGNMENTS.count();
                        info!(topic = %task.topic, partition = task.partition, "reassignment complete");
                    }
                    TaskKind::PreferLeader => events::elected(ElectionLabel::LeaderTransfer),
                    TaskKind::TidyElr => {}
                }
            }
            PartitionOutcome::Rejected => {}
            PartitionOutcome::Unknown { why } => {
                warn!(
                    topic = %task.topic, partition = task.partition, why,
                    "outcome of a partition change is unknown"
                );
            }
            PartitionOutcome::NotSent(cause) => {
                debug!(topic = %task.topic, partition = task.partition, %cause, "a change was not sent");
            }
        }
    }
    if asked > written {
        debug!(asked, written, "changes are decided again from the next image");
    }
    asked == written
}
