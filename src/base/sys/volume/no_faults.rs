//! Stands in for `faults.rs` in the shipped program, in which nothing can inject a fault.

use std::io;

#[derive(Debug, Default)]
pub struct Faults {}

impl Faults {
    pub(super) const fn space_left(&self) -> u64 {
        u64::MAX
    }

    pub(super) const fn before_fallocate(&self) -> rustix::io::Result<()> {
        Ok(())
    }

    pub(super) const fn before_open(&self) -> io::Result<()> {
        Ok(())
    }

    pub(super) const fn before_rename(&self) -> io::Result<()> {
        Ok(())
    }

    pub(super) const fn before_step(&self) -> io::Result<()> {
        Ok(())
    }

    pub(super) const fn before_extension(&self, _bytes: u64) -> io::Result<()> {
        Ok(())
    }

    pub(super) const fn before_data_write(&self) -> io::Result<()> {
        Ok(())
    }

    pub(super) const fn before_write(&self) -> io::Result<()> {
        Ok(())
    }

    pub(super) const fn before_sync(&self) -> io::Result<()> {
        Ok(())
    }
}
