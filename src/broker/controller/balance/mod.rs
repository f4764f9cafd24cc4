//! Moves replicas when brokers join or leave: the controller carries out the plan of
//! [`ketcd_controller::balance`] by ordinary reassignments, a few partitions at a time.
//!
//! The request is stored in etcd as dynamic configuration: [`LEAVING`] for a broker that leaves the cluster,
//! [`REBALANCE`] for the cluster. So the work continues if the command or the controller that started it
//! ends. Each round computes the plan again from the image. Brokers that are offline for too long are emptied
//! without a request: see [`super::replacement`]. Those replicas move back by themselves: see
//! [`ketcd_controller::substitutes`].

mod next_plan;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use ketcd_base::types::words::count;
use ketcd_base::types::{BrokerId, Moment, task};
use ketcd_base::{info, warn};
use ketcd_client::reports::{Message, Problem, ProblemKind};
use ketcd_config::{Balancing, CORDONED_LOG_DIRS};
use ketcd_controller::balance::{BrokerPolicy, Member, Move, PartitionAssignment};
use ketcd_controller::housekeeping::{REMOVED, configured_brokers, is_marked_removed};
use ketcd_controller::kept_logs;
use ketcd_controller::plan::is_imbalanced;
use ketcd_controller::substitutes::{displaced, target_replicas};
use ketcd_metadata::MetadataError;
use ketcd_metadata::image::{ClusterImage, ConfigEntity, PartitionImage, TopicImage};
use ketcd_replication::{election, reassignment};
use tokio_util::sync::CancellationToken;

use self::next_plan::{NextPlan, Round};
use super::locations::{Selection, moves_back};
use super::replacement::OfflineSince;
use crate::admin::Admin;
use crate::admin::elect_leaders::{ElectionKind, ElectionRequest};
use crate::admin::leaving::{DRAINING, LEAVING, has_left, is_leaving};
use crate::admin::reassignments::{Reassign, find_partition};
use crate::context::BrokerContext;
use crate::election::after_restore::AfterRestore;
use crate::peers::{Peers, log_dirs};

/// Cluster-wide configuration key: the controller spreads replicas evenly over all brokers.
pub const REBALANCE: &str = "ketcd.rebalance";
/// The same, set by the controller after brokers have joined. This rebalance moves no replica only because it
/// shares a node.
const REBALANCE_AUTOMATIC: &str = "ketcd.rebalance.automatic";

/// Time between two rounds while there is nothing to move.
const IDLE: Duration = Duration::from_secs(1);
/// While replicas cannot move, the pause grows by [`IDLE`] for every this many topics, because a plan visits
/// them all.
const TOPICS_PER_IDLE: f64 = 5_000.0;
/// Time between two rounds while replicas move.
const BUSY: Duration = Duration::from_millis(200);
/// New brokers get replicas once the set of brokers has not changed for this time.
const SETTLED: Duration = Duration::from_secs(30);
/// A leaving broker counts as gone after this time offline. One that only restarts is back by then.
const GONE: Duration = Duration::from_secs(60);
/// With the default `file.delete.delay.ms`, the space of a removed replica is free after this time.
const FILES_DELETED: Duration = Duration::from_secs(70);
/// Time until the next try if reassignments could not begin.
const REFUSED: Duration = Duration::from_secs(5);
/// Timeout for starting reassignments.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The principal in the audit trail.
const WHO: &str = "controller";

/// Whether a broker gives away all of its replicas.
pub(crate) type IsLeaving<'a> = &'a (dyn Fn(BrokerId) -> bool + Sync);

/// The parts of the broker that move replicas.
pub(crate) struct Balancer {
    pub cx: Arc<BrokerContext>,
    pub peers: Arc<Peers>,
    pub admin: Arc<Admin>,
    pub restore: Arc<AfterRestore>,
}

/// What a controller remembers from round to round.
struct BalancerState {
    /// Brokers that have already received their part of the replicas.
    supplied: BTreeSet<BrokerId>,
    absences: OfflineSince,
    moving_back: Selection,
    /// The number of replicas of each broker in the last round.
    counts: BTreeMap<BrokerId, usize>,
    /// When that number has last fallen, if within [`FILES_DELETED`].
    shrunk_at: BTreeMap<BrokerId, Moment>,
}

impl BalancerState {
    fn note_counts(&mut self, counts: &BTreeMap<BrokerId, usize>, now: Moment) {
        let shrunk = self.counts.iter().filter(|(id, before)| counts.get(id) < Some(before));
        self.shrunk_at.extend(shrunk.map(|(id, _)| (*id, now)));
        self.shrunk_at.retain(|_, at| now < *at + FILES_DELETED);
        self.counts.clone_from(counts);
    }
}

