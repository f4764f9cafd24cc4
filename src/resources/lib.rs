//! Manages topics, users, ACLs and quotas as files. `ketcd apply` and `ketcd export` use this crate, and so
//! does the controller when it applies the folder `resources.path`.
//!
//! Applying files takes four steps:
//!
//! 1. [`files`] reads the files, and returns the [`Desired`] state. [`documents`] defines their format.
//! 2. [`current`] reads what the cluster has.
//! 3. [`plan`] compares the two states, and lists the changes.
//! 4. [`changes`] carries the plan out, with the requests of `requests`.
//!
//! [`owners`] tracks who lists each object in their files, and so what `--prune` may delete. [`export`] goes
//! the other way, and writes what a cluster has as documents.
//!
//! Begin reading at [`plan`], and then read [`documents`].
#![cfg(unix)]
#![deny(unsafe_code)]
#![cfg_attr(not(test), warn(unused_crate_dependencies))]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::cast_possible_truncation))]

pub mod changes;
pub mod current;
mod desired;
pub mod documents;
pub mod export;
mod fields;
pub mod files;
mod header;
pub mod owners;
pub mod plan;
mod prune;
mod remarks;
mod requests;
pub mod subject;
#[cfg(test)]
mod tests;
mod yaml;

use std::collections::BTreeMap;

pub use desired::{Desired, DesiredTopic};

/// Keys of a configuration and their values.
pub type Configs = BTreeMap<String, String>;

/// The first few of `items`, so that a note stays short enough to be read.
fn some_of(items: &[impl ToString], separator: &str) -> String {
    const NAMED: usize = 10;
    let named: Vec<String> = items.iter().take(NAMED).map(ToString::to_string).collect();
    match items.len().saturating_sub(NAMED) {
        0 => named.join(separator),
        more => format!("{} and {more} more", named.join(separator)),
    }
}
