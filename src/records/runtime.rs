//! The async runtime of a command. Its loop runs for every request, so it is compiled in this crate.

use futures_util::future::LocalBoxFuture;
use ketcd_operations::{Error, ErrorKind, Outcome};

/// Runs a command on this thread.
pub fn block_on(command: LocalBoxFuture<'_, Outcome>) -> Outcome {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| Error::new(ErrorKind::Internal, format!("cannot start the async runtime: {error}")))?
        .block_on(command)
}
