//! Starts the metadata module: registers the broker, and runs the two threads.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::BoxFuture;
use ketcd_base::types::{BrokerId, task};
use tokio::runtime::Handle;
use tokio::sync::{oneshot, watch};
use tokio_util::sync::CancellationToken;

use super::changes::audit;
use super::changes::producer_ids::ProducerIds;
use super::changes::shared_requests::SharedRequests;
use super::context::EtcdContext;
use super::error::MetadataError;
use super::etcd::certificates::{self, EtcdCertificates};
use super::etcd::client::Connector;
use super::etcd::maintenance::{self, EtcdDatabase};
use super::etcd::members::Members;
use super::handle::{Inner, Metadata, Task};
use super::options::MetadataOptions;
use super::session::register::Registrar;
use super::session::supervisor::Supervisor;
use super::session::{Session, probe};
use super::watch::ImageWatcher;

/// The minimum timeout for loading the first image. A longer start timeout applies to it too.
const FIRST_IMAGE_TIMEOUT: Duration = Duration::from_secs(30);

/// Time between two attempts to take an automatic node id.
const CHOOSE_RETRY: Duration = Duration::from_millis(250);

impl Metadata {
    /// Registers this broker and reads the cluster's metadata. Returns when the image shows the registration.
    pub fn connect(options: MetadataOptions) -> BoxFuture<'static, Result<Self, MetadataError>> {
        Box::pin(async move {
            let session =
                Session::new(options.clock.clone(), options.registration.clone(), options.data_may_be_lost);
            let session = Arc::new(session);
            let connector = Connector::new(options.connection.clone())?;
            let (requests, send_requests) = SharedRequests::new(connector.clone(), Arc::clone(&session));
            let context = EtcdContext {
                connector,
                keys: options.keys(),
                cell: Arc::default(),
                session,
                counters: Arc::default(),
                key_locks: Arc::default(),
                requests,
                clock: options.clock.clone(),
            };
            let maintenance_options = options.maintenance;
            let connection = options.connection.clone();
            let members = Members::of(&context.connector);
            // Without a limit for etcd there is none for the first image either.
            let image_timeout = options.start_timeout.max(FIRST_IMAGE_TIMEOUT);
            let registrar =
                Registrar::new(Arc::clone(&context.session), &context.connector, options.clone())?;
            let state_file = registrar.state_file.clone();
            let closing = CancellationToken::new();
            let feed_closing = CancellationToken::new();
            let feed = ImageWatcher::new(context.clone(), options, state_file.clone(), feed_closing.clone());
            let supervisor = Supervisor::new(Arc::clone(&context.session), registrar, closing.clone());

            let (started, registered) = oneshot::channel();
            let (_, session_thread) = run_thread("ketcd-session", closing, supervisor.run(started))?;
            let (ready, loaded) = oneshot::channel();
            let (runtime, metadata_thread) =
                run_thread("ketcd-metadata", feed_closing.clone(), feed.run(ready))?;

            let epoch = registered.await.map_err(|_| MetadataError::Closed)??;
            let visible = async {
                loaded.await.map_err(|_| MetadataError::Closed)?;
                context.cell.wait_for_confirmed(epoch.get(), image_timeout).await
            };
            let session = &context.session;
            if !matches!(tokio::time::timeout(image_timeout, visible).await, Ok(Ok(()))) {
                // The start failed: revoke the lease, so that the next start can use the node id immediately.
                session.graceful.store(true, Ordering::Release);
                session.check_reachable()?;
                let why = context.cell.last_error().unwrap_or_else(|| "the watch shows nothing".to_owned());
                let why = format!("the cluster's keys cannot be read: {why}");
                return Err(MetadataError::Unreachable { why, since: FIRST_IMAGE_TIMEOUT });
            }

            task::spawn_on(&runtime, send_requests);
            let audit = audit::writer::Queue::default();
            let audit_writer = Task { closing: CancellationToken::new(), ended: CancellationToken::new() };
            let written = audit_writer.ended.clone().drop_guard();
            let write =
                audit::writer::write_entries(context.clone(), audit.clone(), audit_writer.closing.clone());
            task::spawn_on(&runtime, async move {
                write.await;
                drop(written);
            });
            let (found, database) = watch::channel(EtcdDatabase::default());
            task::spawn_on(
                &runtime,
                maintenance::run(context.clone(), members, maintenance_options, found, feed_closing),
            );
            let (found, certificates) = watch::channel(EtcdCertificates::default());
            task::spawn_on(&runtime, certificates::run(connection, maintenance_options.interval, found));
            let probed = context.clone();
            task::spawn_on(&runtime, async move {
                probe::run(&probed.connector, &probed.keys, &probed.session).await
            });
            let metadata = Self(Arc::new(Inner {
                context,
                producer_ids: Arc::new(ProducerIds::new(state_file)),
                database,
                certificates,
                audit,
                runtime,
                audit_writer,
                session_thread,
                metadata_thread,
            }));
            // Fetches the first block.
            let _ = metadata.try_next_producer_id();
            Ok(metadata)
        })
    }

    /// Takes an automatic node id for a broker that has none, before it registers; the caller keeps it for
    /// all further starts.
    pub fn choose_node_id(options: MetadataOptions) -> BoxFuture<'static, Result<BrokerId, MetadataError>> {
        Box::pin(async move {
            let mut wait = options.start_wait();
            let session = Session::new(options.clock.clone(), options.registration.clone(), true);
            let connector = Connector::new(options.connection.clone())?;
            let mut registrar = Registrar::new(Arc::new(session), &connector, options)?;
            loop {
                match registrar.choose_node_id().await {
                    Err(error) => {
                        wait.failed(error)?;
                        tokio::time::sleep(CHOOSE_RETRY).await;
                    }
                    Ok(chosen) => {
                        wait.end();
                        return Ok(chosen);
                    }
                }
            }
        })
    }
}

/// Runs `task`, which ends after `closing`, on a new thread with its own runtime.
fn run_thread(
    name: &'static str,
    closing: CancellationToken,
    task: impl Future<Output = ()> + Send + 'static,
) -> Result<(Handle, Task), MetadataError> {
    let failed = |error: std::io::Error| MetadataError::InvalidOption {
        option: "threads",
        why: format!("{name} cannot be started: {error}"),
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(failed)?;
    let handle = runtime.handle().clone();
    let thread = Task { closing, ended: CancellationToken::new() };
    let ended = thread.ended.clone().drop_guard();
    std::thread::Builder::new()
        .name(name.to_owned())
        .spawn(move || {
            runtime.block_on(task);
            // Do not wait longer for a write of the state file.
            runtime.shutdown_timeout(Duration::from_millis(200));
            drop(ended);
        })
        .map_err(failed)?;
    Ok((handle, thread))
}
