//! One guarded transaction: its guards, operations and outcome.
//!
//! Every write to etcd is a [`GuardedTxn`]. Its size is checked against etcd's limits before it is sent
//! (rule E11). Its [`TxnOutcome`] distinguishes a rejection from a lost response. The transactions are
//! defined in [`builders`].

pub mod builders;
pub mod partition_ref;
pub mod partitions;

use etcd_client::{Compare, CompareOp, DeleteOptions, PutOptions, Txn, TxnOp};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::error::MetadataError;
use super::keys::{Record, prefix_end};

/// Maximum number of compares in one Txn; etcd's own bound is 128.
pub const COMPARES_MAX: usize = 120;
/// Maximum number of operations in one Txn; etcd's own bound is 128.
pub const OPERATIONS_MAX: usize = 120;
/// Maximum number of bytes of keys and values in one Txn; etcd's own bound is 1.5 MiB.
pub const BYTES_MAX: usize = 1 << 20;

/// A condition of a change.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Guard {
    /// The key was created at that revision; 0: it does not exist.
    CreatedAt(Vec<u8>, i64),
    /// The key was not created at that revision, or is gone.
    NotCreatedAt(Vec<u8>, i64),
    /// The key exists.
    Exists(Vec<u8>),
    /// The key was last changed at that revision; 0: it does not exist.
    ChangedAt(Vec<u8>, i64),
    /// The key was last changed before that revision, or does not exist.
    ChangedBefore(Vec<u8>, i64),
    /// The key was last changed after that revision.
    ChangedAfter(Vec<u8>, i64),
    /// No key that starts with this prefix was created after that revision.
    NoneCreatedAfter(Vec<u8>, i64),
    /// The key has exactly that value.
    Is(Vec<u8>, Vec<u8>),
}

impl Guard {
    /// The key, or the prefix of the keys, that is compared.
    pub fn key(&self) -> &[u8] {
        match self {
            Self::CreatedAt(key, _)
            | Self::NotCreatedAt(key, _)
            | Self::Exists(key)
            | Self::ChangedAt(key, _)
            | Self::ChangedBefore(key, _)
            | Self::ChangedAfter(key, _)
            | Self::NoneCreatedAfter(key, _)
            | Self::Is(key, _) => key,
        }
    }

    /// Whether it compares all keys with a prefix.
    pub const fn is_of_prefix(&self) -> bool {
        matches!(self, Self::NoneCreatedAfter(..))
    }

    /// Whether the guard holds if etcd has `stored` for its key; `None`: the key does not exist. A guard of a
    /// prefix must hold for each of its keys.
    pub fn holds(&self, stored: Option<&Stored>) -> bool {
        let (created, changed) =
            stored.map_or((0, 0), |stored| (stored.create_revision, stored.mod_revision));
        match self {
            Self::CreatedAt(_, revision) => created == *revision,
            Self::NotCreatedAt(_, revision) => created != *revision,
            Self::Exists(_) => created > 0,
            Self::ChangedAt(_, revision) => changed == *revision,
            Self::ChangedBefore(_, revision) => changed < *revision,
            Self::ChangedAfter(_, revision) => changed > *revision,
            Self::NoneCreatedAfter(_, revision) => created <= *revision,
            Self::Is(_, value) => stored.is_some_and(|stored| stored.value == *value),
        }
    }
}

/// An operation of a change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Operation {
    /// Stores a value, under a lease or without one (0).
    Put {
        key: Vec<u8>,
        value: Vec<u8>,
        /// The lease that the key is attached to; 0: none.
        lease: i64,
    },
    /// Deletes the keys in `[from, to)`.
    DeleteRange {
        /// The first key.
        from: Vec<u8>,
        /// The end, exclusive; empty: only `from`.
        to: Vec<u8>,
    },
}

impl Operation {
    /// The first key that it changes, and the end as in [`Operation::DeleteRange`].
    fn range(&self) -> (&[u8], &[u8]) {
        match self {
            Self::Put { key, .. } => (key, &[]),
            Self::DeleteRange { from, to } => (from, to),
        }
    }
}

/// A change that is applied as a whole if all guards hold, and otherwise not applied.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GuardedTxn {
    /// Description of the change, for messages.
    pub what: String,
    /// The conditions.
    pub guards: Vec<Guard>,
    pub operations: Vec<Operation>,
    /// Keys to read if a guard does not hold.
    pub reads: Vec<Vec<u8>>,
}

/// A key that was read: its value and revisions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stored {
    pub key: Vec<u8>,
    pub value: Vec<u8>,
    /// Revision of its creation.
    pub create_revision: i64,
    /// Revision of its last change.
    pub mod_revision: i64,
    /// The lease that the key is attached to; 0: none.
    pub lease: i64,
}

