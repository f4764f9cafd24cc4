//! The schema of the cluster's keys in etcd. Only this module encodes and decodes keys.
//!
//! Values are JSON with `"v": 1` ([`Record`]). Fields that this version does not define survive a rewrite
//! ([`Record::unknown`]), so that old and new brokers can run in one cluster. An unknown key gives a
//! [`KeyError`]: it is counted and skipped.
//!
//! Read first: [`Key`], then `values/`.

mod entity;
mod record;
mod restored;
mod values;

use std::fmt;
use std::str::FromStr;

pub use entity::{Applied, ConfigEntity, RestoredPart, RestoredShard};
use ketcd_base::types::quota::{QuotaEntity, QuotaName};
use ketcd_base::types::{BrokerId, TopicId, TopicName};
use ketcd_security::authorizer::{PatternType, ResourcePattern, ResourceType};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
pub use record::{Record, VALUE_VERSION, ValueError};
pub use restored::{HeldValue, Position, Setting, UNFINISHED, first_after_rollback};
pub use values::{
    AclsValue, AssignmentEpochs, AuditValue, AutoIdValue, BrokerImage, BrokerLastValue, BrokerMetaValue,
    CandidateValue, ClusterValue, ConfigValue, CutOffLeader, Endpoint, Levels, MissedTrim,
    OriginalAssignment, PartitionImage, ProducerIdsValue, ReplicaEntry, Substitute, TierOffsets,
    TopicNameValue, TopicValue, UndeleteInfo,
};

/// A decoded key of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Key {
    /// `cluster`: the cluster's id. The first broker creates it; it is never deleted. Value:
    /// [`ClusterValue`].
    Cluster,
    /// `brokers/live/<id>`, leased: a broker's registration. Value: [`BrokerImage`].
    BrokerLive(BrokerId),
    /// `brokers/intact/<id>`: its `mod_revision` is the broker epoch since which the broker has lost no data.
    /// Value: empty.
    BrokerIntact(BrokerId),
    /// `brokers/last/<id>`: the last registration; its `mod_revision` is the broker epoch. Value:
    /// [`BrokerLastValue`].
    BrokerLast(BrokerId),
    /// `brokers/meta/<id>`: broker metadata that outlives a registration. Value: [`BrokerMetaValue`].
    BrokerMeta(BrokerId),
    /// `brokers/ids/<n, 10 digits>`: an automatic node id. Value: [`AutoIdValue`].
    BrokerAutoId(BrokerId),
    /// `controller/<lease id, 16 hexadecimal digits>`, leased: a candidate. The one with the smallest
    /// `create_revision` is the controller, and that revision is its epoch. Value: [`CandidateValue`].
    Candidate(i64),
    /// `topics/name/<topic>`: the topic's id. Value: [`TopicNameValue`].
    TopicByName(TopicName),
    /// `topics/id/<uuid>`: the topic. Value: [`TopicValue`].
    TopicById(TopicId),
    /// `partitions/<uuid>/<index, 10 digits>`: a partition whose state differs from its assignment. Value:
    /// [`PartitionImage`].
    ///
    /// Written by the leader (ISR), by candidates (leadership) and by the controller (the rest), always with
    /// a compare of the `mod_revision` that was read. That revision is the partition epoch.
    Partition(TopicId, i32),
    /// `config/<type>/<name>`: dynamic configuration. Value: [`ConfigValue`].
    Config(ConfigEntity),
    /// `acls/<type>/<pattern>/<name>`: ACLs. Value: [`AclsValue`].
    Acls(ResourcePattern),
    /// `producer-ids`: the next block's start, changed only with a compare of its `mod_revision`. Value:
    /// [`ProducerIdsValue`].
    ProducerIds,
    /// `audit/<n, 20 digits>`: who changed what. The oldest ones are deleted, by their age and by the size of
    /// all. Value: [`AuditValue`].
    Audit(u64),
    /// `held/<key>`: the restored value of a key that has a safer one until an operator decides. Value:
    /// [`HeldValue`].
    Held(Box<Key>),
}

