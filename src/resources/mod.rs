//! Topics, users, access rules and quotas as files: `ketcd apply`, `ketcd export`, and the folder that the controller applies.
//!
//! [`files`] reads what is [`Wanted`], [`present`] what a cluster has, [`plan`] compares the two, and [`changes`] carries the plan out.
//!
//! Read first: [`plan`], then [`documents`].

pub mod changes;
pub mod documents;
pub mod export;
pub mod files;
pub mod plan;
pub mod present;
#[cfg(test)]
mod tests;
mod wanted;

use std::collections::BTreeMap;

pub use wanted::{Wanted, WantedTopic};

/// Keys of a configuration and their values.
pub type Configs = BTreeMap<String, String>;
