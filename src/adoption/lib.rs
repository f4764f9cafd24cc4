//! Takes over the data directories of a stopped cluster of Apache Kafka, or of a ketcd cluster that lost its
//! etcd. These are the steps of `ketcd adopt`, and of `ketcd export-kraft`, which is the way back.
//!
//! The old directories stay unchanged: the new ones link to their segments. Everything is checked before the
//! first file is written. Nothing here prints: a step returns its result, and uses a [`reporter::Reporter`]
//! for what the user must see while it runs.
//!
//! | module | subject |
//! |---|---|
//! | [`steps`] | what the user has asked for, and the way from there to a plan |
//! | [`source`], [`zookeeper`] | the old cluster, as its directories and ZooKeeper have it |
//! | [`settings`], [`dynamic`], [`properties`] | Kafka's settings, compared with ketcd's |
//! | [`plan`], [`disks`], [`summary`] | what is imported, and onto which disk |
//! | [`new_directory`], [`old_directories`] | writing the new directories; removing the old logs |
//! | [`part`], [`in_etcd`] | brokers on several machines, which exchange files or meet in etcd |
//! | [`container`] | the volume of a container with a single broker |
//! | [`check`], [`start`] | the same steps while Kafka still runs; whether a broker would start |
//! | [`export`] | the way back to Kafka |
//!
//! Begin reading at [`steps`], and then read [`source`], [`plan`] and [`new_directory`].
#![cfg(unix)]
#![deny(unsafe_code)]
#![cfg_attr(not(test), warn(unused_crate_dependencies))]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::cast_possible_truncation))]
#![deny(clippy::print_stdout, clippy::print_stderr)]

pub mod check;
pub mod container;
mod disks;
mod dynamic;
pub mod export;
pub mod in_etcd;
pub mod new_directory;
pub mod old_directories;
pub mod part;
pub mod plan;
pub mod properties;
pub mod reporter;
pub mod settings;
mod source;
mod start;
pub mod steps;
pub mod summary;
pub mod zookeeper;
