//! The guards of the watch and the registration, with an embedded etcd. Each test fails without its guard;
//! the simulation has only models of both.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use ketcd_base::types::BrokerId;
use ketcd_base::types::mutation::{Mutation, guarded};
use ketcd_embedded_etcd::{EmbeddedEtcd, EmbeddedOptions};
use tempfile::TempDir;
use tokio_util::sync::CancellationToken;

use super::ImageWatcher;
use super::responses::End;
use crate::changes::shared_requests::SharedRequests;
use crate::context::EtcdContext;
use crate::etcd::client::Connector;
use crate::image::apply::{Change, KeyEvent};
use crate::image::{BrokerImage, ReplicaData, ReplicaEntry};
use crate::keys::{Key, Record};
use crate::session::Session;
use crate::session::register::Registrar;
use crate::txn::{GuardedTxn, TxnOutcome};
use crate::{ConnectionOptions, MetadataError, MetadataOptions};

/// Longer than any test takes.
const NEVER: Duration = Duration::from_secs(600);

/// The feed and the registrar of broker 1. They run on the thread of the test, and only when it calls them.
struct Fixture {
    feed: ImageWatcher,
    registrar: Registrar,
    _etcd: EmbeddedEtcd,
    _state_dir: TempDir,
}

/// A test for [`guarded`] that gets a new etcd for each run.
fn with_etcd(test: impl AsyncFn(&mut Fixture)) -> impl Fn() {
    move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async { test(&mut Fixture::start().await).await });
    }
}

impl Fixture {
    async fn start() -> Self {
        let etcd = EmbeddedEtcd::start(EmbeddedOptions::default()).await.unwrap();
        let state_dir = support::directory();
        let connection =
            ConnectionOptions { request_timeout: NEVER, ..ConnectionOptions::new(vec![etcd.endpoint()]) };
        let options = MetadataOptions {
            node_id: Some(BrokerId(1)),
            session_ttl: NEVER,
            resync_interval: NEVER,
            ..MetadataOptions::new(connection, "test", BrokerImage::default(), state_dir.path().to_owned())
        };
        let connector = Connector::new(options.connection.clone()).unwrap();
        let session = Arc::new(Session::new(options.clock.clone(), options.registration.clone(), false));
        let context = EtcdContext {
            requests: SharedRequests::new(connector.clone(), Arc::clone(&session)).0,
            connector,
            keys: options.keys(),
            cell: Arc::default(),
            session,
            counters: Arc::default(),
            key_locks: Arc::default(),
            clock: options.clock.clone(),
        };
        let registrar =
            Registrar::new(Arc::clone(&context.session), &context.connector, options.clone()).unwrap();
        let feed =
            ImageWatcher::new(context, options, registrar.state_file.clone(), CancellationToken::new());
        Self { feed, registrar, _etcd: etcd, _state_dir: state_dir }
    }

    /// Registers broker 1, and ends that registration.
    async fn register_and_leave(&mut self, data_may_be_lost: bool) -> Result<ReplicaEntry, MetadataError> {
        let accepted = self.registrar.register(data_may_be_lost).await?;
        self.registrar.connector.revoke(accepted.lease).await?;
        Ok(ReplicaEntry { id: accepted.broker, epoch: accepted.epoch })
    }

    /// Writes the registration of another broker. Returns its event, which the feed does not get.
    async fn put_broker(&self, id: i32) -> KeyEvent {
        let context = &self.feed.context;
        let key = context.keys.bytes(&Key::BrokerLive(BrokerId(id)));
        let value = Record::new(BrokerImage::default()).encode();
        let outcome = context.connector.submit(GuardedTxn::new("test").put(key.clone(), value.clone())).await;
        let Ok(TxnOutcome::Applied { revision }) = outcome else { panic!("{outcome:?}") };
        KeyEvent { key, mod_revision: revision, change: Change::Put { value, create_revision: revision } }
    }

