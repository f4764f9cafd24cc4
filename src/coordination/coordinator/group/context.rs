//! The input and the output of a step of a [`GroupShard`].

use super::shard::GroupShard;
use crate::coordinator::runtime;

pub use runtime::{Now, Ticket, TransactionPart};

/// The input of a step beside its command, and its output.
pub type Context<'a> = runtime::Context<'a, GroupShard>;

/// The output of a step.
pub type CoordinatorResult = runtime::CoordinatorResult<GroupShard>;
