//! The state of a running broker, and the background tasks that keep it in line with the cluster's metadata.
//!
//! The crates below this one each solve one problem: [`ketcd_log`] stores records, [`ketcd_metadata`] talks
//! to etcd, [`ketcd_replication`] decides who leads and what is committed, and [`ketcd_coordinator`] runs
//! groups and transactions. This crate connects them to each other and to the other brokers. The crate
//! `ketcd_handlers` decodes requests and calls it.
//!
//! A [`Broker`] consists of parts. Each part has a type that owns its state, and that holds the other parts
//! that it uses. A part uses only the parts in the rows above its own, and `tests/tidy` checks that no two
//! folders import each other.
//!
//! | module | type | subject |
//! |---|---|---|
//! | [`context`] | [`BrokerContext`] | configuration, metadata, logs and partitions |
//! | [`requests`] | [`RequestMemory`] | the memory, concurrency and deadline of large requests |
//! | `peers` | `Peers` | requests to other brokers |
//! | [`links`], [`relay`] | | broken links between brokers, and ways around them |
//! | [`clients`] | [`Clients`] | who uses this broker, and how much |
//! | [`auth`] | [`Auth`] | permissions and quotas |
//! | [`fetch`], [`replica_fetcher`] | [`Fetches`], `Fetchers` | the leader's and the follower's side of Fetch |
//! | [`strays`] | [`StrayLogs`] | logs whose topic is not in etcd |
//! | [`tiering`] | [`Tiering`] | tiered partitions, and deleting what topics leave in the bucket |
//! | [`election`] | [`Elections`], [`AfterRestore`] | taking leaderships and handing them over |
//! | [`admin`] | [`Admin`] | changes that clients request |
//! | [`coordinators`] | [`Coordinators`] | the coordinators and their logs |
//! | [`transactions`], [`share`] | [`Transactions`], [`ShareGroups`] | work between coordinators and partition leaders |
//! | [`replicas`] | [`Replicas`] | ISR changes, failed disks, repairs, removal of replicas |
//! | [`controller`] | | the tasks that only the controller runs |
//! | [`metadata`] | | backups of the metadata, cached Metadata responses |
//! | [`reports`] | [`Reports`] | what operators read |
//!
//! [`errors`] gives each error of the lower crates its Kafka error code.
//!
//! Begin reading at [`Broker`]. Then read [`reconcile`], which opens logs and changes the roles of partitions
//! whenever there is a new *image*, which is an immutable snapshot of the cluster's metadata.
//!
//! # Tasks
//!
//! The first task is [`reconcile::run`]. When it has applied the first image, [`Broker::start_tasks`] and the
//! crate `ketcd_node` start the other tasks. They run on the *control runtime*, which is the tokio runtime of
//! the main thread. Only the tasks that call the bucket run on the threads of tiered storage.
//!
//! A task gets only the part that it uses, such as [`Elections`] or the [`BrokerContext`]. Three tasks use
//! several parts, and get the whole [`Broker`]: the task that applies images, the task that reacts to a disk
//! that hangs, and the task that applies resource files through the handlers.
//!
//! | tasks in | what they do |
//! |---|---|
//! | [`reconcile`] | open, repair and remove logs, and give partitions their roles |
//! | [`context`] | announce that the last log is recovered; compare clocks; confirm settings |
//! | [`election`] | elect leaders, also after a restore; detect dead brokers; drain |
//! | [`links`] | probe the links to other brokers; without etcd, ask them who leads |
//! | [`replicas`] | change the ISR; store the known damage; follow failed and full disks; expire strays |
//! | [`controller`] | carry out the controller's plan and rebalances, on the controller |
//! | [`coordinators`] | run the timers of the coordinators; add replicas to internal topics |
//! | [`share`] | load idle share partitions, and find lost state |
//! | [`metadata`] | back up the metadata; store the broker's last address |
//! | [`admin`] | create the initial topics; end the undo period of deleted topics |
//! | [`fetch`] | expire fetch sessions |
//! | [`reports`], [`clients`] | sample the traffic |
//! | [`admin::limits`] | measure the bytes of prefixes that have a limit |
//! | `ketcd_node` | follow certificates, OAuth keys, passwords, addresses and `resources.path` |
//! | `ketcd_node` | replace the threads that a disk blocks |
#![cfg(unix)]
#![deny(unsafe_code)]
#![cfg_attr(not(test), warn(unused_crate_dependencies))]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::cast_possible_truncation))]

pub mod admin;
pub mod auth;
pub mod clients;
pub mod context;
pub mod controller;
pub mod coordinators;
pub mod election;
pub mod errors;
pub mod fetch;
pub mod links;
pub mod metadata;
mod peers;
pub mod reconcile;
pub mod relay;
pub mod replica_fetcher;
pub mod replicas;
pub mod reports;
pub mod requests;
pub mod share;
pub mod strays;
#[cfg(test)]
mod tests;
pub mod tiering;
pub mod transactions;

