//! Changes settings in etcd, and writes their old and new values to the audit trail.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ketcd_base::types::{shortened, words};
use ketcd_config::sources::environment::key_of;
use ketcd_metadata::image::ConfigEntity;
use ketcd_metadata::keys::Applied;
use parking_lot::Mutex;

use super::BrokerContext;
use crate::errors::ApiError;

/// A longer value is cut, so that the other keys of its change fit into the entry too.
const VALUE_CHARS_MAX: usize = 200;

/// The settings of an entity: its values by key.
pub type Entries = BTreeMap<String, String>;

impl BrokerContext {
    /// Replaces the settings of `entity` by the result of `change`, and returns the revision of that.
    /// `change` runs again if another client has changed them meanwhile, so the audit trail gets the values
    /// that were really replaced.
    pub async fn change_settings(
        &self,
        entity: ConfigEntity,
        mut change: impl FnMut(&Entries) -> Result<Entries, ApiError> + Send + 'static,
        who: &str,
    ) -> Result<i64, ApiError> {
        let what = Arc::new(Mutex::new(None));
        let changed = entity.clone();
        let described = Arc::clone(&what);
        let change = move |before: &Entries| {
            let after = change(before)?;
            *described.lock() = description(&changed, before, &after);
            Ok::<_, ApiError>(after)
        };

        let revision = self.metadata.alter_config(entity, change).await?;
        if let Some(what) = what.lock().take() {
            self.audit(who, what, revision);
        }
        Ok(revision)
    }
}

/// Describes a change for the audit trail. Returns `None` if it needs no entry.
fn description(entity: &ConfigEntity, before: &Entries, after: &Entries) -> Option<String> {
    let differences = differences(entity, before, after);
    match entity {
        _ if differences.is_empty() => None,
        // `ketcd apply` writes a claim for each object, and the trail has the change of that object already.
        ConfigEntity::Applied(Applied::Claims { .. }) => None,
        ConfigEntity::Applied(_) => {
            Some(format!("changed {} of {entity}", words::count(differences.len(), "key")))
        }
        ConfigEntity::Quota(_) | ConfigEntity::Limit(_) => {
            Some(format!("changed {entity}: {}", differences.join(", ")))
        }
        _ => Some(format!("changed configuration of {entity}: {}", differences.join(", "))),
    }
}

/// Lists each key whose value differs, as `retention.ms 1000 -> 5000`.
fn differences(entity: &ConfigEntity, before: &Entries, after: &Entries) -> Vec<String> {
    let names: BTreeSet<&String> = before.keys().chain(after.keys()).collect();
    let changed = names.into_iter().filter(|name| before.get(*name) != after.get(*name));
    let difference = |name: &String| {
        let [old, new] = [before, after].map(|entries| {
            entries.get(name).map_or_else(|| "(unset)".to_owned(), |it| shown(entity, name, it))
        });
        format!("{name} {old} -> {new}")
    };
    changed.map(difference).collect()
}

/// Returns a value without its secrets. Only brokers have secret settings. A key that this version does not
/// know may be one of them.
fn shown(entity: &ConfigEntity, name: &str, value: &str) -> String {
    let value = match entity {
        ConfigEntity::Broker(_) | ConfigEntity::ClusterDefault => {
            key_of(name).map_or_else(|| "(hidden)".to_owned(), |key| key.shown(value))
        }
        _ => value.to_owned(),
    };
    shortened(&value, VALUE_CHARS_MAX).into_owned()
}

#[cfg(test)]
mod tests {
    use ketcd_base::types::TopicName;

    use super::*;

    fn entries(pairs: &[(&str, &str)]) -> Entries {
        pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
    }

    #[test]
    fn entry_has_the_old_and_the_new_value_of_each_changed_key() {
        let topic = ConfigEntity::Topic(TopicName::new("t").unwrap());
        let before = entries(&[("retention.ms", "1"), ("segment.ms", "5"), ("flush.ms", "2")]);
        let after = entries(&[("retention.ms", "9"), ("segment.ms", "5"), ("cleanup.policy", "compact")]);
        assert_eq!(
            description(&topic, &before, &after).unwrap(),
            "changed configuration of topic t: cleanup.policy (unset) -> compact, flush.ms 2 -> (unset), \
             retention.ms 1 -> 9"
        );
        assert_eq!(description(&topic, &before, &before), None);
    }

    #[test]
    fn secrets_of_brokers_are_hidden() {
        let secrets = ["ssl.keystore.password", "listener.name.a.ssl.key.password", "of.a.later.version"];
        let of = |value| entries(&secrets.map(|key| (key, value)));
        let what = description(&ConfigEntity::ClusterDefault, &of("old-secret"), &of("new-secret")).unwrap();
        assert!(secrets.iter().all(|key| what.contains(key)) && !what.contains("-secret"), "{what}");
    }
}
