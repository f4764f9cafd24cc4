//! The broker: connects the modules of the lower layers, and runs the tasks that follow the cluster's metadata.
//!
//! | module | subject |
//! |---|---|
//! | [`reconcile`], [`partitions`] | opens logs and changes roles when the image changes |
//! | [`fetch`], [`replica_fetcher`] | the leader's and the follower's side of Fetch |
//! | [`election`] | takes leaderships and hands them over |
//! | [`replicas`] | ISR changes, failed disks, repairs, removal of replicas |
//! | [`controller`] | what only the controller runs |
//! | [`coordinators`], [`transactions`], [`share`] | connects the coordinators to their logs and to the leaders of partitions |
//! | [`admin`], [`auth`] | changes that clients request; who may do what, and how much |
//! | [`metadata`], `peers` | what is derived from images; requests to other brokers |
//! | [`reports`] | what operators read |
//!
//! Read first: [`Broker`], then [`reconcile`].

pub mod admin;
pub mod auth;
pub mod controller;
pub mod coordinators;
pub mod election;
pub mod errors;
pub mod fetch;
pub mod metadata;
pub mod partitions;
mod peers;
pub mod reconcile;
pub mod replica_fetcher;
pub mod replicas;
pub mod reports;
pub mod share;
#[cfg(test)]
mod tests;
pub mod transactions;

use std::net::IpAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::config::{BrokerConfig, Config, ConnectionLimits, Dynamic};
use crate::coordinator::group::GroupCoordinator;
use crate::coordinator::share::ShareCoordinator;
use crate::coordinator::transaction::TransactionCoordinator;
use crate::log::LogDirs;
use crate::metadata::image::{ClusterImage, ReplicaCounts, SelectedTopics};
use crate::metadata::{Metadata, MetadataError};
use crate::protocol::error::ErrorCode;
use crate::replication::{IsrCheckQueue, Partition, PartitionError};
use crate::security::Principal;
use crate::security::client::ClientSecurity;
use crate::telemetry::line_limit::LineLimit;
use crate::types::memory::MemoryPool;
use crate::types::throttle::SharedThrottle;
use crate::types::{BrokerId, Clock, TopicId, TopicPartition};

use errors::ApiError;
pub use partitions::{Partitions, Topic};

/// A client in [`Broker::denials`]: its principal, if it is authenticated, and its address.
pub type DeniedClient = (Option<Arc<Principal>>, IpAddr);

/// One running broker.
pub struct Broker {
    /// A reference to this broker, for work that moves to other threads.
    me: Weak<Self>,
    config: Arc<Config>,
    metadata: Metadata,
    log_dirs: Arc<LogDirs>,
    partitions: Partitions,
    sessions: fetch::session::FetchSessions,
    groups: Arc<GroupCoordinator>,
    transactions: Arc<TransactionCoordinator>,
    shares: Arc<ShareCoordinator>,
    share_sessions: share::sessions::ShareSessions,
    shared_topic_config: Mutex<Option<admin::configs::SharedTopicConfig>>,
    links: peers::pool::ConnectionPool,
    /// How this broker connects to others.
    security: Arc<ClientSecurity>,
    /// Partitions whose ISR must be checked.
    isr_checks: Arc<IsrCheckQueue>,
    fetchers: replica_fetcher::Fetchers,
    /// What this broker has sent of the partitions in `leader.replication.throttled.replicas`.
    leader_throttle: SharedThrottle,
    connection_limits: watch::Sender<ConnectionLimits>,
    creating: coordinators::internal_topics::TopicCreations,
    replica_counts: Mutex<ReplicaCounts>,
    /// See [`Broker::set_problem`].
    found_problems: Mutex<Vec<reports::problems::Problem>>,
    /// See [`Broker::set_warning`].
    found_warnings: Mutex<Vec<reports::warnings::Warning>>,
    restored_topics: Mutex<SelectedTopics>,
    /// The last restore after which [`reconcile`] has set aside the logs that are not assigned here.
    set_aside_after: Mutex<Option<(u32, i64)>>,
    sharing_racks: Mutex<controller::racks::Selection>,
    /// The limit of topics that Metadata requests create.
    pub auto_creations: admin::auto_create::AutoCreations,
    pub listings: metadata::response_cache::MetadataResponseCache,
    traffic: reports::status::Traffic,
    elections: election::Elections,
    remote_ranges: coordinators::group_lag::RemoteRanges,
    quotas: auth::quotas::Quotas,
    /// Limits log lines about requests that clients may not make.
    pub denials: LineLimit<DeniedClient>,
    /// Open logs that no partition of this broker uses: see [`replicas::removal`].
    unused_logs: Mutex<Vec<TopicPartition>>,
    /// Held while the stray logs of all brokers are searched.
    stray_search: tokio::sync::Mutex<()>,
    clock: Clock,
    /// Revision of the newest image that [`reconcile`] has applied.
    applied: watch::Sender<i64>,
    /// Cancelled when the broker stops, so that waiting fetches return the records that are available.
    fetches_end: CancellationToken,
}