pub use peers::is_broker_client_id;

use std::sync::{Arc, Weak};

use futures_util::future::BoxFuture;
use ketcd_base::types::{BrokerId, task};
use ketcd_config::BrokerConfig;
use ketcd_metadata::image::ClusterImage;
use ketcd_security::client::ClientSecurity;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use self::admin::{Admin, undelete};
use self::auth::Auth;
use self::clients::Clients;
use self::context::BrokerContext;
use self::controller::balance::{self, Balancer};
use self::coordinators::{Coordinators, internal_topics};
use self::election::after_restore::{self, AfterRestore};
use self::election::{Elections, drain, failure_detector};
use self::fetch::Fetches;
use self::metadata::response_cache::MetadataResponseCache;
use self::metadata::{last_address, remote_backup};
use self::peers::Peers;
use self::replicas::{Replicas, damage, failed_disks, isr};
use self::reports::{Reports, status};
use self::requests::memory::RequestMemory;
use self::share::ShareGroups;
use self::strays::StrayLogs;
use self::tiering::Tiering;
use self::transactions::Transactions;

/// The parts of one running broker.
pub struct Broker {
    pub cx: Arc<BrokerContext>,
    pub peers: Arc<Peers>,
    pub auth: Arc<Auth>,
    pub clients: Arc<Clients>,
    pub fetches: Arc<Fetches>,
    pub strays: Arc<StrayLogs>,
    pub tiering: Arc<Tiering>,
    pub elections: Arc<Elections>,
    pub restore: Arc<AfterRestore>,
    pub admin: Arc<Admin>,
    pub coordinators: Arc<Coordinators>,
    pub transactions: Arc<Transactions>,
    pub share_groups: Arc<ShareGroups>,
    pub replicas: Arc<Replicas>,
    pub reports: Arc<Reports>,
    pub metadata_responses: MetadataResponseCache,
    pub request_memory: RequestMemory,
}

impl Broker {
    /// Creates a broker. To be called on the control runtime. It serves no partition before
    /// [`reconcile::run`] has applied the first image.
    pub fn new(cx: Arc<BrokerContext>, security: Arc<ClientSecurity>) -> Arc<Self> {
        Arc::new_cyclic(|broker| {
            let peers = Peers::new(cx.clone(), security);
            let strays = StrayLogs::new(cx.clone(), peers.clone());
            let elections = Elections::new(cx.clone(), peers.clone());
            let restore = AfterRestore::new(cx.clone(), peers.clone());
            let tiering = Tiering::new(cx.clone());
            let admin =
                Admin::new(cx.clone(), peers.clone(), strays.clone(), restore.clone(), tiering.clone());
            let change_states = run_on(broker, |broker| &broker.share_groups, share::state::change);
            let write_markers =
                run_on(broker, |broker| &broker.transactions, transactions::markers::write_all);
            let coordinators =
                Coordinators::new(cx.clone(), peers.clone(), admin.clone(), change_states, write_markers);
            let share_groups =
                ShareGroups::new(cx.clone(), peers.clone(), admin.clone(), coordinators.clone());
            let replicas = Replicas::new(
                cx.clone(),
                peers.clone(),
                elections.clone(),
                coordinators.clone(),
                share_groups.clone(),
            );
            Self {
                auth: Arc::new(Auth::new(cx.clone())),
                clients: Clients::new(cx.clock.clone()),
                fetches: Fetches::new(cx.clone()),
                transactions: Transactions::new(cx.clone(), peers.clone(), coordinators.clone()),
                reports: Reports::new(
                    cx.clone(),
                    strays.clone(),
                    restore.clone(),
                    share_groups.clone(),
                    replicas.clone(),
                ),
                metadata_responses: MetadataResponseCache::default(),
                request_memory: RequestMemory::new(
                    cx.broker_config().queued_max_request_bytes,
                    cx.broker_config().memory_limit_bytes,
                ),
                cx,
                peers,
                strays,
                tiering,
                elections,
                restore,
                admin,
                coordinators,
                share_groups,
                replicas,
            }
        })
    }

