//! Copies topics of another Kafka cluster, the *source*, into read-only topics of a ketcd cluster, the
//! *target*. Such a topic is a *mirror*, and has the same records at the same offsets.
//!
//! This crate is an ordinary consumer of the source, and hands whole batches to the target's leaders. It has
//! no state of its own. Its position is the end of the mirror's log, and the few facts that a log cannot show
//! are in the mirror's [mark](ketcd_base::types::mirror). A leader accepts only batches that begin exactly at
//! the end of its log, so a kill, a repeated request or a second process does no harm.
//!
//! For example, the mirror of `orders-0` ends at offset 100 when the command starts. [`inspect`] reads the
//! batch with offset 99 from both clusters, and [`verdict`] finds that they are the same. A lane of [`run`]
//! then fetches from offset 100 on, [`batches`] prepares what it gets, and the lane produces that to the
//! mirror. After any error or change of a leader, the partition goes through the inspection again.
//!
//! | module | subject |
//! |---|---|
//! | [`run`], [`status`], [`promote`], [`repair`] | the commands |
//! | [`batches`], [`verdict`] | what is appended to a mirror, and whether the copy may go on; no I/O |
//! | [`clusters`], [`inspect`], [`last_batches`], [`fetch`] | what both clusters say about their topics and partitions |
//! | [`settings`], [`groups`] | the settings of topics and groups; the offsets of groups |
//! | [`late`] | the records that reach the source after a promotion |
//! | [`selection`] | the patterns that choose topics and groups |
//!
//! Begin reading at [`verdict`] and [`batches`], and then read [`run`].
#![cfg(unix)]
#![deny(unsafe_code)]
#![cfg_attr(not(test), warn(unused_crate_dependencies))]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::cast_possible_truncation))]
#![deny(clippy::print_stdout, clippy::print_stderr)]

mod batches;
pub mod clusters;
mod fetch;
mod groups;
mod inspect;
mod last_batches;
mod late;
pub mod promote;
pub mod repair;
pub mod run;
pub mod selection;
mod settings;
pub mod status;
mod verdict;
