//! Replicas ask each other for their holes, and check their logs for each other.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, Shared, join_all};
use ketcd_base::types::throttle::SharedThrottle;
use ketcd_base::types::{BrokerId, Offset};
use ketcd_client::reports::{HOLES, HolesQuestion, ReplicaHoles};
use ketcd_log::Log;
use ketcd_metadata::image::ClusterImage;
use ketcd_replication::holes::end_of_missing_files;
use ketcd_replication::{Partition, election, members};
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::context::BrokerContext;
use crate::context::partitions::PartitionId;
use crate::peers::ReadReport;
use crate::replicas::Replicas;

/// A small log is checked within this time.
const SHORT_CHECK: Duration = Duration::from_millis(100);
/// The broker drops the result of a check this long after the last request for it.
const KEPT_FOR: Duration = Duration::from_secs(30);
/// A replica leaves the ISR within this time after the leader has agreed.
const LEAVES_WITHIN: Duration = Duration::from_secs(5);
/// Each takes a connection, and a disk may have damaged thousands of logs.
const QUESTIONS_MAX: usize = 8;

pub(in crate::replicas) struct LogChecks {
    /// By the broker that has asked.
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

struct Check {
    offsets: Range<i64>,
    /// The partition's replicas when the check began. Another reassignment needs another check.
    replicas: Vec<BrokerId>,
    /// Whether all offsets were read.
    has_succeeded: Shared<BoxFuture<'static, bool>>,
    asked_at: Duration,
    is_agreed: bool,
    /// Stops the reading when this check is dropped, because no broker asks for its result any more.
    _reading: DropGuard,
}

impl Check {
    fn outcome(&self) -> Option<bool> {
        self.has_succeeded.clone().now_or_never()
    }

    /// Whether the `asker` is about to cut its log, or fetches the records again.
    fn is_in_repair(&self, image: &ClusterImage, id: PartitionId, asker: BrokerId, now: Duration) -> bool {
        let is_assigned = image.partition(id.0, id.1).is_some_and(|state| state.replicas.contains(&asker));
        let is_fetching = is_assigned && image.brokers.contains_key(&asker) && !image.is_in_sync(id, asker);
        self.is_agreed && (is_fetching || now < self.asked_at + LEAVES_WITHIN)
    }
}

pub(super) fn leader_of(cx: &BrokerContext, partition: &Partition) -> Option<BrokerId> {
    let image = cx.image();
    election::leader_now(&image, image.partition(partition.topic_id(), partition.name().partition)?)
}

/// The bytes per second that checks may read. A check precedes a copy of the same records, so both throttles of replication limit it.
fn check_rate(cx: &BrokerContext, image: &ClusterImage) -> f64 {
    let dynamic = cx.dynamic(image);
    cx.config.send_rate(&dynamic).min(cx.config.copy_rate(&dynamic))
}

/// What is known of an open log now.
pub(super) fn known_holes(log: &Log) -> ReplicaHoles {
    let holes = log.holes();
    let first = end_of_missing_files(log.log_start_offset().get(), &holes);

    let holes = holes.into_iter().map(|hole| hole.offsets).collect();
    ReplicaHoles { with_files: first..log.log_end_offset().get(), holes, is_checked: false }
}

impl Replicas {
    /// The value of [`HOLES`]. Begins the check, and does not wait for it.
    pub fn report_holes(&self, question: &HolesQuestion) -> Option<ReplicaHoles> {
        let partition = self.held((question.topic_id, question.partition))?;
        let log = partition.log();

        // ORDER: the holes are read after the end of the check.
        let is_checked = !known_holes(log).has_hole_in(&question.offsets) && self.check_for(log, question);
        let holes = known_holes(log);
        // The check opens the log.
        log.is_open().then_some(ReplicaHoles { is_checked, ..holes })
    }

    /// Whether the offsets are checked. Of the replicas that are in sync, only one at a time learns that: the others must stay.
    fn check_for(&self, log: &Arc<Log>, question: &HolesQuestion) -> bool {
        let id = (question.topic_id, question.partition);
        let image = self.cx.image();
        let now = self.cx.clock.elapsed();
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
            (!abandoned.is_cancelled()).then(|| throttle.add(bytes as usize, Some(burst), clock.elapsed()))
        });
        Check {
            offsets,
            replicas,
            has_succeeded: async move { checked.await.is_ok() }.boxed().shared(),
            asked_at: self.cx.clock.elapsed(),
            is_agreed: false,
            _reading: reading,
        }
    }

    /// Whether writes with acks=all would stop while `replica` copies its log, which may take hours.
    pub(super) fn is_needed_for_writes(
        &self,
        image: &ClusterImage,
        id: PartitionId,
        replica: BrokerId,
    ) -> bool {
        image.at(id.0, id.1).found().is_some_and(|(topic, state)| {
            let min_insync_replicas = self.cx.election_rules(image, topic).min_insync_replicas;
            members::is_needed_for_writes(image, state, replica, min_insync_replicas)
        })
    }

    pub(super) fn forget_old_checks(&self) {
        let image = self.cx.image();
        let now = self.cx.clock.elapsed();
        self.log_checks.checks.lock().retain(|id, checks| {
            checks.retain(|asker, check| {
                now < check.asked_at + KEPT_FOR || check.is_in_repair(&image, *id, *asker, now)
            });
            !checks.is_empty()
        });
    }

    /// The leader, if it is another broker and has shown that it can serve the records from the offset `from` on.
    pub(super) async fn leader_that_serves(&self, partition: &Partition, from: Offset) -> Option<BrokerId> {
        let leader = leader_of(&self.cx, partition).filter(|leader| *leader != self.cx.id())?;
        let offsets = from.get()..i64::MAX;
        for pause in [Duration::ZERO, SHORT_CHECK] {
            tokio::time::sleep(pause).await;
            let report = self.ask_for_holes(leader, partition, offsets.clone()).await;
            if report.is_some_and(|report| report.is_checked && !report.has_hole_in(&offsets)) {
                return Some(leader);
            }
        }
        None
    }

    /// Asks the other assigned replicas, and lets them check `offsets`.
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
        let name = HOLES.name_for(serde_json::json!(question));

        let _turn = self.log_checks.questions.acquire().await;
        match self.peers.ask_broker(broker, &ReadReport { broker, name: &name }).await.ok()? {
            Some(json) => HOLES.decode(&json).ok()?,
            // An earlier version never tells, and counts as intact.
            None => Some(ReplicaHoles { with_files: 0..i64::MAX, holes: Vec::new(), is_checked: true }),
        }
    }
}
