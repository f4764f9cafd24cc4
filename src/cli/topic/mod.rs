//! `ketcd topic`: topics and their records, over Kafka's protocol. Read first: [`create`], then [`produce`]
//! and [`consume`].

pub mod alter;
pub mod consume;
pub mod copy;
pub mod create;
pub mod delete;
pub mod describe;
pub mod list;
pub mod losses;
mod meter;
mod mirror;
pub mod produce;
pub mod reassign;
pub mod strays;
pub(super) mod tiers;
pub mod trim;
pub mod undelete;
pub mod usage;

use crate::prelude::*;

commands! {
    /// The commands of `ketcd topic`.
    TopicCommand {
        /// Create topics
        Create(create::CreateArgs) => create::run,
        /// List topics
        List(list::ListArgs) => list::run,
        /// Show a topic: partitions, leaders, offsets, configuration
        Describe(describe::DescribeArgs) => describe::run,
        /// Add partitions to a topic, or change its configuration
        Alter(alter::AlterArgs) => alter::run,
        /// Move replicas to other brokers, or change their number
        Reassign(reassign::ReassignArgs) => reassign::run,
        /// Delete topics and all their records
        Delete(delete::DeleteArgs) => delete::run,
        /// Bring a deleted topic back, if delete.undo.ms has not passed yet
        Undelete(undelete::UndeleteArgs) => undelete::run,
        /// List strays: logs that brokers keep but do not serve
        Strays(strays::StraysArgs) => strays::run,
        /// Create a topic from strays, so that clients can read their records
        Adopt(strays::AdoptArgs) => strays::adopt,
        /// Write one record per line of stdin or a file
        Produce(produce::ProduceArgs) => produce::run,
        /// Read records
        Consume(consume::ConsumeArgs) => consume::run,
        /// Copy a range of records to another topic, also in another cluster
        Copy(copy::CopyArgs) => copy::run,
        /// Delete the records before an offset
        Trim(trim::TrimArgs) => trim::run,
    }
}
