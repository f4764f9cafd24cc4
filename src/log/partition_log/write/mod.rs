//! Changes an open log: appends, syncs, truncations and retention.
//!
//! A leader's append begins in [`append`]. The batch is checked in [`validate`], gets its turn in
//! [`super::writer_queue`], and is written in [`super::writer`].

pub(crate) mod append;
pub(crate) mod clean_copy;
mod follower_append;
mod mirror_append;
mod points;
mod retention;
pub(crate) mod set_aside;
pub(super) mod sync;
mod truncate;
pub(super) mod validate;
