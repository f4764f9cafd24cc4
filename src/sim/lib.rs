//! A simulated cluster, with a network that loses, delays and repeats messages, and processes that pause,
//! crash and lose data. One thread, virtual time, everything derived from one seed.
//!
//! **The broker's own code** makes the decisions: `leader`, `follower`, `election`, `members`,
//! `replica_selector`, `reassignment`, `restored`, `offline`, `links` and `deposed` of [`ketcd_replication`];
//! [`ketcd_controller::plan`]; the keys, transactions and images of [`ketcd_metadata`]; a log's list of
//! leader epochs.
//!
//! **Models** stand for all code with I/O. A fault in the code that they stand for is not found here:
//!
//! | model | stands for |
//! |---|---|
//! | [`replica`] | [`ketcd_replication::Partition`], and the broker's fetches, fetcher and repair |
//! | [`log`], [`storage`] | a log, and the writes that its storage threads have not done yet |
//! | [`node`] | a host, and the marker and the proof in its log directories |
//! | [`process`], [`stopping`], [`controller`] | the session, the watch, and the tasks of a broker |
//! | [`etcd`] | etcd; it carries out the real transactions |
//!
//! Where a model repeats a guard, it repeats the switch of its seeded bug. Finding that bug shows that the
//! rule is needed and that the checker sees its breach. That the broker keeps the rule is shown by a unit
//! test ([`ketcd_base::types::mutation::guarded`]).
//!
//! - [`world`] holds the state, advances time, delivers messages, and performs operator actions: configure,
//!   copy disks, restore etcd;
//! - [`script`] is the interface for scenarios written by hand;
//! - [`checker`] and [`records`] check the invariants of replication after every step, [`clients`] checks
//!   what clients observe;
//! - [`schedule`] derives faults from a seed; [`seeds`] runs many seeds, finds seeded bugs, and replays one
//!   seed.
//! - [`transactions`] is a simulation of its own, of producers with transactions and their coordinators.
//! - [`tiering`] is another one, of the leaders of a tiered partition and their bucket.
//!
//! `make sim SEEDS=n` runs n seeds; `make sim SEED=x` replays one with its trace; `make sim-bugs` runs the
//! seeded bugs.
#![cfg(all(test, unix))]
#![deny(unsafe_code)]
#![allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::cast_possible_truncation)]

pub mod checker;
pub mod clients;
pub mod controller;
pub mod etcd;
pub mod log;
pub mod message;
pub mod node;
pub mod process;
pub mod records;
pub mod replica;
mod scenarios;
pub mod schedule;
pub mod script;
mod scripts;
mod seeds;
pub mod stopping;
pub mod storage;
mod tiering;
mod transactions;
pub mod world;

use std::sync::OnceLock;
use std::time::Duration;

use ketcd_base::types::{Offset, TopicId, TopicName};
use ketcd_metadata::keys::{ClusterValue, Keys, Record};

/// The keys of the simulated cluster.
fn keys() -> &'static Keys {
    static KEYS: OnceLock<Keys> = OnceLock::new();
    KEYS.get_or_init(|| Keys::of_cluster("sim"))
}

/// The only topic.
fn topic_id() -> TopicId {
    TopicId::new(uuid::Uuid::from_u128(7)).unwrap()
}

fn topic_name() -> TopicName {
    TopicName::new("t").unwrap()
}

fn cluster_value() -> Record<ClusterValue> {
    Record::new(ClusterValue::new("sim".to_owned(), 0))
}

/// Converts simulated milliseconds for the cores.
const fn duration(now: u64) -> Duration {
    Duration::from_millis(now)
}

/// The offset of an index in a model log.
fn at(place: usize) -> Offset {
    Offset::new(i64::try_from(place).unwrap()).unwrap()
}
