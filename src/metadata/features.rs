//! Features (KIP-584): each has levels, and one level is finalized for the whole cluster. A higher level
//! allows forms of stored values and of requests between brokers that earlier versions cannot read.
//!
//! A registration contains the levels that its broker supports; the key `cluster` contains the finalized
//! ones. A broker writes a newer form only if its level is finalized. So brokers of several versions can run
//! in one cluster, and a broker can go back to its earlier version. A broker that does not support a
//! finalized level cannot register. An operator finalizes a level when all brokers support it
//! (UpdateFeatures).
//!
//! To add a feature, add a row to [`FEATURES`]. To add a level, raise `supported`, and check
//! [`ClusterImage::level`] before the newer form is written.

use std::collections::BTreeMap;

use ketcd_config::DeadLetterTopic;

use super::error::MetadataError;
use super::image::{ClusterImage, ConfigEntity};
use super::keys::ClusterValue;
pub use super::keys::Levels;

/// The feature for the forms of ketcd itself, like Kafka's `metadata.version`. Its level is the layout in the
/// key `cluster`. A cluster that the first release has created may still be at level 1, which this version
/// treats like level 2.
pub const KETCD_VERSION: &str = "ketcd.version";
/// Kafka's feature for the protocol of transactions.
pub const TRANSACTION_VERSION: &str = "transaction.version";
/// Kafka's feature for share groups.
pub const SHARE_VERSION: &str = "share.version";
/// Kafka's feature for streams groups.
pub const STREAMS_VERSION: &str = "streams.version";
/// The feature for tiered storage.
pub const TIERED_VERSION: &str = "tiered.version";
/// The feature for mirrors.
pub const MIRROR_VERSION: &str = "mirror.version";
/// The feature for the limits of prefixes.
pub const LIMIT_VERSION: &str = "limit.version";

/// The levels that a version supports of a feature that it does not know.
const UNKNOWN: Levels = Levels { min: 0, max: 0 };

/// From this level of [`SHARE_VERSION`] on, share groups have dead-letter topics, and the stored state of a
/// record can be "archiving".
pub const DEAD_LETTERS: i16 = 2;

/// A feature that this version supports.
#[derive(Debug)]
pub struct Feature {
    /// The name, also for clients.
    pub name: &'static str,
    /// What this version supports. A new cluster begins with the highest level.
    pub supported: Levels,
    /// The level of a cluster whose value does not name the feature: an earlier version created it.
    pub level_before: i16,
    /// Why the cluster should not change to a supported level.
    pub objection: fn(&ClusterImage, i16) -> Option<LevelConflict>,
}

/// What speaks against a level, as a sentence.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LevelConflict {
    /// Existing data needs another level.
    Final(String),
    /// Versions that need this level read existing data wrongly: [`Direction::UnsafeDowngrade`] accepts that.
    Loss(String),
}

/// Every feature.
pub static FEATURES: &[Feature] = &[
    // Kafka's feature for groups of KIP-848.
    Feature {
        name: "group.version",
        supported: Levels { min: 0, max: 1 },
        level_before: 1,
        objection: |_, level| {
            (level < 1).then(|| LevelConflict::Final("Groups of KIP-848 are always served.".to_owned()))
        },
    },
    Feature {
        name: LIMIT_VERSION,
        supported: Levels { min: 0, max: 1 },
        level_before: 0,
        objection: |image, level| if level < 1 { limits(image) } else { None },
    },
    Feature {
        name: MIRROR_VERSION,
        supported: Levels { min: 0, max: 1 },
        level_before: 0,
        objection: |image, level| if level < 1 { mirrors(image) } else { None },
    },
    Feature {
        name: SHARE_VERSION,
        supported: Levels { min: 0, max: DEAD_LETTERS },
        level_before: 0,
        objection: |image, level| if level < DEAD_LETTERS { dead_letters(image) } else { None },
    },
    Feature {
        name: STREAMS_VERSION,
        supported: Levels { min: 0, max: 1 },
        level_before: 0,
        objection: |_, _| None,
    },
    Feature {
        name: TIERED_VERSION,
        supported: Levels { min: 0, max: 1 },
        level_before: 0,
        objection: |image, level| if level < 1 { remote_records(image) } else { None },
    },
    // Clients read it: from level 2 on, each transaction has its own epoch (KIP-890).
    Feature {
        name: TRANSACTION_VERSION,
        supported: Levels { min: 0, max: 2 },
        level_before: 0,
        objection: |_, _| None,
    },
    Feature {
        name: KETCD_VERSION,
        supported: Levels { min: 1, max: 2 },
        level_before: 1,
        objection: |_, _| None,
    },
];

