//! Appends, syncs and truncations. An append passes [`validate`], [`append`], [`writer_queue`] and [`writer`].

pub(super) mod append;
mod follower_append;
pub(super) mod sync;
mod truncate;
pub(super) mod validate;
pub(super) mod writer;
pub(super) mod writer_queue;
