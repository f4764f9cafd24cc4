//! The coordinators of this broker: their logs, the partitions that this broker leads, and the search for the
//! coordinator of a key.

pub mod group_lag;
pub mod internal_topics;
mod lag_age;
mod lag_series;
pub mod resets;
mod restored_offsets;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ketcd_base::types::{LeaderEpoch, MaybeFuture, Offset};
use ketcd_config::BrokerConfig;
use ketcd_coordinator::group::shard::GroupShard;
use ketcd_coordinator::group::{GroupCoordinator, OFFSETS_TOPIC};
use ketcd_coordinator::restored;
use ketcd_coordinator::runtime::{AnyCoordinator, CoordinatorLog, OwnedPartition, RunTask, ShardLogError};
use ketcd_coordinator::share::ShareCoordinator;
use ketcd_coordinator::share::shard::ShareShard;
use ketcd_coordinator::transaction::TransactionCoordinator;
use ketcd_coordinator::transaction::shard::TransactionShard;
use ketcd_log::{AppendError, ReadOptions};
use ketcd_metadata::image::{BrokerImage, ClusterImage};
use ketcd_protocol::error::ErrorCode;
use ketcd_replication::{Partition, PartitionError, Role, deposed};
use parking_lot::Mutex;

use self::group_lag::ScrapedRanges;
use self::internal_topics::Creation;
use self::lag_series::SeriesChooser;
use self::restored_offsets::Pending;
use super::admin::Admin;
use super::context::BrokerContext;
use super::errors::ApiError;
use super::peers::Peers;

/// Connects the coordinators of groups, transactions and share groups to their logs.
pub struct Coordinators {
    cx: Arc<BrokerContext>,
    peers: Arc<Peers>,
    admin: Arc<Admin>,
    pub group: Arc<GroupCoordinator>,
    pub transaction: Arc<TransactionCoordinator>,
    pub share: Arc<ShareCoordinator>,
    /// The creations of internal topics, by name.
    creations: Mutex<BTreeMap<&'static str, Creation>>,
    scraped_ranges: ScrapedRanges,
    series_chooser: Mutex<SeriesChooser>,
}

impl Coordinators {
    /// Fails if another broker may have become the coordinator of `group` unnoticed, and may have accepted
    /// newer offsets (rule L12). Call it after reading the offsets. Commits need no such check, because they
    /// wait for the in-sync replicas.
    pub fn check_offsets_are_current(&self, group: &str) -> Result<(), ErrorCode> {
        if !self.cx.may_be_deposed() {
            return Ok(());
        }
        let image = self.cx.image();
        let at = image.topic(OFFSETS_TOPIC).map(|topic| image.at(topic.id, self.group.partition_of(group)));
        let lacks_etcd =
            |id| self.cx.links.recent_report_of(id, Duration::ZERO).is_some_and(|report| !report.has_etcd);

        let is_in_doubt = at.is_some_and(|at| deposed::may_be_replaced(at, self.cx.id(), lacks_etcd));
        if is_in_doubt { Err(ErrorCode::CoordinatorNotAvailable) } else { Ok(()) }
    }

    /// The two functions run the tasks of the group coordinator and of the transaction coordinator.
    pub fn new(
        cx: Arc<BrokerContext>,
        peers: Arc<Peers>,
        admin: Arc<Admin>,
        change_states: RunTask<GroupShard>,
        write_markers: RunTask<TransactionShard>,
    ) -> Arc<Self> {
        let BrokerConfig { groups, transactions, .. } = cx.broker_config();
        let image = || cx.image();
        let clock = || cx.clock.clone();
        let group = GroupCoordinator::new(groups.into(), groups.clone(), image(), clock(), change_states);
        let transaction = TransactionCoordinator::new(
            transactions.into(),
            transactions.clone(),
            image(),
            clock(),
            write_markers,
        );
        let no_tasks: RunTask<ShareShard> = Box::new(|task| match task {});
        let share = ShareCoordinator::new((&groups.share).into(), (), image(), clock(), no_tasks);

        Arc::new(Self {
            cx,
            peers,
            admin,
            group,
            transaction,
            share,
            creations: Mutex::default(),
            scraped_ranges: ScrapedRanges::default(),
            series_chooser: Mutex::default(),
        })
    }

    /// Every coordinator of this broker.
    pub fn all(&self) -> [Arc<dyn AnyCoordinator>; 3] {
        [self.group.clone(), self.transaction.clone(), self.share.clone()]
    }

    /// Gives the coordinators the partitions that this broker leads in `image`. Call it after the partitions
    /// took their roles.
    pub(super) fn lead_coordinators(&self, image: &Arc<ClusterImage>) {
        for coordinator in self.all() {
            let name = coordinator.options().topic.name;
            let count = image.topic(name).map_or(0, |topic| topic.partitions.len());
            let held = self.cx.partitions.topic(name);
            let led = held.iter().flat_map(|topic| topic.partitions()).filter_map(|partition| {
                let Role::Leader { epoch } = partition.role() else { return None };
                let index = partition.name().partition;
                let restored = restored::offsets_of(image, name, index);
                let pending =
                    restored.map(|offsets| Pending { offsets, epoch, now: self.cx.clock.latest_ms() });
                Some(OwnedPartition {
                    index,
                    topic: partition.topic_id(),
                    epoch,
                    log: Arc::new(LeaderLog { partition: Arc::clone(partition), pending }),
                })
            });
            coordinator.lead(i32::try_from(count).unwrap_or(i32::MAX), led.collect());
            coordinator.image_changed(image);
        }
    }

