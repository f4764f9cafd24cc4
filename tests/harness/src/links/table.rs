//! The gaps and the lost records of a cell, as rows of a table.

use std::ops::Range;
use std::time::Duration;

use super::cells::{AIM, BROKERS, Cell, Fault};
use super::clients::{Flow, LIBRARIES, Progress};
use crate::load::history::Entry;

/// A shorter gap may be the pace of a client.
const STALL_MIN: Duration = Duration::from_secs(1);
/// The part of the time for which a flapping link may stop writes.
const FLAPPING_AIM_PERCENT: u128 = 10;

const LEGEND: &str = "\
The longest gaps between acknowledgements that began during the fault, in seconds.
acks=all, acks=1  for the partitions that the brokers 1, 2 and 3 led before the fault
stalled           the part of the fault that the worst partition with acks=all spent in gaps of more than a \
second
after             the longest gap with acks=all that began after the fault
lost              acknowledged records with acks=1 that are gone; after a +, those that were acknowledged \
after the fault
fault, return     how long the fault lasted, and how long it then took until all was as before
!                 above the aim
~                 no aim: the client waits for a silent host
";
const COLUMNS: [(&str, usize); 12] = [
    ("cell", 17),
    ("client", 10),
    ("acks=all", 18),
    ("acks=1", 18),
    ("txn", 6),
    ("group", 6),
    ("share", 6),
    ("stalled", 7),
    ("after", 6),
    ("lost", 7),
    ("fault", 5),
    ("return", 6),
];

/// The legend and the titles of the columns.
pub fn header() -> String {
    format!("{LEGEND}\n{}", line(COLUMNS.map(|(title, _)| title.to_owned())))
}

fn line(fields: [String; COLUMNS.len()]) -> String {
    let padded = fields.iter().zip(COLUMNS).map(|(field, (_, width))| format!("{field:>width$}"));
    padded.collect::<Vec<_>>().join(" |")
}

/// What was measured in a cell. Times are those of the history.
pub(super) struct Figures {
    pub cell: Cell,
    pub progress: Progress,
    pub fault: Range<u64>,
    pub returned: u64,
    pub lost_acks_one: Vec<Entry>,
}

impl Figures {
    pub fn rows(&self) -> Vec<String> {
        LIBRARIES.map(|library| self.row(library)).to_vec()
    }

    fn row(&self, library: &str) -> String {
        let by_partition = |flow| BROKERS.map(|leader| self.longest(library, flow, &[leader])).concat();
        line([
            self.cell.to_string(),
            library.to_owned(),
            by_partition(Flow::AcksAll),
            by_partition(Flow::AcksOne),
            self.longest(library, Flow::Transactions, &BROKERS),
            self.longest(library, Flow::Group, &BROKERS),
            self.longest(library, Flow::Share, &BROKERS),
            self.stalled(library),
            self.longest_after(library),
            self.lost(library),
            length(&self.fault).as_secs().to_string(),
            length(&(self.fault.end..self.returned)).as_secs().to_string(),
        ])
    }

    /// The times between acknowledgements, from the start of the fault until all has returned.
    fn gaps(&self, library: &str, flow: Flow, leader: u8) -> Vec<Range<u64>> {
        let measured = self.fault.start..self.returned;
        let mut times = vec![measured.start];
        times.extend(self.progress.times(library, flow, leader).iter().filter(|at| measured.contains(at)));
        times.push(measured.end);
        times.windows(2).map(|pair| pair[0]..pair[1]).collect()
    }

    fn longest(&self, library: &str, flow: Flow, leaders: &[u8]) -> String {
        let gaps = leaders.iter().flat_map(|&leader| self.gaps(library, flow, leader));
        let longest = longest_of(gaps.filter(|gap| gap.start < self.fault.end));
        let waits_for_silent_host = self.cell.silent_broker().is_some_and(|silent| leaders.contains(&silent));
        if waits_for_silent_host {
            return seconds(longest, '~');
        }
        seconds(longest, mark(self.cell.aim().is_some_and(|aim| longest > aim)))
    }

    fn longest_after(&self, library: &str) -> String {
        let gaps = BROKERS.into_iter().flat_map(|leader| self.gaps(library, Flow::AcksAll, leader));
        let longest = longest_of(gaps.filter(|gap| gap.start >= self.fault.end));
        seconds(longest, mark(longest > AIM))
    }

    fn stalled(&self, library: &str) -> String {
        let stalled_at = |leader| {
            let gaps = self.gaps(library, Flow::AcksAll, leader);
            let lengths = gaps.iter().map(|gap| length(&(gap.start..gap.end.min(self.fault.end))));
            lengths.filter(|&length| length > STALL_MIN).sum::<Duration>()
        };
        let worst = BROKERS.into_iter().map(stalled_at).max().unwrap_or_default();
        let percent = 100 * worst.as_millis() / length(&self.fault).as_millis();
        format!("{percent}%{}", mark(self.cell.fault == Fault::Flapping && percent > FLAPPING_AIM_PERCENT))
    }

    fn lost(&self, library: &str) -> String {
        let lost = || self.lost_acks_one.iter().filter(|entry| entry.client.starts_with(library));
        let during = lost().filter(|entry| entry.at < self.fault.end).count();
        match lost().count() - during {
            0 => format!("{during} "),
            after => format!("{during}+{after}!"),
        }
    }
}

const fn length(span: &Range<u64>) -> Duration {
    Duration::from_millis(span.end.saturating_sub(span.start))
}

fn longest_of(gaps: impl Iterator<Item = Range<u64>>) -> Duration {
    gaps.map(|gap| length(&gap)).max().unwrap_or_default()
}

fn seconds(gap: Duration, mark: char) -> String {
    format!("{:5.1}{mark}", gap.as_secs_f64())
}

const fn mark(is_above_aim: bool) -> char {
    if is_above_aim { '!' } else { ' ' }
}
