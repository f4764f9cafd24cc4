//! Decodes the cluster's keys for `ketcd meta get|watch`. Read-only; needs no session.

use std::fmt;
use std::time::Duration;

use etcd_client::GetOptions;
use ketcd_base::types::text::HIDDEN;
use serde::Serialize;
use serde_json::Value;

use super::changes::audit;
use super::error::MetadataError;
use super::etcd::client::Connector;
use super::image::apply::{self, Change, KeyEvent};
use super::image::{ClusterImage, is_credential};
use super::keys::{AuditValue, CLUSTERS, ClusterValue, Key, Keys, prefix_end};
use super::options::ConnectionOptions;
use super::watch::error::WatchError;
use super::watch::load::load;
use super::watch::responses::{End, Responses};

/// Maximum number of clusters that are searched in one etcd.
const CLUSTERS_MAX: usize = 1_000;
/// The pause before a broken watch is opened again, so that a server which ends each stream at once causes no
/// busy loop.
const REOPEN_AFTER: Duration = Duration::from_millis(500);

/// One key of the cluster, or a change of it.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Entry {
    /// The whole key; bytes that are not UTF-8 are replaced.
    pub key: String,
    /// The family of the key; `None` if this version does not support the key.
    pub kind: Option<String>,
    /// The value without its secrets, as JSON if possible, else as text; `None` if the key was deleted.
    pub value: Option<Value>,
    /// Revision of the key's creation; 0 if it was deleted.
    pub create_revision: i64,
    /// Revision of the change.
    pub mod_revision: i64,
}

impl fmt::Display for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.value {
            Some(value) => write!(f, "{} {} {value}", self.mod_revision, self.key),
            None => write!(f, "{} {} deleted", self.mod_revision, self.key),
        }
    }
}

/// The keys of a cluster in an etcd, for programs without a session.
pub struct StoredCluster {
    pub(super) connector: Connector,
    pub(super) keys: Keys,
}

/// A stream of changes of the cluster's keys.
pub struct EntryStream {
    // Keeps the request's half of the stream open.
    _requests: etcd_client::WatchRequestSender,
    responses: Responses,
    connector: Connector,
    keys: Keys,
    /// The first revision that the stream has not delivered yet.
    next_revision: i64,
}

impl StoredCluster {
    /// The cluster with these keys. Connects on first use.
    pub fn new(connection: ConnectionOptions, keys: Keys) -> Result<Self, MetadataError> {
        Ok(Self { connector: Connector::new(connection)?, keys })
    }

    /// All keys in key order, and their revision. `filter`: only keys that contain this text after the
    /// prefix.
    pub async fn list(&self, filter: &str) -> Result<(Vec<Entry>, i64), MetadataError> {
        let snapshot = load(&self.connector, &self.keys).await?;
        let entries = snapshot.entries.into_iter().map(|event| entry(&self.keys, event));
        let wanted =
            |entry: &Entry| entry.key.get(self.keys.prefix().len()..).is_some_and(|k| k.contains(filter));
        Ok((entries.filter(wanted).collect(), snapshot.revision))
    }

    /// The names of the clusters that have keys under `/ketcd/` in this etcd, at most [`CLUSTERS_MAX`]. Sends
    /// one request per cluster.
    pub async fn clusters(&self) -> Result<Vec<String>, MetadataError> {
        let end = prefix_end(CLUSTERS.as_bytes());
        let mut from = CLUSTERS.as_bytes().to_vec();
        let mut names = Vec::new();
        for _ in 0..CLUSTERS_MAX {
            let options = GetOptions::new().with_range(end.clone()).with_limit(1);
            let page = self.connector.get(from, Some(options)).await?;
            let Some(first) = page.kvs().first() else { break };
            from = match Keys::cluster_of(first.key()) {
                Some((name, prefix)) => {
                    names.push(name);
                    prefix_end(prefix.as_bytes())
                }
                None => [first.key(), &[0]].concat(),
            };
        }
        Ok(names)
    }

    /// Returns the names of the clusters in this etcd that have this cluster id.
    pub async fn names_of(&self, cluster_id: &str) -> Result<Vec<String>, MetadataError> {
        let mut names = Vec::new();
        for name in self.clusters().await? {
            let (stored, _) = self.connector.read(Keys::of_cluster(&name).bytes(&Key::Cluster)).await?;
            let record = stored.and_then(|stored| stored.decode::<ClusterValue>().ok());
            if record.is_some_and(|record| record.value.cluster_id == cluster_id) {
                names.push(name);
            }
        }
        Ok(names)
    }