impl Broker {
    /// Creates a broker. To be called on the control runtime. It serves no partition before [`reconcile::run`] has applied the first
    /// image.
    pub fn new(
        config: Arc<Config>,
        metadata: Metadata,
        log_dirs: Arc<LogDirs>,
        security: Arc<ClientSecurity>,
        clock: Clock,
    ) -> Arc<Self> {
        let group_config = &config.broker().groups;
        let start_groups = |broker: &Weak<Self>| {
            let broker = broker.clone();
            GroupCoordinator::new(
                group_config.into(),
                group_config.clone(),
                metadata.image(),
                clock.clone(),
                Box::new(move |(group, change)| {
                    Box::pin(share::state::change(broker.clone(), group, change))
                }),
            )
        };
        let shares = ShareCoordinator::new(
            (&group_config.share).into(),
            (),
            metadata.image(),
            clock.clone(),
            Box::new(|task| match task {}),
        );
        let transaction_config = &config.broker().transactions;
        let replication = config.broker().replication.clone();
        let fetchers =
            replica_fetcher::Fetchers::new(metadata.broker_id(), replication, Arc::clone(&security));
        fetchers.set_copy_rate(config.copy_rate(&Dynamic::default()));
        let connection_limits = watch::Sender::new(config.connection_limits(&Dynamic::default()));
        let leader_throttle = SharedThrottle::default();
        leader_throttle.set_rate(config.send_rate(&Dynamic::default()));
        let sessions = fetch::session::FetchSessions::new(
            config.broker().max_incremental_fetch_session_cache_slots,
            MemoryPool::FetchSessions.of(config.broker().memory_limit_bytes),
        );
        let start_transactions = |broker: &Weak<Self>| {
            let broker = broker.clone();
            TransactionCoordinator::new(
                transaction_config.into(),
                transaction_config.clone(),
                metadata.image(),
                clock.clone(),
                Box::new(move |task| Box::pin(transactions::markers::write_all(broker.clone(), task))),
            )
        };
        Arc::new_cyclic(|broker| Self {
            me: broker.clone(),
            groups: start_groups(broker),
            transactions: start_transactions(broker),
            shares,
            share_sessions: share::sessions::ShareSessions::new(
                group_config.share.sessions_max,
                MemoryPool::ShareSessions.of(config.broker().memory_limit_bytes),
            ),
            shared_topic_config: Mutex::default(),
            links: peers::pool::ConnectionPool::default(),
            security,
            config: Arc::clone(&config),
            metadata: metadata.clone(),
            log_dirs,
            partitions: Partitions::default(),
            sessions,
            isr_checks: Arc::default(),
            fetchers,
            leader_throttle,
            connection_limits,
            creating: coordinators::internal_topics::TopicCreations::default(),
            replica_counts: Mutex::default(),
            found_problems: Mutex::default(),
            found_warnings: Mutex::default(),
            restored_topics: Mutex::new(SelectedTopics::new(election::after_restore::is_restored)),
            set_aside_after: Mutex::default(),
            sharing_racks: Mutex::new(controller::racks::Selection::new(controller::racks::shares_rack)),
            auto_creations: admin::auto_create::AutoCreations::default(),
            listings: metadata::response_cache::MetadataResponseCache::default(),
            traffic: reports::status::Traffic::default(),
            elections: election::Elections::default(),
            remote_ranges: coordinators::group_lag::RemoteRanges::default(),
            quotas: auth::quotas::Quotas::default(),
            denials: LineLimit::default(),
            unused_logs: Mutex::default(),
            stray_search: tokio::sync::Mutex::default(),
            clock: clock.clone(),
            applied: watch::Sender::new(0),
            fetches_end: CancellationToken::new(),
        })
    }

