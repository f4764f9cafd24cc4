//! The requests of transactions: InitProducerId v0-5, AddPartitionsToTxn v0-5, AddOffsetsToTxn v0-4, EndTxn
//! v0-5, WriteTxnMarkers v1-2, TxnOffsetCommit v0-5 and DescribeTransactions v0. From v2 on, WriteTxnMarkers
//! contains the transaction version (KIP-1228).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ketcd_base::types::{Producer, ProducerEpoch, ProducerId, TopicId};

use super::partition_errors::{PartitionError, PartitionErrors};
use crate::codec::fields::Kind;
use crate::codec::message::{Wire, api, message, with_error};
use crate::codec::reader::{DecodeError, Reader};
use crate::codec::writer::Writer;
use crate::error::ErrorCode;
use crate::state_id::StateId;

/// The value of a field without a producer.
pub const NO_PRODUCER: Producer = Producer { id: ProducerId(-1), epoch: ProducerEpoch(-1) };

/// The results of one marker, by topic name.
pub type MarkerResults = Vec<(Arc<str>, Vec<MarkerResult>)>;

/// Partitions by topic name.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Partitions(pub BTreeMap<Arc<str>, BTreeSet<i32>>);

message! {
    pub struct InitProducerId {
        /// Null for a producer that is only idempotent.
        pub id: Option<Arc<str>>,
        /// `transaction.timeout.ms` of the producer.
        pub timeout_ms: i32,
        /// The previous id and epoch of the producer (KIP-360).
        pub producer: Producer [3+] = NO_PRODUCER,
    }

    pub struct InitProducerIdResponse {
        pub throttle_time_ms: i32,
        pub error: ErrorCode,
        pub producer: Producer = NO_PRODUCER,
    }

    /// Adds partitions to the transaction of a producer (v0-3), or, from brokers, to several transactions.
    pub struct AddPartitionsToTxn {
        pub transactions: Vec<AddToTransaction> [4+],
        pub id: Arc<str> [0-3],
        pub producer: Producer [0-3] = NO_PRODUCER,
        pub partitions: Partitions [0-3],
    }

    /// Adds partitions to a transaction, and begins it if necessary.
    pub struct AddToTransaction {
        pub id: Arc<str>,
        pub producer: Producer = NO_PRODUCER,
        /// Only check that the transaction has them.
        pub verify_only: bool,
        pub partitions: Partitions,
    }

    pub struct AddPartitionsToTxnResponse {
        pub throttle_time_ms: i32,
        pub error: ErrorCode [4+],
        /// The results by transactional id.
        pub transactions: Vec<(Arc<str>, PartitionErrors)> [4+],
        pub topics: PartitionErrors [0-3],
    }

    /// Adds the partition with a group's offsets to a transaction.
    pub struct AddOffsetsToTxn {
        pub id: Arc<str>,
        pub producer: Producer = NO_PRODUCER,
        pub group: Arc<str>,
    }

    pub struct AddOffsetsToTxnResponse {
        pub throttle_time_ms: i32,
        pub error: ErrorCode,
    }

    /// Commits or aborts a transaction.
    pub struct EndTxn {
        pub id: Arc<str>,
        pub producer: Producer = NO_PRODUCER,
        /// Commit instead of abort.
        pub commits: bool,
        /// v5+: the next transaction gets another epoch (KIP-890).
        pub bumps_epoch: bool [none],
        /// An unused producer id, if the coordinator needs one.
        pub fresh: Option<ProducerId> [none],
    }

    pub struct EndTxnResponse {
        pub throttle_time_ms: i32,
        pub error: ErrorCode,
        /// For the next transaction.
        pub producer: Producer [5+] = NO_PRODUCER,
    }

    /// A transaction coordinator ends transactions in partitions that the receiver leads.
    pub struct WriteTxnMarkers {
        pub markers: Vec<TxnMarker>,
    }

    /// The end of one transaction.
    pub struct TxnMarker {
        /// With the epoch of the marker.
        pub producer: Producer = NO_PRODUCER,
        /// Commit instead of abort.
        pub commits: bool,
        pub partitions: Partitions,
        pub coordinator_epoch: i32,
        /// The value 2 means that the marker has a higher producer epoch than the transaction (KIP-890).
        pub transaction_version: i8 [2+],
        /// The only open transactions that the marker may end. If it is null, the marker ends any. Only ketcd
        /// has this field.
        pub may_end: Option<Vec<OpenTransaction>> [1+, tag 10000],
    }

    /// The transaction of a producer that is open in a partition.
    pub struct OpenTransaction {
        pub topic: Arc<str>,
        pub index: i32,
        pub id: StateId,
    }

    /// The result of a marker in one partition.
    pub struct MarkerResult {
        pub index: i32,
        pub error: ErrorCode,
        /// The open transaction, if the marker was refused because it does not name that transaction. Only
        /// ketcd has this field.
        pub open: Option<StateId> [1+, tag 10000],
    }

    pub struct WriteTxnMarkersResponse {
        /// The results by producer id.
        pub markers: Vec<(i64, MarkerResults)>,
        /// Brokers are not throttled.
        pub throttle_time_ms: i32 [none],
    }

    /// Commits offsets as a part of a transaction.
    pub struct TxnOffsetCommit {
        pub id: Arc<str>,
        pub group: Arc<str>,
        pub producer: Producer = NO_PRODUCER,
        /// The member that commits them, -1 and empty if it is not known.
        pub generation: i32 [3+] = -1,
        pub member: Arc<str> [3+],
        pub instance: Option<Arc<str>> [3+],
        pub topics: Vec<TxnCommitTopic>,
    }

    pub struct TxnCommitTopic {
        pub name: Arc<str> [0-5],
        pub id: TopicId [6+],
        pub partitions: Vec<TxnCommitPartition>,
    }

    pub struct TxnCommitPartition {
        pub index: i32,
        /// The next offset to consume.
        pub offset: i64,
        /// Leader epoch of the last consumed record; -1 if not known.
        pub leader_epoch: i32 [2+] = -1,
        pub metadata: Option<Arc<str>>,
    }

    pub struct TxnOffsetCommitResponse {
        pub throttle_time_ms: i32,
        pub topics: Vec<TxnCommittedTopic>,
    }

    pub struct TxnCommittedTopic {
        pub name: Arc<str> [0-5],
        pub id: TopicId [6+],
        pub partitions: Vec<PartitionError>,
    }

    pub struct DescribeTransactions {
        pub ids: Vec<Arc<str>>,
    }

    pub struct DescribeTransactionsResponse {
        pub throttle_time_ms: i32,
        pub transactions: Vec<DescribedTransaction>,
    }

    pub struct DescribedTransaction {
        pub error: ErrorCode,
        pub id: Arc<str>,
        pub state: Arc<str>,
        pub timeout_ms: i32,
        /// When the transaction began; -1 if there is none.
        pub started_ms: i64,
        pub producer: Producer = Producer { id: ProducerId(0), epoch: ProducerEpoch(0) },
        /// Those that have no marker yet.
        pub partitions: Partitions,
    }
}

