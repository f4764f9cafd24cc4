//! Detects that etcd was rolled back to an earlier state, and prevents the loss of records that could follow.
//! For example, an old `retention.ms` that comes back could delete records which the operator wanted to keep.
//!
//! Read `continuity.rs` first: it makes the decision, and has an example. The files use these terms:
//!
//! - An *image* is a broker's snapshot of all metadata at one revision of etcd. `known` is the image that the
//!   broker has seen, and `fresh` is the image that it has just read from etcd.
//! - A broker's *copy* is the backup of the metadata in its first log directory. At a start, `known` comes
//!   from that copy.
//! - The *cluster record* is the value of the key `cluster` in etcd. It says which restores have happened.
//! - A *generation* begins when an operator runs `ketcd meta restore` or accepts a rollback. Revisions of
//!   different generations cannot be compared.
//! - A setting is *held* while a safer value stands in for its restored value, until an operator decides
//!   ([`held`]).

pub(super) mod continuity;
mod deleted_keys;
pub(super) mod detection;
pub mod held;
pub(super) mod history;
pub(super) mod last_write;
mod refusal;
