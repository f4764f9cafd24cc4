//! Makes this broker the leader of partitions whose leader is gone, and hands its leaderships over when it
//! drains or stops.
//!
//! An election needs no controller. A replica that may lead sends a *ballot*: one etcd transaction that names
//! it as the leader, and that compares every key on which this choice relies. [`ketcd_replication::election`]
//! decides which ballots are due, and this module sends them.
//!
//! # A failover
//!
//! 1. When a broker process dies, its connections close and its port refuses new ones. A peer that sees both
//!    signs ends the dead broker's session in etcd ([`failure_detector`]). If the host is silent instead, the
//!    session lasts until its lease expires. A firewall that resets connections and refuses new ones looks
//!    like a dead process.
//! 2. Every broker sees in its next metadata image that the registration is gone. [`run`] finds the
//!    partitions without a leader ([`leaderless`]). The replicas that may lead send their ballots in the
//!    order of their priority, and the first valid ballot wins (rule E10).
//! 3. The winner begins to lead when its image shows the change. It never takes the role from the response to
//!    its ballot.
//! 4. The other replicas compare leader epochs with the new leader, truncate the records that it does not
//!    have, and fetch from it. Brokers and etcd refuse the old leader, because its epoch is too low.
//!
//! Meanwhile, [`suspected`] delays the responses that would send clients to the dead leader.
//!
//! # Elections that may lose records
//!
//! If the winner may lack acknowledged records, the candidate first compares the logs of all replicas
//! ([`by_logs`]). The partition record in etcd keeps the leader epoch of such an election. Followers see it
//! there, and set records of older epochs aside before they truncate them (rule F3).
//!
//! How long this election waits for offline replicas depends on the partition record:
//!
//! - If the last in-sync replica has lost files, it first empties the ISR
//!   (`replication/election/last_copy.rs`). With an empty ISR and ELR, the election waits without a limit.
//! - After a power failure, the entries of the ISR and ELR stay. The election then waits five minutes for the
//!   replicas outside of them, because the candidate lacks at most the records that it had not synced.
//!
//! After a restore of etcd, the logs decide too ([`after_restore`]).
//!
//! # Planned changes of the leader
//!
//! [`drain`] hands leaderships over, and [`controlled_shutdown`] delays a stop while partitions still need
//! this broker.
//!
//! The metadata does not show which replicas are damaged, so the controller asks the replicas themselves. It
//! asks before a preferred election ([`damaged`]), and before a reassignment leaves fewer copies
//! (`broker/controller/log_checks.rs`).

pub mod after_restore;
pub mod by_logs;
pub mod controlled_shutdown;
pub mod damaged;
pub mod drain;
pub mod failure_detector;
mod leaderless;
pub mod suspected;
mod waiting;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use ketcd_base::telemetry::events;
use ketcd_base::telemetry::labels::ElectionLabel;
use ketcd_base::types::{TopicId, random};
use ketcd_base::{debug, info, warn};
use ketcd_metadata::PartitionOutcome;
use ketcd_metadata::image::ClusterImage;
use ketcd_replication::election::{Ballot, ElectionReason};
use tokio_util::sync::CancellationToken;

use self::failure_detector::FailureDetector;
use self::leaderless::LeaderlessPartitions;
use super::context::BrokerContext;
use super::context::image_updates::ImageUpdates;
use super::context::partitions::PartitionId;
use super::peers::Peers;

/// Pause before a broker that may not campaign now (fenced, stopping, or without etcd) checks again.
const INACTIVE_RETRY: Duration = Duration::from_millis(200);

/// Takes leaderships for this broker, and hands them over.
pub struct Elections {
    cx: Arc<BrokerContext>,
    peers: Arc<Peers>,
    /// This process is stopping: it sends no ballots, and the flags of its registration no longer follow the
    /// configuration.
    leaving: AtomicBool,
    /// Held while the flags of the registration are changed.
    flags: tokio::sync::Mutex<()>,
    /// Held while this broker has ballots to send, so that ISR changes of idle partitions wait for the
    /// elections.
    pub(super) campaign: tokio::sync::Mutex<()>,
    /// Brokers that are dead or may be.
    detector: FailureDetector,
    /// The partitions whose ballots wait for a comparison of the logs.
    to_compare: tokio::sync::watch::Sender<BTreeSet<PartitionId>>,
}

impl Elections {
    pub fn new(cx: Arc<BrokerContext>, peers: Arc<Peers>) -> Arc<Self> {
        Arc::new(Self {
            cx,
            peers,
            leaving: AtomicBool::new(false),
            flags: tokio::sync::Mutex::default(),
            campaign: tokio::sync::Mutex::default(),
            detector: FailureDetector::default(),
            to_compare: tokio::sync::watch::Sender::default(),
        })
    }

    /// Whether this process is stopping.
    pub fn is_leaving(&self) -> bool {
        self.leaving.load(Ordering::Acquire)
    }

    /// Rule E6: a fenced broker does not campaign, and no broker does during an outage of etcd.
    fn may_campaign(&self) -> bool {
        !self.cx.metadata.is_fenced() && !self.is_leaving() && self.cx.is_etcd_reachable()
    }

