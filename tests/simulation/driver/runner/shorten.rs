//! Shortens a history that fails.

use crate::history::History;

/// Leaves out steps as long as the history still `fails`, first many at once and then single ones. It gives
/// up after `attempts`.
pub fn shorten(
    mut history: History,
    mut attempts: usize,
    mut fails: impl FnMut(&History) -> bool,
) -> History {
    let mut width = history.steps.len().div_ceil(3);
    while width > 0 {
        let mut end = history.steps.len();
        while end > 0 && attempts > 0 {
            let start = end.saturating_sub(width);
            let mut shorter = history.clone();
            shorter.steps.drain(start..end);
            attempts -= 1;
            if fails(&shorter) {
                history = shorter;
            }
            end = start;
        }
        width /= 2;
    }
    history
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::Step;

    #[test]
    fn only_the_steps_that_the_failure_needs_are_left() {
        let history = History { steps: (0..40).map(Step::Wait).collect(), ..History::random(1, 1) };
        let needed = [3, 17, 18].map(Step::Wait);
        let fails = |history: &History| needed.iter().all(|step| history.steps.contains(step));

        assert_eq!(shorten(history.clone(), 100, fails).steps, needed);
        assert_eq!(shorten(history.clone(), 0, fails), history);
    }
}
