//! Hands leaderships over to other brokers while `ketcd.draining` is set, and before this broker stops
//! (rule U5).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use ketcd_base::telemetry::events;
use ketcd_base::telemetry::labels::ElectionLabel;
use ketcd_base::types::BrokerId;
use ketcd_base::{debug, info, warn};
use ketcd_metadata::image::{ClusterImage, PartitionImage, ReplicaEntry, SelectedTopics};
use ketcd_metadata::txn::partitions::{PartitionChange, Precondition};
use ketcd_metadata::{MetadataError, PartitionOutcome};
use ketcd_replication::election::{self, LeaderTransfer};
use ketcd_replication::links::LinkState;
use ketcd_replication::reassignment::{self, KnownHoles};
use ketcd_replication::record::PartitionRef;
use tokio_util::sync::CancellationToken;

use super::{Elections, damaged};
use crate::context::BrokerContext;
use crate::context::image_updates::ImageUpdates;
use crate::context::partitions::PartitionId;

/// Most hand-overs of one batch. The next batch uses the newest image.
const HAND_OVERS_MAX: usize = 4_096;
/// While hand-overs make progress, [`leave`] may take at most this many times its time limit.
const LIMITS_MAX: usize = 12;
/// Pause before failed hand-overs and failed flag changes are tried again.
const RETRY: Duration = Duration::from_secs(1);
/// Pause between two hand-over attempts during shutdown, when other brokers change the same partitions.
const RETRY_AT_THE_END: Duration = Duration::from_millis(20);
/// With more idle partitions, a broker stops without waiting to leave their ISRs.
const IDLE_AWAITED_MAX: usize = 2_048;
/// How long this broker still responds to clients after it has handed over all leaderships. A client that is
/// between two requests then gets the new leader; a closed connection would leave a producer in doubt about
/// its last request.
const REDIRECTED_WITHIN: Duration = Duration::from_millis(300);

/// Copies `ketcd.draining` into the flag of the registration, and hands leaderships over while it is set,
/// until `stop`.
pub async fn run(elections: Arc<Elections>, stop: CancellationToken) {
    let mut images = ImageUpdates::new(&elections.cx, stop);
    let mut busy = false;
    let mut led = led_by(elections.cx.id());
    while let Some(image) = images.next(busy.then_some(RETRY)).await {
        busy = follow_configuration(&elections, &image, &mut led).await;
        if busy {
            // Partitions without a successor are examined in each round.
            images.rest(RETRY / 10).await;
        }
    }
}

/// Runs one round. Returns whether there may be more to do without a new image.
async fn follow_configuration(
    elections: &Elections,
    image: &Arc<ClusterImage>,
    led: &mut SelectedTopics,
) -> bool {
    let me = elections.cx.replica_entry();
    let wanted = elections.cx.config.is_draining(&elections.cx.dynamic(image));
    let Some(live) = image.brokers.get(&me.id).filter(|live| live.epoch == me.epoch) else { return wanted };

    if live.draining != wanted {
        let _locked = elections.flags.lock().await;
        if elections.is_leaving() {
            return false;
        }
        match elections.cx.metadata.set_flags(wanted, false).await {
            Ok(_) if wanted => info!("draining: leaderships are handed over, none are taken"),
            Ok(_) => info!("no longer draining: leaderships are taken again"),
            Err(error) => debug!(%error, "draining is not announced, trying again"),
        }
        return true;
    }

    if wanted && !elections.is_leaving() {
        let changes = plan_drain(elections, image, led).await;
        if !changes.is_empty() {
            send_hand_overs(&elections.cx, changes).await;
        }
    }
    wanted
}

/// Returns the hand-overs of a drain. Unlike a stop, a drain can wait for the repair of a damaged replica
/// (rule U4).
async fn plan_drain(
    elections: &Elections,
    image: &Arc<ClusterImage>,
    led: &mut SelectedTopics,
) -> Vec<PartitionChange> {
    let changes = plan_hand_overs(&elections.cx, image, led, false, &BTreeMap::new());
    let members = changes.iter().flat_map(|change| &change.value.value.isr).map(|entry| entry.id).collect();
    let holes = damaged::holes_on(&elections.peers, members).await;
    if holes.is_empty() { changes } else { plan_hand_overs(&elections.cx, image, led, false, &holes) }
}

/// Whether `ketcd.draining` is set but the registration does not show it yet, as after a start. This broker
/// takes no leaderships until then.
pub(super) fn is_to_be_announced(cx: &BrokerContext) -> bool {
    let image = cx.image();
    let announced = image.brokers.get(&cx.id()).is_some_and(|live| live.draining);
    !announced && cx.config.is_draining(&cx.dynamic(&image))
}

