//! The records of `__transaction_state`, with the fields of Kafka's schemas (`kafka-transaction-coordinator`,
//! 4.3.1).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use ketcd_base::types::{Producer, ProducerEpoch, ProducerId};
use ketcd_protocol::codec::message::{Wire, message};
use ketcd_protocol::codec::reader::{DecodeError, Reader};
use ketcd_protocol::messages::transactions::NO_PRODUCER;

use super::state::{EPOCH_MAX, Partitions, State, Transaction, TransactionalId};
use crate::runtime::LogRecord;
use crate::schema::{decode_value, flexible, key};

/// The only version of the key.
const KEY_VERSION: i16 = 0;
/// The version that is written, the first one with the compact format.
const VALUE_VERSION: i16 = 1;
/// No producer id.
const NONE: i64 = -1;
/// The client version whose transactions end with a new epoch.
const BUMPS_EPOCH: i16 = 2;

/// The state of a transactional id; `None` is a tombstone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record {
    pub id: TransactionalId,
    /// Its state.
    pub value: Option<Transaction>,
}

message! {
    /// `TransactionLogValue`.
    pub struct TransactionValue {
        pub producer: Producer = NO_PRODUCER,
        pub previous_id: i64 [1+, tag 0] = NONE,
        pub next_id: Option<ProducerId> [1+, tag 1],
        pub timeout_ms: i32,
        /// The number of the [`State`].
        pub status: i8,
        pub partitions: Option<BTreeMap<Arc<str>, BTreeSet<i32>>>,
        pub updated_ms: i64,
        pub started_ms: i64,
        /// The transaction version of the client: 2 with [`Transaction::previous`].
        pub client_version: i16 [1+, tag 2],
    }
}

impl LogRecord for Record {
    fn encode(&self) -> (Bytes, Option<Bytes>) {
        let value = self.value.as_ref().map(|value| flexible(VALUE_VERSION, &TransactionValue::from(value)));
        (key(KEY_VERSION, &[&self.id]).buffer.freeze(), value)
    }

    fn decode(key: &[u8], value: Option<&[u8]>) -> Result<Option<Self>, DecodeError> {
        let mut key = Reader::new(key, 0, false);
        if i16::read(&mut key, "version")? != KEY_VERSION {
            return Ok(None);
        }
        let id = Wire::read(&mut key, "transactional_id")?;
        let Some(value) = decode_value::<TransactionValue>(value, VALUE_VERSION, VALUE_VERSION)? else {
            return Ok(None);
        };
        let unknown = DecodeError::Malformed { field: "status" };
        let value = value.map(|value| value.into_state().ok_or(unknown)).transpose()?;
        Ok(Some(Self { id, value }))
    }
}

impl From<&Transaction> for TransactionValue {
    fn from(transaction: &Transaction) -> Self {
        Self {
            producer: transaction.producer,
            previous_id: transaction.previous.map_or(NONE, |previous| previous.id.get()),
            next_id: transaction.next_id,
            timeout_ms: transaction.timeout_ms,
            status: transaction.state as i8,
            partitions: Some(transaction.partitions.0.clone()),
            updated_ms: transaction.updated_ms,
            started_ms: transaction.started_ms,
            client_version: if transaction.previous.is_some() { BUMPS_EPOCH } else { 0 },
        }
    }
}

impl TransactionValue {
    /// `None` if the state is unknown.
    fn into_state(self) -> Option<Transaction> {
        let previous = self.previous();
        Some(Transaction {
            producer: self.producer,
            previous,
            next_id: self.next_id,
            timeout_ms: self.timeout_ms,
            state: State::from_code(self.status)?,
            partitions: Partitions(self.partitions.unwrap_or_default()),
            updated_ms: self.updated_ms,
            started_ms: self.started_ms,
        })
    }

    /// What the producer had before its present epoch, if it had one.
    fn previous(&self) -> Option<Producer> {
        // In `Empty`, Apache Kafka writes no list of partitions, and still the version of the transaction
        // before: another instance may have started since.
        let is_known = self.client_version >= BUMPS_EPOCH && self.partitions.is_some();
        let (id, epoch) = match self.producer.epoch.get() {
            0 => (ProducerId(self.previous_id), EPOCH_MAX.get() - 1),
            epoch => (self.producer.id, epoch.saturating_sub(1)),
        };
        is_known.then_some(Producer { id, epoch: ProducerEpoch(epoch) })
    }
}
