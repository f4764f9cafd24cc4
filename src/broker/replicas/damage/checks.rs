//! Lets replicas ask each other for their holes, which are the damaged or missing ranges of their logs, and
//! check their logs for each other (rule S9).
//!
//! A follower may cut off its damaged records only if the leader can serve all that is cut. For example, a
//! follower with a hole at offset 40 asks the leader about the offsets from 40 on. The leader begins to read
//! them in the background, and responds that they are not checked yet. The follower keeps asking. When the
//! leader has read them all without finding a hole, it *agrees* to the cut, unless another in-sync replica is
//! being repaired or writes with acks=all need this follower.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, Shared, join_all};
use ketcd_base::debug;
use ketcd_base::types::throttle::SharedThrottle;
use ketcd_base::types::{BrokerId, Moment, Offset};
use ketcd_client::reports::{HOLES, HolesQuestion, ReplicaHoles};
use ketcd_log::Log;
use ketcd_metadata::image::ClusterImage;
use ketcd_replication::holes::end_of_missing_files;
use ketcd_replication::{Partition, members};
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::context::BrokerContext;
use crate::context::partitions::PartitionId;
use crate::replicas::Replicas;

/// The pause before a follower repeats its question to the leader. The check of a small log is finished by
/// then.
const SHORT_CHECK: Duration = Duration::from_millis(100);
/// The broker drops the result of a check this long after the last request for it.
const KEPT_FOR: Duration = Duration::from_secs(30);
/// The time within which a replica is expected to leave the ISR after the leader has agreed to its cut.
const LEAVES_WITHIN: Duration = Duration::from_secs(5);
/// The largest number of concurrent questions to other brokers. Each question takes a connection, and a bad
/// disk may have damaged thousands of logs.
const QUESTIONS_MAX: usize = 8;

/// The checks that this broker runs on its logs for other brokers, and the limit on its own questions.
pub(in crate::replicas) struct LogChecks {
    /// The running and finished checks, by partition and by the broker that has asked.
    checks: Mutex<BTreeMap<PartitionId, BTreeMap<BrokerId, Check>>>,
    questions: Semaphore,
    /// Limits the bytes that all checks read together.
    throttle: Arc<SharedThrottle>,
}

impl Default for LogChecks {
    fn default() -> Self {
        Self { checks: Mutex::default(), questions: Semaphore::new(QUESTIONS_MAX), throttle: Arc::default() }
    }
}

/// One reading of a range of a log, which another broker has requested.
struct Check {
    offsets: Range<i64>,
    /// The partition's replicas when the check began. After a change of the assignment, the log is checked
    /// again.
    replicas: Vec<BrokerId>,
    /// Completes when the reading ends, and says whether all offsets could be read.
    has_succeeded: Shared<BoxFuture<'static, bool>>,
    asked_at: Moment,
    /// Whether the last response allowed the asking broker to cut its log.
    is_agreed: bool,
    /// Stops the reading when this check is dropped, because no broker asks for its result any more.
    _reading: DropGuard,
}

impl Check {
    fn outcome(&self) -> Option<bool> {
        self.has_succeeded.clone().now_or_never()
    }

    /// Returns whether `asker` has been allowed to cut its log, and is about to do so or is still fetching
    /// the records again.
    fn is_in_repair(&self, image: &ClusterImage, id: PartitionId, asker: BrokerId, now: Moment) -> bool {
        let is_assigned = image.partition(id.0, id.1).is_some_and(|state| state.replicas.contains(&asker));
        let is_fetching = is_assigned && image.brokers.contains_key(&asker) && !image.is_in_sync(id, asker);
        self.is_agreed && (is_fetching || now < self.asked_at + LEAVES_WITHIN)
    }
}

/// Returns how many bytes per second all checks together may read. A check precedes a copy of the same
/// records, so the replication throttles for sending and for copying both limit it.
fn check_rate(cx: &BrokerContext, image: &ClusterImage) -> f64 {
    let dynamic = cx.dynamic(image);
    cx.config.send_rate(&dynamic).min(cx.config.copy_rate(&dynamic))
}

/// Returns the holes that are already known in an open log, and the offsets for which it has files. This
/// reads nothing from the disk.
pub(super) fn known_holes(log: &Log) -> ReplicaHoles {
    let holes = log.holes();
    let first = end_of_missing_files(log.log_start_offset().get(), &holes);

    let holes = holes.into_iter().map(|hole| hole.offsets).collect();
    ReplicaHoles { with_files: first..log.log_end_offset().get(), holes, is_checked: false }
}

impl Replicas {
    /// Answers another broker's question about the holes of a log, which is the report [`HOLES`]. This begins
    /// a check of the requested offsets and does not wait for it. Returns `None` if this broker has no such
    /// replica, or if its log is not open.
    pub fn report_holes(&self, question: &HolesQuestion) -> Option<ReplicaHoles> {
        let partition = self.held((question.topic_id, question.partition))?;
        let log = partition.log();

        // ORDER: the holes are read again after the outcome of the check, so that they include every hole
        // that a finished check has found.
        let is_checked = !known_holes(log).has_hole_in(&question.offsets) && self.check_for(log, question);
        let holes = known_holes(log);
        // A closed log does not know its holes. The check opens it, so a later question gets an answer.
        log.is_open().then_some(ReplicaHoles { is_checked, ..holes })
    }

