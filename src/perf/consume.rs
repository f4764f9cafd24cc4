//! Fetches from a partition repeatedly.

use futures_util::future::LocalBoxFuture;
use ketcd_operations::prelude::*;

use super::reader::PartitionReader;
use super::run::Run;

/// Reads until the future is dropped. Begins again at the first offset of `restart` when the second is
/// reached.
pub fn drive(
    run: &Run,
    mut reader: PartitionReader,
    mut restart: Option<(i64, i64)>,
) -> LocalBoxFuture<'_, Outcome> {
    Box::pin(async move {
        loop {
            let since = run.now();
            let fetched = match reader.fetch().await {
                Ok(fetched) => fetched,
                Err(_) if reader.skip_deleted().await == Ok(true) => {
                    restart = restart.map(|(_, end)| (reader.next, end));
                    continue;
                }
                Err(error) => return Err(error),
            };
            run.latency(&run.latencies, since);
            run.count(fetched.records, fetched.bytes);
            if let Some((start, end)) = restart
                && reader.next >= end
            {
                reader.next = start;
            }
        }
    })
}
