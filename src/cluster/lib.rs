//! The metadata of a ketcd cluster in etcd, and the controller's plan.
//!
//! A release build optimises this crate for size. What each request calls is `#[inline]`, so that the crate of its caller compiles it.
#![cfg(unix)]
#![deny(unsafe_code)]
#![cfg_attr(not(test), warn(unused_crate_dependencies))]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::cast_possible_truncation))]

pub mod controller;
pub mod embedded_etcd;
pub mod metadata;

use ketcd_base::{config, net, security, sys, types};
