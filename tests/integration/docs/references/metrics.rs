//! The table of metrics. A broker leaves out those without samples, and composes the names of others, so both
//! source and output are read.

use std::collections::{BTreeMap, BTreeSet};

use harness::{Broker, disk, repository};
use ketcd::telemetry::kafka_names::kafka_name;

use super::comments::commented_lines;
use super::{assert_generated, plain, table};

const TYPES: [&str; 3] = ["gauge", "counter", "histogram"];

struct Metric {
    /// Without the `_total` of a counter.
    name: String,
    type_name: String,
    help: String,
}

impl Metric {
    fn full_name(&self, name: &str) -> String {
        let suffix = if self.type_name == "counter" { "_total" } else { "" };
        format!("`{name}{suffix}`")
    }

    fn row(&self) -> [String; 4] {
        let Some(kafka_name) = kafka_name(&self.help) else {
            return [self.full_name(&self.name), self.type_name.clone(), plain(&self.help), String::new()];
        };
        let (meaning, _) = self.help.rsplit_once(" (").unwrap();
        [self.full_name(&self.name), self.type_name.clone(), plain(meaning), self.full_name(&kafka_name)]
    }
}

/// Those in `report!` and `metrics!`, where a line begins as `gauge NAME` or as `STATIC = gauge NAME`.
fn declared() -> Vec<Metric> {
    let mut metrics = Vec::new();
    for path in disk::files_below(&repository("src"), ".rs") {
        let source = std::fs::read_to_string(path).unwrap();
        for commented in commented_lines(&source) {
            let words: Vec<&str> = commented.line.split([' ', ';']).collect();
            if let [_, "=", type_name, name, ..] | [type_name, name, ..] = words[..]
                && TYPES.contains(&type_name)
            {
                metrics.push(Metric {
                    name: name.to_owned(),
                    type_name: type_name.to_owned(),
                    help: commented.comment,
                });
            }
        }
    }
    metrics
}

fn exported() -> Vec<Metric> {
    let broker = Broker::start_ephemeral(&[]);
    let (_, text) = broker.admin("/metrics");
    let described = |prefix: &'static str| {
        text.lines().filter_map(move |line| line.strip_prefix(prefix)?.split_once(' '))
    };

    let types: BTreeMap<&str, &str> = described("# TYPE ").collect();
    let metric = |(name, help): (&str, &str)| Metric {
        name: name.trim_end_matches("_total").to_owned(),
        type_name: types[name].to_owned(),
        help: help.to_owned(),
    };
    described("# HELP ").map(metric).collect()
}

#[test]
fn each_metric_is_listed() {
    let all = exported().into_iter().chain(declared());
    let mut metrics: BTreeMap<String, Metric> = all.map(|metric| (metric.name.clone(), metric)).collect();
    let second_names: BTreeSet<String> =
        metrics.values().filter_map(|metric| kafka_name(&metric.help)).collect();
    metrics.retain(|name, _| !second_names.contains(name));
    assert!(metrics.len() > 100, "{}", metrics.len());

    let titles = ["metric", "type", "meaning", "also exported as"];
    assert_generated("docs/metrics.md", "metrics", &table(titles, metrics.values().map(Metric::row)));
}
