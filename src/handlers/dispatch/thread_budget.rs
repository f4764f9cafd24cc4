//! Limits the CPU time in which one request decompresses batches on its data thread, while the other
//! connections of that thread wait.

use std::time::Duration;

const CPU_TIME_MAX: Duration = Duration::from_millis(3);
/// Reading a thread's CPU time is a system call. Most requests have fewer batches than this, and never make
/// it.
const BATCHES_PER_READING: usize = 8;

#[derive(Debug, Default)]
pub struct ThreadBudget {
    batches: usize,
    first_reading: Option<Duration>,
    is_used_up: bool,
}

impl ThreadBudget {
    /// Whether the budget is used up. Call this before each batch. `cpu_time` returns the CPU time of the
    /// calling thread.
    pub fn is_used_up(&mut self, cpu_time: impl FnOnce() -> Duration) -> bool {
        self.batches += 1;
        if !self.is_used_up && self.batches.is_multiple_of(BATCHES_PER_READING) {
            let now = cpu_time();
            let first = *self.first_reading.get_or_insert(now);
            self.is_used_up = now.saturating_sub(first) >= CPU_TIME_MAX;
        }
        self.is_used_up
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How many of 1,000 batches of this cost stay on the thread.
    fn batches_on_thread(cost: Duration) -> usize {
        let mut budget = ThreadBudget::default();
        (0..1_000).filter(|done| !budget.is_used_up(|| cost * *done)).count()
    }

    #[test]
    fn expensive_batches_use_the_budget_up_and_cheap_ones_do_not() {
        assert_eq!(batches_on_thread(Duration::from_micros(100)), 39);
        assert_eq!(batches_on_thread(Duration::from_micros(2)), 1_000);
    }

    #[test]
    fn request_with_few_batches_does_not_read_the_clock() {
        let mut budget = ThreadBudget::default();
        assert!(!(0..7).any(|_| budget.is_used_up(|| panic!("the clock is read"))));
    }
}
