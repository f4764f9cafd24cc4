//! Opens and closes logs, replaces segments so that a crash loses nothing, and finds and repairs damage.

mod clean;
mod close;
mod gaps;
mod scrub;
mod unsynced;

pub(crate) mod damage;
pub(super) mod open;
pub mod repair;
pub(super) mod replay;
pub(super) mod sealed;
pub(crate) mod swap;
pub(crate) mod verify;
