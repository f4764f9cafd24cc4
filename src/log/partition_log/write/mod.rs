//! Appends, syncs, truncations and retention. An append passes [`validate`], [`append`], [`super::writer_queue`] and [`super::writer`].

pub(crate) mod append;
pub(crate) mod clean_copy;
mod follower_append;
mod points;
mod retention;
pub(crate) mod set_aside;
pub(super) mod sync;
mod truncate;
pub(super) mod validate;
