//! Lets concurrent changes share their requests to etcd, because one Kafka request may change thousands of
//! topics or ACLs, and etcd's cost depends more on the number of its requests than on their size.
//!
//! Only a few requests are in progress at a time. A change is sent at once if one of these places is free.
//! Otherwise it waits, and goes with all others that wait. Each change keeps its own guards and its own
//! outcome, but several changes may get the same revision.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures_util::future::{BoxFuture, join, join_all};
use futures_util::{FutureExt as _, Stream, StreamExt as _, stream};
use tokio::sync::{mpsc, oneshot};

use crate::error::MetadataError;
use crate::etcd::client::{Connector, READ_KEYS_MAX};
use crate::session::Session;
use crate::txn::{Guard, GuardedTxn, OPERATIONS_MAX, Stored, TxnOutcome};

/// The most reads, and the most writes, that are in progress at the same time.
const CONCURRENT_MAX: usize = 4;
/// The length of each queue. It has enough for all these requests, and further changes wait before it.
const WAITING_MAX: usize = CONCURRENT_MAX * OPERATIONS_MAX;

/// A key, unless it does not exist, and the revision at which it was read.
type Read = Result<(Option<Stored>, i64), MetadataError>;
type Written = Result<TxnOutcome, MetadataError>;

/// A request, and the way to its caller.
type Waiting<Request, Response> = (Request, oneshot::Sender<Response>);

/// The queues of reads and writes.
#[derive(Clone)]
pub(crate) struct SharedRequests {
    reads: mpsc::Sender<Waiting<Vec<u8>, Read>>,
    writes: mpsc::Sender<Waiting<GuardedTxn, Written>>,
}

impl SharedRequests {
    /// Returns the queues, and the task that sends what they get.
    pub fn new(connector: Connector, session: Arc<Session>) -> (Self, BoxFuture<'static, ()>) {
        let (reads, waiting_reads) = mpsc::channel(WAITING_MAX);
        let (writes, waiting_writes) = mpsc::channel(WAITING_MAX);
        let etcd = Etcd { connector, session };
        let send = join(etcd.clone().send_reads(waiting_reads), etcd.send_writes(waiting_writes));
        (Self { reads, writes }, send.map(drop).boxed())
    }

    /// A linearizable read of one key.
    pub(super) async fn read(&self, key: Vec<u8>) -> Read {
        ask(&self.reads, key).await
    }

    /// Sends a change that reads nothing after a rejection.
    pub(super) async fn write(&self, txn: GuardedTxn) -> Written {
        txn.check()?;
        ask(&self.writes, txn).await
    }
}

async fn ask<Request, Response>(
    queue: &mpsc::Sender<Waiting<Request, Result<Response, MetadataError>>>,
    request: Request,
) -> Result<Response, MetadataError> {
    let (caller, response) = oneshot::channel();
    queue.send((request, caller)).await.map_err(|_| MetadataError::Closed)?;
    response.await.map_err(|_| MetadataError::Closed)?
}

/// Yields all that waits in `queue`, but at most `most` at a time.
fn chunks<T>(mut queue: mpsc::Receiver<T>, most: usize) -> impl Stream<Item = Vec<T>> {
    stream::poll_fn(move |context| queue.poll_recv(context)).ready_chunks(most)
}

/// Changes that share one transaction.
struct Batch {
    all: GuardedTxn,
    parts: Vec<Waiting<GuardedTxn, Written>>,
}

/// Merges changes into transactions that have the same effect as these changes in turn.
fn batches(waiting: Vec<Waiting<GuardedTxn, Written>>) -> Vec<Batch> {
    let mut batches: Vec<Batch> = Vec::new();
    for (own, caller) in waiting {
        let fits = |batch: &&mut Batch| batch.all.has_room_for(&own) && !own.depends_on(&batch.all);
        match batches.last_mut().filter(fits) {
            Some(batch) => {
                batch.all.append(own.clone());
                batch.parts.push((own, caller));
            }
            None => batches.push(Batch { all: own.clone(), parts: vec![(own, caller)] }),
        }
    }
    batches
}

/// The outcome of the change `own`, if it follows from the `shared` outcome of its batch. Otherwise nothing
/// was written, possibly because of another change, and `own` must be sent alone.
fn own_outcome(own: &GuardedTxn, shared: &Written) -> Option<Written> {
    match shared {
        Ok(TxnOutcome::Rejected { revision, found }) => {
            let fails = |guard: &Guard| {
                !guard.is_of_prefix() && !guard.holds(found.iter().find(|stored| stored.key == guard.key()))
            };
            let rejected = TxnOutcome::Rejected { revision: *revision, found: Vec::new() };
            own.guards.iter().any(fails).then_some(Ok(rejected))
        }
        Ok(_) | Err(MetadataError::Unreachable { .. }) => Some(shared.clone()),
        // For example, a full etcd refuses a batch with one put, but still accepts deletions.
        Err(_) => None,
    }
}

