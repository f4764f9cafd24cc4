//! The results: medians as markdown, every run as JSON.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use harness::measure::cell;
use serde::Serialize;

/// The subject that is no broker, but a bare `sendfile` loop.
pub const LOOP: &str = "loop";

/// One measured value.
#[derive(Debug)]
pub struct Figure {
    name: String,
    unit: &'static str,
    value: f64,
}

impl Figure {
    pub fn new(name: &str, unit: &'static str, value: f64) -> Self {
        Self { name: name.to_owned(), unit, value }
    }
}

/// A figure of all subjects, with the value of each round.
#[derive(Debug, Serialize)]
struct Row {
    name: String,
    unit: &'static str,
    runs: BTreeMap<&'static str, Vec<f64>>,
}

/// Rows in the order of the measurements.
#[derive(Debug, Serialize)]
pub struct Table {
    rows: Vec<Row>,
    #[serde(skip)]
    folder: PathBuf,
}

impl Table {
    /// Its files in `folder` are written after each figure, so that an interrupted run has results too.
    pub fn new(folder: &Path) -> Self {
        Self { rows: Vec::new(), folder: folder.to_owned() }
    }

    pub fn add(&mut self, subject: &'static str, figure: Figure) {
        let known = self.rows.iter().position(|row| row.name == figure.name);
        let index = known.unwrap_or_else(|| {
            self.rows.push(Row { name: figure.name, unit: figure.unit, runs: BTreeMap::new() });
            self.rows.len() - 1
        });
        self.rows[index].runs.entry(subject).or_default().push(figure.value);

        let json = serde_json::to_string_pretty(self).expect("numbers and text");
        std::fs::write(self.folder.join("results.json"), json).expect("the results are written");
        std::fs::write(self.folder.join("table.md"), self.markdown()).expect("the table is written");
    }

    /// Medians, with the smallest and the largest value. A ratio is ketcd's value divided by the other one of
    /// the same round.
    pub fn markdown(&self) -> String {
        let mut text = "| this machine | |\n|---|---|\n".to_owned();
        for row in &self.rows {
            if let Some(runs) = row.runs.get("machine") {
                let _ = writeln!(text, "| {} | {} {} |", row.name, cell(runs), row.unit);
            }
        }

        let has = |subject: &&str| self.rows.iter().any(|row| row.runs.contains_key(subject));
        let others: Vec<&str> = ["earlier", "Kafka", LOOP].into_iter().filter(has).collect();
        let titles: Vec<String> = others.iter().map(|other| format!(" {other} | ratio |")).collect();
        let _ = writeln!(text, "\n| load | unit | ketcd |{}", titles.concat());
        let _ = writeln!(text, "|---|---|---|{}", "---|---|".repeat(others.len()));
        for row in &self.rows {
            let Some(ketcd) = row.runs.get("ketcd") else { continue };
            let beside = |subject: &&str| {
                let Some(other) = row.runs.get(subject) else { return " | |".to_owned() };
                let ratios: Vec<f64> = ketcd.iter().zip(other).map(|(ketcd, other)| ketcd / other).collect();
                format!(" {} | {} |", cell(other), cell(&ratios))
            };
            let others: Vec<String> = others.iter().map(beside).collect();
            let _ = writeln!(text, "| {} | {} | {} |{}", row.name, row.unit, cell(ketcd), others.concat());
        }
        text
    }
}
