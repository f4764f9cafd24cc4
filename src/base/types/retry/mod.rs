//! Helps to repeat an operation that fails. [`Backoff`] has the pauses between its attempts.

mod backoff;

pub use backoff::Backoff;
