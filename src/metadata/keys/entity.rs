//! The names of the keys whose values are entries of text.

use std::fmt;

use ketcd_base::types::quota::QuotaEntity;
use ketcd_base::types::{BrokerId, TopicId, TopicName};

/// Begins the name of [`Applied::Claims`].
const CLAIMS_PREFIX: &str = "object:";

/// The entity that a dynamic configuration applies to.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ConfigEntity {
    Topic(TopicName),
    Broker(BrokerId),
    /// All brokers (Kafka's entity `""`).
    ClusterDefault,
    /// A client-metrics subscription.
    ClientMetrics(String),
    Group(String),
    /// A user: its SCRAM credentials by mechanism.
    User(String),
    /// A delegation token, by its id.
    Token(String),
    /// What `ketcd apply` remembers.
    Applied(Applied),
    /// The generation of a topic's remote tier: see [`crate::tiers`].
    Tier(TopicId),
    /// The bucket of tiered storage.
    RemoteStore,
    /// The limits of the topics whose names begin with this prefix: see [`crate::limits`]. This must stay the
    /// variant after `RemoteStore`.
    Limit(TopicName),
    /// Offsets that a restore from a bucket leaves for their coordinator: see [`crate::restored_offsets`].
    RestoredOffsets(RestoredPart),
    /// Clients with quotas. This must stay the last variant: see
    /// [`ClusterImage::quotas`](crate::image::ClusterImage::quotas).
    Quota(QuotaEntity),
}

impl fmt::Display for ConfigEntity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Topic(name) => write!(f, "topic {name}"),
            Self::Broker(id) => write!(f, "broker {id}"),
            Self::ClusterDefault => f.write_str("all brokers"),
            Self::ClientMetrics(name) => write!(f, "client metrics {name}"),
            Self::Group(name) => write!(f, "group {name}"),
            Self::User(name) => write!(f, "user {name}"),
            Self::Token(_) => f.write_str("a delegation token"),
            Self::Applied(name) => write!(f, "what was applied for {name}"),
            Self::Tier(topic) => write!(f, "the remote tier of topic {topic}"),
            Self::RestoredOffsets(_) => f.write_str("restored offsets of groups"),
            Self::RemoteStore => f.write_str("the remote store"),
            Self::Limit(prefix) => write!(f, "limits of prefix {prefix}"),
            Self::Quota(entity) => write!(f, "quotas of {entity}"),
        }
    }
}

/// One of the things that `ketcd apply` remembers. Its name also names its key in etcd and its resource in
/// DescribeConfigs.
///
/// Brokers pass the claims on as they are stored, and `ketcd apply` decodes them. So a broker loses no field
/// of a later version.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Applied {
    /// How far the controller has come with its resource files. Clients cannot read it, because it has a
    /// digest of passwords.
    Progress,
    /// The claims of all owners on one object.
    Claims { subject: String },
    /// All entries that clients may read. A broker composes them for its response.
    Everything,
    /// The objects that an earlier version has made for one owner.
    EarlierList { owner: String },
}

impl Applied {
    pub fn parse(name: &str) -> Self {
        match name.strip_prefix(CLAIMS_PREFIX) {
            Some("") => Self::Everything,
            Some(subject) => Self::claims_on(subject),
            None if name.is_empty() => Self::Progress,
            None => Self::EarlierList { owner: name.to_owned() },
        }
    }

    pub fn claims_on(subject: &str) -> Self {
        Self::Claims { subject: subject.to_owned() }
    }
}

impl fmt::Display for Applied {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Progress => Ok(()),
            Self::Claims { subject } => write!(f, "{CLAIMS_PREFIX}{subject}"),
            Self::Everything => f.write_str(CLAIMS_PREFIX),
            Self::EarlierList { owner } => f.write_str(owner),
        }
    }
}

/// A partition of a coordinator's topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum RestoredShard {
    /// Of the topic with the committed offsets of groups.
    Offsets(i32),
    /// Of the topic with the states of share groups.
    ShareStates(i32),
}

/// One of the values that have the restored records of a shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RestoredPart {
    pub shard: RestoredShard,
    pub number: u32,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_what_was_applied_are_those_that_released_versions_store() {
        let named = [
            ("", Applied::Progress),
            ("object:", Applied::Everything),
            ("object:topic orders", Applied::claims_on("topic orders")),
            ("team-a", Applied::EarlierList { owner: "team-a".to_owned() }),
        ];
        for (name, applied) in named {
            assert_eq!(applied.to_string(), name);
            assert_eq!(Applied::parse(name), applied);
        }
    }
}
