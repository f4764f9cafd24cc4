//! The results: medians as markdown, every run as JSON.

use std::collections::BTreeMap;
use std::fmt::Write as _;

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
#[derive(Debug, Default, Serialize)]
pub struct Table {
    rows: Vec<Row>,
}

impl Table {
    pub fn add(&mut self, subject: &'static str, figure: Figure) {
        let known = self.rows.iter().position(|row| row.name == figure.name);
        let index = known.unwrap_or_else(|| {
            self.rows.push(Row { name: figure.name, unit: figure.unit, runs: BTreeMap::new() });
            self.rows.len() - 1
        });
        self.rows[index].runs.entry(subject).or_default().push(figure.value);
    }

    pub fn json(&self) -> String {
        serde_json::to_string_pretty(self).expect("numbers and text")
    }

    /// Medians, with the smallest and the largest value. A ratio is ketcd's value divided by the other one of the same round.
    pub fn markdown(&self) -> String {
        let mut text = "| this machine | |\n|---|---|\n".to_owned();
        for row in &self.rows {
            if let Some(runs) = row.runs.get("machine") {
                let _ = writeln!(text, "| {} | {} {} |", row.name, cell(runs), row.unit);
            }
        }
        text += "\n| load | unit | ketcd | Kafka | ratio | `sendfile` loop | ratio |\n|---|---|---|---|---|---|---|\n";
        for row in &self.rows {
            let Some(ketcd) = row.runs.get("ketcd") else { continue };
            let beside = |subject| {
                let Some(other) = row.runs.get(subject) else { return "|".to_owned() };
                let ratios: Vec<f64> = ketcd.iter().zip(other).map(|(ketcd, other)| ketcd / other).collect();
                format!("{} | {}", cell(other), cell(&ratios))
            };
            let _ = writeln!(
                text,
                "| {} | {} | {} | {} | {} |",
                row.name,
                row.unit,
                cell(ketcd),
                beside("Kafka"),
                beside(LOOP)
            );
        }
        text
    }
}
