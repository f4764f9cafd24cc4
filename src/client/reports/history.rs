//! The reports about the past: who has changed the cluster, and why a group has rebalanced.

use ketcd_base::types::Millis;
use serde::{Deserialize, Serialize};

/// Selects entries of the history. An entry must meet all conditions that are set.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct HistoryFilter {
    /// The change is about this topic, or about an ACL that applies to it.
    pub topic: Option<String>,
    /// The change is about this group, or about an ACL that applies to it.
    pub group: Option<String>,
    /// This user has made the change.
    pub user: Option<String>,
    /// The entry contains this text.
    pub text: Option<String>,
    pub since_ms: Option<Millis>,
    /// Only this many of the newest entries are returned.
    pub most: usize,
}

/// The entries that a [`HistoryFilter`] selects.
#[derive(Debug, Serialize, Deserialize)]
pub struct History {
    /// The oldest entry comes first.
    pub entries: Vec<AuditEntry>,
    /// The number of earlier entries that the filter selects too.
    pub left_out: usize,
    /// The time of the oldest entry that the cluster still has, whether it is selected or not.
    pub begins: Option<String>,
    /// Whether the history was full, so that some users have lost their oldest entries.
    pub has_gaps: bool,
}

/// One change of the cluster.
#[derive(Debug, Serialize, Deserialize)]
pub struct AuditEntry {
    pub at: String,
    /// The broker that has made the change.
    pub broker: i32,
    /// The client that has asked for it: its user, client id and address.
    pub who: String,
    pub what: String,
    /// The revision of the change in etcd, or 0 if it has none.
    pub revision: i64,
}

/// The start of one rebalance of a group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rebalance {
    pub at: String,
    pub reason: String,
    /// The member that has caused it, if one has.
    pub member: Option<String>,
    /// The reason that the member's client has given (KIP-800).
    pub client_reason: Option<String>,
}
