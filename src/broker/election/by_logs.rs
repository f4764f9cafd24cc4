//! Elects a leader that may lack records: in an unclean election, or after all eligible replicas have lost
//! power or their files (rule U1).
//!
//! The candidate waits for the replicas that are offline, asks all how far their logs reach, and sends its
//! ballot for the most complete one. This has a task of its own, because a replica may take minutes to start
//! and to recover its log.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use ketcd_base::debug;
use ketcd_base::types::{BrokerId, Moment};
use ketcd_client::reports::{LOGS, ProblemKind, RestoredLog};
use ketcd_log::{Extent, Unusable};
use ketcd_metadata::image::ClusterImage;
use ketcd_replication::election::{self, Ballot};
use ketcd_replication::restored::{ComparedLog, ComparedLogs};
use ketcd_replication::{OfflineReason, Partition};
use tokio_util::sync::CancellationToken;

use super::waiting::Waiting;
use super::{Elections, report_outcomes};
use crate::context::BrokerContext;
use crate::context::health::LASTING;
use crate::context::partitions::PartitionId;
use crate::peers::Peers;

/// Pause between two rounds while partitions wait.
const PACE: Duration = Duration::from_millis(200);
/// Pause between two rounds while all partitions wait for offline brokers, which may last for days.
const OFFLINE_PACE: Duration = Duration::from_secs(1);
/// The name of an entry lists the partitions, and has at most 32 KiB.
const PARTITIONS_IN_REQUEST: usize = 500;

/// Elects the leaders of the partitions in [`Elections::to_compare`], until `stop`.
pub async fn run(elections: Arc<Elections>, stop: CancellationToken) {
    let mut added = elections.to_compare.subscribe();
    let rounds = async {
        while added.wait_for(|partitions| !partitions.is_empty()).await.is_ok() {
            let mut waiting_since = BTreeMap::new();
            while !elections.to_compare.borrow().is_empty() {
                let pause = elect(&elections, &mut waiting_since).await;
                tokio::time::sleep(pause).await;
            }
        }
    };
    stop.run_until_cancelled(rounds).await;
}

/// Sends the ballots that wait for no replica any more. Returns the pause before the next round.
async fn elect(elections: &Elections, waiting_since: &mut BTreeMap<PartitionId, Moment>) -> Duration {
    let cx = &elections.cx;
    let image = cx.image();
    let ballots = due_ballots(elections, &image);
    waiting_since.retain(|partition, _| ballots.contains_key(partition));

    let now = cx.clock.moment();
    let mut waiting = Waiting::default();
    let mut comparable = BTreeMap::new();
    for (partition, ballot) in ballots {
        let waited = now - *waiting_since.entry(partition).or_insert(now);
        let offline = ballot.awaited_brokers(&image, waited);
        if offline.is_empty() {
            comparable.insert(partition, (ballot, waited));
        } else {
            waiting.add_offline(partition, offline, ballot.offline_wait);
        }
    }
    let pause = if comparable.is_empty() { OFFLINE_PACE } else { PACE };

    let mut logs = collect(cx, &elections.peers, &image, comparable.keys().copied()).await;
    let mut ready = Vec::new();
    for (partition, (ballot, waited)) in comparable {
        let logs = logs.remove(&partition).unwrap_or_default();
        let silent = ballot.compared_replicas(&image).find(|id| !logs.contains_key(id));
        match silent {
            Some(broker) if waited >= LASTING => waiting.add_silent(partition, broker),
            Some(_) => {}
            None => ready.push(ballot.for_most_complete_log(&image, &logs)),
        }
    }
    cx.health.set(ProblemKind::LogsNotCompared, waiting.problem(&image));

    if !ready.is_empty() && elections.may_campaign() {
        let sent_at = cx.clock.moment();
        let changes = ready.iter().map(|ballot| ballot.change.clone()).collect();
        let outcomes = cx.metadata.change_partitions(changes).await;
        report_outcomes(cx, &ready, &outcomes, cx.clock.moment() - sent_at);
    }
    pause
}

