//! `ketcd group`: groups of all types and their offsets, over Kafka's protocol. Read first:
//! [`members`] and [`committed`], which the commands combine.

pub mod delete;
pub mod describe;
pub mod lag;
pub mod list;
pub mod plan;
pub mod seek;

use crate::prelude::*;

commands! {
    /// The commands of `ketcd group`.
    GroupCommand {
        /// List groups
        List(list::ListArgs) => list::run,
        /// Show groups: state, members, assignments
        Describe(describe::DescribeArgs) => describe::run,
        /// Show the lag of groups
        Lag(lag::LagArgs) => lag::run,
        /// Change the committed offsets of a group without members
        Seek(seek::SeekArgs) => seek::run,
        /// Delete groups, or their offsets for some topics
        Delete(delete::DeleteArgs) => delete::run,
    }
}