impl From<&etcd_client::KeyValue> for Stored {
    fn from(kv: &etcd_client::KeyValue) -> Self {
        Self {
            key: kv.key().to_vec(),
            value: kv.value().to_vec(),
            create_revision: kv.create_revision(),
            mod_revision: kv.mod_revision(),
            lease: kv.lease(),
        }
    }
}

impl Stored {
    pub fn decode<T: Serialize + DeserializeOwned>(&self) -> Result<Record<T>, MetadataError> {
        let key = || String::from_utf8_lossy(&self.key).into_owned();
        Record::decode(&self.value).map_err(|why| MetadataError::Unreadable { key: key(), why })
    }
}

/// The outcome of a [`GuardedTxn`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TxnOutcome {
    /// The change was applied.
    Applied {
        /// The revision of the change.
        revision: i64,
    },
    /// A guard did not hold; nothing was changed.
    Rejected {
        /// The revision at which the guards were compared.
        revision: i64,
        /// The keys requested with [`GuardedTxn::or_read`] that exist.
        found: Vec<Stored>,
    },
    /// The response was lost: the change may have been applied, or may still be applied.
    Unknown {
        /// The error of the attempt.
        why: String,
    },
}

impl GuardedTxn {
    /// A change without guards and operations.
    pub fn new(what: impl Into<String>) -> Self {
        Self { what: what.into(), guards: Vec::new(), operations: Vec::new(), reads: Vec::new() }
    }

    /// Adds a guard, unless there is an equal one.
    pub fn when(mut self, guard: Guard) -> Self {
        if !self.guards.contains(&guard) {
            self.guards.push(guard);
        }
        self
    }

    /// Stores a value without a lease.
    pub fn put(self, key: Vec<u8>, value: Vec<u8>) -> Self {
        self.put_leased(key, value, 0)
    }

    /// Stores a value that is deleted when the lease ends.
    pub fn put_leased(mut self, key: Vec<u8>, value: Vec<u8>, lease: i64) -> Self {
        self.operations.push(Operation::Put { key, value, lease });
        self
    }

    pub fn delete(mut self, key: Vec<u8>) -> Self {
        self.operations.push(Operation::DeleteRange { from: key, to: Vec::new() });
        self
    }

    /// Stores `value`, or deletes the key if there is none.
    pub fn set(self, key: Vec<u8>, value: Option<Vec<u8>>) -> Self {
        match value {
            Some(value) => self.put(key, value),
            None => self.delete(key),
        }
    }

    /// Deletes all keys in `[from, to)`.
    pub fn delete_range(mut self, from: Vec<u8>, to: Vec<u8>) -> Self {
        self.operations.push(Operation::DeleteRange { from, to });
        self
    }

    /// Deletes all keys that start with `prefix`.
    pub fn delete_prefix(self, prefix: Vec<u8>) -> Self {
        let end = prefix_end(&prefix);
        self.delete_range(prefix, end)
    }

    /// Reads `key` if a guard does not hold.
    pub fn or_read(mut self, key: Vec<u8>) -> Self {
        self.reads.push(key);
        self
    }

    /// Whether one Txn can hold this change and `other`.
    pub fn has_room_for(&self, other: &Self) -> bool {
        self.operations.len() + other.operations.len() <= OPERATIONS_MAX
            && self.guards.len() + other.guards.len() <= COMPARES_MAX
            && self.size_bytes() + other.size_bytes() <= BYTES_MAX
    }

    /// Adds the guards and operations of another change.
    pub fn append(&mut self, other: Self) {
        for guard in other.guards {
            if !self.guards.contains(&guard) {
                self.guards.push(guard);
            }
        }
        self.operations.extend(other.operations);
    }

    /// Whether it compares or changes a key that `earlier` changes. It cannot be appended then: etcd checks
    /// all guards before the first operation, and refuses to change a key twice.
    pub fn depends_on(&self, earlier: &Self) -> bool {
        let compares_changed = |guard: &Guard| {
            let end = if guard.is_of_prefix() { prefix_end(guard.key()) } else { Vec::new() };
            earlier.changes_in((guard.key(), &end))
        };
        self.guards.iter().any(compares_changed)
            || self.operations.iter().any(|operation| earlier.changes_in(operation.range()))
    }

    /// Whether it changes a key in `range`, which has the form of [`Operation::range`].
    fn changes_in(&self, range: (&[u8], &[u8])) -> bool {
        let reaches =
            |(from, to): (&[u8], &[u8]), key: &[u8]| if to.is_empty() { key <= from } else { key < to };
        let mut own = self.operations.iter().map(Operation::range);
        own.any(|own| reaches(own, range.0) && reaches(range, own.0))
    }