impl Key {
    /// Whether the key stays after its last setting was removed. So its absence shows a mistake, and does not
    /// mean the defaults.
    pub const fn stays_when_empty(&self) -> bool {
        matches!(
            self,
            Self::Config(ConfigEntity::Topic(_) | ConfigEntity::Broker(_) | ConfigEntity::ClusterDefault)
        )
    }

    /// Whether a restore keeps the newer value of this key. That is the case for the owners of an object that
    /// `ketcd apply` manages, and for a tier's generation.
    pub fn is_never_rolled_back(&self) -> bool {
        matches!(self, Self::Config(ConfigEntity::Applied(name)) if *name != Applied::Progress)
            || matches!(self, Self::Config(ConfigEntity::Tier(_)))
    }
}

/// The name for the default of all brokers (Kafka's entity `""`).
const ALL_BROKERS: &str = "default";
/// The name for quotas of each user, client or address without its own. An encoded name has no `<`.
const EVERY: &str = "<default>";

/// The key without the prefix of the cluster.
impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Cluster => f.write_str("cluster"),
            Self::BrokerLive(id) => write!(f, "brokers/live/{id}"),
            Self::BrokerIntact(id) => write!(f, "brokers/intact/{id}"),
            Self::BrokerLast(id) => write!(f, "brokers/last/{id}"),
            Self::BrokerMeta(id) => write!(f, "brokers/meta/{id}"),
            Self::BrokerAutoId(id) => write!(f, "brokers/ids/{id:010}"),
            Self::Candidate(lease) => write!(f, "controller/{lease:016x}"),
            Self::TopicByName(name) => write!(f, "topics/name/{}", encode(name.as_str())),
            Self::TopicById(id) => write!(f, "topics/id/{id}"),
            Self::Partition(topic, partition) => write!(f, "partitions/{topic}/{partition:010}"),
            Self::Config(ConfigEntity::Topic(name)) => write!(f, "config/topics/{}", encode(name.as_str())),
            Self::Config(ConfigEntity::Broker(id)) => write!(f, "config/brokers/{id}"),
            Self::Config(ConfigEntity::ClusterDefault) => write!(f, "config/brokers/{ALL_BROKERS}"),
            Self::Config(ConfigEntity::ClientMetrics(name)) => {
                write!(f, "config/client-metrics/{}", encode(name))
            }
            Self::Config(ConfigEntity::Group(name)) => write!(f, "config/groups/{}", encode(name)),
            Self::Config(ConfigEntity::User(name)) => write!(f, "config/users/{}", encode(name)),
            Self::Config(ConfigEntity::Tier(topic)) => write!(f, "config/tiers/{topic}"),
            Self::Config(ConfigEntity::RestoredOffsets(RestoredPart { shard, number })) => match shard {
                RestoredShard::Offsets(index) => write!(f, "config/restored-offsets/{index}/{number}"),
                RestoredShard::ShareStates(index) => {
                    write!(f, "config/restored-start-offsets/{index}/{number}")
                }
            },
            Self::Config(ConfigEntity::RemoteStore) => f.write_str("config/tiers/store"),
            Self::Config(ConfigEntity::Limit(prefix)) => {
                write!(f, "config/limits/{}", encode(prefix.as_str()))
            }
            Self::Config(ConfigEntity::Token(id)) => write!(f, "config/tokens/{}", encode(id)),
            Self::Config(ConfigEntity::Applied(name)) => {
                write!(f, "config/applied/{}", encode(&name.to_string()))
            }
            Self::Config(ConfigEntity::Quota(QuotaEntity { user, client_id, ip })) => {
                f.write_str("config/quotas")?;
                for (family, name) in [("users", user), ("clients", client_id), ("ips", ip)] {
                    match name {
                        None => {}
                        Some(QuotaName::Default) => write!(f, "/{family}/{EVERY}")?,
                        Some(QuotaName::Is(name)) => write!(f, "/{family}/{}", encode(name))?,
                    }
                }
                Ok(())
            }
            Self::Acls(ResourcePattern { kind, pattern, name }) => {
                write!(f, "acls/{}/{}/{}", word_of_kind(*kind), word_of_pattern(*pattern), encode(name))
            }
            Self::ProducerIds => f.write_str("producer-ids"),
            Self::Audit(n) => write!(f, "audit/{n:020}"),
            Self::Held(key) => write!(f, "held/{key}"),
        }
    }
}