    /// The static configuration.
    pub fn config(&self) -> &Arc<Config> {
        &self.config
    }

    /// The typed broker keys of the static configuration.
    pub fn broker_config(&self) -> &BrokerConfig {
        self.config.broker()
    }

    /// The metadata in etcd.
    pub const fn metadata(&self) -> &Metadata {
        &self.metadata
    }

    /// The newest image of the cluster.
    pub fn image(&self) -> Arc<ClusterImage> {
        self.metadata.image()
    }

    /// The log directories.
    pub const fn log_dirs(&self) -> &Arc<LogDirs> {
        &self.log_dirs
    }

    pub const fn partitions(&self) -> &Partitions {
        &self.partitions
    }

    pub const fn sessions(&self) -> &fetch::session::FetchSessions {
        &self.sessions
    }

    pub const fn groups(&self) -> &Arc<GroupCoordinator> {
        &self.groups
    }

    pub const fn transactions(&self) -> &Arc<TransactionCoordinator> {
        &self.transactions
    }

    pub const fn shares(&self) -> &Arc<ShareCoordinator> {
        &self.shares
    }

    /// The `NotLeader` error for a partition without a replica on this broker, with its current leader. `None` if the partition does not
    /// exist.
    pub fn not_leader_error_by_id(&self, topic: TopicId, index: i32) -> Option<PartitionError> {
        let image = self.image();
        let topic = image.topic_by_id(topic)?;
        let state = topic.partition(index)?;
        Some(PartitionError::NotLeader {
            partition: TopicPartition::new(topic.name.clone(), index),
            leader: state.leader.map(|leader| leader.id),
            epoch: state.leader_epoch,
        })
    }

    /// As [`Broker::not_leader_error_by_id`], by name.
    pub fn not_leader_error(&self, topic: &str, index: i32) -> Option<PartitionError> {
        let id = *self.image().topic_names.get(topic)?;
        self.not_leader_error_by_id(id, index)
    }

    pub const fn clock(&self) -> &Clock {
        &self.clock
    }

    /// The replica of a partition on this broker.
    ///
    /// Errors: NOT_LEADER_OR_FOLLOWER if only other brokers have replicas, UNKNOWN_TOPIC_OR_PARTITION if the partition does not exist.
    pub fn replica(&self, topic: &str, index: i32) -> Result<Arc<Partition>, ApiError> {
        let held = self.partitions.topic(topic).and_then(|topic| topic.partition(index).cloned());
        held.ok_or_else(|| match self.not_leader_error(topic, index) {
            Some(error) => error.into(),
            None => ApiError::new(ErrorCode::UnknownTopicOrPartition, "the partition does not exist"),
        })
    }

    /// This broker's id.
    pub fn id(&self) -> BrokerId {
        self.metadata.broker_id()
    }

    /// Waits until this broker has applied the image of `revision`: its partitions are open and have their roles.
    pub async fn wait_until_applied(&self, revision: i64, timeout: Duration) -> Result<(), MetadataError> {
        let mut applied = self.applied.subscribe();
        let reached = applied.wait_for(|at| *at >= revision);
        match tokio::time::timeout(timeout, reached).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) | Err(_) => Err(MetadataError::NotYetVisible { revision, waited: timeout }),
        }
    }

    /// Writes to the audit trail that `who` did `what`.
    pub(crate) fn audit(&self, who: &str, what: String, revision: i64) {
        self.metadata.audit(who, &what, revision);
    }

    /// Ends every wait: parked fetches return the data that is there, parked JoinGroup requests return NOT_COORDINATOR.
    pub fn stop_waiting(&self) {
        for coordinator in self.coordinators() {
            coordinator.stop();
        }
        self.fetches_end.cancel();
    }

    /// Steps down from every partition. No further append succeeds.
    pub fn step_down(&self) {
        self.fetchers.stop();
        for coordinator in self.coordinators() {
            coordinator.step_down();
        }
        self.partitions.all().iter().for_each(|partition| partition.close());
    }
}
