//! Combines concurrent changes of different topics into one read and one transaction: a request may delete thousands of topics.
//!
//! Each change joins a queue and waits for a turn. In its turn it writes what is in the queue, which need not include itself. A change that
//! does not fit into such a transaction is made alone, as any other change.

use std::collections::{HashSet, VecDeque};
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::{Semaphore, oneshot};

use super::{CurrentState, Decision};
use crate::metadata::context::EtcdContext;
use crate::metadata::error::MetadataError;
use crate::metadata::keys::{Key, TopicValue};
use crate::metadata::txn::{Guard, GuardedTxn, OPERATIONS_MAX, Outcome, Stored};
use crate::types::TopicId;

/// The most changes in a turn. A deletion has four operations.
const CHANGES_MAX: usize = OPERATIONS_MAX / 4;
/// The number of concurrent turns. etcd syncs their transactions together, and brokers apply them in few images.
const TURNS: usize = 16;
/// How often changes are tried together. All brokers report the same deleted topics at the same time, so conflicts are usual.
const ATTEMPTS: usize = 5;

pub(super) type Decide = dyn Fn(&CurrentState<TopicValue>) -> Result<Decision, MetadataError> + Send + Sync;

pub(in crate::metadata) struct TopicChanges {
    waiting: Mutex<VecDeque<Waiting>>,
    turns: Semaphore,
}

impl Default for TopicChanges {
    fn default() -> Self {
        Self { waiting: Mutex::default(), turns: Semaphore::new(TURNS) }
    }
}

struct Waiting {
    key: Key,
    decide: Arc<Decide>,
    /// Gets the change's own part of a transaction, and the outcome of that transaction. Dropped if nothing was written for the change.
    sent: oneshot::Sender<(GuardedTxn, Result<Outcome, MetadataError>)>,
}

impl EtcdContext {
    /// As [`EtcdContext::change`] of a topic's key, but changes of other topics may get the same revision.
    pub(super) async fn change_topic(
        &self,
        topic: TopicId,
        decide: Arc<Decide>,
    ) -> Result<i64, MetadataError> {
        let (key, (sent, outcome)) = (Key::TopicById(topic), oneshot::channel());
        let queue = &self.topic_changes;
        queue.waiting.lock().push_back(Waiting { key: key.clone(), decide: Arc::clone(&decide), sent });
        let turn = queue.turns.acquire().await;
        let taken = std::iter::from_fn(|| queue.waiting.lock().pop_front()).take(CHANGES_MAX).collect();
        self.write_together(taken).await;
        drop(turn);
        match outcome.await {
            Ok((_, Ok(Outcome::Applied { revision }))) => self.visible(revision).await,
            Ok((own, Ok(Outcome::Unknown { why }))) => {
                self.after_lost_response(own.operations.into_iter().next(), own.what, why).await
            }
            Ok((_, Err(error))) => Err(error),
            Ok((_, Ok(Outcome::Rejected { .. }))) | Err(_) => self.change(&key, &*decide).await,
        }
    }

    async fn write_together(&self, mut changes: Vec<Waiting>) {
        // etcd refuses a transaction that changes a key twice.
        let mut keys = HashSet::new();
        changes.retain(|change| keys.insert(change.key.clone()));
        for attempt in 0..ATTEMPTS {
            let Some(found) = self.read_all(&changes).await else { return };
            let (mut all, mut parts) = (GuardedTxn::new("change of topics"), Vec::new());
            changes.retain(|change| {
                let own =
                    self.decide_to_write(change, &found, attempt > 0).filter(|own| all.has_room_for(own));
                own.inspect(|own| all.append(own.clone())).map(|own| parts.push(own)).is_some()
            });
            let Some(first) = parts.first() else { return };
            if parts.len() == 1 {
                all.what.clone_from(&first.what);
            }
            let outcome = self.submit(all).await;
            if let Ok(Outcome::Rejected { revision, .. }) = outcome {
                // A late image only causes another conflict.
                let _ = self.visible(revision).await;
                continue;
            }
            return changes
                .into_iter()
                .zip(parts)
                .for_each(|(change, own)| drop(change.sent.send((own, outcome.clone()))));
        }
    }

    /// The keys of the changes that exist; `None` if there are no changes, or the read fails.
    async fn read_all(&self, changes: &[Waiting]) -> Option<Vec<Stored>> {
        let never = Guard::ChangedBefore(self.keys.bytes(&changes.first()?.key), 0);
        let keys = changes.iter().map(|change| self.keys.bytes(&change.key));
        match self.submit(keys.fold(GuardedTxn::new("read of topics").when(never), GuardedTxn::or_read)).await
        {
            Ok(Outcome::Rejected { found, .. }) => Some(found),
            _ => None,
        }
    }

    /// What a change writes if etcd has the keys `found`; `None` if it decides anything else.
    fn decide_to_write(&self, change: &Waiting, found: &[Stored], is_retry: bool) -> Option<GuardedTxn> {
        let key = self.keys.bytes(&change.key);
        let stored = found.iter().find(|stored| stored.key == key).cloned();
        let unchanged = Guard::ChangedAt(key, stored.as_ref().map_or(0, |stored| stored.mod_revision));
        match self.current(stored, is_retry).and_then(|now| (change.decide)(&now)) {
            Ok(Decision::Write(txn)) => Some(txn.when(unchanged)),
            _ => None,
        }
    }
}
