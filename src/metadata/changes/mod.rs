//! Changes of the cluster's metadata, one file per kind.
//!
//! Each change reads the value of one key, decides, and writes one transaction that requires this key as it
//! was read ([`EtcdContext::change`]). The functions that decide do no I/O.
//!
//! Changes of the same key do not make each other fail. Each broker serializes its own changes of a key. A
//! change that loses against another broker is decided again without a limit: each such conflict means that
//! another change has succeeded. Concurrent changes of different keys travel together ([`shared_requests`]).

pub(super) mod audit;
pub(super) mod brokers;
pub(super) mod configs;
pub(super) mod key_locks;
pub(super) mod mirrors;
mod new_partitions;
pub(super) mod partitions;
pub(super) mod producer_ids;
pub(super) mod sequence;
pub(super) mod shared_requests;
pub(super) mod topics;

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use ketcd_base::types::{Backoff, random};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::context::EtcdContext;
use super::error::MetadataError;
use super::image::ClusterImage;
use super::keys::{Key, Keys, Record};
use super::txn::{Guard, GuardedTxn, Operation, Stored, TxnOutcome};

/// How long a change waits until this broker's image contains it, unless a response of etcd may take longer.
/// If the watch is on a member of etcd that has become silent, it needs about five seconds to notice that and
/// to move to another member.
const VISIBLE_TIMEOUT: Duration = Duration::from_secs(10);
/// How often a change is tried while its key stays the same, but something else that it relies on changes or
/// is missing.
const ATTEMPTS: u32 = 30;
/// The longest pauses between those attempts. A change waits for a random part of them.
const BACKOFF: Backoff = Backoff::from_millis(4, 128);
/// How often, and at which interval, a key is read after a lost response.
const READ_BACK: (u32, Duration) = (4, Duration::from_millis(150));

/// What a change is decided on.
pub(super) struct CurrentState<T> {
    pub keys: Keys,
    /// It may lag behind etcd, but after a conflict it contains the change that conflicted.
    pub image: Arc<ClusterImage>,
    /// The key as it was read; `None` if it does not exist.
    pub stored: Option<Stored>,
    /// Its value.
    pub record: Option<Record<T>>,
    /// An earlier attempt conflicted with another change.
    pub is_retry: bool,
}

pub(super) enum Decision {
    /// Nothing has to change.
    Unchanged,
    /// After a lost response, the first operation's key shows whether it was applied.
    Write(GuardedTxn),
    /// Other brokers may write the same value: after a lost response, the next attempt reads and decides
    /// again.
    Reserve(GuardedTxn),
    /// Something is missing for a moment. If it stays missing, this is the error.
    Wait(MetadataError),
}

/// Decides on the key as it was read, and on whether an earlier attempt conflicted.
type Decide<'a> = dyn FnMut(Option<Stored>, bool) -> Result<Decision, MetadataError> + Send + 'a;

impl<T> CurrentState<T> {
    pub fn bytes(&self, key: &Key) -> Vec<u8> {
        self.keys.bytes(key)
    }
}

impl EtcdContext {
    /// Changes what `decide` wants to change, in one transaction that requires `key` as it was read. After a
    /// conflict it reads and decides again. Returns the revision that contains the change, once this broker's
    /// image contains it too.
    pub async fn change<T, E>(
        &self,
        key: &Key,
        mut decide: impl FnMut(&CurrentState<T>) -> Result<Decision, E> + Send,
    ) -> Result<i64, E>
    where
        T: Serialize + DeserializeOwned,
        E: From<MetadataError> + Send,
    {
        let mut refusal = None;
        let mut decide_on_bytes = |stored, is_retry| {
            decide(&self.current(stored, is_retry)?).map_err(|error| {
                refusal = Some(error);
                // Any error ends the attempts. The caller gets the refusal instead.
                MetadataError::Closed
            })
        };
        let changed = self.attempt_change(key, &mut decide_on_bytes).await;
        changed.map_err(|error| refusal.unwrap_or_else(|| error.into()))
    }