    /// Starts what runs until `stop`, except [`reconcile::run`]. Each task gets the part that it uses.
    pub fn start_tasks(&self, tasks: &TaskTracker, stop: &CancellationToken) {
        for coordinator in self.coordinators.all() {
            task::spawn_tracked(tasks, coordinator.run_timers(stop.clone()));
        }
        task::spawn_tracked(tasks, election::run(self.elections.clone(), stop.clone()));
        task::spawn_tracked(tasks, election::by_logs::run(self.elections.clone(), stop.clone()));
        task::spawn_tracked(tasks, context::clocks::run(self.cx.clone(), stop.clone()));
        task::spawn_tracked(tasks, context::recovering_logs::run(self.cx.clone(), stop.clone()));
        task::spawn_tracked(tasks, context::settings_check::run(self.cx.clone(), stop.clone()));
        task::spawn_tracked(tasks, replicas::stray_expiry::run(self.cx.clone(), stop.clone()));
        task::spawn_tracked(tasks, drain::run(self.elections.clone(), stop.clone()));
        task::spawn_tracked(tasks, failure_detector::run(self.elections.clone(), stop.clone()));
        task::spawn_tracked(tasks, links::run(self.cx.clone(), self.peers.security.clone(), stop.clone()));
        let partition_events = self.replicas.partition_events.clone();
        task::spawn_tracked(
            tasks,
            links::deposed::run(self.cx.clone(), self.peers.clone(), partition_events, stop.clone()),
        );
        task::spawn_tracked(tasks, isr::run(self.replicas.clone(), stop.clone()));
        task::spawn_tracked(tasks, damage::run(self.replicas.clone(), stop.clone()));
        task::spawn_tracked(tasks, failed_disks::run(self.replicas.clone(), stop.clone()));
        task::spawn_tracked(tasks, status::run(self.reports.clone(), stop.clone()));
        task::spawn_tracked(tasks, clients::run(self.clients.clone(), self.cx.clone(), stop.clone()));
        task::spawn_tracked(tasks, admin::limits::measure_bytes(self.cx.clone(), stop.clone()));
        task::spawn_tracked(tasks, last_address::run(self.cx.clone(), stop.clone()));
        task::spawn_tracked(tasks, fetch::session::cache::run(self.fetches.clone(), stop.clone()));
        task::spawn_tracked(tasks, share::idle::run(self.share_groups.clone(), stop.clone()));
        task::spawn_tracked(tasks, share::lost::run(self.share_groups.clone(), stop.clone()));
        task::spawn_tracked(tasks, controller::run(self.peers.clone(), self.replicas.clone(), stop.clone()));
        task::spawn_tracked(tasks, after_restore::run(self.restore.clone(), stop.clone()));
        task::spawn_tracked(tasks, internal_topics::run(self.coordinators.clone(), stop.clone()));
        let balancer = Balancer {
            cx: self.cx.clone(),
            peers: self.peers.clone(),
            admin: self.admin.clone(),
            restore: self.restore.clone(),
        };
        task::spawn_tracked(tasks, balance::run(balancer, stop.clone()));
        task::spawn_tracked(tasks, undelete::run(self.admin.clone(), stop.clone()));
        task::spawn_tracked(tasks, replicas::full_followers::run(self.replicas.clone(), stop.clone()));
        if self.broker_config().store.url.is_some() {
            let storage = self.tiering.storage();
            let groups = self.coordinators.group.clone();
            let share_states = self.coordinators.share.clone();
            let backups =
                remote_backup::run(self.cx.clone(), groups, share_states, storage.clone(), stop.clone());
            task::spawn_on(&storage.runtime, tasks.track_future(backups));
        }
    }

    pub fn id(&self) -> BrokerId {
        self.cx.id()
    }

    pub fn image(&self) -> Arc<ClusterImage> {
        self.cx.image()
    }

    pub fn broker_config(&self) -> &BrokerConfig {
        self.cx.broker_config()
    }

    /// Ends every wait: parked fetches return the data that is there, parked JoinGroup requests return
    /// NOT_COORDINATOR.
    pub fn stop_waiting(&self) {
        for coordinator in self.coordinators.all() {
            coordinator.stop();
        }
        self.cx.stopping.cancel();
    }

    /// Steps down from every partition. No further append succeeds.
    pub fn step_down(&self) {
        self.replicas.fetchers.stop();
        for coordinator in self.coordinators.all() {
            coordinator.step_down();
        }
        self.cx.partitions.all().iter().for_each(|partition| partition.close());
    }
}

/// Runs the tasks of a coordinator on a part that is built after the coordinator, and holds it. So the
/// references are weak.
fn run_on<P: Send + Sync + 'static, T: Send + 'static, F: Future + Send + 'static>(
    broker: &Weak<Broker>,
    part: fn(&Broker) -> &Arc<P>,
    run: fn(Weak<P>, T) -> F,
) -> Box<dyn Fn(T) -> BoxFuture<'static, F::Output> + Send + Sync> {
    let broker = Weak::clone(broker);
    Box::new(move |task| {
        let broker = Weak::clone(&broker);
        Box::pin(async move {
            let part = broker.upgrade().map_or_else(Weak::new, |broker| Arc::downgrade(part(&broker)));
            run(part, task).await
        })
    })
}