/// Sends requests. They fail immediately during an outage.
#[derive(Clone)]
struct Etcd {
    connector: Connector,
    session: Arc<Session>,
}

impl Etcd {
    fn send_reads(self, queue: mpsc::Receiver<Waiting<Vec<u8>, Read>>) -> impl Future<Output = ()> {
        let reads = chunks(queue, READ_KEYS_MAX);
        reads.for_each_concurrent(CONCURRENT_MAX, move |reads| self.clone().read_together(reads))
    }

    fn send_writes(self, queue: mpsc::Receiver<Waiting<GuardedTxn, Written>>) -> impl Future<Output = ()> {
        let batches = chunks(queue, OPERATIONS_MAX).flat_map(|waiting| stream::iter(batches(waiting)));
        batches.for_each_concurrent(CONCURRENT_MAX, move |batch| self.clone().write_together(batch))
    }

    async fn read_together(self, reads: Vec<Waiting<Vec<u8>, Read>>) {
        let keys = reads.iter().map(|(key, _)| key.clone()).collect();
        let read = self.read(keys).await;
        for (key, caller) in reads {
            let own = read
                .as_ref()
                .map_err(Clone::clone)
                .map(|(found, revision)| (found.iter().find(|stored| stored.key == key).cloned(), *revision));
            let _ = caller.send(own);
        }
    }

    async fn read(&self, keys: BTreeSet<Vec<u8>>) -> Result<(Vec<Stored>, i64), MetadataError> {
        self.session.check_reachable()?;
        let read = self.connector.read_all(keys).await;
        // The supervisor checks immediately whether etcd is reachable.
        read.inspect_err(|_| self.session.wake.notify_one()).map_err(Into::into)
    }

    async fn write_together(self, Batch { mut all, parts }: Batch) {
        let mut shared = None;
        if parts.len() > 1 {
            // After a rejection, the compared keys show which changes have caused it.
            all.reads = all.guards.iter().map(|guard| guard.key().to_vec()).collect();
            shared = Some(self.write(all).await);
        }

        let (etcd, shared) = (&self, shared.as_ref());
        join_all(parts.into_iter().map(|(own, caller)| async move {
            let outcome = match shared.and_then(|shared| own_outcome(&own, shared)) {
                Some(outcome) => outcome,
                None => etcd.write(own).await,
            };
            let _ = caller.send(outcome);
        }))
        .await;
    }

    async fn write(&self, txn: GuardedTxn) -> Written {
        self.session.check_reachable()?;
        let outcome = self.connector.submit(txn).await;
        if matches!(outcome, Ok(TxnOutcome::Unknown { .. }) | Err(MetadataError::Unreachable { .. })) {
            self.session.wake.notify_one();
        }
        outcome
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Writes `key`, if it was last changed at revision 5.
    fn put(key: &str) -> GuardedTxn {
        GuardedTxn::new(key).when(Guard::ChangedAt(key.into(), 5)).put(key.into(), Vec::new())
    }

    fn sizes(changes: impl IntoIterator<Item = GuardedTxn>) -> Vec<usize> {
        let batches = batches(changes.into_iter().map(|txn| (txn, oneshot::channel().0)).collect());
        assert!(batches.iter().all(|batch| batch.all.check().is_ok()));
        batches.iter().map(|batch| batch.parts.len()).collect()
    }

    #[test]
    fn independent_changes_fill_their_transactions() {
        assert_eq!(sizes((0..250).map(|number| put(&number.to_string()))), [120, 120, 10]);
    }

    #[test]
    fn change_does_not_join_one_that_writes_what_it_compares_or_writes() {
        let deletes_all = || GuardedTxn::new("all").delete_prefix("t/".into());
        assert_eq!(sizes([put("t/a"), put("b").when(Guard::Exists("t/a".into()))]), [1, 1]);
        assert_eq!(sizes([put("t/a"), put("b").when(Guard::NoneCreatedAfter("t/".into(), 5))]), [1, 1]);
        assert_eq!(sizes([put("t/a"), deletes_all()]), [1, 1]);
        assert_eq!(sizes([deletes_all(), put("t/a")]), [1, 1]);
        assert_eq!(sizes([deletes_all(), put("t"), put("t0"), put("t00")]), [4]);
    }

    #[test]
    fn only_the_change_whose_guard_has_failed_is_rejected() {
        let stored = |key: &str, mod_revision| Stored {
            key: key.into(),
            value: Vec::new(),
            create_revision: 1,
            mod_revision,
            lease: 0,
        };
        let shared =
            Ok(TxnOutcome::Rejected { revision: 9, found: vec![stored("same", 5), stored("new", 8)] });
        let is_rejected = |key| own_outcome(&put(key), &shared).is_some();

        assert_eq!(["same", "new", "deleted"].map(is_rejected), [false, true, true]);
        assert_eq!(own_outcome(&put("same"), &Err(MetadataError::NoSpace)), None);
    }
}
