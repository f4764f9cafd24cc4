//! Sums over connections, such as the memory of the partially received frames of one address.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// One connection's part of a sum. It is subtracted from the sum when it is dropped.
#[derive(Debug)]
pub(super) struct UsageGuard {
    sum: Arc<AtomicUsize>,
    pub(super) own: usize,
}

impl UsageGuard {
    pub(super) const fn new(sum: Arc<AtomicUsize>) -> Self {
        Self { sum, own: 0 }
    }

    pub(super) fn set(&mut self, own: usize) {
        let old = std::mem::replace(&mut self.own, own);
        if old != own {
            // A decrease wraps around, which still gives the correct sum.
            self.sum.fetch_add(own.wrapping_sub(old), Ordering::Relaxed);
        }
    }

    pub(super) fn sum(&self) -> usize {
        self.sum.load(Ordering::Relaxed)
    }
}

impl Drop for UsageGuard {
    fn drop(&mut self) {
        self.set(0);
    }
}
