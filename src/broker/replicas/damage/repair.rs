//! Shows a replica's [`Condition`] to its [life](ketcd_replication::lifecycle), and runs the jobs of repairs
//! that the life asks for (rules S9, F9). This file decides nothing.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use futures_util::FutureExt as _;
use ketcd_base::types::Offset;
use ketcd_base::{debug, error, info};
use ketcd_config::TopicConfig;
use ketcd_log::{Missing, Unusable};
use ketcd_metadata::image::ClusterImage;
use ketcd_replication::election::ElectionRules;
use ketcd_replication::lifecycle::repair_steps::Cause;
use ketcd_replication::lifecycle::{Condition, Fault, Job, Outcome};
use ketcd_replication::{OfflineReason, Partition};

use crate::context::BrokerContext;
use crate::replicas::Replicas;
use crate::replicas::lives::{Work, WorkDone};

/// The rules for a topic that the newest image no longer has. Nothing is decided by them.
const NO_RULES: ElectionRules = ElectionRules { min_insync_replicas: 1, unclean: false };

/// Returns what this broker knows about a replica now. This reads no file.
pub(in crate::replicas) fn condition<'a>(
    cx: &BrokerContext,
    image: &'a ClusterImage,
    partition: &Partition,
    config: &'a TopicConfig,
) -> Condition<'a> {
    let (topic, index) = partition.id();
    Condition {
        at: image.at(topic, index),
        me: cx.replica_entry(),
        rules: image.topics.get(&topic).map_or(NO_RULES, |topic| cx.election_rules(image, topic)),
        reaches_etcd: cx.is_etcd_reachable(),
        leads: partition.check_leader(None).is_ok(),
        role_epoch: partition.role().epoch(),
        offline: partition.offline_state(),
        health: partition.log().health(),
        has_failed_operation: partition.log().has_failed(),
        fault: partition.fault(),
        has_holes: !partition.log().holes().is_empty(),
        config,
        is_tiered: partition.tier().is_some(),
    }
}

/// Returns the work that runs one job.
pub(in crate::replicas) fn run(replicas: Arc<Replicas>, partition: Arc<Partition>, job: Job) -> Work {
    Box::pin(async move {
        // Without an outcome, the replica would wait for this job forever.
        let outcome = match AssertUnwindSafe(replicas.run_job(&partition, job)).catch_unwind().await {
            Ok(outcome) => outcome.map_err(|cause| cause.to_string()),
            Err(_) => Err("its job has panicked".to_owned()),
        };
        WorkDone::Job(partition, outcome)
    })
}

/// Logs why a job has failed: as an error, unless an earlier job of the same repair has failed too.
pub(in crate::replicas) fn log_failure(partition: &Partition, cause: &str, has_failed_before: bool) {
    let name = partition.name();
    if has_failed_before {
        debug!(partition = %name, cause, "the log still cannot be repaired");
    } else {
        error!(partition = %name, cause, "the log cannot be repaired; the broker tries again each second");
    }
}

impl Replicas {
    async fn run_job(self: &Arc<Self>, partition: &Partition, job: Job) -> Result<Outcome, Unusable> {
        Ok(match job {
            Job::CheckStart { from, reads_previous } => check_start(partition, from, reads_previous).await,
            Job::AskLeader(agreement) => {
                let agrees = self.leader_serves(agreement.leader, partition, agreement.fault.from).await;
                if agrees { Outcome::Agreed(agreement) } else { Outcome::LookAgain }
            }
            Job::Cut(fault) => self.cut(partition, fault).await?,
            Job::StoreLoss { missing, asks_groups } => self.store_loss(partition, missing, asks_groups).await,
            Job::GiveUpEnd { skip_to } => give_up_end(partition, skip_to).await?,
            Job::Recheck { hole } => recheck(partition, hole).await,
            Job::CompareHoles => self.compare_holes(partition).await,
            Job::HandOver(change) => self.hand_over(partition, *change).await,
            Job::SkipMissingFiles { first } => self.skip_missing_files(partition, first).await,
        })
    }

    async fn cut(&self, partition: &Partition, Fault { cause, from }: Fault) -> Result<Outcome, Unusable> {
        partition.set_damaged_records_aside().await?;
        if cause.leaves_log_open() {
            partition.log().cut_from(from).await?;
        } else {
            partition.log().accept_damage(None).await?;
        }

        if matches!(cause, Cause::MissingEnd { .. }) {
            self.losses.forget_lost_end(partition.id());
        }
        log_cut(partition, cause);
        Ok(Outcome::Repaired)
    }

    async fn store_loss(
        self: &Arc<Self>,
        partition: &Partition,
        missing: Missing,
        asks_groups: bool,
    ) -> Outcome {
        self.losses.note_lost_end(partition.id(), missing);
        self.losses.store().await;
        if !asks_groups {
            return Outcome::LossStored { skip_to: None };
        }

        let committed = self.largest_committed(partition).await;
        if committed > missing.to {
            self.losses.note_lost_end(partition.id(), Missing { to: committed, ..missing });
            self.losses.store().await;
        }
        Outcome::LossStored { skip_to: Some(committed) }
    }
}

async fn check_start(partition: &Partition, from: Offset, reads_previous: bool) -> Outcome {
    let log = partition.log();
    let is_checked = log.retry_bad_files().await.is_ok()
        && (!reads_previous || log.check_offsets(from.get() - 1..from.get()).await.is_ok());
    if is_checked { Outcome::StartChecked { from } } else { Outcome::LookAgain }
}

async fn give_up_end(partition: &Partition, skip_to: Option<Offset>) -> Result<Outcome, Unusable> {
    if let Some(missing) = partition.log().accept_damage(skip_to).await? {
        partition.note_lost(missing);
    }
    Ok(Outcome::Repaired)
}

async fn recheck(partition: &Partition, hole: Option<Offset>) -> Outcome {
    let log = partition.log();
    if log.settled().await.is_err_and(|error| error.is_damage()) {
        return Outcome::StaysClosed;
    }
    if let Some(hole) = hole.filter(|_| log.holes().is_empty()) {
        // The log itself notes the hole that this finds.
        let _ = log.check_offsets(hole.get()..hole.get() + 1).await;
    }
    Outcome::LookAgain
}

fn log_cut(partition: &Partition, cause: Cause) {
    let name = partition.name();
    if cause == Cause::MissedRemovals {
        info!(
            partition = %name,
            "the log may have missed tombstones or transaction markers, and is copied from the leader again"
        );
    } else if !matches!(partition.offline_state(), Some((OfflineReason::Gone, _))) {
        info!(
            partition = %name, end = %partition.log().log_end_offset(),
            "the log is truncated before its damage; the rest is fetched from the leader"
        );
    }
}
