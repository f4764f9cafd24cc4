//! Counts the states of producers in all logs of this process. They have no limit, because an early eviction
//! would let duplicates in.

use std::sync::atomic::{AtomicUsize, Ordering};

use super::ProducerState;

static STATES: AtomicUsize = AtomicUsize::new(0);
static BYTES: AtomicUsize = AtomicUsize::new(0);

/// A producer has a state in each open log that it has written to.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ProducerUsage {
    pub states: usize,
    pub bytes: usize,
}

impl ProducerUsage {
    pub fn of_process() -> Self {
        Self { states: STATES.load(Ordering::Relaxed), bytes: BYTES.load(Ordering::Relaxed) }
    }
}

/// The part of one log in [`ProducerUsage::of_process`], until it is dropped.
#[derive(Debug, Default)]
pub(super) struct CountedUsage(ProducerUsage);

impl CountedUsage {
    pub fn add(&mut self, state: &ProducerState) {
        self.set(ProducerUsage { states: self.0.states + 1, bytes: self.0.bytes + state.size_bytes() });
    }

    pub fn remove(&mut self, state: &ProducerState) {
        self.set(ProducerUsage {
            states: self.0.states - 1,
            bytes: self.0.bytes.saturating_sub(state.size_bytes()),
        });
    }

    pub fn change(&mut self, state: &mut ProducerState, change: impl FnOnce(&mut ProducerState)) {
        let others = self.0.bytes.saturating_sub(state.size_bytes());
        change(state);
        self.set(ProducerUsage { bytes: others + state.size_bytes(), ..self.0 });
    }

    fn set(&mut self, new: ProducerUsage) {
        // Most appends change nothing, and must not touch counters that all threads share.
        if new != self.0 {
            STATES.fetch_add(new.states.wrapping_sub(self.0.states), Ordering::Relaxed);
            BYTES.fetch_add(new.bytes.wrapping_sub(self.0.bytes), Ordering::Relaxed);
            self.0 = new;
        }
    }
}

impl Clone for CountedUsage {
    fn clone(&self) -> Self {
        let mut clone = Self::default();
        clone.set(self.0);
        clone
    }
}

impl Drop for CountedUsage {
    fn drop(&mut self) {
        self.set(ProducerUsage::default());
    }
}
