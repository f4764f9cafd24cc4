//! Lets replicas ask each other for their holes, which are the damaged or missing ranges of their logs, and
//! check their logs for each other (rule S9).
//!
//! A follower may cut off its damaged records only if the leader can serve all that is cut. For example, a
//! follower with a hole at offset 40 asks the leader about the offsets from 40 on. The leader begins to read
//! them in the background, and responds that they are not checked yet. The follower keeps asking. When the
//! leader has read them all without finding a hole, it *agrees* to the cut if [`Agreements`] allows that.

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
use ketcd_replication::Partition;
use ketcd_replication::holes::end_of_missing_files;
use ketcd_replication::lifecycle::agreeing::Agreements;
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
/// The largest number of concurrent questions to other brokers. Each question takes a connection, and a bad
/// disk may have damaged thousands of logs.
const QUESTIONS_MAX: usize = 8;

/// The checks that this broker runs on its logs for other brokers, and the limit on its own questions.
pub(in crate::replicas) struct LogChecks {
    /// The running and finished checks, by partition.
    checks: Mutex<BTreeMap<PartitionId, PartitionChecks>>,
    questions: Semaphore,
    /// Limits the bytes that all checks read together.
    throttle: Arc<SharedThrottle>,
}

impl Default for LogChecks {
    fn default() -> Self {
        Self { checks: Mutex::default(), questions: Semaphore::new(QUESTIONS_MAX), throttle: Arc::default() }
    }
}

/// The checks of one log, and the cuts to which this broker has agreed after them.
#[derive(Default)]
struct PartitionChecks {
    by_asker: BTreeMap<BrokerId, Check>,
    agreements: Agreements,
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
    /// Stops the reading when this check is dropped, because no broker asks for its result any more.
    _reading: DropGuard,
}

impl Check {
    fn outcome(&self) -> Option<bool> {
        self.has_succeeded.clone().now_or_never()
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
    fn check_for(&self, log: &Arc<Log>, question: &HolesQuestion) -> bool {
        let id = (question.topic_id, question.partition);
        let image = self.cx.image();
        let now = self.cx.clock.moment();
        self.log_checks.throttle.set_rate(check_rate(&self.cx, &image));

        let mut all = self.log_checks.checks.lock();
        let PartitionChecks { by_asker, agreements } = all.entry(id).or_default();

        let replicas = image.partition(id.0, id.1).map(|state| state.replicas.to_vec()).unwrap_or_default();
        let earlier = by_asker.remove(&question.asker);
        let usable = earlier.filter(|check| {
            check.offsets == question.offsets
                && check.replicas == replicas
                && check.outcome().is_none_or(|has_succeeded| has_succeeded && log.is_open())
        });
        let check = usable.unwrap_or_else(|| self.begin_check(log, question.offsets.clone(), replicas));

        let is_checked = check.outcome() == Some(true);
        by_asker.insert(question.asker, Check { asked_at: now, ..check });

        let rules = image.topics.get(&id.0).map(|topic| self.cx.election_rules(&image, topic));
        let min_insync_replicas = rules.map_or(1, |rules| rules.min_insync_replicas);
        agreements.answer(image.at(id.0, id.1), question.asker, is_checked, min_insync_replicas, now)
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
            _reading: reading,
        }
    }

    /// Drops the checks for which no broker has asked for a while.
    pub(in crate::replicas) fn forget_old_checks(&self) {
        let image = self.cx.image();
        let now = self.cx.clock.moment();
        self.log_checks.checks.lock().retain(|&(topic, index), PartitionChecks { by_asker, agreements }| {
            by_asker.retain(|asker, check| {
                let is_kept = now < check.asked_at + KEPT_FOR
                    || agreements.is_in_repair(image.at(topic, index), *asker, now);
                if !is_kept {
                    agreements.forget(*asker);
                }
                is_kept
            });
            !by_asker.is_empty()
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
