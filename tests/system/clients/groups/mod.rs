//! Consumer groups with real clients: invariants for every way in which a client joins.
//!
//! Read `member.rs` first: a member consumes in the background inside its client's program and records its
//! events, which the tests check. Tests mostly wait for rebalances, so each test runs its variants
//! concurrently ([`variant::for_each_variant`]).

pub mod member;
pub mod variant;

mod admin;
mod broker_crashes;
mod many;
mod member_crashes;
mod migration;
mod pattern;
mod sharing;
mod static_members;
mod tools;
