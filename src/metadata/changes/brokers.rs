//! Changes of registrations, and of the data that outlives them.

use std::collections::BTreeSet;
use std::sync::Arc;

use ketcd_base::types::{BrokerEpoch, BrokerId, TopicName};

use super::{CurrentState, Decision};
use crate::error::MetadataError;
use crate::handle::Metadata;
use crate::image::{ClusterImage, Endpoint, ReplicaEntry};
use crate::keys::{BrokerImage, BrokerMetaValue, Key, Record};
use crate::session::Directories;
use crate::txn::{Guard, GuardedTxn, TxnOutcome, builders};

impl Metadata {
    /// Sets the flags of this broker's registration: draining (it accepts no leaderships) and stopping (it
    /// leaves every ISR and joins none, KIP-841). The broker epoch stays. Later registrations of this process
    /// have the same flags.
    ///
    /// Errors: [`MetadataError::NotFound`] while this broker is not registered; else as
    /// [`Metadata::create_topic`].
    pub async fn set_flags(&self, draining: bool, stopping: bool) -> Result<i64, MetadataError> {
        self.change_registration(|value| (value.draining, value.stopping) = (draining, stopping)).await
    }

    /// Writes to this broker's registration that it was asked to stop and waits.
    pub async fn set_waits_to_stop(&self) -> Result<i64, MetadataError> {
        self.change_registration(|value| value.waits_to_stop = true).await
    }

    /// Writes to this broker's registration that the recovery of its logs has ended.
    pub async fn set_logs_recovered(&self) -> Result<i64, MetadataError> {
        self.change_registration(|value| value.recovers_logs = false).await
    }

    /// Writes to this broker's registration which of its log directories accept no records or no new
    /// replicas.
    pub async fn set_directories(&self, directories: Directories) -> Result<i64, MetadataError> {
        self.change_registration(|value| {
            value.offline_directories = directories.offline;
            value.cordoned_directories = directories.cordoned;
        })
        .await
    }

    /// Writes to this broker's registration which prefixes are over their limit of bytes here.
    pub async fn set_full_prefixes(&self, prefixes: BTreeSet<TopicName>) -> Result<i64, MetadataError> {
        self.change_registration(|value| value.full_prefixes = prefixes).await
    }

    /// Replaces the endpoints for clients and other brokers in this broker's registration. Later
    /// registrations of this process have the same endpoints.
    pub async fn set_endpoints(&self, endpoints: Vec<Endpoint>) -> Result<i64, MetadataError> {
        self.change_registration(|value| value.endpoints = endpoints).await
    }

    /// Sets both flags of [`Metadata::set_flags`], unless a registration differs from that in `image`
    /// (rule U6). Returns whether they are set.
    pub async fn stop_if_brokers_are_as_in(&self, image: Arc<ClusterImage>) -> Result<bool, MetadataError> {
        let stop = |value: &mut BrokerImage| (value.draining, value.stopping) = (true, true);
        let session = Arc::clone(&self.0.context.session);
        let id = self.broker_id();
        let changed = self.change(Key::BrokerLive(id), move |now| {
            if !now.image.has_same_brokers(&image) {
                return Ok(Decision::Unchanged);
            }
            let mut wanted = session.registration.lock().clone();
            stop(&mut wanted);
            let Some(txn) = rewrite_registration(now, id, session.epoch(), wanted)? else {
                return Ok(Decision::Unchanged);
            };
            Ok::<_, MetadataError>(Decision::Write(builders::with_unchanged_brokers(txn, &now.keys, &image)))
        });
        changed.await?;
        let is_set = self.image().brokers.get(&id).is_some_and(|live| live.stopping);
        if is_set {
            stop(&mut self.0.context.session.registration.lock());
        }
        Ok(is_set)
    }

    async fn change_registration(&self, change: impl FnOnce(&mut BrokerImage)) -> Result<i64, MetadataError> {
        let session = Arc::clone(&self.0.context.session);
        // If the broker is not registered now, its next registration will contain the change.
        change(&mut session.registration.lock());
        let id = self.broker_id();
        self.change(Key::BrokerLive(id), move |now| {
            let txn = rewrite_registration(now, id, session.epoch(), session.registration.lock().clone())?;
            Ok(txn.map_or(Decision::Unchanged, Decision::Write))
        })
        .await
    }

