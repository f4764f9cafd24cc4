//! Messages, and what happens to them on their way.

use std::collections::BTreeMap;

use ketcd_base::types::{Producer, ProducerId};
use ketcd_coordinator::group::command::{EndTransaction, TransactionOffsetCommit};
use ketcd_coordinator::transaction::command::{AddToTransaction, Command};
use ketcd_log::VerificationGuard;
use ketcd_protocol::error::ErrorCode;
use ketcd_protocol::records::batch::BatchHeader;
use ketcd_protocol::state_id::StateId;
use support::Random;

/// The partitions of the simulation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum PartitionId {
    /// The partition of `__transaction_state`.
    Transactions,
    /// The partition of `__consumer_offsets`.
    Groups,
    /// A partition with records.
    Data(i32),
}

/// A batch of a transactional producer.
#[derive(Debug, Clone)]
pub struct Produce {
    pub header: BatchHeader,
    /// The number of its record.
    pub number: u64,
    /// Confirms that the partition belongs to the transaction, or adds it.
    pub add: AddToTransaction,
}

/// Offsets in a transaction.
#[derive(Debug, Clone)]
pub struct Offsets {
    pub commit: TransactionOffsetCommit,
    /// Confirms that the group's offsets partition belongs to the transaction, or adds it.
    pub add: AddToTransaction,
}

#[derive(Debug, Clone)]
pub enum Request {
    Transaction(Command),
    Produce(Produce),
    Offsets(Offsets),
    Marker(EndTransaction),
}

#[derive(Debug, Clone)]
pub enum Response {
    /// To InitProducerId and EndTxn.
    Continue(Producer),
    /// To a marker that does not name this open transaction.
    OtherTransaction(StateId),
    Code(ErrorCode),
}

/// Who waits for an answer.
#[derive(Debug, Clone)]
pub enum Caller {
    /// A producer instance, with the number of its attempt.
    Client { client: usize, attempt: u64 },
    /// The leader of a partition that must confirm the first batch of a transaction.
    Confirm { partition: i32, epoch: i32, producer: ProducerId, guard: VerificationGuard, call: u64 },
    /// The group coordinator asked itself whether offsets need a confirmation.
    Offsets { offsets: Box<Offsets>, epoch: i32, client: Box<Caller> },
    /// The group coordinator asked the transaction coordinator for that confirmation.
    OffsetsConfirm { offsets: Box<Offsets>, epoch: i32, client: Box<Caller>, call: u64 },
    /// The sender of markers.
    Marker { task: u64, round: u64, place: PartitionId },
    /// The simulation itself reads the answer, so it is not sent.
    Simulation,
}

/// A connection whose messages keep their order.
pub type ConnectionId = (u64, PartitionId);

/// How bad the network is, in percent of messages.
#[derive(Debug, Clone, Copy, Default)]
pub struct FaultRates {
    pub late: u64,
    pub lost: u64,
    pub repeated: u64,
}

/// Delay of a late message.
const LATE_MAX_MS: u64 = 6_000;

#[derive(Debug, Default)]
pub struct Network {
    pub weather: FaultRates,
    /// When the last message of a connection arrives.
    lanes: BTreeMap<ConnectionId, u64>,
}

impl Network {
    /// The times at which a message arrives: none if it is lost, two if it is repeated.
    pub fn arrivals(&mut self, random: &mut Random, now: u64, lane: Option<ConnectionId>) -> Vec<u64> {
        let FaultRates { late, lost, repeated } = self.weather;
        let mut arrivals = Vec::new();
        let count = if lane.is_none() && random.chance(repeated) { 2 } else { 1 };
        for copy in 0..count {
            if random.chance(lost) {
                continue;
            }
            let mut at = now + random.between(1, 4);
            if copy > 0 || random.chance(late) {
                let most = random.pick(&[20, 300, LATE_MAX_MS]);
                at += random.below(most);
            }
            if let Some(lane) = lane {
                let last = self.lanes.entry(lane).or_default();
                *last = at.max(*last + 1);
                at = *last;
            }
            arrivals.push(at);
        }
        arrivals
    }
}
