//! The code that each record passes in the commands and in the web UI: reading, printing, searching and
//! producing records, and checking segment files.
//!
//! A release build optimises this crate, but not its callers `ketcd_cli` and `ketcd_web`. The body of a
//! generic function or of an `async fn` is compiled in the crate that calls it, where it would be slow. So
//! every loop over records is entered through a plain function without generics, which returns a boxed future
//! if it waits.
//!
//! | module | subject |
//! |---|---|
//! | [`reading`], [`transactions`] | fetching the records of a topic; how their transactions ended |
//! | [`printer`], [`format`](mod@format), [`output`] | printing records, with control characters escaped |
//! | [`decoding`] | decoding many records at a time with their schemas |
//! | [`search`] | filling a page with the records that match a filter |
//! | [`produce`] | turning lines into record batches |
//! | [`segments`] | reading segment files without a broker |
//! | [`runtime`] | the async runtime of a command |
//!
//! Begin reading at [`reading`], and then read [`printer`] and [`produce`].
#![cfg(unix)]
#![deny(unsafe_code)]
#![cfg_attr(not(test), warn(unused_crate_dependencies))]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::cast_possible_truncation))]
#![deny(clippy::print_stdout, clippy::print_stderr)]

pub mod decoding;
pub mod format;
pub mod output;
pub mod printer;
pub mod produce;
pub mod reading;
pub mod runtime;
pub mod search;
pub mod segments;
pub mod transactions;

use ketcd_operations::{Error, ErrorKind};
use ketcd_schemas::{Cause, SchemaError};

fn registry_error(error: &SchemaError) -> Error {
    let kind = if error.cause == Cause::Outage { ErrorKind::Temporary } else { ErrorKind::Failed };
    Error::new(kind, &error.reason)
}
