//! Starts and stops a whole broker in this process.
//!
//! [`Node::start`] builds a broker from the other crates, in this order:
//!
//! 1. It loads the certificates, binds the listeners, and opens the admin port.
//! 2. It opens the log directories, and starts the embedded etcd if the configuration asks for it. Before the
//!    first start on adopted directories, it checks that etcd has the metadata of the same adoption.
//! 3. It registers the broker in etcd, and waits until the broker has applied its first *image*, which is a
//!    snapshot of the cluster's metadata.
//! 4. It starts the background tasks, and begins to serve clients.
//!
//! [`Node::stop`] first hands the leaderships over, and then closes the connections, the tasks and the logs.
//! It revokes the lease in etcd only after that, because no other broker may take over before the logs are
//! closed.
//!
//! [`options`] translates the configuration into the options of the other crates. [`health`] and [`metrics`]
//! provide what the admin port reports. Most other modules are tasks that follow something outside the broker
//! while it runs: [`certificates`], [`token_keys`], [`passwords`], [`addresses`] and [`resources`]. The head
//! of the crate `ketcd_broker` lists all tasks. The commands use [`start_error`] to explain why a broker does
//! not start, and [`stopped`] to reach the files of a broker that does not run.
//!
//! Begin reading at [`Node::start`].
//!
//! # Threads
//!
//! A broker has the following threads. The paths are below `src/`.
//!
//! | thread | how many | what runs on it | started in |
//! |---|---|---|---|
//! | main | 1 | the admin port, background tasks | `cli/run/` |
//! | `ketcd-accept` | 1 | accepting connections | `server/acceptor.rs` |
//! | `ketcd-data-N` | `data.threads` | connections and their handlers | `server/runtimes.rs` |
//! | `ketcd-fetcher` | `num.replica.fetchers` | the fetches of followers | `broker/replica_fetcher/` |
//! | `ketcd-copy` | `num.replica.fetchers` | followers that are far behind | `broker/replica_fetcher/` |
//! | `ketcd-session` | 1 | the lease in etcd | `metadata/connect.rs` |
//! | `ketcd-metadata` | 1 | the watch of etcd | `metadata/connect.rs` |
//! | `storage`, `read`, `sync`, ... | on demand | waiting for disks | `log/background/io_threads.rs` |
//! | `housekeeping` | 1 per log directory | retention, checkpoints | `log/manager/housekeeping.rs` |
//! | `scrub` | 1 | the search for damage | `log/manager/housekeeping.rs` |
//! | `hang` | 1 | detecting a disk that hangs | `log/manager/housekeeping.rs` |
//! | `cleaner-N` | `log.cleaner.threads` | compaction | `log/cleaner/` |
//! | `log-move` | 1 | moves between log directories | `log/moves/` |
//! | `ketcd-tier` | half the cores | all calls to the bucket | `tier/storage.rs` |
//! | `ketcd-schemas` | up to 4 | schemas for the web UI | `schemas/workers.rs` |
//! | `ketcd-look-up` | 1 per pending name | DNS look-ups | `base/net/dns.rs` |
//! | `ketcd-stderr` | 1 | writing log lines | `base/telemetry/stderr.rs` |
//! | tokio's blocking threads | on demand | long computations | `base/types/task.rs` |
//!
//! **The main thread** runs the *control runtime*, which is the tokio runtime for the admin port and the
//! background tasks. The coordinators wait there for their writes to be committed, so all those writes end on
//! this one thread.
//!
//! **The data threads** each run a single-threaded *data runtime*, with one task for each connection. By
//! default there is one data thread per core, and a connection uses one thread at a time. The acceptor gives
//! each new connection to the data thread with the fewest connections, and makes no TLS handshake itself.
//! Connections that carry small batches share the first data thread while it has time for them
//! (`server/load.rs`). The head of [`ketcd_server`] lists the locks that the data threads share.
//!
//! **The fetcher threads** replicate. By default there are half as many as data threads, and at most 8. A
//! configured number is limited to 32. A partition uses one fetcher at a time. The same number of copy
//! threads serves the replicas that are far behind, over connections of their own.
//!
//! **The storage threads** form a pool for each kind of work that waits for a disk, and each log directory
//! has its own pools for the work on its logs. The pools for appends, reads and recovery have up to
//! `storage.threads` threads, which by default is half the data threads and at least 4. The pools that sync
//! have up to 32.
//!
//! **The tier threads** exist only with tiered storage, and there are no more of them than parallel uploads.
//! They run a task for each tiered partition that the broker leads, the downloads, and the tasks of
//! `broker/tiering/`.
//!
//! **The schema threads** exist only while they are used. Two of them parse schemas, and two decode and
//! encode records for the web UI.
//!
//! **tokio's blocking threads** render `/metrics`, for at most two scrapes at once. They also compute the
//! controller's plans for a rebalance, and load the state of a coordinator.
//!
//! **Log lines** wait in a bounded queue for `ketcd-stderr`. That thread does not exist if stderr is a file.
#![cfg(unix)]
#![deny(unsafe_code)]
#![cfg_attr(not(test), warn(unused_crate_dependencies))]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::cast_possible_truncation))]