    /// Whether this broker holds the partition with a recovered log that is online, in a working directory
    /// (rule B3).
    fn can_serve(&self, topic: TopicId, partition: i32) -> bool {
        let Some(topic) = self.cx.partitions.topic_by_id(topic) else { return false };
        topic.partition(partition).is_some_and(|partition| {
            let log = partition.log();
            // This starts the recovery, if it was not started yet.
            log.is_ready() && partition.offline_state().is_none() && partition.rolled_back().is_none()
        })
    }
}

const fn label_of(reason: ElectionReason) -> ElectionLabel {
    match reason {
        ElectionReason::InSync => ElectionLabel::InSync,
        ElectionReason::Eligible => ElectionLabel::Eligible,
        ElectionReason::LastKnownLeader => ElectionLabel::LastKnownLeader,
        ElectionReason::Unclean => ElectionLabel::Unclean,
    }
}

/// Sends ballots for partitions without a leader until `stop`.
pub async fn run(elections: Arc<Elections>, stop: CancellationToken) {
    let mut images = ImageUpdates::new(&elections.cx, stop);
    let mut leaderless = LeaderlessPartitions::default();
    let mut pause = None;
    let mut campaign_guard = None;
    while let Some(image) = images.next(pause).await {
        leaderless.observe(&image, elections.cx.replica_entry(), elections.cx.clock.moment());
        if campaign_guard.is_none() {
            campaign_guard = elections.campaign.try_lock().ok();
        }

        pause = campaign(&elections, &mut leaderless).await;
        let has_more_ballots = pause == Some(Duration::ZERO);
        if !has_more_ballots {
            campaign_guard = None;
        }
    }
}

/// Sends the ballots that are due. Returns the time until the next ones, if no new image arrives before.
async fn campaign(elections: &Elections, leaderless: &mut LeaderlessPartitions) -> Option<Duration> {
    let now = elections.cx.clock.moment();
    let next = leaderless.next_due()?;
    if next > now {
        return Some(next - now);
    }
    if !elections.may_campaign() || drain::is_to_be_announced(&elections.cx) {
        return Some(INACTIVE_RETRY);
    }

    let mut ballots = leaderless.ballots(
        now,
        |image, topic| elections.cx.election_rules(image, topic),
        |topic, partition| elections.can_serve(topic, partition),
    );

    for Ballot { change, .. } in ballots.extract_if(.., |ballot| ballot.may_lose_records()) {
        elections
            .to_compare
            .send_if_modified(|partitions| partitions.insert((change.topic, change.partition)));
    }
    if !ballots.is_empty() {
        let changes = ballots.iter().map(|ballot| ballot.change.clone()).collect();
        let outcomes = elections.cx.metadata.change_partitions(changes).await;

        let answered_at = elections.cx.clock.moment();
        for (ballot, outcome) in ballots.iter().zip(&outcomes) {
            leaderless.note_outcome(ballot, outcome, answered_at, random_fraction());
        }
        report_outcomes(&elections.cx, &ballots, &outcomes, answered_at - now);
    }

    let now = elections.cx.clock.moment();
    leaderless.next_due().map(|at| at - now)
}

/// From 0 to 1.
fn random_fraction() -> f64 {
    const STEPS: u32 = 1_000;
    f64::from(u32::try_from(random::below(STEPS.into())).unwrap_or(0)) / f64::from(STEPS)
}

/// Counts and logs the outcomes of ballots: one line for all normal elections, one per topic for elections
/// that may lose records.
fn report_outcomes(cx: &BrokerContext, ballots: &[Ballot], outcomes: &[PartitionOutcome], took: Duration) {
    let mut won = 0_usize;
    let mut lost = 0_usize;
    let mut failed: Option<String> = None;
    let mut doubtful: BTreeMap<(ElectionReason, TopicId), Vec<i32>> = BTreeMap::new();
    for (ballot, outcome) in ballots.iter().zip(outcomes) {
        match outcome {
            PartitionOutcome::Written(_) => {
                won += 1;
                events::elected(label_of(ballot.reason));
                if ballot.may_lose_records() {
                    let topic = doubtful.entry((ballot.reason, ballot.change.topic)).or_default();
                    topic.push(ballot.change.partition);
                }
            }
            PartitionOutcome::Rejected => {
                lost += 1;
                events::BALLOTS_LOST.count();
            }
            PartitionOutcome::Unknown { why } => failed = Some(why.clone()),
            PartitionOutcome::NotSent(error) => failed = Some(error.to_string()),
        }
    }

    if won > 0 {
        info!(won, lost, took_ms = took.as_millis(), "elected leader of partitions whose leader is gone");
    } else if lost > 0 {
        debug!(lost, "elections lost: other brokers were faster");
    }
    if let Some(why) = failed {
        warn!(why, "leader elections failed, trying again");
    }
    for ((reason, topic), partitions) in doubtful {
        warn_of_possible_loss(&cx.image(), reason, topic, &partitions);
    }
}

fn warn_of_possible_loss(image: &ClusterImage, reason: ElectionReason, topic: TopicId, partitions: &[i32]) {
    let topic = image.topics.get(&topic).map_or_else(String::new, |topic| topic.name.to_string());
    if reason == ElectionReason::LastKnownLeader {
        warn!(
            topic,
            ?partitions,
            "the last known leader has elected the most complete log: all in-sync replicas may have lost data"
        );
    } else {
        warn!(topic, ?partitions, "UNCLEAN election: records may be lost");
    }
}
