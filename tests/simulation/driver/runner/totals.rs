//! The progress of a search, and which accidents have met which actions.

use std::collections::BTreeMap;
use std::fmt;
use std::time::{Duration, Instant};

use crate::checker::Rule;
use crate::history::kinds;
use crate::journal::Outcome;

const PROGRESS_INTERVAL: Duration = Duration::from_secs(30);

pub struct Totals {
    began: Instant,
    printed_after: Duration,
    histories: usize,
    virtual_seconds: u64,
    failures: BTreeMap<Rule, usize>,
    meetings: BTreeMap<(String, String), usize>,
}

impl Totals {
    #[allow(clippy::disallowed_methods, reason = "the speed is measured in real time")]
    pub fn new() -> Self {
        Self {
            began: Instant::now(),
            printed_after: Duration::ZERO,
            histories: 0,
            virtual_seconds: 0,
            failures: BTreeMap::new(),
            meetings: BTreeMap::new(),
        }
    }

    /// Counts a history, and prints the progress from time to time. Returns how many earlier histories have
    /// broken the same rule.
    pub fn add(&mut self, outcome: &Outcome) -> usize {
        let mut failed_alike = 0;
        self.histories += 1;
        self.virtual_seconds += outcome.virtual_seconds;
        if let Some(violation) = &outcome.violation {
            let count = self.failures.entry(violation.rule).or_default();
            failed_alike = std::mem::replace(count, *count + 1);
        }
        for meeting in &outcome.meetings {
            *self.meetings.entry(meeting.clone()).or_default() += 1;
        }
        if self.began.elapsed() > self.printed_after + PROGRESS_INTERVAL {
            self.printed_after = self.began.elapsed();
            println!("{}", self.progress());
        }
        failed_alike
    }

    pub fn failed(&self) -> usize {
        self.failures.values().sum()
    }

    fn progress(&self) -> String {
        let hours = self.virtual_seconds as f64 / 3600.0;
        let seconds = self.began.elapsed().as_secs();
        format!(
            "{} histories, {} failed, {hours:.1} virtual hours in {seconds} s",
            self.histories,
            self.failed()
        )
    }
}

/// A table with a row for each accident and a column for each action, and then the totals.
impl fmt::Display for Totals {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (accidents, actions) = kinds();
        writeln!(f, "{:25} {}", "", actions.join(" "))?;
        for accident in &accidents {
            write!(f, "{accident:25}")?;
            for action in &actions {
                let count = self.meetings.get(&(accident.clone(), action.clone()));
                write!(f, " {:>1$}", count.map_or_else(|| "-".to_owned(), usize::to_string), action.len())?;
            }
            writeln!(f)?;
        }
        let pairs = accidents.len() * actions.len();
        writeln!(f, "{} of {pairs} pairs of an accident and an action have met", self.meetings.len())?;
        self.failures.iter().try_for_each(|(rule, count)| writeln!(f, "{count} times {rule:?}"))?;
        f.write_str(&self.progress())
    }
}
