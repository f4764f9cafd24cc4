//! The dynamic broker settings that come over from Kafka.
//!
//! They override ketcd's files, as they did Kafka's. An operator may not know of them: Strimzi applies a
//! change of its resource as a dynamic setting, and Kafka 4.1 sets `min.insync.replicas` by itself.

use std::collections::{BTreeMap, BTreeSet};

use ketcd_base::types::BrokerId;
use ketcd_config::registry::BROKER_KEYS;
use ketcd_config::{Settings, overriding_key};
use ketcd_metadata::image::{ClusterImage, ConfigEntity};
use ketcd_migration::replicas::{Difference, brokers_with_replicas};
use ketcd_operations::prelude::*;

/// Whether dynamic settings override the broker key `name` on all brokers.
pub fn is_overridden(image: &ClusterImage, name: &str) -> bool {
    let has_key = |entity| image.configs.get(&entity).is_some_and(|it| it.contains_key(overriding_key(name)));
    let brokers = brokers_with_replicas(image);
    has_key(ConfigEntity::ClusterDefault)
        || (!brokers.is_empty() && brokers.into_iter().all(|id| has_key(ConfigEntity::Broker(id))))
}

/// Describes each dynamic setting of the brokers in `image`, with the value that it overrides in ketcd's
/// `settings`.
pub fn overrides(image: &ClusterImage, settings: &Settings) -> Vec<Difference> {
    // The key is the name, whether single brokers have the setting, and its value.
    let mut found: BTreeMap<(&str, bool, &str), BTreeSet<BrokerId>> = BTreeMap::new();
    for (entity, entries) in &image.configs {
        let broker = match entity {
            ConfigEntity::ClusterDefault => None,
            ConfigEntity::Broker(id) => Some(*id),
            _ => continue,
        };
        for (name, value) in entries.iter() {
            found.entry((name, broker.is_some(), value)).or_default().extend(broker);
        }
    }

    found.retain(|(name, ..), _| BROKER_KEYS.get(name).is_some_and(|key| key.takes_effect()));
    found.into_iter().map(|((name, _, value), brokers)| describe(name, value, &brokers, settings)).collect()
}

/// Describes a dynamic setting of some `brokers`. If there are none, it is the default for all brokers.
fn describe(name: &str, value: &str, brokers: &BTreeSet<BrokerId>, settings: &Settings) -> Difference {
    let (place, option) = match *Vec::from_iter(brokers) {
        [] => ("by default on all brokers".to_owned(), String::new()),
        [only] => (format!("on broker {only}"), format!("--broker {only} ")),
        _ => (format!("on brokers {}", words::list(brokers)), "--broker ID ".to_owned()),
    };
    let own = settings.overridden_by(name);
    let hidden = if own == value { "any later change".to_owned() } else { format!("{own:?}") };

    Difference {
        what: format!("setting {name}"),
        why: format!(
            "{value:?} will be in effect {place}, because a dynamic setting comes over and overrides \
             {hidden} in ketcd's settings. To remove it after the start: ketcd config unset {option}{name}"
        ),
    }
}