/// Runs a round whenever this broker is the controller, until `stop`.
pub(crate) async fn run(balancer: Balancer, stop: CancellationToken) {
    let mut memory = None;
    let mut pause = Duration::ZERO;
    while stop.run_until_cancelled(tokio::time::sleep(pause)).await.is_some() {
        let (next, stuck) = if balancer.cx.is_acting_controller() {
            let new = || BalancerState {
                supplied: with_replicas(&balancer.cx, &balancer.cx.image()).into_keys().collect(),
                absences: OfflineSince::default(),
                moving_back: Selection::new(moves_back),
                counts: BTreeMap::new(),
                shrunk_at: BTreeMap::new(),
            };
            round(&balancer, memory.get_or_insert_with(new)).await
        } else {
            memory = None;
            (IDLE, None)
        };
        balancer.cx.health.set(ProblemKind::ReplicasNotReplaced, stuck);
        pause = next;
    }
}

/// Returns the time until the next round, and the replicas that cannot be replaced.
async fn round(balancer: &Balancer, memory: &mut BalancerState) -> (Duration, Option<Problem>) {
    let image = balancer.cx.image();
    let keys = balancer.cx.config.balancing(&balancer.cx.dynamic(&image));
    let mut counts = with_replicas(&balancer.cx, &image);
    memory.note_counts(&counts, balancer.cx.clock.moment());

    let offline = image.broker_meta.keys().chain(counts.keys()).filter(|id| !image.brokers.contains_key(*id));
    memory.absences.observe(offline.copied(), balancer.cx.clock.moment(), keys.replace_after);
    let gone = &memory.absences.gone;
    // A broker that was emptied counts as new if it is used again.
    memory.supplied.retain(|id| image.knows(*id) && !is_leaving(&image, *id) && !gone.contains(id));
    rebalance_if_joined(&balancer.cx, &image, keys, &mut memory.supplied).await;
    let is_settled = balancer.cx.brokers_settled_for() >= GONE;
    let left = configured_brokers(&image).filter(|id| is_settled && has_left(&image, *id));
    let emptied =
        gone.iter().copied().filter(|id| !counts.contains_key(id) && !kept_logs::is_needed(&image, *id));
    // After a restore, a broker without replicas may have the only logs of the partitions that wait for it.
    if balancer.restore.restored_partitions(&image).is_empty() {
        unregister(balancer, &image, left.chain(emptied).collect()).await;
    }
    clear_removed(&balancer.cx, &image).await;

    counts.retain(|id, _| gone.contains(id) || is_leaving(&image, *id));
    let is_back = may_move_back(&balancer.cx, keys) && memory.moving_back.of(&image).next().is_some();
    if !keys.is_rebalancing() && !is_back && counts.is_empty() {
        return (IDLE, None);
    }

    let now = balancer.cx.clock.moment();
    let is_gone = |id: &BrokerId| gone.contains(id) || memory.absences.duration_of(*id, now) >= GONE;
    let gone = counts.keys().copied().filter(is_gone).collect();
    let shrinking = memory.shrunk_at.keys().copied().collect();
    match move_replicas(balancer, &image, &Round { keys, gone, is_back, shrinking }).await {
        Some(pause) => (pause, None),
        None => (scaled(IDLE, &image), not_replaced(&counts)),
    }
}

/// Replicas move back only when the set of brokers is stable, so that a broker that returns briefly causes no
/// copies. During a rebalance they move without delay, because they would otherwise undo its result.
fn may_move_back(cx: &BrokerContext, keys: Balancing) -> bool {
    keys.is_rebalancing()
        || cx.brokers_settled_for() >= keys.replace_after.map_or(SETTLED, |delay| delay.min(SETTLED))
}

/// The number of replicas of each broker that has some.
fn with_replicas(cx: &BrokerContext, image: &Arc<ClusterImage>) -> BTreeMap<BrokerId, usize> {
    let mut counts = cx.replica_counts.lock().of(image).clone();
    counts.retain(|_, count| *count > 0);
    counts
}

