//! Opens and closes logs, and finds and repairs damage.

mod close;
pub(super) mod damage;
pub(super) mod listing;
pub(super) mod open;
pub mod repair;
pub(super) mod scrub;
pub(super) mod verify;
