//! Groups of all types and their offsets. Read first: [`members`] and [`committed`], which the others
//! combine.

pub mod assignment;
pub mod blocked;
pub mod committed;
pub mod delete;
pub mod lag;
pub mod list;
pub mod many;
pub mod members;
pub mod partition_lag;
pub mod rebalances;
pub mod seek;
pub mod share;
mod streams;
mod waiting;

use crate::prelude::*;

/// A group's name for a request.
pub fn group_id(group: &str) -> GroupId {
    GroupId(text(group))
}
