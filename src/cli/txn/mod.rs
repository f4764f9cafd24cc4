//! `ketcd txn`: transactions, over Kafka's protocol.

pub mod abort;
pub mod describe;
pub mod hanging;
pub mod list;

use ketcd_operations::txn::open;

use crate::prelude::*;

commands! {
    /// The commands of `ketcd txn`.
    TxnCommand {
        /// List transactional ids and their states
        List(list::ListArgs) => list::run,
        /// Show transactional ids: producer, state, partitions
        Describe(describe::DescribeArgs) => describe::run,
        /// Abort the transactions of transactional ids, and fence their producers
        Abort(abort::AbortArgs) => abort::run,
        /// Find partitions with a transaction that no coordinator will end
        Hanging(hanging::HangingArgs) => hanging::run,
    }
}
