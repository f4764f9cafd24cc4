//! The values that a restore of the metadata writes.

use std::collections::{BTreeMap, BTreeSet};

use ketcd_base::types::{Millis, RestoreId};
use ketcd_security::authorizer::AclEntry;
use serde::{Deserialize, Serialize};

use super::{AclsValue, ConfigValue, Key, Record};

/// Names a state of the metadata. A revision alone does not: after a restore, etcd uses revisions again.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Position {
    /// See [`super::ClusterValue::restore_generation`].
    pub generation: u32,
    /// See [`super::ClusterValue::restored_revision`].
    pub restored_revision: i64,
    pub revision: i64,
}

impl Position {
    /// Names the last restore before this state.
    pub const fn restore(self) -> RestoreId {
        RestoreId::new(self.generation, self.restored_revision)
    }
}

/// The content of a key with configuration or ACLs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Setting {
    Config(BTreeMap<String, String>),
    Acls(BTreeSet<AclEntry>),
}

impl Setting {
    /// The value of `key`; `None` if it is empty, and so has no key.
    pub fn encode(&self, key: &Key) -> Option<Vec<u8>> {
        match self.clone() {
            Self::Config(entries) => (!entries.is_empty() || key.stays_when_empty())
                .then(|| Record::new(ConfigValue { entries }).encode()),
            Self::Acls(entries) => (!entries.is_empty()).then(|| Record::new(AclsValue { entries }).encode()),
        }
    }
}

/// A restored value that waits for an operator: see [`crate::restore::held`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeldValue {
    pub restored: Setting,
    /// What the key got instead.
    pub safer: Setting,
    /// The harm that the restored value would do.
    pub what: Vec<String>,
    /// The file with the newer metadata, and its broker.
    pub source: String,
    /// Whether the key belongs to a topic that the restored metadata lacks. Brokers do not create that topic
    /// again by themselves.
    #[serde(default)]
    pub keeps_name_free: bool,
}

/// [`super::ClusterValue::restored_revision`] while the metadata of a cluster is being replaced.
pub const UNFINISHED: i64 = i64::MAX;

/// The lowest id after an accepted rollback of etcd, counted from the base of the ids. It grows with the time
/// by 100,000 a second, so it is above all ids that were assigned since any earlier backup.
pub const fn first_after_rollback(now_ms: Millis) -> i64 {
    now_ms.saturating_mul(100)
}
