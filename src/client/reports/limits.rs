//! The report about the limits of prefixes.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The limits of one prefix of topic names, and how much of them its topics use.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LimitReport {
    pub prefix: String,
    /// The stored values, by the names of [`ketcd_config::limits::Limit`].
    pub limits: BTreeMap<String, String>,
    /// The partitions of all its topics.
    pub partitions: usize,
    /// The size of its replicas on the broker that reports.
    pub bytes: u64,
    /// The fewest replicas that one of its partitions has. It is `None` without topics.
    pub replicas: Option<usize>,
    /// The longest retention of its topics, or -1 if one keeps its records for ever. It is `None` without
    /// topics.
    pub retention_ms: Option<i64>,
    /// How its topics break its limits, each as a sentence. The list has only the first ones.
    pub breaches: Vec<String>,
    /// The number of further breaches.
    pub more_breaches: usize,
}
