//! The code that each record passes in the commands and the web UI: reading, printing, searching, producing,
//! and checking segment files.
//!
//! This crate is optimised, and its callers are not. The body of a generic function or of an `async fn` is
//! compiled in the crate that uses it. So every loop over records is entered through a plain function without
//! generics, which returns a boxed future if it waits.
//!
//! Read first: [`reading`], then [`printer`] and [`produce`].
#![cfg(unix)]
#![deny(unsafe_code)]
#![cfg_attr(not(test), warn(unused_crate_dependencies))]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::cast_possible_truncation))]
#![deny(clippy::print_stdout, clippy::print_stderr)]

pub mod format;
pub mod output;
pub mod printer;
pub mod produce;
pub mod reading;
pub mod runtime;
pub mod search;
pub mod segments;
pub mod transactions;

use ketcd_admin::{Error, ErrorKind};
use ketcd_schemas::{Cause, SchemaError};

fn registry_error(error: &SchemaError) -> Error {
    let kind = if error.cause == Cause::Outage { ErrorKind::Temporary } else { ErrorKind::Failed };
    Error::new(kind, &error.reason)
}
