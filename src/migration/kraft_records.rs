//! The records of Kafka's metadata log `__cluster_metadata` (`common/metadata/*.json` in Apache Kafka 3.3 to
//! 4.4), with which a cluster moves to ketcd and back.
//!
//! A record's value is a frame version, the type and the version as varints, then the fields
//! (`MetadataRecordSerde`). Tagged fields that neither direction needs are not declared.

use bytes::Bytes;
use ketcd_base::types::TopicId;
use ketcd_protocol::codec::message::{Wire, message};
use ketcd_protocol::codec::reader::{DecodeError, Reader};
use ketcd_protocol::codec::writer::Writer;
use uuid::Uuid;

/// The version of the frame around each record.
const FRAME_VERSION: u32 = 1;

/// A record that cannot be read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MetadataRecordError {
    /// A later Kafka version wrote it.
    #[error("record type {key} in version {version} is unknown: a later version of Kafka wrote it")]
    Unknown {
        /// `apiKey` of the record's definition.
        key: u32,
        version: u32,
    },
    /// It is not a record.
    #[error("invalid record: {0}")]
    Invalid(#[from] DecodeError),
}

/// Declares the types of records: the key, the newest version that is read, and the version that is written.
macro_rules! records {
    ($(
        $(#[$about:meta])* $name:ident: $key:literal, reads 0 to $newest:literal, writes $written:literal;
    )*) => {
        /// A record of the metadata log.
        #[derive(Debug, Clone, PartialEq)]
        pub enum MetadataRecord {
            $($(#[$about])* $name($name),)*
            /// The records since [`BeginTransaction`] take effect.
            EndTransaction,
            /// It changes nothing that another cluster needs, such as the registration of a controller.
            Other,
        }

        impl MetadataRecord {
            pub fn decode(value: &[u8]) -> Result<Self, MetadataRecordError> {
                let mut reader = Reader::new(value, 0, true);
                let frame = reader.varint("frame version")?;
                let key = reader.varint("type")?;
                let version = reader.varint("version")?;
                let unknown = MetadataRecordError::Unknown { key, version };
                if frame != FRAME_VERSION {
                    return Err(unknown);
                }
                reader.version = i16::try_from(version).unwrap_or(i16::MAX);
                let record = match key {
                    $($key if version <= $newest => {
                        Self::$name(Wire::read(&mut reader, stringify!($name))?)
                    })*
                    24 => return Ok(Self::EndTransaction),
                    // NoOp, RegisterController, UnregisterController
                    20 | 27 | 29 => return Ok(Self::Other),
                    _ => return Err(unknown),
                };
                if reader.remaining() > 0 {
                    return Err(DecodeError::Malformed { field: "record" }.into());
                }
                Ok(record)
            }

            /// Encodes the record. [`MetadataRecord::Other`] becomes a record without effect.
            pub fn encode(&self) -> Bytes {
                let begin = |key: u32, version: i16| {
                    let mut writer = Writer::new(64, version, true);
                    writer.varint(FRAME_VERSION);
                    writer.varint(key);
                    writer.varint(version.unsigned_abs().into());
                    writer
                };
                let writer = match self {
                    $(Self::$name(record) => {
                        let mut writer = begin($key, $written);
                        record.write(&mut writer);
                        writer
                    })*
                    // Without fields.
                    Self::EndTransaction | Self::Other => {
                        let mut writer = begin(if *self == Self::EndTransaction { 24 } else { 20 }, 0);
                        writer.varint(0);
                        writer
                    }
                };
                writer.buffer.freeze()
            }
        }
    };
}

records! {
    RegisterBroker: 0, reads 0 to 4, writes 3;
    /// A broker was removed from the cluster.
    UnregisterBroker: 1, reads 0 to 0, writes 0;
    Topic: 2, reads 0 to 0, writes 0;
    Partition: 3, reads 0 to 2, writes 1;
    /// A dynamic configuration.
    Config: 4, reads 0 to 0, writes 0;
    /// A changed partition.
    PartitionChange: 5, reads 0 to 2, writes 1;
    /// A broker was fenced, before Kafka 3.3.
    FenceBroker: 7, reads 0 to 0, writes 0;
    /// A broker was unfenced, before Kafka 3.3.
    UnfenceBroker: 8, reads 0 to 0, writes 0;
    /// A topic was deleted.
    RemoveTopic: 9, reads 0 to 0, writes 0;
    DelegationToken: 10, reads 0 to 0, writes 0;
    /// A user's SCRAM credential.
    UserScramCredential: 11, reads 0 to 0, writes 0;
    /// A finalized feature level.
    FeatureLevel: 12, reads 0 to 0, writes 0;
    ClientQuota: 14, reads 0 to 0, writes 0;
    /// The next block of producer ids.
    ProducerIds: 15, reads 0 to 0, writes 0;
    /// The state of a registered broker has changed.
    BrokerRegistrationChange: 17, reads 0 to 3, writes 0;
    /// An ACL.
    AccessControlEntry: 18, reads 0 to 0, writes 0;
    /// An ACL was deleted.
    RemoveAccessControlEntry: 19, reads 0 to 0, writes 0;
    /// The phase of a migration from ZooKeeper.
    ZkMigrationState: 21, reads 0 to 0, writes 0;
    /// A user's SCRAM credential was deleted.
    RemoveUserScramCredential: 22, reads 0 to 0, writes 0;
    /// The records up to the end of the transaction take effect together.
    BeginTransaction: 23, reads 0 to 0, writes 0;
    /// The records since [`BeginTransaction`] take no effect.
    AbortTransaction: 25, reads 0 to 0, writes 0;
    /// A delegation token was deleted.
    RemoveDelegationToken: 26, reads 0 to 0, writes 0;
    /// The eligible leader replicas of a topic were removed; of all topics, if the name is empty.
    ClearElr: 28, reads 0 to 0, writes 0;
}

message! {
    /// Type 0.
    pub struct RegisterBroker {
        /// `node.id`.
        pub broker_id: i32,
        /// Whether the broker is being migrated from ZooKeeper.
        pub is_migrating: bool [2+],
        /// Identifies the process.
        pub incarnation_id: Uuid,
        pub broker_epoch: i64,
        /// Advertised listeners.
        pub end_points: Vec<BrokerEndpoint>,
        /// Supported feature levels.
        pub features: Vec<BrokerFeature>,
        pub rack: Option<String>,
        /// Whether the broker may not lead yet.
        pub fenced: bool = true,
        /// Whether the broker is stopping.
        pub in_controlled_shutdown: bool [1+],
        /// Ids of the log directories.
        pub log_dirs: Vec<Uuid> [3+, tag 0],
    }

    /// A listener of a broker.
    pub struct BrokerEndpoint {
        /// Name of the listener.
        pub name: String,
        /// Host name or address.
        pub host: String,
        /// The port. Kafka reads it as an unsigned number.
        pub port: i16,
        /// `SecurityProtocol.id`
        pub security_protocol: i16,
    }

    /// The levels of a feature that a broker supports.
    pub struct BrokerFeature {
        pub name: String,
        /// The lowest level.
        pub min_supported_version: i16,
        /// The highest level.
        pub max_supported_version: i16,
    }

    /// Type 1.
    pub struct UnregisterBroker {
        /// `node.id`.
        pub broker_id: i32,
        pub broker_epoch: i64,
    }

    /// Type 2.
    pub struct Topic {
        pub name: String,
        pub topic_id: TopicId,
    }

    /// Type 3.
    pub struct Partition {
        pub partition_id: i32 = -1,
        pub topic_id: TopicId,
        /// Replicas in preference order.
        pub replicas: Vec<i32>,
        /// In-sync replicas.
        pub isr: Vec<i32>,
        /// Replicas being removed.
        pub removing_replicas: Vec<i32>,
        /// Replicas being added.
        pub adding_replicas: Vec<i32>,
        pub leader: i32 = -1,
        /// 1 after an unclean election, until the leader has recovered.
        pub leader_recovery_state: i8 [0+, tag 0],
        pub leader_epoch: i32 = -1,
        /// Increases at each change.
        pub partition_epoch: i32 = -1,
        /// The log directory of each replica.
        pub directories: Vec<Uuid> [1+],
        /// Eligible leader replicas (KIP-966).
        pub eligible_leader_replicas: Option<Vec<i32>> [2+, tag 1],
    }

    /// Type 4.
    pub struct Config {
        pub resource_type: i8,
        /// Its name; empty for the default of all brokers.
        pub resource_name: String,
        /// The key.
        pub name: String,
        /// The value; null removes the key.
        pub value: Option<String>,
    }

    /// Type 5. Missing fields do not change.
    pub struct PartitionChange {
        pub partition_id: i32 = -1,
        pub topic_id: TopicId,
        /// In-sync replicas.
        pub isr: Option<Vec<i32>> [0+, tag 0],
        /// The leader, -1 for none, -2 for no change. Any other value begins a new leader epoch.
        pub leader: i32 [0+, tag 1] = -2,
        /// Replicas in preference order.
        pub replicas: Option<Vec<i32>> [0+, tag 2],
        /// Replicas being removed.
        pub removing_replicas: Option<Vec<i32>> [0+, tag 3],
        /// Replicas being added.
        pub adding_replicas: Option<Vec<i32>> [0+, tag 4],
        /// -1 for no change.
        pub leader_recovery_state: i8 [0+, tag 5] = -1,
        /// Eligible leader replicas (KIP-966).
        pub eligible_leader_replicas: Option<Vec<i32>> [2+, tag 6],
        /// The log directory of each replica.
        pub directories: Option<Vec<Uuid>> [1+, tag 8],
    }

    /// Type 7.
    pub struct FenceBroker {
        /// `node.id`.
        pub broker_id: i32,
        pub broker_epoch: i64,
    }

    /// Type 8.
    pub struct UnfenceBroker {
        /// `node.id`.
        pub broker_id: i32,
        pub broker_epoch: i64,
    }

    /// Type 9.
    pub struct RemoveTopic {
        pub topic_id: TopicId,
    }

    /// Type 10. Its secret is not stored: brokers compute it.
    pub struct DelegationToken {
        /// The principal whose permissions the token has.
        pub owner: String,
        /// The principal that requested it.
        pub requester: String,
        /// Principals that may renew it.
        pub renewers: Vec<String>,
        /// When it was created.
        pub issue_timestamp: i64,
        /// When it cannot be renewed any more.
        pub max_timestamp: i64,
        /// When it expires.
        pub expiration_timestamp: i64,
        pub token_id: String,
    }

    /// Type 11.
    pub struct UserScramCredential {
        pub name: String,
        /// `ScramMechanism.type`
        pub mechanism: i8,
        pub salt: Bytes,
        /// `StoredKey` of RFC 5802.
        pub stored_key: Bytes,
        /// `ServerKey` of RFC 5802.
        pub server_key: Bytes,
        /// Iterations of the hash function.
        pub iterations: i32,
    }

    /// Type 12.
    pub struct FeatureLevel {
        pub name: String,
        /// Its level; 0 removes it.
        pub feature_level: i16,
    }

    /// Type 14. The value is a number of 64 bits, as in [`f64::to_bits`].
    pub struct ClientQuota {
        pub entity: Vec<QuotaEntityPart>,
        pub key: String,
        pub value_bits: i64,
        /// Whether the quota was removed.
        pub remove: bool,
    }

    /// A part of a quota's entity.
    pub struct QuotaEntityPart {
        /// `user`, `client-id` or `ip`.
        pub entity_type: String,
        /// Its name; null for the default.
        pub entity_name: Option<String>,
    }

    /// Type 15.
    pub struct ProducerIds {
        /// The broker that got the last block.
        pub broker_id: i32,
        pub broker_epoch: i64 = -1,
        /// The first id that is not in any block.
        pub next_producer_id: i64,
    }

    /// Type 17.
    pub struct BrokerRegistrationChange {
        /// `node.id`.
        pub broker_id: i32,
        pub broker_epoch: i64,
        /// 1 if the broker was fenced, -1 if it was unfenced, and 0 for no change.
        pub fenced: i8 [0+, tag 0],
    }

    /// Type 18.
    pub struct AccessControlEntry {
        /// Identifies the ACL.
        pub id: Uuid,
        /// `ResourceType.code`
        pub resource_type: i8,
        pub resource_name: String,
        /// `PatternType.code`
        pub pattern_type: i8,
        /// The principal that the ACL applies to.
        pub principal: String,
        /// The address of the client, or `*`.
        pub host: String,
        /// `AclOperation.code`
        pub operation: i8,
        /// `AclPermissionType.code`
        pub permission_type: i8,
    }

    /// Type 19.
    pub struct RemoveAccessControlEntry {
        /// The id of the ACL.
        pub id: Uuid,
    }

    /// Type 21.
    pub struct ZkMigrationState {
        /// The value of Kafka's enum with the same name.
        pub state: i8,
    }

    /// Type 22.
    pub struct RemoveUserScramCredential {
        pub name: String,
        /// `ScramMechanism.type`
        pub mechanism: i8,
    }

    /// Type 23.
    pub struct BeginTransaction {
        /// A description for operators.
        pub name: Option<String> [0+, tag 0],
    }

    /// Type 25.
    pub struct AbortTransaction {
        /// A description for operators.
        pub reason: Option<String> [0+, tag 0],
    }

    /// Type 26.
    pub struct RemoveDelegationToken {
        pub token_id: String,
    }

    /// Type 28.
    pub struct ClearElr {
        /// The topic; empty for all.
        pub topic_name: String,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A record that Apache Kafka 4.3.1 wrote into `bootstrap.checkpoint`.
    const METADATA_VERSION: &[u8] = b"\x01\x0c\x00\x11metadata.version\x00\x1e\x00";

    #[test]
    fn record_has_the_bytes_that_kafka_writes() {
        let record = FeatureLevel { name: "metadata.version".to_owned(), feature_level: 30 };
        let record = MetadataRecord::FeatureLevel(record);
        assert_eq!(MetadataRecord::decode(METADATA_VERSION), Ok(record.clone()));
        assert_eq!(record.encode(), METADATA_VERSION);
    }

    #[test]
    fn records_survive_encoding() {
        let topic_id = TopicId::new(Uuid::from_u128(5)).unwrap();
        let partition = Partition {
            partition_id: 3,
            topic_id,
            replicas: vec![1, 2],
            isr: vec![2],
            leader: 2,
            leader_epoch: 7,
            partition_epoch: 9,
            directories: vec![Uuid::from_u128(1), Uuid::from_u128(2)],
            ..Partition::default()
        };
        let change =
            PartitionChange { topic_id, isr: Some(vec![1]), leader: -1, ..PartitionChange::default() };
        for record in [
            MetadataRecord::Partition(partition),
            MetadataRecord::PartitionChange(change),
            MetadataRecord::EndTransaction,
            MetadataRecord::Other,
        ] {
            assert_eq!(MetadataRecord::decode(&record.encode()), Ok(record));
        }
    }

    #[test]
    fn every_record_of_kafka_4_4_is_known_in_its_newest_version() {
        for key in (0..=29).filter(|key| ![6, 13, 16].contains(key)) {
            let version = match key {
                0 => 4,
                17 => 3,
                3 | 5 => 2,
                _ => 0,
            };
            let decoded = MetadataRecord::decode(&[1, key, version]);
            assert!(!matches!(decoded, Err(MetadataRecordError::Unknown { .. })), "{decoded:?}");
        }
    }

    #[test]
    fn unknown_and_damaged_records_are_refused() {
        let unknown = MetadataRecord::decode(&[1, 99, 0, 0]);
        assert_eq!(unknown, Err(MetadataRecordError::Unknown { key: 99, version: 0 }));
        assert!(MetadataRecord::decode(&[1, 2, 1, 0]).is_err(), "a later version of a known type");
        for end in 0..METADATA_VERSION.len() {
            assert!(MetadataRecord::decode(&METADATA_VERSION[..end]).is_err(), "{end} bytes");
        }
        assert!(
            MetadataRecord::decode(&[METADATA_VERSION, &[0]].concat()).is_err(),
            "bytes after the record"
        );
    }
}