/// Before the process ends: hands leaderships over, removes this broker from the ISRs, and waits until its
/// own image shows it. Clients still get responses, with the new leaders. Ends when nothing was handed over
/// for `limit`, or immediately if no broker can take over.
pub async fn leave(elections: &Elections, limit: Duration) {
    elections.leaving.store(true, Ordering::Release);
    let me = elections.cx.replica_entry();
    let image = elections.cx.image();
    let alone = !image.brokers.values().any(|other| other.id != me.id && !other.stopping);
    let enabled = elections.cx.broker_config().replication.controlled_shutdown;
    let reachable = elections.cx.is_etcd_reachable();
    if alone || !enabled || !reachable || elections.cx.metadata.is_fenced() {
        debug!(alone, enabled, reachable, "leaderships are not handed over");
        return;
    }

    let begun = elections.cx.clock.moment();
    let progress = AtomicUsize::new(0);
    match while_it_progresses(limit, &progress, leave_in_order(elections, &progress)).await {
        Some(Ok(handed_over)) => {
            let took_ms = (elections.cx.clock.moment() - begun).as_millis();
            info!(handed_over, took_ms, "controlled shutdown: handed over all leaderships and left the ISRs");
            if handed_over > 0 {
                tokio::time::sleep(REDIRECTED_WITHIN).await;
            }
        }
        Some(Err(error)) => {
            warn!(%error, "controlled shutdown failed: stopping without having handed over all leaderships")
        }
        None => warn!(
            limit_ms = limit.as_millis(),
            partitions = left_behind(&elections.cx.image(), me),
            "stopping although some partitions still rely on this broker"
        ),
    }
}

/// Runs `work` until `progress` has not changed for `limit`. Returns `None` then.
async fn while_it_progresses<T>(
    limit: Duration,
    progress: &AtomicUsize,
    work: impl Future<Output = T>,
) -> Option<T> {
    tokio::pin!(work);
    for _ in 0..LIMITS_MAX {
        let before = progress.load(Ordering::Acquire);
        match tokio::time::timeout(limit, &mut work).await {
            Ok(done) => return Some(done),
            Err(_) if progress.load(Ordering::Acquire) == before => return None,
            Err(_) => {}
        }
    }
    None
}

/// Adds each hand-over to `progress`.
async fn leave_in_order(elections: &Elections, progress: &AtomicUsize) -> Result<usize, MetadataError> {
    let _locked = elections.flags.lock().await;
    // Set both flags first, in one change: no broker hands leaderships to this broker, all other leaders
    // remove it from their ISRs, and no new leader adds it again (KIP-841).
    elections.cx.metadata.set_flags(true, true).await?;

    let mut handed_over = 0;
    let mut led = led_by(elections.cx.id());
    loop {
        let changes = plan_hand_overs(&elections.cx, &elections.cx.image(), &mut led, true, &BTreeMap::new());
        if changes.is_empty() {
            break;
        }
        let asked = changes.len();
        let written = send_hand_overs(&elections.cx, changes).await;
        handed_over += written;
        progress.store(handed_over, Ordering::Release);
        if written < asked {
            tokio::time::sleep(RETRY_AT_THE_END).await;
        }
    }

    until_left(&elections.cx).await?;
    let revision = elections.cx.image().revision;
    // Wait until the roles have ended here too, so that every delayed request gets the new leader.
    elections.cx.wait_until_applied(revision, RETRY).await?;
    Ok(handed_over)
}

/// Waits until the leaders have removed this broker from their ISRs. If it has many idle partitions, it does
/// not wait for those: their leaders remove it later, or before they acknowledge the next record.
async fn until_left(cx: &BrokerContext) -> Result<(), MetadataError> {
    let (mut awaited, idle): (Vec<_>, Vec<_>) =
        cx.partitions.all().into_iter().partition(|one| one.log().is_open());
    if idle.len() <= IDLE_AWAITED_MAX {
        awaited.extend(idle);
    }

    let mut images = cx.metadata.images();
    let me = cx.replica_entry();
    let left = images.wait_for(|image| {
        awaited.retain(|one| {
            let state =
                image.topic_by_id(one.topic_id()).and_then(|topic| topic.partition(one.name().partition));
            state.is_some_and(|state| relies_on(image, state, me))
        });
        awaited.is_empty()
    });
    left.await.map(drop).map_err(|_| MetadataError::Closed)
}

/// The topics with a replicated partition that a broker leads.
fn led_by(id: BrokerId) -> SelectedTopics {
    let is_led = move |state: &Arc<PartitionImage>| {
        state.replicas.len() > 1 && state.leader.is_some_and(|leader| leader.id == id)
    };
    SelectedTopics::new(move |_, topic| !topic.deleting && topic.partitions.iter().any(is_led))
}