    /// Begins or continues the check for `question`, and returns whether the asking broker may cut its log.
    /// Only one in-sync replica at a time gets that permission, because the others must stay in the ISR.
    fn check_for(&self, log: &Arc<Log>, question: &HolesQuestion) -> bool {
        let id = (question.topic_id, question.partition);
        let image = self.cx.image();
        let now = self.cx.clock.moment();
        self.log_checks.throttle.set_rate(check_rate(&self.cx, &image));

        let mut all = self.log_checks.checks.lock();
        let checks = all.entry(id).or_default();

        let replicas = image.partition(id.0, id.1).map(|state| state.replicas.to_vec()).unwrap_or_default();
        let earlier = checks.remove(&question.asker);
        let usable = earlier.filter(|check| {
            check.offsets == question.offsets
                && check.replicas == replicas
                && check.outcome().is_none_or(|has_succeeded| has_succeeded && log.is_open())
        });
        let check = usable.unwrap_or_else(|| self.begin_check(log, question.offsets.clone(), replicas));

        let must_wait = image.is_in_sync(id, question.asker)
            && checks.iter().any(|(other, check)| check.is_in_repair(&image, id, *other, now));
        let is_agreed = check.outcome() == Some(true)
            && !must_wait
            && !self.is_needed_for_writes(&image, id, question.asker);
        checks.insert(question.asker, Check { asked_at: now, is_agreed, ..check });
        is_agreed
    }

    fn begin_check(&self, log: &Arc<Log>, offsets: Range<i64>, replicas: Vec<BrokerId>) -> Check {
        let throttle = Arc::clone(&self.log_checks.throttle);
        let burst = self.cx.broker_config().quotas.replication_burst();
        let clock = self.cx.clock.clone();
        let abandoned = CancellationToken::new();
        let reading = abandoned.clone().drop_guard();

        let checked = log.check_offsets_paced(offsets.clone(), move |bytes| {
            (!abandoned.is_cancelled()).then(|| throttle.add(bytes as usize, Some(burst), clock.moment()))
        });
        Check {
            offsets,
            replicas,
            has_succeeded: async move { checked.await.is_ok() }.boxed().shared(),
            asked_at: self.cx.clock.moment(),
            is_agreed: false,
            _reading: reading,
        }
    }

    /// Returns whether writes with acks=all would stop while `replica` copies its log again, which may take
    /// hours.
    fn is_needed_for_writes(&self, image: &ClusterImage, id: PartitionId, replica: BrokerId) -> bool {
        image.at(id.0, id.1).found().is_some_and(|(topic, state)| {
            let min_insync_replicas = self.cx.election_rules(image, topic).min_insync_replicas;
            members::is_needed_for_writes(image, state, replica, min_insync_replicas)
        })
    }

    /// Drops the checks for which no broker has asked for a while.
    pub(in crate::replicas) fn forget_old_checks(&self) {
        let image = self.cx.image();
        let now = self.cx.clock.moment();
        self.log_checks.checks.lock().retain(|id, checks| {
            checks.retain(|asker, check| {
                now < check.asked_at + KEPT_FOR || check.is_in_repair(&image, *id, *asker, now)
            });
            !checks.is_empty()
        });
    }

    /// Asks the leader to check its records from the offset `from` on, and returns whether it has shown that
    /// it can serve them all.
    pub(super) async fn leader_serves(&self, leader: BrokerId, partition: &Partition, from: Offset) -> bool {
        let offsets = from.get()..i64::MAX;
        for pause in [Duration::ZERO, SHORT_CHECK] {
            tokio::time::sleep(pause).await;
            let report = self.ask_for_holes(leader, partition, offsets.clone()).await;
            if report.is_some_and(|report| report.is_checked && !report.has_hole_in(&offsets)) {
                return true;
            }
        }
        false
    }

    /// Asks the partition's other replicas for their holes, and makes them check `offsets`. A replica that
    /// cannot answer now has `None` in the result.
    pub(super) async fn holes_of_others(
        &self,
        partition: &Partition,
        offsets: &Range<i64>,
    ) -> Vec<(BrokerId, Option<ReplicaHoles>)> {
        let image = self.cx.image();
        let state = image.partition(partition.topic_id(), partition.name().partition);
        let mut others = state.map(|state| state.replicas.to_vec()).unwrap_or_default();
        others.retain(|id| *id != self.cx.id());
        join_all(
            others
                .into_iter()
                .map(|id| async move { (id, self.ask_for_holes(id, partition, offsets.clone()).await) }),
        )
        .await
    }

    async fn ask_for_holes(
        &self,
        broker: BrokerId,
        partition: &Partition,
        offsets: Range<i64>,
    ) -> Option<ReplicaHoles> {
        let question = HolesQuestion {
            asker: self.cx.id(),
            topic_id: partition.topic_id(),
            partition: partition.name().partition,
            offsets,
        };

        let _turn = self.log_checks.questions.acquire().await;
        let report = self.peers.report_of(broker, &HOLES, &question).await;
        report.inspect_err(|error| debug!(%error, "a repair waits for the check of a log")).ok()?
    }
}
