//! A bucket whose calls take any number of steps. One that fails may have been applied, or is applied later. Its listings are not atomic.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::task::Poll;

use bytes::Bytes;
use support::Random;

use crate::tier::{Bucket, TierError};

/// A write, or with `None` a deletion.
type Change = (String, Option<Bytes>);

pub struct SimStore {
    pub objects: RefCell<BTreeMap<String, Bytes>>,
    /// Changes whose callers have got an error.
    pub late: RefCell<Vec<Change>>,
    /// Of 100 calls, this many fail.
    pub failures: Cell<u64>,
    pub calls: Cell<u64>,
    random: RefCell<Random>,
    prints: bool,
}

/// Lets the world make one step.
pub async fn next_step() {
    let mut has_waited = false;
    std::future::poll_fn(|_| {
        if std::mem::replace(&mut has_waited, true) { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
}

impl SimStore {
    pub fn new(random: Random, failures: u64, prints: bool) -> Self {
        let (objects, late, calls) = Default::default();
        Self { objects, late, calls, failures: failures.into(), random: random.into(), prints }
    }

    pub fn apply(&self, (name, contents): Change) {
        if self.prints {
            println!("{} {name}", if contents.is_some() { "put" } else { "delete" });
        }
        let mut objects = self.objects.borrow_mut();
        let before = objects.remove(&name);
        if let Some(contents) = contents {
            assert!(before.is_none_or(|before| before == contents), "{name} is overwritten");
            objects.insert(name, contents);
        }
    }

    fn chance(&self, percent: u64) -> bool {
        self.random.borrow_mut().chance(percent)
    }

    /// The way of a request to the store, or of a response back.
    async fn travel(&self) -> Result<(), TierError> {
        self.calls.update(|calls| calls + 1);
        let longest = if self.failures.get() > 0 && self.chance(2) { 120 } else { 2 };
        let steps = self.random.borrow_mut().below(longest);
        for _ in 0..steps {
            next_step().await;
        }
        if self.chance(self.failures.get()) { Err(TierError::Store("timed out".to_owned())) } else { Ok(()) }
    }

    async fn change(&self, change: Change) -> Result<(), TierError> {
        if let Err(error) = self.travel().await {
            self.late.borrow_mut().extend(self.chance(70).then_some(change));
            return Err(error);
        }
        self.apply(change);
        self.travel().await
    }

    pub fn names(&self, prefix: &str) -> BTreeSet<String> {
        self.objects.borrow().keys().filter(|name| name.starts_with(prefix)).cloned().collect()
    }
}

impl Bucket for SimStore {
    async fn put(&self, name: &str, contents: Bytes) -> Result<(), TierError> {
        self.change((name.to_owned(), Some(contents))).await
    }

    async fn get(&self, name: &str) -> Result<Bytes, TierError> {
        self.travel().await?;
        let found = self.objects.borrow().get(name).cloned();
        self.travel().await?;
        found.ok_or_else(|| TierError::Missing(name.to_owned()))
    }

    async fn list(&self, prefix: &str) -> Result<Vec<String>, TierError> {
        self.travel().await?;
        let before = self.names(prefix);
        self.travel().await?;
        let after = self.names(prefix);
        let is_listed = |name: &&String| (before.contains(*name) && after.contains(*name)) || self.chance(50);
        Ok(before.union(&after).filter(is_listed).cloned().collect())
    }

    async fn delete(&self, names: Vec<String>) -> Result<(), TierError> {
        for some in names.chunks(8) {
            let arrived = self.travel().await;
            let changes = some.iter().map(|name| (name.clone(), None));
            match arrived {
                Ok(()) => changes.for_each(|change| self.apply(change)),
                Err(_) => self.late.borrow_mut().extend(changes),
            }
            arrived?;
        }
        Ok(())
    }

    async fn check(&self) -> Result<(), TierError> {
        self.travel().await
    }
}
