//! Crashes and damaged files.

mod bad_files;
mod damaged;
mod interrupted;
mod lost_files;
mod one_fault;
mod recovering;
mod repairing;
mod verifying;

use std::sync::Arc;

use ketcd_base::sys::Volume;

use crate::{Hole, repair};

/// Repairs the closed log `t-0`.
fn repair_holes(volume: &Arc<Volume>, holes: &[Hole]) -> std::io::Result<()> {
    repair::apply(volume, "t-0", &repair::patches(volume, "t-0", holes)?)
}