/// This broker's ballots in `image`. Forgets the partitions that need no comparison any more.
fn due_ballots(elections: &Elections, image: &ClusterImage) -> BTreeMap<PartitionId, Ballot> {
    let me = elections.cx.replica_entry();
    let ballot = |&(topic, index): &PartitionId| {
        let rules = elections.cx.election_rules(image, image.topic_by_id(topic)?);
        let ballot = election::ballot(image.at(topic, index), me, rules)?;
        (ballot.may_lose_records() && elections.can_serve(topic, index)).then_some(((topic, index), ballot))
    };

    let mut ballots = BTreeMap::new();
    elections.to_compare.send_modify(|partitions| {
        ballots.extend(partitions.iter().filter_map(ballot));
        partitions.retain(|partition| ballots.contains_key(partition));
    });
    ballots
}

/// Asks the registered replicas of `partitions` for their logs. A broker that cannot tell now is missing in
/// the result.
pub(crate) async fn collect(
    cx: &BrokerContext,
    peers: &Peers,
    image: &ClusterImage,
    partitions: impl Iterator<Item = PartitionId>,
) -> BTreeMap<PartitionId, ComparedLogs> {
    let mut by_broker: BTreeMap<BrokerId, BTreeSet<PartitionId>> = BTreeMap::new();
    for (topic, index) in partitions {
        let replicas = image.partition(topic, index).into_iter().flat_map(|state| &state.replicas);
        for id in replicas.filter(|id| image.brokers.contains_key(*id)) {
            by_broker.entry(*id).or_default().insert((topic, index));
        }
    }

    let reports = by_broker.into_iter().map(|(id, partitions)| async move {
        let partitions = Vec::from_iter(partitions);
        let report =
            if id == cx.id() { report(cx, &partitions) } else { ask_for_logs(peers, id, &partitions).await };
        (id, report)
    });

    let mut logs: BTreeMap<PartitionId, ComparedLogs> = BTreeMap::new();
    for (broker, report) in join_all(reports).await {
        add_report(&mut logs, broker, report);
    }
    logs
}

pub(super) fn add_report(
    logs: &mut BTreeMap<PartitionId, ComparedLogs>,
    broker: BrokerId,
    report: Vec<RestoredLog>,
) {
    for RestoredLog { topic_id, partition, leader_epoch, start_offset: start, end_offset: end, may_lead } in
        report
    {
        let log = ComparedLog { extent: Extent { leader_epoch, end }, start, may_lead };
        logs.entry((topic_id, partition)).or_default().insert(broker, log);
    }
}

async fn ask_for_logs(peers: &Peers, broker: BrokerId, partitions: &[PartitionId]) -> Vec<RestoredLog> {
    let mut logs = Vec::new();
    for partitions in partitions.chunks(PARTITIONS_IN_REQUEST) {
        match peers.report_of(broker, &LOGS, &partitions.to_vec()).await {
            Ok(reported) => logs.extend(reported),
            Err(error) => {
                debug!(%error, "elections wait for the logs of a broker");
                break;
            }
        }
    }
    logs
}

/// The value of [`LOGS`].
pub fn report(cx: &BrokerContext, partitions: &[PartitionId]) -> Vec<RestoredLog> {
    if cx.may_be_deposed() {
        // The logs of this registration may not be open yet.
        return Vec::new();
    }

    let log = |&(topic, index): &PartitionId| {
        let log = match cx.partitions.topic_by_id(topic).and_then(|held| held.partition(index).cloned()) {
            Some(partition) => log_for_election(&partition)?,
            None => ComparedLog::OFFLINE,
        };
        Some(restored_log((topic, index), log))
    };
    partitions.iter().filter_map(log).collect()
}

/// `None` if the election should wait for this log.
fn log_for_election(partition: &Arc<Partition>) -> Option<ComparedLog> {
    match (partition.offline_state(), partition.log().damage()) {
        (None, _) => partition.compared_log(),
        // After a power failure, each replica may lack the end of its log. It goes on with the rest in a
        // moment.
        (
            Some((OfflineReason::Damaged | OfflineReason::MissedRemovals | OfflineReason::Shortened, _)),
            None | Some(Unusable::EndMissing { .. }),
        ) => None,
        (Some(_), _) => Some(ComparedLog::OFFLINE),
    }
}

pub(super) const fn restored_log(id: PartitionId, log: ComparedLog) -> RestoredLog {
    let (topic_id, partition) = id;
    let ComparedLog { extent: Extent { leader_epoch, end }, start, may_lead } = log;
    RestoredLog { topic_id, partition, leader_epoch, start_offset: start, end_offset: end, may_lead }
}
