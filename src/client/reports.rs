//! The names of ketcd's reports: read-only entries of DescribeConfigs whose values are JSON. `ARCHITECTURE.md` says how they may change.
//!
//! All but the last one are entries of a broker, and all but the first one are returned only if they are requested by name.

/// An array of the broker's problems, each with `kind`, `count` and `text`.
pub const PROBLEMS_ENTRY: &str = "ketcd.problems";
/// An array of its warnings, in the same form.
pub const WARNINGS_ENTRY: &str = "ketcd.warnings";
/// Its version and its recent traffic.
pub const STATUS_ENTRY: &str = "ketcd.status";
/// An array of its stray logs.
pub const STRAYS_ENTRY: &str = "ketcd.strays";
/// An array of the deleted topics that can be undeleted.
pub const DELETED_TOPICS_ENTRY: &str = "ketcd.deleted.topics";
/// What a rebalance would move.
pub const PREVIEW_ENTRY: &str = "ketcd.rebalance.plan";
/// An array with one report of its logs after a restore of etcd, or with `null` while it cannot give one. Earlier versions lack this entry.
pub const RESTORED_LOGS_ENTRY: &str = "ketcd.restored.report";
/// What earlier versions use instead: an array with the log of each replica whose record comes from a backup.
pub const RESTORED_REPLICAS_ENTRY: &str = "ketcd.restored";
/// Followed by a partition index, the entry of a topic that says why the partition has its leader.
pub const WHY_ENTRY: &str = "ketcd.why.";