mod addresses;
mod adoption;
mod bucket_check;
mod certificates;
mod health;
mod metrics;
pub mod options;
mod passwords;
mod resources;
pub mod security;
pub mod start_error;
pub mod stopped;
mod token_keys;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use ketcd_base::types::memory::MemoryPool;
use ketcd_base::types::{BrokerId, Clock, task};
use ketcd_base::{info, warn};
use ketcd_broker::admin::initial_topics;
use ketcd_broker::context::BrokerContext;
use ketcd_broker::election::drain;
use ketcd_broker::metadata::backup;
use ketcd_broker::{Broker, reconcile};
use ketcd_config::{Config, Dynamic, EtcdEndpoints, Mode};
use ketcd_embedded_etcd::EmbeddedEtcd;
use ketcd_handlers::BrokerService;
use ketcd_log::LogDirs;
use ketcd_metadata::image::BrokerImage;
use ketcd_metadata::{Metadata, WaitReason};
use ketcd_protocol::records::compression;
use ketcd_server::http::AdminServer;
use ketcd_server::{BoundListener, BoundServer, Server};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use self::health::Health;
use self::options::state_dir;
use self::security::Security;

/// Time limit for sending pending responses when the broker stops.
const STOP_GRACE: Duration = Duration::from_secs(5);
/// Time limit for handing over leaderships, and for other brokers to see that this one leaves, when the
/// broker stops.
const LEAVE_LIMIT: Duration = Duration::from_secs(5);
/// Time limit of the first reconcile.
const FIRST_RECONCILE: Duration = Duration::from_secs(60);
/// Time limit of the wait for a controller at the start.
const FIRST_CONTROLLER: Duration = Duration::from_secs(1);
/// `node.id` of a broker with embedded metadata, which is a cluster of one.
const LONE_NODE_ID: BrokerId = BrokerId(0);
/// Stray logs that the log line at the start lists by name; the count includes all.
const STRAYS_NAMED: usize = 10;

/// A running broker.
pub struct Node {
    broker: Arc<Broker>,
    server: Arc<Server>,
    admin: Option<AdminServer>,
    embedded: Option<EmbeddedEtcd>,
    tasks: TaskTracker,
    stop: CancellationToken,
}

