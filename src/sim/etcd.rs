//! A model of etcd: revisions, leases, guarded transactions, and the event history for watches.
//!
//! It evaluates the same transactions that the broker sends ([`GuardedTxn`]). It carries out every request
//! immediately and in order, like one correct server. The simulated network and the watch feeds add loss,
//! delay and repetition.

use std::collections::{BTreeMap, BTreeSet};

use ketcd_metadata::image::apply::{Change, KeyEvent};
use ketcd_metadata::keys::{ClusterValue, Key, Record};
use ketcd_metadata::txn::{Guard, GuardedTxn, Operation, Stored, TxnOutcome};

use super::keys;

/// Time to live of every lease, milliseconds.
pub const TTL: u64 = 900;

/// A request of a client.
#[derive(Debug, Clone)]
pub enum Request {
    /// Grants `lease` if it is new, then runs one transaction. Fails if etcd's revision is lower than `seen`
    /// (rule E13).
    Register { lease: i64, txn: GuardedTxn, seen: i64 },
    /// One transaction.
    Txn(GuardedTxn),
    /// A transaction of the controller, with its candidacy for the checker.
    AsController { txn: GuardedTxn, lease: i64, epoch: i64 },
    /// Renews a lease.
    KeepAlive { lease: i64 },
    /// Ends a lease.
    Revoke { lease: i64 },
    /// All keys at one revision.
    ReadAll,
}

/// The answer to a [`Request`].
#[derive(Debug, Clone)]
pub enum EtcdResponse {
    /// Result of a transaction.
    Outcome(TxnOutcome),
    /// The server refused it: nothing was changed.
    Refused,
    /// Not carried out: etcd's revision is lower than the one that the client has seen.
    Behind,
    /// Answer to a renewal: whether the lease exists.
    Alive(bool),
    /// Answer to a revocation.
    Revoked,
    /// Answer to a full read.
    All { entries: Vec<KeyEvent>, revision: i64, generation: u64 },
}

/// A write that was carried out, for the checker.
#[derive(Debug, Clone)]
pub struct Write {
    pub key: Vec<u8>,
    pub value: Option<Vec<u8>>,
    pub revision: i64,
}

#[derive(Debug, Clone, Default)]
pub struct State {
    pub revision: i64,
    pub keys: BTreeMap<Vec<u8>, Stored>,
    /// When each lease expires.
    pub leases: BTreeMap<i64, u64>,
}

/// The store.
#[derive(Debug, Clone, Default)]
pub struct Etcd {
    pub state: State,
    /// All changes, by revision, for watches.
    pub history: Vec<KeyEvent>,
    /// Watches that start before this revision fail.
    pub compacted: i64,
    /// etcd has no leader: no request is answered and no lease expires.
    pub down: bool,
    /// Number of restores from a backup.
    pub generation: u64,
    /// Older states, for stale reads.
    pub snapshots: Vec<State>,
    /// Writes since the checker last looked.
    pub written: Vec<Write>,
    /// Leases that ended and cannot be granted again.
    dead: BTreeSet<i64>,
}

impl Etcd {
    /// Carries out a request.
    pub fn handle(&mut self, request: Request, now: u64) -> EtcdResponse {
        match request {
            Request::Register { seen, .. } if self.state.revision < seen => EtcdResponse::Behind,
            Request::Register { lease, txn, .. } => {
                // A repeated request does not grant an ended lease again: in etcd the server chooses the id.
                if !self.dead.contains(&lease) {
                    self.state.leases.entry(lease).or_insert(now + TTL);
                }
                self.txn(&txn)
            }
            Request::Txn(txn) | Request::AsController { txn, .. } => self.txn(&txn),
            Request::KeepAlive { lease } => match self.state.leases.get_mut(&lease) {
                Some(end) => {
                    *end = now + TTL;
                    EtcdResponse::Alive(true)
                }
                None => EtcdResponse::Alive(false),
            },
            Request::Revoke { lease } => {
                self.end_lease(lease);
                EtcdResponse::Revoked
            }
            Request::ReadAll => read_all(&self.state, self.generation),
        }
    }

    fn txn(&mut self, txn: &GuardedTxn) -> EtcdResponse {
        let dead_lease = txn.operations.iter().any(|operation| {
            matches!(
                operation,
                Operation::Put { lease, .. } if *lease != 0 && !self.state.leases.contains_key(lease)
            )
        });
        if !txn.guards.iter().all(|guard| self.holds(guard)) {
            let found = txn.reads.iter().filter_map(|key| self.state.keys.get(key).cloned()).collect();
            return EtcdResponse::Outcome(TxnOutcome::Rejected { revision: self.state.revision, found });
        }
        if dead_lease {
            return EtcdResponse::Refused;
        }
        let mut puts = BTreeSet::new();
        let twice = txn
            .operations
            .iter()
            .any(|operation| matches!(operation, Operation::Put { key, .. } if !puts.insert(key)));
        assert!(!twice, "duplicate key given in txn request: {txn:?}");
        let revision = self.state.revision + 1;
        let before = self.history.len();
        for operation in &txn.operations {
            match operation {
                Operation::Put { key, value, lease } => self.put(key, value, *lease, revision),
                Operation::DeleteRange { from, to } if to.is_empty() => self.delete(from, revision),
                Operation::DeleteRange { from, to } => {
                    let range: Vec<Vec<u8>> =
                        self.state.keys.range(from.clone()..to.clone()).map(|(key, _)| key.clone()).collect();
                    for key in range {
                        self.delete(&key, revision);
                    }
                }
            }
        }
        if self.history.len() > before {
            self.state.revision = revision;
        }
        EtcdResponse::Outcome(TxnOutcome::Applied { revision: self.state.revision })
    }