/// The row of a feature; `None` if this version does not support it.
pub fn find(name: &str) -> Option<&'static Feature> {
    FEATURES.iter().find(|feature| feature.name == name)
}

/// The feature levels in this broker's registration.
pub fn supported() -> BTreeMap<String, Levels> {
    FEATURES.iter().map(|feature| (feature.name.to_owned(), feature.supported)).collect()
}

/// The levels of a new cluster.
pub fn newest() -> BTreeMap<String, i16> {
    FEATURES.iter().map(|feature| (feature.name.to_owned(), feature.supported.max)).collect()
}

/// The levels in the cluster's record.
impl ClusterValue {
    /// A new cluster, with the newest level of every feature.
    pub fn new(cluster_id: String, created_ms: i64) -> Self {
        let mut value = Self { cluster_id, created_ms, ..Self::default() };
        value.finalize(newest());
        value
    }

    /// All finalized levels.
    pub fn levels(&self) -> BTreeMap<String, i16> {
        let mut levels = self.features.clone();
        levels.insert(KETCD_VERSION.to_owned(), i16::try_from(self.layout).unwrap_or(i16::MAX));
        levels
    }

    /// Changes finalized levels. Levels that are not in `levels` stay.
    pub fn finalize(&mut self, levels: impl IntoIterator<Item = (String, i16)>) {
        for (name, level) in levels {
            if name == KETCD_VERSION {
                self.layout = level.unsigned_abs().into();
            } else if find(&name).is_some_and(|feature| feature.level_before == level) {
                self.features.remove(&name);
            } else {
                self.features.insert(name, level);
            }
        }
    }
}

/// Checks that this version can run in a cluster with these finalized levels.
pub fn check_finalized(levels: &BTreeMap<String, i16>) -> Result<(), MetadataError> {
    for (name, &finalized) in levels {
        let supported = find(name).map_or(UNKNOWN, |feature| feature.supported);
        if !supported.contains(finalized) {
            return Err(MetadataError::UnsupportedFeature { feature: name.clone(), finalized, supported });
        }
    }
    Ok(())
}

/// Finds a topic with objects in the bucket.
fn remote_records(image: &ClusterImage) -> Option<LevelConflict> {
    let why = match image.first_tiered() {
        Some(topic) if topic.deleting => {
            format!("The deleted topic {} is tiered, and can still come back.", topic.name)
        }
        Some(topic) => {
            format!("Topic {} is tiered.", topic.name)
        }
        None => format!(
            "The objects of topic {} are still being deleted from the bucket.",
            image.tiers_to_empty().next()?.0
        ),
    };
    Some(LevelConflict::Final(why))
}

/// Finds a prefix with limits.
fn limits(image: &ClusterImage) -> Option<LevelConflict> {
    let (prefix, _) = image.stored_limits().next()?;
    Some(LevelConflict::Final(format!(
        "Prefix {prefix} has limits: remove them with `ketcd limit unset` first."
    )))
}

/// Finds a mirror, or a deleted mirror that can come back.
fn mirrors(image: &ClusterImage) -> Option<LevelConflict> {
    let (topic, _) = image.mirrors().next()?;
    let name = &topic.name;
    let why = if topic.deleting {
        format!("The deleted topic {name} is a mirror, and can still come back.")
    } else {
        format!("Topic {name} is a mirror: promote it first.")
    };
    Some(LevelConflict::Final(why))
}

/// Finds a group with a dead-letter topic.
fn dead_letters(image: &ClusterImage) -> Option<LevelConflict> {
    let group = image.configs.iter().find_map(|(entity, own)| match entity {
        ConfigEntity::Group(group) => DeadLetterTopic::of(Some(own)).map(|_| group),
        _ => None,
    })?;
    let why =
        format!("Group {group:?} has a dead-letter topic: its failed records would be given up instead.");
    Some(LevelConflict::Loss(why))
}

