//! The input and the output of a step of a [`GroupShard`].

pub use runtime::{Now, Ticket, TransactionPart};

use super::shard::GroupShard;
use crate::runtime;

/// The input of a step beside its command, and its output.
pub type Context<'a> = runtime::Context<'a, GroupShard>;

/// The output of a step.
pub type CoordinatorResult = runtime::CoordinatorResult<GroupShard>;