/// The key that has this text; `None` if this version does not define it.
fn parse(text: &str) -> Option<Key> {
    let segments: Vec<&str> = text.split('/').collect();
    let broker = |id| number(id).map(BrokerId);
    let key = match segments[..] {
        ["cluster"] => Key::Cluster,
        ["brokers", "live", id] => Key::BrokerLive(broker(id)?),
        ["brokers", "intact", id] => Key::BrokerIntact(broker(id)?),
        ["brokers", "last", id] => Key::BrokerLast(broker(id)?),
        ["brokers", "meta", id] => Key::BrokerMeta(broker(id)?),
        ["brokers", "ids", id] => Key::BrokerAutoId(broker(id)?),
        ["controller", lease] => Key::Candidate(u64::from_str_radix(lease, 16).ok()?.cast_signed()),
        ["topics", "name", name] => Key::TopicByName(TopicName::new(&decode(name)?).ok()?),
        ["topics", "id", id] => Key::TopicById(topic_id(id)?),
        ["partitions", topic, index] => Key::Partition(topic_id(topic)?, number(index)?),
        ["config", "quotas", ref path @ ..] => Key::Config(ConfigEntity::Quota(quota_entity(path)?)),
        ["config", "restored-offsets", index, part] => {
            let shard = RestoredShard::Offsets(number(index)?);
            Key::Config(ConfigEntity::RestoredOffsets(RestoredPart { shard, number: number(part)? }))
        }
        ["config", "restored-start-offsets", index, part] => {
            let shard = RestoredShard::ShareStates(number(index)?);
            Key::Config(ConfigEntity::RestoredOffsets(RestoredPart { shard, number: number(part)? }))
        }
        ["config", kind, name] => Key::Config(match kind {
            "topics" => ConfigEntity::Topic(TopicName::new(&decode(name)?).ok()?),
            "brokers" if name == ALL_BROKERS => ConfigEntity::ClusterDefault,
            "brokers" => ConfigEntity::Broker(broker(name)?),
            "client-metrics" => ConfigEntity::ClientMetrics(decode(name)?),
            "groups" => ConfigEntity::Group(decode(name)?),
            "users" => ConfigEntity::User(decode(name)?),
            "applied" => ConfigEntity::Applied(Applied::parse(&decode(name)?)),
            "tiers" if name == "store" => ConfigEntity::RemoteStore,
            "tiers" => ConfigEntity::Tier(topic_id(name)?),
            "limits" => ConfigEntity::Limit(TopicName::new(&decode(name)?).ok()?),
            "tokens" => ConfigEntity::Token(decode(name)?),
            _ => return None,
        }),
        ["acls", kind, pattern, name] => Key::Acls(ResourcePattern {
            kind: *ResourceType::ALL.iter().find(|one| word_of_kind(**one) == kind)?,
            pattern: *PatternType::ALL.iter().find(|one| word_of_pattern(**one) == pattern)?,
            name: decode(name)?,
        }),
        ["producer-ids"] => Key::ProducerIds,
        ["audit", n] => Key::Audit(number(n)?),
        ["held", "config" | "acls", ..] => Key::Held(Box::new(parse(text.strip_prefix("held/")?)?)),
        _ => return None,
    };
    // Each key has exactly one text.
    (key.to_string() == text).then_some(key)
}

fn quota_entity(path: &[&str]) -> Option<QuotaEntity> {
    let mut entity = QuotaEntity::default();
    for pair in path.chunks(2) {
        let &[family, name] = pair else { return None };
        let name = if name == EVERY { QuotaName::Default } else { QuotaName::Is(decode(name)?) };
        match family {
            "users" => entity.user = Some(name),
            "clients" => entity.client_id = Some(name),
            "ips" => entity.ip = Some(name),
            _ => return None,
        }
    }
    (!path.is_empty()).then_some(entity)
}

fn topic_id(text: &str) -> Option<TopicId> {
    text.parse().ok().filter(|id| *id != TopicId::ZERO)
}

