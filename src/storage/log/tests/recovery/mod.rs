//! Crashes and damaged files.

mod bad_files;
mod damaged;
mod interrupted;
mod recovering;
mod repairing;
mod verifying;