fn not_replaced(gone: &BTreeMap<BrokerId, usize>) -> Option<Problem> {
    let first = gone.keys().next()?;
    let replicas = gone.values().sum();

    let problem = Message {
        fact: &format!(
            "{} cannot be moved off broker {first}, or off another broker that is gone or leaves. Either the \
             partition has no leader, or no other broker is left or has room \
             (replica.replacement.disk.percent), or a drain waits for one in the same rack",
            count(replicas, "replica")
        ),
        consequence: "such a partition stays under-replicated",
        repair: "start a broker, or give the others larger disks",
    }
    .of(ProblemKind::ReplicasNotReplaced, replicas);
    Some(problem)
}

/// Starts a rebalance if brokers have joined and the configuration asks for it.
async fn rebalance_if_joined(
    cx: &BrokerContext,
    image: &ClusterImage,
    keys: Balancing,
    supplied: &mut BTreeSet<BrokerId>,
) {
    let staying = || image.brokers.keys().filter(|id| !is_leaving(image, **id));
    if staying().all(|id| supplied.contains(id)) || cx.brokers_settled_for() < SETTLED {
        return;
    }
    if keys.on_join && !keys.is_rebalancing() {
        info!(brokers = image.brokers.len(), "new brokers joined: starting a rebalance");
        let begin = |entries: &mut BTreeMap<String, String>| {
            entries.insert(REBALANCE_AUTOMATIC.to_owned(), true.to_string());
        };
        if let Err(cause) = cx.edit_config(ConfigEntity::ClusterDefault, begin).await {
            return warn!(%cause, "cannot start a rebalance yet");
        }
    }
    supplied.extend(staying());
}

/// Starts the moves that may start now. Returns the time until the next round; `None` if nothing moves.
async fn move_replicas(balancer: &Balancer, image: &Arc<ClusterImage>, round: &Round) -> Option<Duration> {
    let Round { keys, gone, .. } = round;
    let leaves = &|id| gone.contains(&id) || is_leaving(image, id);
    let is_settled = balancer.cx.brokers_settled_for() >= SETTLED;
    let given_up = if is_settled { unreachable_additions(image, leaves) } else { Vec::new() };
    if !given_up.is_empty() && begin(balancer, image, gone, given_up).await == BUSY {
        return Some(BUSY);
    }
    let moving = under_way(image);
    let free = keys.partitions_max.saturating_sub(moving);
    if free == 0 {
        return Some(BUSY);
    }

    let described = log_dirs::describe(&balancer.peers, image).await;
    let next = {
        let image = Arc::clone(image);
        let round = round.clone();
        move || round.next_plan(&image, &described, free)
    };
    let Ok(NextPlan { plan, is_finished }) = task::spawn_blocking(next).await else { return Some(REFUSED) };

    if !plan.moves.is_empty() {
        Some(begin(balancer, image, gone, requests(image, &plan.moves)).await)
    } else if moving > 0 {
        Some(scaled(BUSY, image))
    } else if !plan.leaders.is_empty() {
        Some(begin(balancer, image, gone, requests(image, &plan.leaders)).await)
    } else {
        if keys.is_rebalancing() && is_finished {
            finish(balancer, image, keys.asked).await;
        }
        // A leaving broker may have replicas that no other broker can take: see `check_leaving`.
        None
    }
}

/// A plan visits all partitions, so a state that may last for hours is checked less often in a large cluster.
fn scaled(pause: Duration, image: &ClusterImage) -> Duration {
    pause + IDLE.mul_f64(image.topics.len() as f64 / TOPICS_PER_IDLE)
}

/// Starts or cancels reassignments that were planned in the image `planned`. Returns the time until the next
/// round.
async fn begin(
    balancer: &Balancer,
    planned: &ClusterImage,
    gone: &BTreeSet<BrokerId>,
    requests: Vec<Reassign>,
) -> Duration {
    let decide = |image: &ClusterImage, request: &Reassign| {
        let state = |image| find_partition(image, &request.topic, request.partition).map(|(_, state)| state);
        let before = state(planned)?;
        let now = state(image)?;
        // What a client has requested since the plan was made must not be undone.
        if !has_same_assignment(before, now) {
            return Ok(None);
        }
        let is_unasked = |id| gone.contains(&id) && !is_leaving(image, id);
        // The plan keeps the replication factor that a running move aims at, which may be a new one.
        let mut change = balancer.admin.decide_reassignment(image, request, true)?;
        if let Some(change) = &mut change {
            change.value.value.displaced = displaced(now, request.target.as_deref(), is_unasked);
        }
        Ok(change)
    };
    let outcomes = balancer.admin.reassign_by(&requests, TIMEOUT, WHO, decide).await;
    let outcomes = requests.iter().zip(outcomes);
    let refused: Vec<_> = outcomes.filter_map(|(request, outcome)| Some((request, outcome.err()?))).collect();
    if let Some((request, cause)) = refused.first() {
        let partitions = refused.len();
        warn!(
            partitions, topic = %request.topic, partition = request.partition, %cause,
            "replicas do not move yet"
        );
    }
    if refused.len() < requests.len() { BUSY } else { REFUSED }
}