    /// The attempts of [`Self::change`], which are compiled once for all types of values and errors.
    fn attempt_change<'a>(
        &'a self,
        key: &'a Key,
        decide: &'a mut Decide<'a>,
    ) -> BoxFuture<'a, Result<i64, MetadataError>> {
        Box::pin(async move {
            let mut error = MetadataError::Conflict { what: key.to_string(), attempts: ATTEMPTS };
            let _locked = self.key_locks.take(key).await;
            let mut attempt = 0;
            let mut read_before = None;
            while attempt < ATTEMPTS {
                let stored = self.read(&self.keys.bytes(key)).await?.0;
                let read = stored.as_ref().map_or(0, |stored| stored.mod_revision);
                let is_retry = read_before.is_some();
                attempt = if read_before.replace(read) == Some(read) { attempt + 1 } else { 1 };
                let (txn, is_reservation) = match decide(stored, is_retry)? {
                    Decision::Unchanged => return self.visible(read).await,
                    Decision::Write(txn) => (txn, false),
                    Decision::Reserve(txn) => (txn, true),
                    Decision::Wait(missing) => {
                        error = missing;
                        self.back_off(attempt).await;
                        continue;
                    }
                };
                let what = txn.what.clone();
                let first = txn.operations.first().cloned();
                match self.submit(txn.when(Guard::ChangedAt(self.keys.bytes(key), read))).await? {
                    TxnOutcome::Applied { revision } if is_reservation => return Ok(revision),
                    TxnOutcome::Applied { revision } => return self.visible(revision).await,
                    TxnOutcome::Rejected { revision, .. } => {
                        self.visible(revision).await?;
                        // The first retry has no pause: otherwise the broker that won would always be ahead
                        // with its next change.
                        if attempt > 1 {
                            self.back_off(attempt).await;
                        }
                    }
                    TxnOutcome::Unknown { .. } if is_reservation => {}
                    TxnOutcome::Unknown { why } => return self.after_lost_response(first, what, why).await,
                }
            }
            Err(error)
        })
    }

    fn current<T>(&self, stored: Option<Stored>, is_retry: bool) -> Result<CurrentState<T>, MetadataError>
    where
        T: Serialize + DeserializeOwned,
    {
        let record = stored.as_ref().map(Stored::decode).transpose()?;
        Ok(CurrentState { keys: self.keys.clone(), image: self.cell.image(), stored, record, is_retry })
    }

    /// The result of the change `what`, whose first operation is `first`, and whose response was lost because
    /// of `why`.
    async fn after_lost_response(
        &self,
        first: Option<Operation>,
        what: String,
        why: String,
    ) -> Result<i64, MetadataError> {
        let revision = self.read_back(first).await.ok_or(MetadataError::UnknownOutcome { what, why })?;
        self.visible(revision).await
    }

    pub async fn catch_up(&self) -> Result<(), MetadataError> {
        let (_, revision) = self.read(&self.keys.bytes(&Key::Cluster)).await?;
        self.visible(revision).await.map(drop)
    }

    /// A linearizable read of one key, and its revision. Fails immediately during an outage.
    async fn read(&self, key: &[u8]) -> Result<(Option<Stored>, i64), MetadataError> {
        self.session.check_reachable()?;
        self.requests.read(key.to_vec()).await
    }

    /// Sends a change. Fails immediately during an outage.
    async fn submit(&self, txn: GuardedTxn) -> Result<TxnOutcome, MetadataError> {
        self.session.check_reachable()?;
        self.requests.write(txn).await
    }

    /// Waits until this broker's image contains the change made at `revision`.
    async fn visible(&self, revision: i64) -> Result<i64, MetadataError> {
        self.cell.wait_for_confirmed(revision, VISIBLE_TIMEOUT.max(self.connector.request_timeout())).await?;
        Ok(revision)
    }

    /// After a lost response: the revision at which etcd shows the effect of `first`, the first operation. An
    /// unchanged key proves nothing: the transaction may still be applied (rule E9).
    async fn read_back(&self, first: Option<Operation>) -> Option<i64> {
        let (key, value) = match first? {
            Operation::Put { key, value, .. } => (key, Some(value)),
            Operation::DeleteRange { from, .. } => (from, None),
        };
        let (attempts, pause) = READ_BACK;
        for _ in 0..attempts {
            tokio::time::sleep(pause).await;
            let (stored, revision) = self.read(&key).await.ok()?;
            if stored.map(|stored| stored.value) == value {
                return Some(revision);
            }
        }
        None
    }

    /// A short pause before the next attempt, longer after each conflict.
    async fn back_off(&self, attempt: u32) {
        let most_ms = u64::try_from(BACKOFF.after(attempt).as_millis()).unwrap_or(u64::MAX);
        tokio::time::sleep(Duration::from_millis(random::below(most_ms))).await;
    }
}

#[cfg(test)]
mod tests;
