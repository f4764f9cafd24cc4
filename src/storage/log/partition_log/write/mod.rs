//! Appends, syncs, truncations and retention. An append passes [`validate`], [`append`], [`super::writer_queue`] and [`super::writer`].

pub(in crate::log) mod append;
pub(in crate::log) mod clean_copy;
mod follower_append;
mod points;
mod retention;
pub(in crate::log) mod set_aside;
pub(super) mod sync;
mod truncate;
pub(super) mod validate;