    /// The brokers in the image.
    fn brokers(&self) -> Vec<i32> {
        self.feed.context.cell.image().brokers.keys().map(|id| id.get()).collect()
    }

    /// Reads all keys, then notes later revisions that etcd does not have: as after its restore from a
    /// backup.
    async fn get_ahead_of_etcd(&mut self) {
        self.register_and_leave(true).await.unwrap();
        self.feed.reload().await.unwrap();
        self.feed.advance(&[], self.feed.context.cell.image().revision + 100);
    }
}

#[test]
fn all_keys_are_read_again_if_the_events_to_watch_are_compacted() {
    let test = with_etcd(async |fixture| {
        fixture.feed.reload().await.unwrap();
        fixture.put_broker(2).await;
        let last = fixture.put_broker(3).await;
        fixture.feed.context.connector.compact(last.mod_revision).await.unwrap();
        // Every later watch from the same revision would fail with the same error.
        let end = fixture.feed.follow().await;
        assert!(matches!(end, End::Reload(_)), "{end:?}");
        fixture.feed.reload().await.unwrap();
        assert_eq!(fixture.brokers(), [2, 3]);
    });
    guarded(&[Mutation::E7NoResync], test);
}

#[test]
fn all_keys_are_read_again_if_the_comparison_finds_that_an_event_was_lost() {
    let test = with_etcd(async |fixture| {
        fixture.feed.reload().await.unwrap();
        fixture.put_broker(2).await;
        let delivered = fixture.put_broker(3).await;
        fixture.feed.advance(&[delivered], 0);
        assert_eq!(fixture.brokers(), [3]);
        fixture.feed.options.resync_interval = Duration::from_millis(1);
        let counters = Arc::clone(&fixture.feed.context.counters);
        let asks_for_reload = {
            let mut follow = pin!(fixture.feed.follow_until_reload());
            // The feed counts a comparison and acts on it in the same poll.
            poll_fn(|context| match follow.as_mut().poll(context) {
                Poll::Pending if counters.lock().resyncs == 0 => Poll::Pending,
                polled => Poll::Ready(polled.is_ready()),
            })
            .await
        };
        assert!(asks_for_reload, "the image stays without broker 2");
        fixture.feed.reload().await.unwrap();
        assert_eq!(fixture.brokers(), [2, 3]);
    });
    guarded(&[Mutation::E7NoResync], test);
}

#[test]
fn image_is_not_replaced_by_an_older_state_of_etcd() {
    let test = with_etcd(async |fixture| {
        fixture.get_ahead_of_etcd().await;
        let known = fixture.feed.context.cell.image().revision;
        let reloaded = fixture.feed.reload().await;
        assert_eq!(fixture.feed.context.cell.image().revision, known);
        assert!(reloaded.is_err());
    });
    guarded(&[Mutation::E13Believes], test);
}

#[test]
fn broker_does_not_register_in_an_etcd_that_is_behind_what_it_has_seen() {
    let test = with_etcd(async |fixture| {
        fixture.get_ahead_of_etcd().await;
        let registered = fixture.register_and_leave(false).await;
        assert!(matches!(registered, Err(MetadataError::RolledBack { .. })), "{registered:?}");
    });
    guarded(&[Mutation::E13Believes], test);
}

#[test]
fn registration_after_a_loss_of_data_invalidates_earlier_entries_of_the_broker() {
    let test = with_etcd(async |fixture| {
        let earlier = fixture.register_and_leave(true).await.unwrap();
        for (data_may_be_lost, expected) in
            [(false, ReplicaData::BrokerOffline), (true, ReplicaData::MaybeLost)]
        {
            fixture.register_and_leave(data_may_be_lost).await.unwrap();
            fixture.feed.reload().await.unwrap();
            assert_eq!(fixture.feed.context.cell.image().replica_data(earlier), expected);
        }
    });
    guarded(&[Mutation::B2Ignored], test);
}
