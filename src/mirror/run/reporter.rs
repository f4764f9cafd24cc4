//! Tells the user about each problem once, however many rounds it lasts.

use std::collections::BTreeSet;

use ketcd_operations::Error;

use super::progress::Progress;

/// What a running copy tells its user.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// Something has happened as it should, for example the creation of a mirror.
    Note(String),
    /// Something cannot be copied, or was lost. The copy of everything else goes on.
    Problem(Error),
}

/// Reports the events of one part of the copy.
pub struct Reporter<'a> {
    part: &'static str,
    tell: &'a dyn Fn(Event),
    progress: &'a Progress,
    /// The texts of the problems of the last round.
    known: BTreeSet<String>,
}

impl<'a> Reporter<'a> {
    /// `part` names what is copied, such as "topics".
    pub fn new(part: &'static str, tell: &'a dyn Fn(Event), progress: &'a Progress) -> Self {
        Self { part, tell, progress, known: BTreeSet::new() }
    }

    pub fn tell(&self, event: Event) {
        (self.tell)(event);
    }

    /// Reports the `problems` that the last round did not have, and the end of the last problem.
    pub fn finish_round(&mut self, problems: Vec<Error>) {
        if problems.is_empty() && !self.known.is_empty() {
            self.tell(Event::Note(format!("the problems with the {} are over", self.part)));
        }

        let before = std::mem::take(&mut self.known);
        self.add(problems, &before);
    }

    /// Reports why a round has failed. The problems of the earlier rounds are not known to be over.
    pub fn fail_round(&mut self, error: Error) {
        let cause = format!("the {} cannot be read now: {}", self.part, error.cause);
        self.add(vec![Error { cause, remedies: Vec::new(), ..error }], &BTreeSet::new());
    }

    fn add(&mut self, problems: Vec<Error>, told: &BTreeSet<String>) {
        for problem in problems {
            let text = problem.cause.clone() + &problem.details.concat();
            let was_told = told.contains(&text);
            if self.known.insert(text) && !was_told {
                self.tell(Event::Problem(problem));
            }
        }
        self.progress.set_problems(self.part, self.known.len());
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    #[test]
    fn lasting_problem_is_told_once_and_its_end_too() {
        let told = RefCell::new(Vec::new());
        let tell = |event| told.borrow_mut().push(event);
        let progress = Progress::default();
        let mut reporter = Reporter::new("topics", &tell, &progress);

        let problem = Error::failure("denied");
        for _ in 0..3 {
            reporter.finish_round(vec![problem.clone()]);
        }
        assert_eq!(progress.problems(), 1);

        reporter.finish_round(Vec::new());
        let over = Event::Note("the problems with the topics are over".to_owned());
        assert_eq!((told.take(), progress.problems()), (vec![Event::Problem(problem), over], 0));
    }
}