const fn word_of_kind(kind: ResourceType) -> &'static str {
    match kind {
        ResourceType::Topic => "topic",
        ResourceType::Group => "group",
        ResourceType::Cluster => "cluster",
        ResourceType::TransactionalId => "transactional-id",
        ResourceType::DelegationToken => "delegation-token",
        ResourceType::User => "user",
    }
}

const fn word_of_pattern(pattern: PatternType) -> &'static str {
    match pattern {
        PatternType::Literal => "literal",
        PatternType::Prefixed => "prefixed",
    }
}

/// A key that is not under the cluster's prefix, or that this version does not define: it belongs to a later
/// version or to another program.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("key {0:?} is unknown to this version of ketcd")]
pub struct KeyError(String);

/// Encodes and decodes the keys of one cluster. Cheap to clone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Keys {
    /// Ends with `/`.
    prefix: String,
}

/// The prefix of the keys of all clusters, unless another one is configured.
pub const CLUSTERS: &str = "/ketcd/";

/// Characters of a name that are not escaped in a key.
const NAME: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

impl Keys {
    /// The keys of the cluster `name`: `/ketcd/<name>/..`.
    pub fn of_cluster(name: &str) -> Self {
        Self { prefix: format!("{CLUSTERS}{}/", encode(name)) }
    }

    /// The keys under `prefix`, with or without a `/` at its end.
    pub fn under(prefix: &str) -> Self {
        Self { prefix: format!("{}/", prefix.trim_end_matches('/')) }
    }

    /// The name and the key prefix of the cluster that a key belongs to. `None` if the key is not under
    /// `/ketcd/`.
    pub fn cluster_of(key: &[u8]) -> Option<(String, String)> {
        let (name, _) = std::str::from_utf8(key).ok()?.strip_prefix(CLUSTERS)?.split_once('/')?;
        Some((decode(name)?, format!("{CLUSTERS}{name}/")))
    }

    /// The prefix of all keys of the cluster; ends with `/`.
    pub fn prefix(&self) -> &str {
        &self.prefix
    }

    /// Encodes `key`.
    pub fn bytes(&self, key: &Key) -> Vec<u8> {
        format!("{}{key}", self.prefix).into_bytes()
    }

    /// The prefix that `key` shares with its family: the registrations, the partitions of a topic.
    pub fn family(&self, key: &Key) -> Vec<u8> {
        let mut prefix = self.bytes(key);
        while prefix.last().is_some_and(|byte| *byte != b'/') {
            prefix.pop();
        }
        prefix
    }

    /// The keys in which the brokers of an adoption publish their parts, `PREFIX#parts/LEASE/CHUNK`. They lie
    /// beside the cluster's prefix, because the cluster does not exist yet.
    pub(crate) fn parts(&self) -> Self {
        Self::under(&format!("{}#parts", self.prefix.trim_end_matches('/')))
    }

    /// Encodes the key of one chunk of a part. The chunks of a part sort by their number.
    pub(crate) fn part_chunk(&self, lease: i64, number: usize) -> Vec<u8> {
        format!("{}{lease:x}/{number:06}", self.parts().prefix).into_bytes()
    }

    /// Returns the lease in a key of [`Keys::part_chunk`], which all chunks of one part share.
    pub(crate) fn lease_of_part_chunk(key: &[u8]) -> &[u8] {
        key.rsplit(|byte| *byte == b'/').nth(1).unwrap_or_default()
    }

    /// Decodes a key.
    pub fn parse(&self, bytes: &[u8]) -> Result<Key, KeyError> {
        let text = std::str::from_utf8(bytes).ok().and_then(|text| text.strip_prefix(&self.prefix));
        text.and_then(parse).ok_or_else(|| KeyError(String::from_utf8_lossy(bytes).into_owned()))
    }
}

/// The end (exclusive) of the range of all keys that start with `prefix`.
pub fn prefix_end(prefix: &[u8]) -> Vec<u8> {
    let mut end = prefix.to_vec();
    while let Some(last) = end.pop() {
        if last < u8::MAX {
            end.push(last + 1);
            return end;
        }
    }
    vec![0]
}