    /// Creates the topic of a coordinator if it does not exist, and waits for it.
    pub async fn ensure_coordinator_topic(
        self: &Arc<Self>,
        coordinator: &Arc<dyn AnyCoordinator>,
    ) -> Result<(), ApiError> {
        let topic = coordinator.options().topic.name;
        if self.cx.image().topic(topic).is_some() {
            return Ok(());
        }
        self.make_internal_topic(coordinator).await.map_err(|cause| no_topic(topic, &cause))
    }

    /// The broker with the coordinator of `key`. All errors are retriable.
    pub fn coordinator_now(
        &self,
        coordinator: &Arc<dyn AnyCoordinator>,
        key: &str,
    ) -> Result<Arc<BrokerImage>, ApiError> {
        let image = self.cx.image_for_clients();
        let name = coordinator.options().topic.name;
        let topic = image.topic(name).ok_or_else(|| no_topic(name, "it does not exist yet"))?;
        let index = coordinator.partition_of(key);
        let leader = topic.partition(index).and_then(|partition| partition.leader);
        let broker = leader.and_then(|leader| image.brokers.get(&leader.id).cloned());
        broker.ok_or_else(|| {
            ApiError::new(ErrorCode::CoordinatorNotAvailable, format!("{name}-{index} has no leader now"))
        })
    }
}

fn no_topic(name: &str, cause: &str) -> ApiError {
    ApiError::new(ErrorCode::CoordinatorNotAvailable, format!("{name} cannot be created: {cause}"))
}

/// A partition that this broker leads, as the coordinator's log.
struct LeaderLog {
    partition: Arc<Partition>,
    /// The log is ready when it has these offsets.
    pending: Option<Pending>,
}

impl CoordinatorLog for LeaderLog {
    fn ready(&self) -> MaybeFuture<Result<(), ShardLogError>> {
        if let Some(pending) = self.pending.clone() {
            let log = Self { partition: Arc::clone(&self.partition), pending: None };
            return MaybeFuture::Pending(Box::pin(pending.append_to(log)));
        }
        self.partition.ready().map(|ready| ready.map_err(unusable))
    }

    fn start_offset(&self) -> Offset {
        self.partition.log().log_start_offset()
    }

    fn end_offset(&self) -> Offset {
        self.partition.log().log_end_offset()
    }

    fn batch_bytes_max(&self) -> usize {
        usize::try_from(self.partition.log().config().segment_bytes).unwrap_or(usize::MAX)
    }

    fn accepts_records(&self) -> bool {
        self.partition.has_min_isr()
    }

    fn append(&self, batch: Bytes, epoch: LeaderEpoch) -> MaybeFuture<Result<Offset, ShardLogError>> {
        self.partition.append_as_coordinator(batch, epoch).map(move |appended| match appended {
            Ok(info) => Ok(info.last_offset.advance(1)),
            Err(error) => Err(refused(&error, epoch)),
        })
    }

    fn read(
        &self,
        from: Offset,
        end: Offset,
        max_bytes: usize,
    ) -> MaybeFuture<Result<Vec<Bytes>, ShardLogError>> {
        let options = ReadOptions { max_bytes, min_one_batch: true, end, cursor: None };
        let read = self.partition.log().read(from, options);
        read.map(|read| read.map(|read| read.chunks.into_vec()).map_err(unusable))
    }

    fn committed(&self, end: Offset, epoch: LeaderEpoch) -> MaybeFuture<Result<(), ShardLogError>> {
        self.partition
            .committed(end, epoch)
            .map(move |committed| committed.map_err(|error| refused(&error, epoch)))
    }
}

fn unusable(error: impl ToString) -> ShardLogError {
    ShardLogError::Unusable(error.to_string().into())
}

fn refused(error: &PartitionError, epoch: LeaderEpoch) -> ShardLogError {
    match error {
        PartitionError::NotLeader { .. }
        | PartitionError::RoleNotReady { .. }
        | PartitionError::NotFollowing { .. }
        | PartitionError::Follower(_)
        | PartitionError::FencedLeaderEpoch { .. }
        | PartitionError::UnknownLeaderEpoch { .. }
        | PartitionError::Append(AppendError::StaleLeaderEpoch { .. }) => ShardLogError::NotLeader(epoch),
        PartitionError::NotEnoughReplicas { .. }
        | PartitionError::NotEnoughReplicasAfterAppend { .. }
        | PartitionError::TimedOut { .. } => ShardLogError::NotEnoughReplicas,
        PartitionError::Append(error) => unusable(error),
        PartitionError::Read(error) => unusable(error),
        PartitionError::Remote(error) => unusable(error),
    }
}
