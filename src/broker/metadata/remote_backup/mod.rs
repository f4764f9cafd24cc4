//! Keeps the backups in the bucket ([`ketcd_tier::backup`]). The controller writes the [metadata](etcd_keys),
//! each coordinator its [`offsets`], and the leaders of some small topics their [`logs`]. Only changes cause
//! calls to the store, and a renewal twice a day.

mod etcd_keys;
mod logs;
mod offsets;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use ketcd_base::types::{LeaderEpoch, Moment, Offset};
use ketcd_client::reports::{Message, ProblemKind};
use ketcd_coordinator::group::GroupCoordinator;
use ketcd_coordinator::share::ShareCoordinator;
use ketcd_metadata::image::ClusterImage;
use ketcd_metadata::keys::{Position, UNFINISHED};
use ketcd_tier::backup::{self, Origin, Version};
use ketcd_tier::{RemoteStorage, TierFailure, TierResult};
use tokio_util::sync::CancellationToken;

use crate::context::BrokerContext;
use crate::context::health::LASTING;

/// Pause between two looks for changes, and after a failure.
const PACE: Duration = Duration::from_secs(1);
/// The pause after a backup, for each of its kilobytes: large ones upload at most 100 KB a second.
const PAUSE_PER_KB: Duration = Duration::from_millis(10);
/// All backups are written again after this many backup intervals, so that a rule that expires objects leaves
/// the newest ones.
const RENEWAL_INTERVALS: u32 = 720;
/// Such a rule counts in days.
const RENEWAL_MAX: Duration = Duration::from_hours(12);

/// Runs until `stop`.
pub async fn run(
    cx: Arc<BrokerContext>,
    groups: Arc<GroupCoordinator>,
    share_states: Arc<ShareCoordinator>,
    storage: Arc<RemoteStorage>,
    stop: CancellationToken,
) {
    let written = Written { since: cx.clock.moment(), ..Written::default() };
    let writer =
        Writer { cx, groups, share_states, storage, written, unpruned: BTreeMap::new(), attempts: 0 };
    stop.run_until_cancelled(writer.run()).await;
}

/// A job that fails does not keep the others from running.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Job {
    Metadata,
    Logs,
    Offsets,
    Pruning,
}

#[derive(Default)]
struct JobState {
    due: Moment,
    failure: Option<TierFailure>,
}

struct Writer {
    cx: Arc<BrokerContext>,
    groups: Arc<GroupCoordinator>,
    share_states: Arc<ShareCoordinator>,
    storage: Arc<RemoteStorage>,
    written: Written,
    /// The folders whose oldest backups are not deleted yet, each with the last one that was written.
    unpruned: BTreeMap<String, String>,
    attempts: i64,
}

/// What this process has written since the last renewal.
#[derive(Default)]
struct Written {
    since: Moment,
    /// The metadata after the last note of a backup in etcd.
    noted: Position,
    /// The noted position, until its backup is written.
    unwritten: Option<Position>,
    /// By the folder of a partition.
    partitions: BTreeMap<String, PartitionState>,
    /// For the folder of a log, the end of the backup that the leader of this epoch has found there.
    found_ends: BTreeMap<String, (LeaderEpoch, Offset)>,
    /// For the folder of a log, when the pause after its last backup ends.
    logs_due: BTreeMap<String, Moment>,
}

/// A partition needs a new backup when this changes.
#[derive(Clone, Copy, PartialEq, Eq)]
struct PartitionState {
    restore_generation: u32,
    origin: Origin,
    /// A hash of the groups' offsets, or the sum of the log's start and end.
    contents: u64,
}

impl Writer {
    async fn run(mut self) {
        let interval = self.cx.broker_config().store.backup_interval;
        let mut jobs = BTreeMap::<Job, JobState>::new();
        loop {
            self.renew_if_due(interval);
            for job in [Job::Metadata, Job::Logs, Job::Offsets, Job::Pruning] {
                self.run_if_due(job, jobs.entry(job).or_default(), interval).await;
                self.report(&jobs);
            }
            tokio::time::sleep(PACE.min(interval)).await;
        }
    }

