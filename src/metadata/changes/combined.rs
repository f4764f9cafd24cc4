//! Makes steps in the deletion of many topics with few reads and transactions: a request may delete thousands
//! of them.
//!
//! A change that writes nothing, does not fit into the transaction of the others, or conflicts too often is
//! made alone, as any other change.

use std::collections::BTreeMap;

use futures_util::{StreamExt as _, stream};
use ketcd_base::types::TopicId;

use super::topics::DeletionStep;
use super::{CurrentState, Decision};
use crate::context::EtcdContext;
use crate::error::MetadataError;
use crate::keys::{Key, TopicValue};
use crate::txn::{Guard, GuardedTxn, OPERATIONS_MAX, Stored, TxnOutcome};

/// The most topics in a transaction. A deletion has four operations.
const TOPICS_MAX: usize = OPERATIONS_MAX / 4;
/// The most concurrent transactions. etcd syncs them together, and brokers apply them in few images.
const CONCURRENT_MAX: usize = 16;
/// How often changes are tried together. All brokers report the same deleted topics at the same time, so
/// conflicts are usual.
const ATTEMPTS: usize = 5;

/// Decides a topic's change from its step.
pub(super) type Decide =
    dyn Fn(TopicId, DeletionStep, &CurrentState<TopicValue>) -> Result<Decision, MetadataError> + Sync;

type Step = (TopicId, DeletionStep);

/// One topic's part of a transaction, and the outcome of that transaction.
type Sent = (GuardedTxn, Result<TxnOutcome, MetadataError>);

impl EtcdContext {
    /// Changes the key of each topic as `decide` says. Unlike with [`EtcdContext::change`], several topics
    /// may get the same revision. No topic may be given twice.
    pub(super) async fn change_topics(
        &self,
        steps: &[Step],
        decide: &Decide,
    ) -> BTreeMap<TopicId, Result<i64, MetadataError>> {
        let writes: Vec<_> = steps.chunks(TOPICS_MAX).map(|some| self.write_together(some, decide)).collect();
        let mut sent =
            BTreeMap::from_iter(stream::iter(writes).buffer_unordered(CONCURRENT_MAX).concat().await);
        let complete = |(topic, step): Step| {
            let sent = sent.remove(&topic);
            async move { (topic, self.complete(topic, step, sent, decide).await) }
        };
        stream::iter(steps.to_vec())
            .map(complete)
            .buffer_unordered(TOPICS_MAX * CONCURRENT_MAX)
            .collect()
            .await
    }

    /// The result of a topic's change. Makes the change if it was not `sent` with others.
    async fn complete(
        &self,
        topic: TopicId,
        step: DeletionStep,
        sent: Option<Sent>,
        decide: &Decide,
    ) -> Result<i64, MetadataError> {
        match sent {
            Some((_, Ok(TxnOutcome::Applied { revision }))) => self.visible(revision).await,
            Some((own, Ok(TxnOutcome::Unknown { why }))) => {
                self.after_lost_response(own.operations.into_iter().next(), own.what, why).await
            }
            Some((_, Err(error))) => Err(error),
            Some((_, Ok(TxnOutcome::Rejected { .. }))) | None => {
                self.change(&Key::TopicById(topic), |now| decide(topic, step, now)).await
            }
        }
    }

    /// Writes `steps` in one transaction. Returns those that it contained.
    async fn write_together(&self, steps: &[Step], decide: &Decide) -> Vec<(TopicId, Sent)> {
        for attempt in 0..ATTEMPTS {
            let Some(found) = self.read_all(steps).await else { break };
            let mut all = GuardedTxn::new("change of topics");
            let mut parts = Vec::new();
            for &(topic, step) in steps {
                let own = self.decide_to_write(topic, step, &found, attempt > 0, decide);
                if let Some(own) = own.filter(|own| all.has_room_for(own)) {
                    all.append(own.clone());
                    parts.push((topic, own));
                }
            }
            match parts.as_slice() {
                [] => break,
                [(_, only)] => all.what.clone_from(&only.what),
                _ => {}
            }
            match self.submit(all).await {
                // A late image only causes another conflict.
                Ok(TxnOutcome::Rejected { revision, .. }) => drop(self.visible(revision).await),
                outcome => {
                    return parts.into_iter().map(|(topic, own)| (topic, (own, outcome.clone()))).collect();
                }
            }
        }
        Vec::new()
    }

    /// The keys of those topics that exist; `None` if the read fails.
    async fn read_all(&self, steps: &[Step]) -> Option<Vec<Stored>> {
        let key = |(topic, _): &Step| self.keys.bytes(&Key::TopicById(*topic));
        let never = GuardedTxn::new("read of topics").when(Guard::ChangedBefore(key(steps.first()?), 0));
        let read = steps.iter().map(key).fold(never, GuardedTxn::or_read);
        match self.submit(read).await {
            Ok(TxnOutcome::Rejected { found, .. }) => Some(found),
            _ => None,
        }
    }

    /// What a topic's change writes if etcd has the keys `found`; `None` if it decides anything else.
    fn decide_to_write(
        &self,
        topic: TopicId,
        step: DeletionStep,
        found: &[Stored],
        is_retry: bool,
        decide: &Decide,
    ) -> Option<GuardedTxn> {
        let key = self.keys.bytes(&Key::TopicById(topic));
        let stored = found.iter().find(|stored| stored.key == key).cloned();
        let unchanged = Guard::ChangedAt(key, stored.as_ref().map_or(0, |stored| stored.mod_revision));
        match self.current(stored, is_retry).and_then(|now| decide(topic, step, &now)) {
            Ok(Decision::Write(txn)) => Some(txn.when(unchanged)),
            _ => None,
        }
    }
}