/// Encodes a name for a key: percent-encoded, hence without `/`.
fn encode(name: &str) -> impl fmt::Display {
    utf8_percent_encode(name, NAME)
}

fn decode(text: &str) -> Option<String> {
    percent_decode_str(text).decode_utf8().ok().map(Into::into)
}

/// Parses a number without a sign, which `parse` alone would accept.
fn number<T: FromStr>(text: &str) -> Option<T> {
    text.bytes().all(|byte| byte.is_ascii_digit()).then(|| text.parse().ok())?
}

#[cfg(test)]
mod tests {
    use ketcd_security::authorizer::{PatternType, ResourceType};
    use proptest::prelude::*;
    use uuid::Uuid;

    use super::*;

    fn topic(n: u128) -> TopicId {
        TopicId::new(Uuid::from_u128(n)).unwrap()
    }

    fn any_entity() -> impl Strategy<Value = ConfigEntity> {
        prop_oneof![
            "[a-zA-Z0-9._-]{3,40}".prop_map(|name| ConfigEntity::Topic(TopicName::new(&name).unwrap())),
            (0..i32::MAX).prop_map(|id| ConfigEntity::Broker(BrokerId(id))),
            "[a-z._-]{3,40}".prop_map(|prefix| ConfigEntity::Limit(TopicName::new(&prefix).unwrap())),
            Just(ConfigEntity::ClusterDefault),
            any::<String>().prop_map(ConfigEntity::ClientMetrics),
            any::<String>().prop_map(|name| ConfigEntity::Applied(Applied::parse(&name))),
            (0..i32::MAX, any::<u32>(), any::<bool>()).prop_map(|(index, number, is_of_shares)| {
                let shard = if is_of_shares {
                    RestoredShard::ShareStates(index)
                } else {
                    RestoredShard::Offsets(index)
                };
                ConfigEntity::RestoredOffsets(RestoredPart { shard, number })
            }),
            any::<String>().prop_map(ConfigEntity::Group),
            any::<String>().prop_map(ConfigEntity::User),
        ]
    }

    fn any_key() -> impl Strategy<Value = Key> {
        let id = || (0..i32::MAX).prop_map(BrokerId);
        prop_oneof![
            Just(Key::Cluster),
            Just(Key::ProducerIds),
            id().prop_map(Key::BrokerLive),
            id().prop_map(Key::BrokerIntact),
            id().prop_map(Key::BrokerLast),
            id().prop_map(Key::BrokerMeta),
            id().prop_map(Key::BrokerAutoId),
            any::<i64>().prop_map(Key::Candidate),
            "[a-zA-Z0-9._-]{3,249}".prop_map(|name| Key::TopicByName(TopicName::new(&name).unwrap())),
            (1..u128::MAX).prop_map(|n| Key::TopicById(topic(n))),
            (1..u128::MAX, 0..i32::MAX).prop_map(|(n, p)| Key::Partition(topic(n), p)),
            any_entity().prop_map(Key::Config),
            (
                prop::sample::select(&ResourceType::ALL),
                prop::sample::select(&PatternType::ALL),
                any::<String>()
            )
                .prop_map(|(kind, pattern, name)| Key::Acls(ResourcePattern {
                    kind,
                    pattern,
                    name
                })),
            any::<u64>().prop_map(Key::Audit),
        ]
    }

    proptest! {
        #![proptest_config(support::property(256))]

        #[test]
        fn every_key_round_trips(key in any_key()) {
            let keys = Keys::of_cluster("a/b");
            prop_assert_eq!(keys.parse(&keys.bytes(&key)), Ok(key));
        }

        #[test]
        fn parse_never_panics(text in "/ketcd/c/[a-z/%0-9-]{0,40}", bytes in any::<Vec<u8>>()) {
            let keys = Keys::of_cluster("c");
            if let Ok(key) = keys.parse(text.as_bytes()) {
                prop_assert_eq!(keys.bytes(&key), text.into_bytes());
            }
            let _ = keys.parse(&bytes);
        }
    }