fn has_same_assignment(a: &PartitionImage, b: &PartitionImage) -> bool {
    (&a.replicas, &a.adding, &a.removing, &a.displaced) == (&b.replicas, &b.adding, &b.removing, &b.displaced)
}

/// Ends a rebalance: elects the preferred leaders and clears its keys. A request that came after an automatic
/// one was planned stays.
async fn finish(balancer: &Balancer, image: &ClusterImage, was_asked: bool) {
    let elect: Vec<ElectionRequest> = image
        .partitions()
        .filter(|(_, _, state)| is_imbalanced(image, state))
        .map(|(topic, partition, _)| ElectionRequest { topic: topic.name.as_str().into(), partition })
        .collect();
    if !elect.is_empty() {
        // `auto.leader.rebalance.enable` retries the elections that fail now.
        drop(balancer.admin.elect(ElectionKind::Preferred, &elect, TIMEOUT, WHO).await);
    }
    let end = move |entries: &mut BTreeMap<String, String>| {
        entries.retain(|key, _| key != REBALANCE_AUTOMATIC && !(was_asked && key == REBALANCE));
    };
    match balancer.cx.edit_config(ConfigEntity::ClusterDefault, end).await {
        Ok(()) => info!("rebalance finished"),
        Err(cause) => warn!(%cause, "cannot mark the rebalance as finished yet"),
    }
}

/// Unregisters brokers that gave away all of their replicas and are gone, so that the cluster's health does
/// not list them.
async fn unregister(balancer: &Balancer, image: &ClusterImage, left: BTreeSet<BrokerId>) {
    for id in left {
        // Only an operator knows that a broker will not return.
        let removed = if is_leaving(image, id) {
            balancer.admin.unregister(id, WHO).await
        } else {
            balancer.admin.forget_broker(id, WHO).await
        };
        let unregistered = match removed {
            // Clear the mark last: while it is set, this is tried again. A broker that returns with this id
            // is an ordinary one.
            Ok(()) | Err(MetadataError::NotFound { .. }) => {
                balancer.cx.edit_config(ConfigEntity::Broker(id), clear_marks).await
            }
            Err(cause) => Err(cause),
        };
        match unregistered {
            Ok(()) => info!(broker = %id, "unregistered a broker that left the cluster"),
            Err(cause) => warn!(broker = %id, %cause, "cannot unregister the broker yet"),
        }
    }
}

/// Clears what the configuration of a broker that left says about that machine. The next broker with the same
/// id takes leaderships and replicas.
fn clear_marks(entries: &mut BTreeMap<String, String>) {
    entries.retain(|key, _| ![LEAVING, DRAINING, CORDONED_LOG_DIRS].contains(&key.as_str()));
}

/// Clears [`REMOVED`] for the brokers that have returned, so that deletions wait for them again when they are
/// replaced.
async fn clear_removed(cx: &BrokerContext, image: &ClusterImage) {
    let returned: Vec<_> = image.brokers.keys().copied().filter(|id| is_marked_removed(image, *id)).collect();
    for id in returned {
        let clear = |entries: &mut BTreeMap<String, String>| drop(entries.remove(REMOVED));
        if let Err(cause) = cx.edit_config(ConfigEntity::Broker(id), clear).await {
            warn!(broker = %id, %cause, "cannot clear {REMOVED} of a broker that has returned yet");
        }
    }
}

/// Number of reassignments that make progress. One that waits for a broker that is offline, or for a leader,
/// does not count.
fn under_way(image: &ClusterImage) -> usize {
    let goes_on = |state: &PartitionImage| {
        election::leader_now(image, state).is_some()
            && state.arriving().all(|id| takes_records(image, id))
            && !waits_for_others(state)
    };
    image.partitions().filter(|(_, _, state)| reassignment::in_progress(state) && goes_on(state)).count()
}

/// Whether a broker is registered and can store records: its disks may have failed or be full.
fn takes_records(image: &ClusterImage, id: BrokerId) -> bool {
    image.brokers.get(&id).is_some_and(|live| live.takes_records())
}

