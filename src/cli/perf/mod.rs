//! `ketcd perf`: the options and the reports of the measurements in [`ketcd_perf`].

pub mod consume;
pub mod e2e;
mod leftovers;
pub mod produce;
pub mod report;
pub mod setup;
pub mod transactions;

use crate::prelude::*;

commands! {
    /// The commands of `ketcd perf`.
    PerfCommand {
        /// Measure writes of pre-encoded batches
        Produce(produce::ProduceArgs) => produce::run,
        /// Measure reads of existing records, without decoding them
        Consume(consume::ConsumeArgs) => consume::run,
        /// Measure the time from the planned send time of a record to its arrival at a consumer
        E2e(e2e::E2eArgs) => e2e::run,
        /// Measure transactions
        Transactions(transactions::TransactionsArgs) => transactions::run,
    }
}