impl Node {
    /// Starts a broker with `config`, whose admin port also serves the routes of `web_ui`. Must be called on
    /// the control runtime.
    ///
    /// As an `async fn`, this and all tasks that it starts would be compiled in the crate of the commands,
    /// which is not optimised.
    pub fn start(config: Config, web_ui: axum::Router) -> BoxFuture<'static, anyhow::Result<Self>> {
        Box::pin(async move {
            let config = Arc::new(config);
            let keys = config.broker();
            let clock = Clock::of_broker();
            if config.mode() == Mode::Dev {
                clock.trust_own_clock();
            }
            let security = Arc::new(Security::load(keys).await?);
            let bound = BoundServer::bind(options::server(&config, &security, &clock))?;
            let waits_for = WaitReason::default();
            let health = Health::new(waits_for.clone());
            let admin = match keys.admin_listen {
                Some(address) => {
                    Some(AdminServer::start(address, health.clone(), web_ui, security.admin(keys)?)?)
                }
                None => None,
            };
            adoption::check_etcd(&config, &clock, &waits_for).await?;
            let node_id = node_id(&config, &clock, &waits_for).await?;
            let log_dirs = open_log_dirs(&config, node_id, &clock).await?;
            let unused = LogDirsGuard(Some(Arc::clone(&log_dirs)));
            let (embedded, etcd) = options::start_etcd(&config, &clock).await?;
            // Other brokers may assign replicas to this one as soon as it is registered.
            log_dirs.cordon(&config.cordoned_log_dirs(&Dynamic::default()));
            let registration = BrokerImage {
                cordoned_directories: log_dirs.cordoned(),
                directories: log_dirs.directories().iter().filter_map(|directory| directory.id).collect(),
                incarnation: log_dirs.incarnation_id(),
                recovers_logs: log_dirs.has_logs_to_recover(),
                ..options::registration(keys, bound.listeners())
            };
            let mut options = options::metadata(keys, etcd, registration);
            options.node_id = Some(node_id);
            options.data_may_be_lost = log_dirs.data_may_be_lost();
            options.clock = clock.clone();
            options.start_waits_for = waits_for;
            options.topic_defaults = options::topic_defaults(&config);
            options.known_cluster_id = log_dirs.cluster_id();
            options.new_cluster_id.clone_from(&keys.cluster_id);
            options.intact_incarnations = log_dirs.intact_incarnations();
            let metadata = Metadata::connect(options).await?;
            // The registration has published the address.
            bound.listen()?;
            unused.disarm();
            log_dirs.set_cluster_id(&metadata.image().cluster_id)?;
            let cx = BrokerContext::new(Arc::clone(&config), metadata.clone(), Arc::clone(&log_dirs), clock);
            let broker = Broker::new(cx, Arc::clone(&security.to_brokers));
            // ORDER: with the run markers of this registration, the next start would no longer know that data
            // may be lost.
            broker.replicas.load_losses().await;
            log_dirs.registered()?;
            log_dirs.when_failed(move || metadata.note_data_lost());
            let tasks = TaskTracker::new();
            let stop = CancellationToken::new();
            task::spawn_tracked(&tasks, reconcile::run(Arc::clone(&broker), stop.clone()));
            broker.cx.wait_until_applied(broker.image().revision, FIRST_RECONCILE).await?;
            // The tasks start only now, because most begin by scanning all topics, which clients need not
            // wait for.
            start_tasks(&broker, &tasks, &stop);
            broker.cx.wait_until_cordons_are_registered().await;
            broker.auth.set_initial_users().await?;
            if !initial_topics::create(&broker.admin).await {
                task::spawn_tracked(
                    &tasks,
                    initial_topics::keep_trying(Arc::clone(&broker.admin), stop.clone()),
                );
            }
            follow_secrets(&broker, &security, &tasks, &stop);
            warn_of_strays(&broker);
            wait_for_controller(&broker.cx).await;
            let bound = bound.with_connection_limits(broker.auth.connection_limits.subscribe());
            let server = Arc::new(bound.serve(Arc::new(BrokerService::new(Arc::clone(&broker))))?);
            health.serves(&broker, &server);
            task::spawn_tracked(
                &tasks,
                watch_for_hangs(Arc::clone(&broker), Arc::clone(&server), stop.clone()),
            );
            let listeners = server.listeners().to_vec();
            task::spawn_tracked(
                &tasks,
                addresses::follow_files(Arc::clone(&broker.cx), listeners, stop.clone()),
            );
            task::spawn_tracked(&tasks, addresses::check(Arc::clone(&broker.cx), stop.clone()));
            info!(node = %broker.id(), cluster = %broker.image().cluster_id, "broker serves");
            Ok(Self { broker, server, admin, embedded, tasks, stop })
        })
    }

    pub const fn broker(&self) -> &Arc<Broker> {
        &self.broker
    }

    /// The addresses of the listeners.
    pub fn listeners(&self) -> &[BoundListener] {
        self.server.listeners()
    }

    /// The address of the admin port, if it is open.
    pub fn admin_address(&self) -> Option<SocketAddr> {
        self.admin.as_ref().map(AdminServer::address)
    }

    /// The address of the embedded etcd, if it runs.
    pub fn etcd_endpoint(&self) -> Option<String> {
        self.embedded.as_ref().map(EmbeddedEtcd::endpoint)
    }

    /// Stops in order. The lease is revoked last: no other broker may take over before the logs are closed.
    pub fn stop(self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            // Leaderships are handed over first, while clients still get responses that name the new leader
            // (rule U5).
            drain::leave(&self.broker.elections, LEAVE_LIMIT).await;
            self.broker.cx.metadata.end_with_registration();
            // Parked fetches and joins end immediately, appends in flight get their responses, then the
            // sockets close.
            self.broker.stop_waiting();
            let stopped = self.server.shutdown(STOP_GRACE).await;
            if stopped.cut_off > 0 {
                warn!(
                    connections = stopped.cut_off,
                    "connections were closed before their responses were sent"
                );
            }
            self.broker.step_down();
            self.stop.cancel();
            self.tasks.close();
            self.tasks.wait().await;
            let epoch = self.broker.cx.metadata.session().broker_epoch;
            self.broker.cx.log_dirs.close(Some(epoch)).await;
            self.broker.cx.metadata.close().await;
            if let Some(admin) = self.admin {
                admin.stop(STOP_GRACE).await;
            }
            if let Some(embedded) = self.embedded {
                embedded.shutdown().await;
            }
        })
    }
}