    fn renew_if_due(&mut self, interval: Duration) {
        let now = self.cx.clock.moment();
        let is_old = now >= self.written.since + interval.saturating_mul(RENEWAL_INTERVALS).min(RENEWAL_MAX);
        if self.storage.store.was_wrong.swap(false, Ordering::Relaxed) || is_old {
            self.written = Written { since: now, ..Written::default() };
        }
    }

    async fn run_if_due(&mut self, job: Job, state: &mut JobState, interval: Duration) {
        let image = self.cx.image();
        let began = self.cx.clock.moment();
        if began < state.due || image.store_id().is_none() || image.restored_revision == UNFINISHED {
            return;
        }

        let outcome = match job {
            Job::Metadata => self.back_up_metadata(&image).await.map(pause_after),
            Job::Logs => self.back_up_logs(&image).await.map(|()| Duration::ZERO),
            Job::Offsets => self.back_up_offsets(&image).await.map(|()| interval),
            Job::Pruning => self.prune().await.map(|()| Duration::ZERO),
        };
        let pause = match outcome {
            Ok(pause) => pause,
            // Nothing is lost while old backups stay.
            Err(_) if job == Job::Pruning => LASTING / 2,
            Err(_) => PACE,
        };
        state.due = self.cx.clock.moment() + pause;
        TierFailure::note(&mut state.failure, outcome.err(), began);
    }

    fn report(&self, jobs: &BTreeMap<Job, JobState>) {
        let now = self.cx.clock.moment();
        let problem = jobs.iter().find_map(|(job, state)| {
            let error = &state.failure.as_ref().filter(|failure| now >= failure.since + LASTING)?.error;
            let consequence = match job {
                Job::Metadata => "the backup in the bucket lacks the last changes of the metadata",
                Job::Logs => {
                    "the backup in the bucket lacks the last records of remote.storage.backup.topics"
                }
                Job::Offsets => "the backup in the bucket lacks the last offsets of groups",
                Job::Pruning => "old backups stay in the bucket",
            };
            let message =
                Message { fact: &format!("the backup fails: {error}"), consequence, repair: error.repair() };
            Some(message.of(ProblemKind::RemoteBackupFailing, 1))
        });
        self.cx.health.set(ProblemKind::RemoteBackupFailing, problem);
    }

    /// The state of a partition that this broker leads in `epoch`, unless its `folder` has a backup of that.
    fn changed_state(
        &self,
        image: &ClusterImage,
        folder: &str,
        epoch: LeaderEpoch,
        contents: u64,
    ) -> Option<PartitionState> {
        let origin = Origin::Leader { leader_epoch: epoch, broker_epoch: self.cx.replica_entry().epoch };
        let state = PartitionState { restore_generation: image.restore_generation, origin, contents };
        (self.written.partitions.get(folder) != Some(&state) && !image.is_store_read_only()).then_some(state)
    }

    async fn write_partition(&mut self, folder: String, state: PartitionState, file: Vec<u8>) -> TierResult {
        // A write that fails may still arrive.
        self.written.partitions.remove(&folder);
        self.write(&folder, state.restore_generation, state.origin, file).await?;
        self.written.partitions.insert(folder, state);
        Ok(())
    }

    async fn write(
        &mut self,
        folder: &str,
        restore_generation: u32,
        origin: Origin,
        file: Vec<u8>,
    ) -> TierResult {
        self.attempts += 1;
        let version = Version { restore_generation, origin, attempt: self.attempts };
        let name = backup::write(&self.storage.store, folder, version, file.into()).await?;
        self.unpruned.insert(folder.to_owned(), name);
        Ok(())
    }

    async fn prune(&mut self) -> TierResult {
        while let Some(first) = self.unpruned.first_entry() {
            backup::prune(&self.storage.store, first.key(), first.get()).await?;
            first.remove();
        }
        Ok(())
    }
}

fn pause_after(written_bytes: usize) -> Duration {
    PAUSE_PER_KB * u32::try_from(written_bytes / 1_000).unwrap_or(u32::MAX)
}
