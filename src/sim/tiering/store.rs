//! A bucket whose calls take any number of steps. One that fails may have been applied, or is applied later.
//! Its listings are not atomic. It throttles, refuses deletions, and loses objects.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::task::Poll;

use bytes::Bytes;
use ketcd_tier::{Bucket, Sizes, TierError};
use support::Random;

/// A write, or with `None` a deletion.
type Change = (String, Option<Bytes>);

pub struct SimStore {
    pub objects: RefCell<BTreeMap<String, Bytes>>,
    /// Changes whose callers have got an error.
    pub late: RefCell<Vec<Change>>,
    /// Of 100 calls, this many fail.
    pub failures: Cell<u64>,
    pub calls: Cell<u64>,
    /// So many of the next calls are refused.
    pub throttled: Cell<u64>,
    pub refuses_deletions: Cell<bool>,
    /// The objects that it has lost. An operator has copies of them.
    pub vanished: RefCell<BTreeMap<String, Bytes>>,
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
        Self {
            objects: RefCell::default(),
            late: RefCell::default(),
            calls: 0.into(),
            throttled: 0.into(),
            refuses_deletions: false.into(),
            vanished: RefCell::default(),
            failures: failures.into(),
            random: random.into(),
            prints,
        }
    }

    pub fn apply(&self, change: Change) {
        let (name, contents) = change;
        if self.prints {
            println!("{} {name}", if contents.is_some() { "put" } else { "delete" });
        }
        let mut objects = self.objects.borrow_mut();
        let before = objects.remove(&name).or(self.vanished.borrow_mut().remove(&name));
        if let Some(contents) = contents {
            assert!(before.is_none_or(|before| before == contents), "{name} is overwritten");
            objects.insert(name, contents);
        }
    }

    pub fn lose(&self, name: &str) {
        if self.prints {
            println!("lose {name}");
        }
        self.vanished.borrow_mut().extend(self.objects.borrow_mut().remove_entry(name));
    }

    pub fn bring_back(&self, name: &str) {
        self.objects.borrow_mut().extend(self.vanished.borrow_mut().remove_entry(name));
    }

    /// An object that no leader has deleted.
    pub fn written(&self, name: &str) -> Option<Bytes> {
        self.objects.borrow().get(name).or(self.vanished.borrow().get(name)).cloned()
    }

    /// Ends all faults, and applies the late calls.
    pub fn heal(&self) {
        self.failures.set(0);
        self.throttled.set(0);
        self.refuses_deletions.set(false);
        self.late.take().into_iter().for_each(|change| self.apply(change));
    }

    fn chance(&self, percent: u64) -> bool {
        self.random.borrow_mut().chance(percent)
    }

    /// The way of a request to the store, or of a response back.
    async fn travel(&self) -> Result<(), TierError> {
        self.calls.update(|calls| calls + 1);
        if let Some(left) = self.throttled.get().checked_sub(1) {
            self.throttled.set(left);
            return Err(TierError::Store("503 SlowDown".to_owned()));
        }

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
        self.sizes(prefix).into_keys().collect()
    }

    fn sizes(&self, prefix: &str) -> Sizes {
        let objects = self.objects.borrow();
        let below = objects.iter().filter(|(name, _)| name.starts_with(prefix));
        below.map(|(name, contents)| (name.clone(), contents.len() as u64)).collect()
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

    async fn size_of(&self, name: &str) -> Result<Option<u64>, TierError> {
        self.travel().await?;
        Ok(self.objects.borrow().get(name).map(|contents| contents.len() as u64))
    }

    async fn list(&self, prefix: &str) -> Result<Sizes, TierError> {
        self.travel().await?;
        let before = self.sizes(prefix);
        self.travel().await?;
        let after = self.sizes(prefix);

        let mut listed: Sizes = before.clone().into_iter().chain(after.clone()).collect();
        listed.retain(|name, _| (before.contains_key(name) && after.contains_key(name)) || self.chance(50));
        Ok(listed)
    }

    async fn delete(&self, names: &mut Vec<String>) -> Result<(), TierError> {
        while !names.is_empty() {
            if self.refuses_deletions.get() {
                return Err(TierError::NotDeleted("403 AccessDenied".to_owned()));
            }

            let left = names.len().saturating_sub(8);
            if let Err(error) = self.travel().await {
                self.late.borrow_mut().extend(names[left..].iter().map(|name| (name.clone(), None)));
                return Err(error);
            }
            names.drain(left..).for_each(|name| self.apply((name, None)));
        }
        Ok(())
    }

    async fn check(&self) -> Result<(), TierError> {
        self.travel().await
    }
}