/// The configured `node.id`, else the one stored in the data directories, else a new one from etcd.
async fn node_id(config: &Arc<Config>, clock: &Clock, waits_for: &WaitReason) -> anyhow::Result<BrokerId> {
    let keys = config.broker();
    let known = match keys.node_id {
        Some(id) => Some(id),
        None => LogDirs::node_id_on_disk(&keys.log_dirs)?,
    };
    let endpoints = match (known, &keys.etcd.endpoints) {
        (Some(id), _) => return Ok(id),
        (None, EtcdEndpoints::Embedded { .. }) => return Ok(LONE_NODE_ID),
        (None, EtcdEndpoints::Servers(endpoints)) => endpoints,
    };
    let etcd = options::etcd_servers(config, endpoints);
    let mut options = options::metadata(keys, etcd, options::registration(keys, &[]));
    options.clock = clock.clone();
    options.start_waits_for = waits_for.clone();
    let id = Metadata::choose_node_id(options).await?;
    info!(node = %id, directory = %state_dir(keys).display(), "took a node.id, kept in meta.properties");
    Ok(id)
}

/// Waits for disks on another thread: the admin port responds in the meantime.
async fn open_log_dirs(
    config: &Arc<Config>,
    node_id: BrokerId,
    clock: &Clock,
) -> anyhow::Result<Arc<LogDirs>> {
    let config = Arc::clone(config);
    let clock = clock.clone();
    task::spawn_blocking(move || {
        let keys = config.broker();
        compression::set_memory(MemoryPool::Decompression.of(keys.memory_limit_bytes));
        if !keys.accept_moved
            && let Some(pod) = &keys.pod
        {
            LogDirs::check_pod(&keys.log_dirs, pod)?;
        }
        let log_dirs = LogDirs::open(options::log_dirs(&config, node_id, &clock))?;
        if let Some(pod) = &keys.pod {
            log_dirs.set_pod(pod)?;
        }
        Ok(Arc::new(log_dirs))
    })
    .await?
}

/// A guard for the log directories of a broker that has not registered yet.
struct LogDirsGuard(Option<Arc<LogDirs>>);