/// Whether the new replicas of a reassignment are in sync, but too few of the replicas that stay.
fn waits_for_others(state: &PartitionImage) -> bool {
    let is_in_sync = |id: &BrokerId| state.isr.iter().any(|entry| entry.id == *id);
    reassignment::in_progress(state)
        && state.arriving().all(|id| is_in_sync(&id))
        && !target_replicas(state).iter().all(is_in_sync)
}

/// Whether a reassignment waits for a new replica on a leaving broker that is offline, or has a disk that is
/// full or has failed.
fn waits_for_lost_broker(image: &ClusterImage, state: &PartitionImage, leaves: IsLeaving<'_>) -> bool {
    state.arriving().any(|id| leaves(id) && !kept_logs::shows_all_logs(image, id))
}

fn raises_replication_factor(state: &PartitionImage) -> bool {
    target_replicas(state).len() > state.original_replicas().len()
}

/// Cancels moves from a leaving broker or a substitute to a broker that is offline or takes no records, so
/// that the next plan chooses another target; and moves for which [`waits_for_lost_broker`] holds.
///
/// A move that raises the replication factor is never cancelled, because no later plan of the controller
/// raises the factor again. The controller replaces the lost broker in the move's target instead.
fn unreachable_additions(image: &ClusterImage, leaves: IsLeaving<'_>) -> Vec<Reassign> {
    image
        .partitions()
        .filter(|(_, _, state)| {
            let is_substitute =
                |id: &BrokerId| state.substitutes(&state.original_replicas()).any(|one| one.id == *id);
            let is_left = state.removing.iter().any(|id| leaves(*id) || is_substitute(id));
            // Otherwise the next plan would choose the full disk again, as soon as the incomplete copy is
            // deleted.
            let has_other_target = || {
                image.brokers.values().any(|live| {
                    live.takes_replicas() && !leaves(live.id) && !state.replicas.contains(&live.id)
                })
            };
            let is_offline = |id: &BrokerId| {
                !image.brokers.contains_key(id) || (!takes_records(image, *id) && has_other_target())
            };
            waits_for_lost_broker(image, state, leaves)
                || (is_left && state.arriving().any(|id| is_offline(&id)))
        })
        .filter(|(_, _, state)| !raises_replication_factor(state))
        .map(|(topic, partition, _)| Reassign { topic: topic.name.as_str().into(), partition, target: None })
        .collect()
}

/// All known brokers, and the `gone` ones, which may be known only by their replicas.
pub(crate) fn members(image: &ClusterImage, gone: &BTreeSet<BrokerId>, leaves: IsLeaving<'_>) -> Vec<Member> {
    let ids: BTreeSet<_> =
        image.brokers.keys().chain(image.broker_meta.keys()).chain(gone).copied().collect();
    let member = |id| {
        let live = image.brokers.get(&id);
        let part = match (leaves(id), live.is_some_and(|live| live.takes_replicas())) {
            (true, _) => BrokerPolicy::Leaves,
            (false, true) => BrokerPolicy::Takes,
            (false, false) => BrokerPolicy::Keeps,
        };
        Member {
            id,
            location: image.location_of(id),
            part,
            room_bytes: u64::MAX,
            room_replicas: usize::MAX,
            capacity_bytes: 0,
            other_bytes: 0,
        }
    };
    ids.into_iter().map(member).collect()
}

pub(super) fn placed(image: &ClusterImage, leaves: IsLeaving<'_>) -> Vec<PartitionAssignment> {
    let place = |(topic, partition, state): (&TopicImage, i32, &PartitionImage)| {
        let replicas = target_replicas(state);
        // If one of the brokers that it waits for leaves too, another target completes the reassignment.
        let is_stuck = (waits_for_others(state) && replicas.iter().any(|id| leaves(*id)))
            || (raises_replication_factor(state) && waits_for_lost_broker(image, state, leaves));
        let is_moving = (reassignment::in_progress(state) && !is_stuck)
            // Without a leader, no new replica can get the records.
            || election::leader_now(image, state).is_none();
        let substitutes = state.substitutes(&replicas).collect();
        PartitionAssignment { topic: topic.id, partition, replicas, substitutes, is_moving, size_bytes: 0 }
    };
    image.partitions().map(place).collect()
}

fn requests(image: &ClusterImage, moves: &[Move]) -> Vec<Reassign> {
    let request = |one: &Move| {
        let topic = image.topics.get(&one.topic)?.name.as_str().into();
        Some(Reassign { topic, partition: one.partition, target: Some(one.replicas.clone()) })
    };
    moves.iter().filter_map(request).collect()
}
