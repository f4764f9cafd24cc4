//! A deterministic simulation of a ketcd cluster, which checks the rules in `src/RULES.md`. This crate
//! contains only tests.
//!
//! The simulated network loses, delays and repeats messages. Processes pause, crash and lose data. Everything
//! runs on one thread in virtual time, and is derived from one seed, so a seed that fails can be replayed.
//!
//! - `make sim SEEDS=n` runs n seeds.
//! - `make sim SEED=x` replays one seed, and prints its trace.
//! - `make sim-bugs` checks that the simulation finds each seeded bug.
//!
//! # What is real, and what is a model
//!
//! The broker's own code makes the decisions. That code has no I/O, no clock and no randomness, so the
//! simulation runs it unchanged:
//!
//! - `leader`, `follower`, `election`, `members`, `replica_selector`, `reassignment`, `restored`, `offline`,
//!   `lifecycle`, `links` and `deposed` of `ketcd_replication`;
//! - `ketcd_controller::plan`;
//! - the keys, transactions and images of `ketcd_metadata`;
//! - the coordinators of transactions and groups;
//! - a log's list of leader epochs.
//!
//! Models replace all code that does I/O. The simulation cannot find a fault in the code that a model
//! replaces.
//!
//! | model | replaces |
//! |---|---|
//! | `replica` | `ketcd_replication::Partition`, and the broker's fetches, fetcher and jobs of repairs |
//! | `log`, `storage` | a log, and the writes that its storage threads have not done yet |
//! | `node` | a host, and the marker and the proof in its log directories |
//! | `process`, `stopping`, `controller` | the session, the watch, and the tasks of a broker |
//! | `etcd` | etcd; the model carries out the real transactions |
//!
//! A *seeded bug* is a switch that disables the guard of one rule (`ketcd_base::types::mutation`). Where a
//! model repeats a guard of the broker, it repeats the switch too. When the simulation finds such a bug, that
//! shows that the rule is needed and that the checker sees its breach. It does not show that the broker keeps
//! the rule. So a unit test disables the broker's own guard, and must then fail (`mutation::guarded`).
//!
//! # The other modules
//!
//! - `world` holds the state, advances time and delivers messages. It also acts as the operator, who changes
//!   settings, copies disks and restores etcd.
//! - `schedule` derives faults from a seed. `seeds` runs many seeds, searches for seeded bugs, and replays
//!   one seed.
//! - `script` is the interface for scenarios whose steps are written out.
//! - `checker` and `records` check the invariants of replication after every step, and `clients` checks what
//!   clients observe.
//! - `transactions` is a separate simulation of transactional producers and their coordinators.
//! - `tiering` is a separate simulation of the leaders of a tiered partition and their bucket.
//!
//! Begin reading at `world`, and then read `checker`.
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
