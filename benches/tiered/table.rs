//! The figures of all subjects, with the aims.

use harness::measure::{cell, short};

use crate::setup::Subject;

struct Row {
    name: String,
    aim: &'static str,
    /// The value of each round, for each of [`Subject::ALL`].
    runs: [Vec<f64>; 3],
}

/// Rows in the order of the measurements.
#[derive(Default)]
pub struct Table(Vec<Row>);

impl Table {
    pub fn add(&mut self, subject: Subject, name: &str, value: f64) {
        self.add_with_aim(subject, name, value, "");
    }

    /// Also prints the figure, so that an interrupted run has results too.
    pub fn add_with_aim(&mut self, subject: Subject, name: &str, value: f64, aim: &'static str) {
        eprintln!("  {}: {name}: {}", subject.name(), short(value));
        let index = self.0.iter().position(|row| row.name == name).unwrap_or_else(|| {
            self.0.push(Row { name: name.to_owned(), aim, runs: Default::default() });
            self.0.len() - 1
        });
        self.0[index].runs[subject as usize].push(value);
    }

    pub fn markdown(&self) -> String {
        let shown = |runs: &Vec<f64>| match runs[..] {
            [] => String::new(),
            [count] if count.fract() == 0.0 => count.to_string(),
            [value] => short(value),
            _ => cell(runs),
        };
        let mut text =
            format!("| | {} | aim |\n|---|---|---|---|---|\n", Subject::ALL.map(Subject::name).join(" | "));
        for Row { name, aim, runs } in &self.0 {
            text += &format!("| {name} | {} | {aim} |\n", runs.each_ref().map(shown).join(" | "));
        }
        text
    }
}