    #[test]
    fn keys_have_documented_form() {
        let keys = Keys::of_cluster("main");
        let id = topic(0x0123_4567_89ab_cdef_fedc_ba98_7654_3210);
        for (key, text) in [
            (Key::Cluster, "cluster"),
            (Key::BrokerLive(BrokerId(7)), "brokers/live/7"),
            (Key::BrokerIntact(BrokerId(7)), "brokers/intact/7"),
            (Key::BrokerMeta(BrokerId(7)), "brokers/meta/7"),
            (Key::BrokerAutoId(BrokerId(1001)), "brokers/ids/0000001001"),
            (Key::Candidate(0x1f), "controller/000000000000001f"),
            (Key::TopicByName(TopicName::new("a.b").unwrap()), "topics/name/a.b"),
            (Key::TopicById(id), "topics/id/ASNFZ4mrze_-3LqYdlQyEA"),
            (Key::Partition(id, 12), "partitions/ASNFZ4mrze_-3LqYdlQyEA/0000000012"),
            (Key::Config(ConfigEntity::ClusterDefault), "config/brokers/default"),
            (Key::Config(ConfigEntity::Group("a/b".into())), "config/groups/a%2Fb"),
            (Key::ProducerIds, "producer-ids"),
            (Key::Audit(3), "audit/00000000000000000003"),
            (Key::Held(Box::new(Key::Config(ConfigEntity::ClusterDefault))), "held/config/brokers/default"),
        ] {
            assert_eq!(String::from_utf8(keys.bytes(&key)).unwrap(), format!("/ketcd/main/{text}"));
        }
    }

    #[test]
    fn each_quota_entity_has_one_key() {
        let is = |name: &str| Some(QuotaName::Is(name.to_owned()));
        let entity = QuotaEntity { user: is("a/b"), client_id: Some(QuotaName::Default), ip: None };
        let key = Key::Config(ConfigEntity::Quota(entity));
        assert_eq!(key.to_string(), "config/quotas/users/a%2Fb/clients/<default>");
        assert_eq!(parse("config/quotas/users/a%2Fb/clients/<default>"), Some(key));
        for other in ["", "/users", "/users/a/users/b", "/clients/a/users/b", "/topics/a", "/users/a/"] {
            assert_eq!(parse(&format!("config/quotas{other}")), None, "{other}");
        }
    }

    #[test]
    fn unknown_and_malformed_keys_return_errors() {
        let keys = Keys::under("/ketcd/main/");
        assert!(keys.parse(b"/other/x").is_err() && keys.parse(b"/ketcd/main/\xff").is_err());
        for unknown in ["quotas/x", "", "brokers", "brokers/dead/1", "topics/x", "cluster/1"] {
            assert!(keys.parse(format!("/ketcd/main/{unknown}").as_bytes()).is_err(), "{unknown}");
        }
        for bad in [
            "brokers/live/x",
            "brokers/live/01",
            "brokers/live/-1",
            "brokers/ids/7",
            "controller/1f",
            "topics/name/a%2fb",
            "topics/name/..",
            "topics/id/short",
            "topics/id/AAAAAAAAAAAAAAAAAAAAAA",
            "partitions/ASNFZ4mrze_-3LqYdlQyEA/12",
            "partitions/ASNFZ4mrze_-3LqYdlQyEA",
            "config/brokers/x",
            "audit/1",
            "acls/topic/any/x",
        ] {
            assert!(keys.parse(format!("/ketcd/main/{bad}").as_bytes()).is_err(), "{bad}");
        }
    }

    #[test]
    fn keys_of_a_family_share_a_prefix() {
        let keys = Keys::under("/k");
        assert_eq!(keys.family(&Key::Audit(7)), b"/k/audit/");
        let partition = keys.family(&Key::Partition(topic(1), 7));
        assert_eq!(partition, format!("/k/partitions/{}/", topic(1)).into_bytes());
    }

    #[test]
    fn prefix_end_is_start_of_next_prefix() {
        assert_eq!(prefix_end(b"/a/"), b"/a0");
        assert_eq!(prefix_end(b"a\xff"), b"b");
        assert_eq!(prefix_end(b"\xff"), b"\0");
    }
}