api!(22: InitProducerId -> InitProducerIdResponse);
api!(24: AddPartitionsToTxn -> AddPartitionsToTxnResponse);
api!(25: AddOffsetsToTxn -> AddOffsetsToTxnResponse);
api!(26: EndTxn -> EndTxnResponse);
api!(27: WriteTxnMarkers -> WriteTxnMarkersResponse);
api!(28: TxnOffsetCommit -> TxnOffsetCommitResponse);
api!(65: DescribeTransactions -> DescribeTransactionsResponse);
with_error! { AddOffsetsToTxnResponse AddPartitionsToTxnResponse EndTxnResponse InitProducerIdResponse }

impl Wire for Partitions {
    const KIND: Kind = BTreeMap::<Arc<str>, BTreeSet<i32>>::KIND;

    fn read(reader: &mut Reader<'_>, field: &'static str) -> Result<Self, DecodeError> {
        let mut topics = BTreeMap::<Arc<str>, BTreeSet<i32>>::read(reader, field)?;
        topics.retain(|_, partitions| !partitions.is_empty());
        Ok(Self(topics))
    }

    fn write(&self, writer: &mut Writer) {
        self.0.write(writer);
    }
}

/// Two fields that follow each other.
impl Wire for Producer {
    const KIND: Kind = Kind::Fixed(size_of::<i64>() + size_of::<i16>());

    fn read(reader: &mut Reader<'_>, field: &'static str) -> Result<Self, DecodeError> {
        let id = ProducerId(Wire::read(reader, field)?);
        Ok(Self { id, epoch: ProducerEpoch(Wire::read(reader, field)?) })
    }

    fn write(&self, writer: &mut Writer) {
        self.id.get().write(writer);
        self.epoch.get().write(writer);
    }
}

/// -1 for `None`.
impl Wire for Option<ProducerId> {
    const KIND: Kind = i64::KIND;

    fn read(reader: &mut Reader<'_>, field: &'static str) -> Result<Self, DecodeError> {
        Ok(Some(ProducerId(Wire::read(reader, field)?)).filter(|id| *id != NO_PRODUCER.id))
    }

    fn write(&self, writer: &mut Writer) {
        self.unwrap_or(NO_PRODUCER.id).get().write(writer);
    }
}

impl Partitions {
    pub fn insert(&mut self, topic: &Arc<str>, partition: i32) {
        self.0.entry(Arc::clone(topic)).or_default().insert(partition);
    }

    pub fn topics(&self) -> impl Iterator<Item = (&Arc<str>, &BTreeSet<i32>)> {
        self.0.iter()
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn remove(&mut self, topic: &str, partition: i32) {
        if let Some(partitions) = self.0.get_mut(topic) {
            partitions.remove(&partition);
            if partitions.is_empty() {
                self.0.remove(topic);
            }
        }
    }

    /// Every partition with its topic.
    pub fn iter(&self) -> impl Iterator<Item = (&Arc<str>, i32)> {
        self.topics()
            .flat_map(|(topic, partitions)| partitions.iter().map(move |partition| (topic, *partition)))
    }

    pub fn contains_all(&self, others: &Self) -> bool {
        others.topics().all(|(topic, others)| self.0.get(topic).is_some_and(|own| own.is_superset(others)))
    }

    pub fn add(&mut self, others: &Self) {
        for (topic, others) in others.topics() {
            self.0.entry(Arc::clone(topic)).or_default().extend(others);
        }
    }
}
