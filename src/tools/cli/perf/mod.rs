//! `ketcd perf`: measures a broker over the raw protocol. Batches are encoded once, before the run, and sent repeatedly. One thread with
//! plain sockets drives all connections, so that the broker is measured and not the client.
//!
//! Closed loop by default (as fast as the window allows). With `--rate` open loop: each request has an intended time, and its latency is
//! measured from that time, even if it was sent later. Read first: [`produce`], then [`pace`] and [`report`].

pub mod baseline;
pub mod batch;
pub mod consume;
pub mod e2e;
pub mod pace;
pub mod produce;
pub mod report;
pub mod run;
pub mod setup;
pub mod transactions;

use crate::cli::prelude::*;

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