    fn holds(&self, guard: &Guard) -> bool {
        match guard {
            Guard::NoneCreatedAfter(prefix, _) => {
                let from = self.state.keys.range(prefix.clone()..);
                from.take_while(|(key, _)| key.starts_with(prefix))
                    .all(|(_, stored)| guard.holds(Some(stored)))
            }
            guard => guard.holds(self.state.keys.get(guard.key())),
        }
    }

    /// Revision of a key's last change; 0 if the key does not exist.
    pub fn changed(&self, key: &[u8]) -> i64 {
        self.state.keys.get(key).map_or(0, |stored| stored.mod_revision)
    }

    fn put(&mut self, key: &[u8], value: &[u8], lease: i64, revision: i64) {
        let create_revision = self.state.keys.get(key).map_or(revision, |stored| stored.create_revision);
        let stored = Stored {
            key: key.to_vec(),
            value: value.to_vec(),
            create_revision,
            mod_revision: revision,
            lease,
        };
        self.state.keys.insert(key.to_vec(), stored);
        let change = Change::Put { value: value.to_vec(), create_revision };
        self.history.push(KeyEvent { key: key.to_vec(), mod_revision: revision, change });
        self.written.push(Write { key: key.to_vec(), value: Some(value.to_vec()), revision });
    }

    fn delete(&mut self, key: &[u8], revision: i64) {
        if self.state.keys.remove(key).is_some() {
            self.history.push(KeyEvent { key: key.to_vec(), mod_revision: revision, change: Change::Delete });
            self.written.push(Write { key: key.to_vec(), value: None, revision });
        }
    }

    /// Ends a lease and deletes its keys, all in one revision.
    pub fn end_lease(&mut self, lease: i64) {
        self.dead.insert(lease);
        if self.state.leases.remove(&lease).is_none() {
            return;
        }
        let keys: Vec<Vec<u8>> = self
            .state
            .keys
            .values()
            .filter(|stored| stored.lease == lease)
            .map(|stored| stored.key.clone())
            .collect();
        if !keys.is_empty() {
            let revision = self.state.revision + 1;
            for key in keys {
                self.delete(&key, revision);
            }
            self.state.revision = revision;
        }
    }

    /// Ends the expired leases.
    pub fn expire(&mut self, now: u64) {
        if self.down {
            return;
        }
        let over: Vec<i64> =
            self.state.leases.iter().filter(|(_, end)| **end <= now).map(|(lease, _)| *lease).collect();
        for lease in over {
            self.end_lease(lease);
        }
    }

    /// etcd has a leader again: every lease gets its full time to live, as in etcd.
    pub fn up(&mut self, now: u64) {
        self.down = false;
        for end in self.state.leases.values_mut() {
            *end = (*end).max(now + TTL);
        }
    }

    /// Forgets the history before `revision`.
    pub fn compact(&mut self, revision: i64) {
        self.compacted = self.compacted.max(revision);
    }

    /// Restores a backup: later revisions are used again, leases get their full time to live, and all later
    /// changes are lost.
    pub fn restore(&mut self, state: State, now: u64) {
        self.generation += 1;
        self.state = state;
        for (lease, end) in &mut self.state.leases {
            self.dead.remove(lease);
            *end = now + TTL;
        }
        let known = self.after(self.state.revision);
        self.history.truncate(known);
        self.compacted = self.compacted.min(self.state.revision);
        self.snapshots.clear();
        self.mark_restored();
    }

    /// Marks all present records as restored. In a real cluster, the first broker that registers does this
    /// before.
    fn mark_restored(&mut self) {
        let key = keys().bytes(&Key::Cluster);
        let mut cluster = Record::<ClusterValue>::decode(&self.state.keys[&key].value).unwrap();
        cluster.value.restored_revision = self.state.revision;
        self.state.revision += 1;
        self.put(&key, &cluster.encode(), 0, self.state.revision);
    }

    /// Keeps the current state for stale reads.
    pub fn snapshot(&mut self) {
        self.snapshots.push(self.state.clone());
        if self.snapshots.len() > 8 {
            self.snapshots.remove(0);
        }
    }

    /// Index of the first event after `revision` in the history.
    pub fn after(&self, revision: i64) -> usize {
        self.history.partition_point(|event| event.mod_revision <= revision)
    }
}

/// All keys of a state.
pub fn read_all(state: &State, generation: u64) -> EtcdResponse {
    let entries = state
        .keys
        .values()
        .map(|stored| KeyEvent {
            key: stored.key.clone(),
            mod_revision: stored.mod_revision,
            change: Change::Put { value: stored.value.clone(), create_revision: stored.create_revision },
        })
        .collect();
    EtcdResponse::All { entries, revision: state.revision, generation }
}