/// The allowed direction of a level change (`FeatureUpdate.UpgradeType`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Direction {
    /// Not down.
    Upgrade,
    /// Not up.
    Downgrade,
    /// Not up, also with an [`LevelConflict::Loss`].
    UnsafeDowngrade,
}

/// A request to finalize a level.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Update {
    pub feature: String,
    pub level: i16,
    /// The allowed direction.
    pub direction: Direction,
}

/// Why a level cannot be finalized.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("Invalid update version {level} for feature {feature}. {why}")]
pub struct InvalidUpdate {
    pub feature: String,
    pub level: i16,
    /// The reason, as a sentence.
    pub why: String,
}

/// Why features were not updated.
#[derive(Debug, thiserror::Error)]
pub enum UpdateError {
    /// One of the levels cannot be finalized; none was changed.
    #[error(transparent)]
    Invalid(#[from] InvalidUpdate),
    /// etcd refused, or could not be reached.
    #[error(transparent)]
    Metadata(#[from] MetadataError),
}

/// Checks an update against the brokers and the contents of a cluster.
pub fn check_update(image: &ClusterImage, update: &Update) -> Result<(), InvalidUpdate> {
    let Update { feature: name, level, direction } = update;
    let refused = |why: String| Err(InvalidUpdate { feature: name.clone(), level: *level, why });
    let Some(feature) = find(name) else {
        return refused("This broker does not support the feature.".to_owned());
    };
    if !feature.supported.contains(*level) {
        return refused(format!("This broker supports {}.", feature.supported));
    }
    for broker in image.brokers.values() {
        let supported = broker.features.get(name).copied().unwrap_or(UNKNOWN);
        if !supported.contains(*level) {
            return refused(format!("Broker {} supports {supported}.", broker.id));
        }
    }
    let now = image.level(feature);
    match direction {
        Direction::Upgrade if *level < now => {
            refused(format!("It is at {now}: a lower level needs a downgrade."))
        }
        Direction::Downgrade | Direction::UnsafeDowngrade if *level > now => {
            refused(format!("It is at {now}: a higher level needs an upgrade."))
        }
        _ => match (feature.objection)(image, *level) {
            Some(LevelConflict::Final(why)) => refused(why),
            // Also at this level already: a downgrade is what an operator asks for before starting an earlier
            // version.
            Some(LevelConflict::Loss(why)) if *direction == Direction::Downgrade => {
                refused(format!("{why} An unsafe downgrade accepts that (--unsafe)."))
            }
            Some(LevelConflict::Loss(_)) | None => Ok(()),
        },
    }
}

impl ClusterImage {
    /// The finalized level of a feature.
    pub fn level(&self, feature: &Feature) -> i16 {
        self.features.get(feature.name).copied().unwrap_or(feature.level_before)
    }

    /// Whether [`SHARE_VERSION`] is finalized.
    pub fn has_share_groups(&self) -> bool {
        find(SHARE_VERSION).is_some_and(|feature| self.level(feature) > 0)
    }

    /// Whether [`SHARE_VERSION`] is at [`DEAD_LETTERS`].
    pub fn has_dead_letters(&self) -> bool {
        find(SHARE_VERSION).is_some_and(|feature| self.level(feature) >= DEAD_LETTERS)
    }

    /// Fails unless [`STREAMS_VERSION`] is finalized.
    pub fn check_streams_groups(&self) -> Result<(), MetadataError> {
        self.check_level(STREAMS_VERSION, "streams groups are off")
    }

    /// Fails unless [`MIRROR_VERSION`] is finalized.
    pub fn check_mirrors(&self) -> Result<(), MetadataError> {
        self.check_level(MIRROR_VERSION, "a mirror cannot be created")
    }

    /// Fails unless [`LIMIT_VERSION`] is finalized.
    pub fn check_limits(&self) -> Result<(), MetadataError> {
        self.check_level(LIMIT_VERSION, "a limit cannot be set")
    }

    /// Fails with the message `what` if the cluster is at level 0 of the feature `name`.
    fn check_level(&self, name: &str, what: &str) -> Result<(), MetadataError> {
        if find(name).is_some_and(|feature| self.level(feature) > 0) {
            return Ok(());
        }

        let why = format!(
            "the cluster is at level 0 of {name}: when all brokers run this version, raise it with \
             `ketcd cluster features {name}=1`"
        );
        Err(MetadataError::Invalid { what: what.to_owned(), why })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use ketcd_base::types::{BrokerEpoch, BrokerId};

    use super::*;
    use crate::image::BrokerImage;

    fn image(level: i16, brokers: &[Option<Levels>]) -> ClusterImage {
        let features = Arc::new([(KETCD_VERSION.to_owned(), level)].into());
        let mut image = ClusterImage { features, ..ClusterImage::default() };
        for (id, levels) in (1..).zip(brokers) {
            let features = levels.iter().map(|levels| (KETCD_VERSION.to_owned(), *levels)).collect();
            let broker = BrokerImage { features, ..BrokerImage::of(BrokerId(id), BrokerEpoch(1)) };
            image.brokers.insert(BrokerId(id), Arc::new(broker));
        }
        image
    }

    fn refusal(image: &ClusterImage, feature: &str, level: i16, direction: Direction) -> Option<String> {
        let update = Update { feature: feature.to_owned(), level, direction };
        check_update(image, &update).err().map(|error| error.why)
    }

    #[test]
    fn a_level_is_finalized_only_if_every_registered_broker_supports_it() {
        let both = Some(Levels { min: 1, max: 2 });
        assert_eq!(refusal(&image(1, &[both, both]), KETCD_VERSION, 2, Direction::Upgrade), None);
        let unknown = refusal(&image(1, &[both, None]), KETCD_VERSION, 2, Direction::Upgrade);
        assert_eq!(unknown.as_deref(), Some("Broker 2 supports 0."));
        let later = refusal(
            &image(2, &[both, Some(Levels { min: 2, max: 3 })]),
            KETCD_VERSION,
            1,
            Direction::Downgrade,
        );
        assert_eq!(later.as_deref(), Some("Broker 2 supports 2 to 3."));
    }

    #[test]
    fn level_changes_only_in_the_requested_direction() {
        let at = |level| image(level, &[Some(Levels { min: 1, max: 2 })]);
        assert!(refusal(&at(2), KETCD_VERSION, 1, Direction::Upgrade).is_some());
        assert!(refusal(&at(1), KETCD_VERSION, 2, Direction::Downgrade).is_some());
        assert_eq!(refusal(&at(2), KETCD_VERSION, 1, Direction::Downgrade), None);
        assert_eq!(refusal(&at(2), KETCD_VERSION, 2, Direction::Upgrade), None);
    }

    #[test]
    fn unknown_features_and_levels_are_rejected() {
        let image = image(1, &[]);
        for (feature, level) in [(KETCD_VERSION, 0), (KETCD_VERSION, 99), ("metadata.version", 1), ("", 0)] {
            assert!(refusal(&image, feature, level, Direction::Upgrade).is_some(), "{feature} {level}");
        }
        assert!(refusal(&image, "group.version", 0, Direction::Downgrade).is_some());
        assert_eq!(refusal(&image, "group.version", 1, Direction::Upgrade), None);
    }

    #[test]
    fn a_broker_runs_only_at_levels_that_it_supports() {
        let check = |feature: &str, level| check_finalized(&[(feature.to_owned(), level)].into());
        assert_eq!((check(KETCD_VERSION, 1), check(KETCD_VERSION, 2)), (Ok(()), Ok(())));
        assert_eq!(check("of.later.versions", 0), Ok(()));
        for (feature, level) in [(KETCD_VERSION, 3), ("of.later.versions", 1)] {
            let error = check(feature, level).unwrap_err();
            assert!(matches!(error, MetadataError::UnsupportedFeature { .. }), "{error}");
        }
    }

    #[test]
    fn feature_table_is_consistent() {
        for feature in FEATURES {
            assert!(feature.supported.contains(feature.level_before), "an upgrade keeps it: {feature:?}");
        }
    }
}