    /// Checks the limits of one Txn.
    pub fn check(&self) -> Result<(), MetadataError> {
        let bounds = [
            (self.guards.len(), COMPARES_MAX, "compares"),
            (self.operations.len().max(self.reads.len()), OPERATIONS_MAX, "operations"),
            (self.size_bytes(), BYTES_MAX, "bytes"),
        ];
        match bounds.into_iter().find(|(size, limit, _)| size > limit) {
            Some((size, limit, unit)) => {
                Err(MetadataError::TooLarge { what: self.what.clone(), size, limit, unit })
            }
            None => Ok(()),
        }
    }

    /// Bytes of all keys and values.
    pub fn size_bytes(&self) -> usize {
        let guards = self.guards.iter().map(|guard| match guard {
            Guard::Is(key, value) => key.len() + value.len(),
            guard => guard.key().len(),
        });
        let operations = self.operations.iter().map(|operation| match operation {
            Operation::Put { key, value, .. } => key.len() + value.len(),
            Operation::DeleteRange { from, to } => from.len() + to.len(),
        });
        guards.chain(operations).chain(self.reads.iter().map(Vec::len)).sum()
    }

    /// The request for etcd.
    pub(super) fn into_request(self) -> Txn {
        let compares = self.guards.into_iter().map(|guard| match guard {
            Guard::CreatedAt(key, revision) => Compare::create_revision(key, CompareOp::Equal, revision),
            Guard::NotCreatedAt(key, revision) => {
                Compare::create_revision(key, CompareOp::NotEqual, revision)
            }
            Guard::Exists(key) => Compare::create_revision(key, CompareOp::Greater, 0),
            Guard::ChangedAt(key, revision) => Compare::mod_revision(key, CompareOp::Equal, revision),
            Guard::ChangedBefore(key, revision) => Compare::mod_revision(key, CompareOp::Less, revision),
            Guard::ChangedAfter(key, revision) => Compare::mod_revision(key, CompareOp::Greater, revision),
            // Must hold for each key in the range.
            Guard::NoneCreatedAfter(prefix, revision) => {
                let end = prefix_end(&prefix);
                Compare::create_revision(prefix, CompareOp::Less, revision.saturating_add(1)).with_range(end)
            }
            Guard::Is(key, value) => Compare::value(key, CompareOp::Equal, value),
        });
        let operations = self.operations.into_iter().map(|operation| match operation {
            Operation::Put { key, value, lease } => {
                TxnOp::put(key, value, Some(PutOptions::new().with_lease(lease)))
            }
            Operation::DeleteRange { from, to } if to.is_empty() => TxnOp::delete(from, None),
            Operation::DeleteRange { from, to } => {
                TxnOp::delete(from, Some(DeleteOptions::new().with_range(to)))
            }
        });
        let reads = self.reads.into_iter().map(|key| TxnOp::get(key, None));
        let request = Txn::new().when(compares.collect::<Vec<_>>());
        request.and_then(operations.collect::<Vec<_>>()).or_else(reads.collect::<Vec<_>>())
    }
}

/// Merges changes into as few transactions as etcd's limits allow.
pub(super) fn batches(changes: impl IntoIterator<Item = GuardedTxn>) -> Vec<GuardedTxn> {
    let mut batches: Vec<GuardedTxn> = Vec::new();
    for change in changes {
        match batches.last_mut().filter(|batch| batch.has_room_for(&change)) {
            Some(batch) => batch.append(change),
            None => batches.push(change),
        }
    }
    batches
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn check_rejects_txn_above_limits() {
        let full = |compares: usize, puts: usize, bytes: usize| {
            let mut txn = GuardedTxn::new("test");
            for n in 0..compares {
                txn = txn.when(Guard::ChangedAt(vec![u8::try_from(n).unwrap()], 1));
            }
            for _ in 0..puts {
                txn = txn.put(Vec::new(), Vec::new());
            }
            txn.put(Vec::new(), vec![0; bytes]).check()
        };
        assert_eq!(full(120, 119, 1000), Ok(()));
        let too_large = |result| match result {
            Err(MetadataError::TooLarge { size, limit, unit, .. }) => (size, limit, unit),
            other => panic!("{other:?}"),
        };
        assert_eq!(too_large(full(121, 1, 0)), (121, 120, "compares"));
        assert_eq!(too_large(full(1, 120, 0)), (121, 120, "operations"));
        assert_eq!(too_large(full(0, 0, BYTES_MAX + 1)), (BYTES_MAX + 1, BYTES_MAX, "bytes"));
    }
}
