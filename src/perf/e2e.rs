//! Measures when the records of a producer arrive at a consumer.

use futures_util::future::LocalBoxFuture;
use ketcd_operations::prelude::*;

use super::pace::Schedule;
use super::reader::PartitionReader;
use super::run::Run;

/// Maximum number of records in flight. Beyond it the run fails, because the broker cannot keep up with the
/// rate.
pub const IN_FLIGHT_MAX: u32 = 1_000_000;

/// Reads the records that are sent on `schedule`, until the future is dropped.
pub fn receive(run: &Run, mut reader: PartitionReader, schedule: Schedule) -> LocalBoxFuture<'_, Outcome> {
    Box::pin(async move {
        let mut arrived = 0_u32;
        loop {
            // The partition has one writer, so records arrive in the order of their intended times.
            for _ in 0..reader.fetch().await?.records {
                run.latency(&run.end_to_end, schedule.moment(arrived));
                arrived = arrived.saturating_add(1);
            }
            if schedule.moment(arrived.saturating_add(IN_FLIGHT_MAX)) < run.now() {
                return Err(
                    Error::failure("the broker cannot keep up with the rate").help("give a lower --rate")
                );
            }
        }
    })
}