    /// The cluster's metadata as one image, as a broker would load it now, and the audit trail, oldest first.
    pub async fn read_state(&self) -> Result<(ClusterImage, Vec<AuditValue>), MetadataError> {
        let snapshot = load(&self.connector, &self.keys).await?;
        let family = self.keys.family(&Key::Audit(0));
        let trail = snapshot.entries.iter().filter(|stored| stored.key.starts_with(&family));
        let audit = trail.filter_map(audit::entry_of).collect();
        Ok((apply::from_snapshot(&self.keys, &snapshot.entries, snapshot.revision).image, audit))
    }

    /// Changes from `revision` on.
    pub async fn watch(&self, revision: i64) -> Result<EntryStream, MetadataError> {
        EntryStream::open(self.connector.clone(), self.keys.clone(), revision).await
    }
}

impl EntryStream {
    async fn open(connector: Connector, keys: Keys, next_revision: i64) -> Result<Self, MetadataError> {
        // This read finds a member that responds.
        connector.read(keys.bytes(&Key::Cluster)).await?;

        let (requests, responses) =
            Responses::split(connector.watch(&keys, next_revision).await?.response, 0);
        Ok(Self { _requests: requests, responses, connector, keys, next_revision })
    }

    /// The next changes, always of whole revisions. If its member of etcd fails, the stream continues at
    /// another one.
    ///
    /// Errors: [`MetadataError::Refused`] if etcd has ended the watch or the revision is compacted: list
    /// again and watch from there. [`MetadataError::Unreachable`] if no member responds.
    pub async fn next(&mut self) -> Result<Vec<Entry>, MetadataError> {
        loop {
            let events = match self.responses.next().await {
                Ok(batch) => batch.events,
                Err(End::Stream(WatchError::Stream(_) | WatchError::Ended)) => {
                    self.continue_at_next_endpoint().await?;
                    continue;
                }
                Err(end) => {
                    let what = "watching the keys".into();
                    return Err(MetadataError::Refused { what, why: end.to_string() });
                }
            };

            if let Some(last) = events.last() {
                self.next_revision = last.mod_revision + 1;
                return Ok(events.into_iter().map(|event| entry(&self.keys, event)).collect());
            }
        }
    }

    async fn continue_at_next_endpoint(&mut self) -> Result<(), MetadataError> {
        tokio::time::sleep(REOPEN_AFTER).await;
        self.connector.reset();
        *self = Self::open(self.connector.clone(), self.keys.clone(), self.next_revision).await?;
        Ok(())
    }
}

/// The name of the key's variant, without its values.
fn kind(key: &Key) -> String {
    let mut name = format!("{key:?}");
    name.truncate(name.find('(').unwrap_or(name.len()));
    name
}

fn entry(keys: &Keys, event: KeyEvent) -> Entry {
    let (value, create_revision) = match event.change {
        Change::Delete => (None, 0),
        Change::Put { value, create_revision } => {
            let text = || Value::String(String::from_utf8_lossy(&value).into_owned());
            (Some(serde_json::from_slice(&value).unwrap_or_else(|_| text())), create_revision)
        }
    };
    let key = String::from_utf8_lossy(&event.key).into_owned();
    Entry {
        kind: keys.parse(&event.key).ok().map(|key| kind(&key)),
        value: value.map(|value| without_secrets(&key, value)),
        key,
        create_revision,
        mod_revision: event.mod_revision,
    }
}

/// Hides the credentials of users, also in a held value or in a part of an adoption, and the digest of the
/// resource files, which covers passwords. It goes by the text of `key`, because a shorter prefix than a
/// cluster's lists the same values under keys that do not parse.
fn without_secrets(key: &str, mut value: Value) -> Value {
    let is_user = key.contains("config/users/");
    if key.contains("#parts/") || key.ends_with("config/applied/") || (is_user && !value.is_object()) {
        return HIDDEN.into();
    }
    if is_user {
        hide_credentials(&mut value);
    }
    value
}

fn hide_credentials(value: &mut Value) {
    for (name, member) in value.as_object_mut().into_iter().flatten() {
        if is_credential(name) {
            *member = HIDDEN.into();
        } else {
            hide_credentials(member);
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn kind_in_json_is_a_name_without_rust_values() {
        let keys = Keys::of_cluster("c");
        for (key, name) in [
            ("topics/name/orders", json!("TopicByName")),
            ("brokers/live/1", json!("BrokerLive")),
            ("cluster", json!("Cluster")),
            ("of/later/versions", Value::Null),
        ] {
            let key = format!("{}{key}", keys.prefix()).into_bytes();
            let entry = entry(&keys, KeyEvent { key, mod_revision: 1, change: Change::Delete });
            assert_eq!(serde_json::to_value(entry).unwrap()["kind"], name);
        }
    }
}