    /// Ends the session of another broker whose process is dead, without waiting for its lease to expire. If
    /// the process is still alive, it is fenced and registers again. `Ok(false)`: the registration with this
    /// broker epoch had already ended.
    pub async fn end_session_of(&self, entry: ReplicaEntry) -> Result<bool, MetadataError> {
        let context = self.0.context.clone();
        let txn = builders::end_session(&context.keys, entry, &self.image());
        self.run(async move {
            let what = txn.what.clone();
            let (revision, is_ended) = match context.submit(txn).await? {
                TxnOutcome::Applied { revision } => (revision, true),
                TxnOutcome::Rejected { revision, .. } => (revision, false),
                TxnOutcome::Unknown { why } => return Err(MetadataError::UnknownOutcome { what, why }),
            };
            context.visible(revision).await.map(|_| is_ended)
        })
        .await?
    }

    /// Writes this broker's listeners and location to a key that outlives its registration. Idempotent.
    pub async fn note_seen(&self) -> Result<i64, MetadataError> {
        let id = self.broker_id();
        self.change(Key::BrokerMeta(id), move |now: &CurrentState<BrokerMetaValue>| {
            let live = now.image.brokers.get(&id).ok_or(MetadataError::BrokerNotLive { id })?;
            let record = now.record.clone().unwrap_or_else(|| Record::new(BrokerMetaValue::default()));
            let endpoints = live.endpoints.clone();
            let rack = live.rack.clone();
            let node = live.node.clone();
            let value = BrokerMetaValue { endpoints, rack, node, ..record.value.clone() };
            if now.record.is_some() && value == record.value {
                return Ok(Decision::Unchanged);
            }
            Ok(Decision::Write(
                GuardedTxn::new(format!("address of broker {id}"))
                    .when(Guard::CreatedAt(now.bytes(&Key::BrokerLive(id)), live.epoch.get()))
                    .put(now.bytes(&Key::BrokerMeta(id)), record.with(value).encode()),
            ))
        })
        .await
    }

    /// Removes the metadata of a broker that is not registered.
    ///
    /// Errors: [`MetadataError::NotFound`]; [`MetadataError::Invalid`] while it is alive; and as
    /// [`Metadata::create_topic`].
    pub async fn forget_broker(&self, id: BrokerId) -> Result<i64, MetadataError> {
        self.change(Key::BrokerMeta(id), move |now: &CurrentState<BrokerMetaValue>| {
            let what = format!("broker {id}");
            if now.image.brokers.contains_key(&id) {
                return Err(MetadataError::Invalid { what, why: "it is alive: stop it first".to_owned() });
            }
            if now.record.is_none() {
                return Err(MetadataError::NotFound { what });
            }
            // `intact/<id>` and `ids/<id>` stay: no other broker gets this id.
            Ok(Decision::Write(
                GuardedTxn::new(format!("end of {what}"))
                    .when(Guard::CreatedAt(now.bytes(&Key::BrokerLive(id)), 0))
                    .delete(now.bytes(&Key::BrokerMeta(id))),
            ))
        })
        .await
    }
}

/// The change that gives the registration with this `epoch` the value `wanted`; `None` if it has that.
fn rewrite_registration(
    now: &CurrentState<BrokerImage>,
    id: BrokerId,
    epoch: BrokerEpoch,
    wanted: BrokerImage,
) -> Result<Option<GuardedTxn>, MetadataError> {
    let stored = now.stored.as_ref().filter(|stored| stored.create_revision == epoch.get());
    let Some((stored, record)) = stored.zip(now.record.clone()) else {
        return Err(MetadataError::NotFound { what: format!("registration of broker {id}") });
    };
    let lease = stored.lease;
    let read = stored.mod_revision;
    Ok((record.value != wanted)
        .then(|| builders::change_registration(&now.keys, id, &record.with(wanted), lease, read)))
}
