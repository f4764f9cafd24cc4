//! Helps to repeat an operation that fails. [`Backoff`] has the pauses between its attempts, and
//! [`Failing`] remembers since when it has failed, and why.

mod backoff;
mod failing;

pub use backoff::Backoff;
pub use failing::{Failing, Failure};
