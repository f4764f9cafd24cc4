//! Runs a coordinator: loads its shards, appends their records, sends their responses and handles their
//! deadlines.
//!
//! A coordinator stores its state in an internal topic, and each key (such as a group id) belongs to one
//! partition. [`Shard`] is its logic. There is one shard per partition that this broker leads. A request
//! locks the shard, runs a step and appends the records. It then waits without the lock until they are below
//! the high watermark. So the log contains the steps in the order of the state changes, and no response
//! contains state that could still be lost. A response that comes in a later step waits for that step's
//! records. A request that writes nothing waits for the records written before it.
//!
//! A step may return tasks: work outside of the shard, such as requests to other brokers. They start when the
//! responses may be sent, and the result of each is a command to the same shard. They end with the
//! leadership, so the new leader must start them again.
//!
//! A step changes the memory before the log. If the log refuses the records, the shard is dropped and loaded
//! again, so memory is ahead of the log for at most one step. On a new leader epoch all state and timers of
//! the old one are dropped.
//!
//! Another coordinator is an implementation of [`Shard`], and an entry in `broker::coordinators`.
//!
//! Read first: [`Shard`] and [`Context`], then `owned_partition` (the life of one shard) and `active` (steps
//! that wait for the log).

mod active;
mod any;
mod batches;
mod handle;
mod log;
mod options;
mod owned_partition;
mod partitioner;
mod shard;
mod shared;
#[cfg(any(test, feature = "testing"))]
#[allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::new_without_default)]
pub mod testing;
#[cfg(test)]
pub(crate) mod tests;
mod timer_waker;
mod timers;
mod totals;

pub use self::any::AnyCoordinator;
pub use self::handle::{Coordinator, OwnedPartition};
pub use self::log::{CoordinatorLog, ShardLogError};
pub use self::options::{InternalTopic, RuntimeOptions};
pub use self::partitioner::partition_of;
pub(crate) use self::shard::ask;
pub use self::shard::{
    Context, CoordinatorResult, IntoCommand, LogRecord, Now, Shard, Ticket, TransactionPart,
};
pub use self::shared::RunTask;
pub use self::timers::Timers;
pub use self::totals::Totals;