/// Returns the changes that hand over the partitions that this broker leads and another broker can lead. If
/// it `stops`, it also leaves their ISRs. No replica takes over that has `holes` which this broker can serve.
fn plan_hand_overs(
    cx: &BrokerContext,
    image: &Arc<ClusterImage>,
    led: &mut SelectedTopics,
    stops: bool,
    holes: &BTreeMap<PartitionId, KnownHoles>,
) -> Vec<PartitionChange> {
    let mut changes = Vec::new();
    let me = cx.replica_entry();
    let why = format!("broker {} is {}", me.id, if stops { "stopping" } else { "draining" });

    for topic in led.of(image) {
        let mut min_insync_replicas = None;
        for (index, state) in (0..).zip(&topic.partitions) {
            if changes.len() == HAND_OVERS_MAX {
                return changes;
            }
            let holes = holes.get(&(topic.id, index));
            let Some(to) = successor(image, state, me, holes) else {
                if !stops {
                    changes.extend(hand_over_to_eligible(cx, image.at(topic.id, index), me, holes));
                }
                continue;
            };

            let min_insync_replicas = *min_insync_replicas
                .get_or_insert_with(|| cx.election_rules(image, topic).min_insync_replicas);
            let hand_over = LeaderTransfer {
                to,
                sender: Precondition::BrokerEpochCurrent(me),
                leaving: stops.then_some(me.id),
                min_insync_replicas,
                why: &why,
            };
            changes.extend(election::hand_over(image.at(topic.id, index), hand_over));
        }
    }
    changes
}

/// Hands over to a replica in the ELR that cannot join the ISR because its link is broken. Others are waited
/// for, so that they get the records that were written with acks=1.
fn hand_over_to_eligible(
    cx: &BrokerContext,
    at: PartitionRef<'_>,
    me: ReplicaEntry,
    holes: Option<&KnownHoles>,
) -> Option<PartitionChange> {
    let (topic, state) = at.found()?;
    if state.elr.iter().any(|entry| cx.links.to(entry.id).state() != LinkState::Broken) {
        return None;
    }

    let can_lead = |id| !at.image.recovers_logs(id) && !is_damaged(state, holes, id);
    state.elr.iter().filter(|entry| can_lead(entry.id)).find_map(|entry| {
        election::hand_over_when_cut_off(
            at,
            me,
            entry.id,
            cx.election_rules(at.image, topic).min_insync_replicas,
        )
    })
}

/// Returns the broker that takes a partition over from `me`, if `me` leads it under this broker epoch.
fn successor(
    image: &ClusterImage,
    state: &PartitionImage,
    me: ReplicaEntry,
    holes: Option<&KnownHoles>,
) -> Option<BrokerId> {
    if state.leader != Some(me) {
        return None;
    }
    election::successor_among(image, state, |id| id != me.id && !is_damaged(state, holes, id))
}

/// Whether the replica `id` is known to lack records that the leader can serve.
fn is_damaged(state: &PartitionImage, holes: Option<&KnownHoles>, id: BrokerId) -> bool {
    holes.is_some_and(|holes| reassignment::is_worse_than_leader(state, holes, id))
}

/// Sends hand-overs and returns how many were written.
async fn send_hand_overs(cx: &BrokerContext, changes: Vec<PartitionChange>) -> usize {
    let asked = changes.len();
    let outcomes = cx.metadata.change_partitions(changes).await;
    let written = outcomes.iter().filter(|outcome| matches!(outcome, PartitionOutcome::Written(_))).count();
    (0..written).for_each(|_| events::elected(ElectionLabel::LeaderTransfer));
    if written > 0 {
        info!(partitions = written, asked, "handed leaderships over");
    }
    written
}

/// Whether a partition still depends on `me` although it need not: `me` leads and another broker could, or
/// `me` is in the ISR of a live leader.
fn relies_on(image: &ClusterImage, state: &PartitionImage, me: ReplicaEntry) -> bool {
    let led_elsewhere = state.leader.is_some_and(|leader| leader.id != me.id && image.is_registered(leader));
    (led_elsewhere && state.isr.iter().any(|entry| entry.id == me.id))
        || successor(image, state, me, None).is_some()
}

/// The number of partitions for which [`relies_on`] holds.
fn left_behind(image: &ClusterImage, me: ReplicaEntry) -> usize {
    image.partitions().filter(|(.., state)| relies_on(image, state, me)).count()
}

#[cfg(test)]
mod tests {
    use std::task::Poll;

    use super::*;

    #[tokio::test]
    async fn limit_counts_from_the_last_progress() {
        let limit = Duration::from_millis(1);
        let progress = AtomicUsize::new(0);
        // Nothing wakes it: it continues only when a limit has passed.
        let works = std::future::poll_fn(|_| {
            let is_done = progress.fetch_add(1, Ordering::AcqRel) >= LIMITS_MAX;
            if is_done { Poll::Ready("done") } else { Poll::Pending }
        });
        assert_eq!(while_it_progresses(limit, &progress, works).await, Some("done"));
        assert_eq!(while_it_progresses(limit, &progress, std::future::pending::<()>()).await, None);
    }
}
