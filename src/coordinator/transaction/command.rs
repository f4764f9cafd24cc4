//! The requests to the coordinator, and its responses.

use ketcd_base::types::{LeaderEpoch, Producer, ProducerId};
use ketcd_protocol::error::ErrorCode;
pub use ketcd_protocol::messages::transactions::{AddToTransaction, DescribedTransaction, EndTxn};

pub use super::state::{Ended, TxnError};
use super::state::{Partitions, TransactionalId};

/// InitProducerId: a producer instance starts, or starts again after an error. It fences earlier instances.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Init {
    pub id: TransactionalId,
    /// `transaction.timeout.ms` of the producer.
    pub timeout_ms: i32,
    /// The previous id and epoch of the producer (KIP-360).
    pub expected: Option<Producer>,
    /// An unused producer id, for [`TxnError::NeedsProducerId`].
    pub fresh: Option<ProducerId>,
}

/// DescribeTransactions for one transactional id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Describe(pub TransactionalId);

/// Returns the state of every transactional id.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct List;

/// Writes a marker to each of these partitions, and tries again until all have it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WriteMarkers {
    pub id: TransactionalId,
    /// The producer with the epoch of the markers.
    pub producer: Producer,
    pub coordinator_epoch: LeaderEpoch,
    /// Commit instead of abort.
    pub commits: bool,
    /// Whether the markers have a higher producer epoch than the transaction (KIP-890).
    pub has_new_epoch: bool,
    pub partitions: Partitions,
}

/// All requests and results.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Command {
    Init(Init),
    Add(AddToTransaction),
    End(EndTxn),
    Describe(Describe),
    List(List),
    /// Every partition of this task has its marker.
    MarkersWritten(WriteMarkers),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Response {
    Init(Ended),
    Add(ErrorCode),
    End(Ended),
    /// `None` if the id is unknown.
    Describe(Option<DescribedTransaction>),
    List(Vec<DescribedTransaction>),
}
