//! A history that fails, and how it is shortened.

use crate::checker::Violation;
use crate::history::History;
use crate::journal::Outcome;

pub struct Failure {
    pub history: History,
    pub violation: Violation,
}

impl Failure {
    /// Returns `None` if the history has passed.
    pub fn of(history: History, outcome: Outcome) -> Option<Self> {
        Some(Self { history, violation: outcome.violation? })
    }

    /// Leaves out steps as long as the history still breaks the same rule, first many at once and then single
    /// ones. It gives up after `attempts` calls of `run`.
    pub fn shorten(mut self, mut attempts: usize, mut run: impl FnMut(History) -> Option<Self>) -> Self {
        let mut width = self.history.steps.len().div_ceil(3);
        while width > 0 {
            let mut end = self.history.steps.len();
            while end > 0 && attempts > 0 {
                let start = end.saturating_sub(width);
                let mut shorter = self.history.clone();
                shorter.steps.drain(start..end);
                attempts -= 1;
                if let Some(found) = run(shorter).filter(|found| found.violation.rule == self.violation.rule)
                {
                    self = found;
                }
                end = start;
            }
            width /= 2;
        }
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::Rule;
    use crate::history::Step;

    #[test]
    fn only_the_steps_that_the_failure_needs_are_left() {
        let history = History { steps: (0..40).map(Step::Wait).collect(), ..History::random(1, 1) };
        let needed = [3, 17, 18].map(Step::Wait);
        let run = |history: History| {
            let has_all = needed.iter().all(|step| history.steps.contains(step));
            let rule = if has_all { Rule::LostRecord } else { Rule::Unavailable };
            Some(Failure { history, violation: rule.broken("") })
        };

        assert_eq!(run(history.clone()).unwrap().shorten(100, run).history.steps, needed);
        assert_eq!(run(history.clone()).unwrap().shorten(0, run).history, history);
    }
}