impl LogDirsGuard {
    /// Disarms the guard, because the broker has registered.
    fn disarm(mut self) {
        self.0 = None;
    }
}

impl Drop for LogDirsGuard {
    fn drop(&mut self) {
        if let Some(log_dirs) = &self.0 {
            log_dirs.close_unused();
        }
    }
}

/// Starts the tasks that read certificates, the keys for tokens, and passwords again.
fn follow_secrets(broker: &Broker, security: &Arc<Security>, tasks: &TaskTracker, stop: &CancellationToken) {
    let cx = || Arc::clone(&broker.cx);
    let to_brokers = Arc::clone(&security.to_brokers);
    task::spawn_tracked(tasks, certificates::follow(Arc::clone(security), cx(), stop.clone()));
    task::spawn_tracked(tasks, security.tokens.clone().follow(cx(), stop.clone()));
    task::spawn_tracked(tasks, passwords::follow(cx(), Arc::clone(&broker.auth), to_brokers, stop.clone()));
}

/// Starts what runs until the broker stops.
fn start_tasks(broker: &Arc<Broker>, tasks: &TaskTracker, stop: &CancellationToken) {
    broker.start_tasks(tasks, stop);
    task::spawn_tracked(tasks, write_run_markers(Arc::clone(&broker.cx), stop.clone()));
    if let Some(folder) = broker.broker_config().resources_path.clone() {
        task::spawn_tracked(tasks, resources::follow(Arc::clone(broker), folder, stop.clone()));
    }
    let directory = state_dir(broker.broker_config());
    task::spawn_tracked(tasks, backup::run(Arc::clone(&broker.cx), directory, stop.clone()));
}

/// If its first responses name no controller, the admin client of librdkafka does not ask again before its
/// timeout.
async fn wait_for_controller(cx: &BrokerContext) {
    let mut images = cx.metadata.images();
    let elected =
        async { images.wait_for(|image| image.controller.is_some()).await.map(|image| image.revision) };
    if let Ok(Ok(revision)) = tokio::time::timeout(FIRST_CONTROLLER, elected).await {
        let _ = cx.wait_until_applied(revision, FIRST_CONTROLLER).await;
    }
}

/// Keeps the other log directories working when threads that they also depend on are blocked on a disk that
/// hangs.
async fn watch_for_hangs(broker: Arc<Broker>, server: Arc<Server>, stop: CancellationToken) {
    while stop.run_until_cancelled(broker.cx.log_dirs.hang_began()).await.is_some() {
        broker.replicas.fetchers.restart();
        server.leave_blocked_threads().await;
        // No producer may have to wait for a task on a blocked thread.
        broker.cx.partitions.all().iter().for_each(|partition| partition.cancel_waiting_appends());
    }
}

/// Writes the marker that shows the data to be intact after each new registration, because each has a new
/// broker epoch.
async fn write_run_markers(cx: Arc<BrokerContext>, stop: CancellationToken) {
    let mut registrations = cx.metadata.registrations();
    registrations.mark_unchanged();
    while let Some(Ok(())) = stop.run_until_cancelled(registrations.changed()).await {
        let log_dirs = Arc::clone(&cx.log_dirs);
        let written = task::spawn_blocking(move || log_dirs.registered()).await;
        if let Ok(Err(cause)) = written {
            warn!(
                %cause,
                "the run marker of this registration could not be written: the next start counts as unclean"
            );
        }
    }
}

/// Logs a warning about logs whose topics are not in etcd, or that were set aside. The broker keeps
/// them, and an operator can adopt or delete them.
fn warn_of_strays(broker: &Broker) {
    let strays = broker.strays.strays();
    if strays.is_empty() {
        return;
    }
    let bytes: u64 = strays.iter().map(|stray| stray.size_bytes).sum();
    let first: Vec<_> =
        strays.iter().take(STRAYS_NAMED).map(|stray| stray.directory.display().to_string()).collect();
    warn!(
        logs = strays.len(),
        bytes,
        first = first.join(", "),
        "some logs belong to no partition in etcd: they are kept as strays and not served"
    );
}
