//! Tests of the runtime with a log in memory and a small coordinator ([`counter`]).

mod counter;
mod loading;
mod responses;
mod tasks;
mod timing;

use std::sync::Arc;
use std::time::Duration;

use counter::{Command, Count, Counter, Counters, Get, Next, Set, Task};
use futures_util::future::BoxFuture;
use ketcd_base::types::{Clock, LeaderEpoch, TopicId};
use ketcd_protocol::error::ErrorCode;
use ketcd_protocol::records::compression::Codec;
use support::{TIMEOUT, eventually, in_time};

use super::testing::memory::MemoryLog;
use super::{AnyCoordinator as _, Coordinator, InternalTopic, OwnedPartition, RuntimeOptions, Shard};

/// How long a request for the next value waits.
const WAIT_MS: i64 = 60_000;

pub fn options() -> RuntimeOptions {
    let topic = InternalTopic {
        name: "__counters",
        title: "counters topic",
        partitions: 1,
        replication_factor: 1,
        configs: Vec::new(),
    };
    let commit_timeout = TIMEOUT * 2;
    RuntimeOptions { name: "counter", topic, codec: Codec::None, load_bytes: 4096, commit_timeout }
}

/// Returns the result of a task at once.
fn publish(task: Task) -> BoxFuture<'static, Command> {
    Box::pin(async move { Command::Published(task.ticket) })
}

fn coordinator_with(options: RuntimeOptions, wait_ms: i64, clock: Clock) -> Arc<Coordinator<Counters>> {
    Coordinator::new(options, wait_ms, Arc::default(), clock, Box::new(publish))
}

/// A coordinator that leads its only partition, stored in `log`, in epoch 1.
fn coordinator(log: &MemoryLog) -> Arc<Coordinator<Counters>> {
    let coordinator = coordinator_with(options(), WAIT_MS, Clock::system());
    lead(&coordinator, log, 1);
    coordinator
}

/// Makes `coordinator` the leader of its only partition in `epoch`.
pub fn lead<S: Shard>(coordinator: &Coordinator<S>, log: &MemoryLog, epoch: i32) {
    let epoch = LeaderEpoch(epoch);
    log.lead_in(epoch);
    let topic = TopicId::new(uuid::Uuid::from_u128(1)).unwrap();
    coordinator.lead(1, vec![OwnedPartition { index: 0, topic, epoch, log: Arc::new(log.clone()) }]);
}

type Asked<T> = BoxFuture<'static, Result<T, ErrorCode>>;

fn set(coordinator: &Coordinator<Counters>, name: &str, value: i64) -> Asked<()> {
    Box::pin(coordinator.ask(name, Set(Counter { name: name.into(), value })))
}

/// The value, -1 if there is none.
fn get(coordinator: &Coordinator<Counters>, name: &str) -> Asked<i64> {
    Box::pin(coordinator.ask(name, Get(name.into())))
}

/// Waits for the next value.
fn next(coordinator: &Coordinator<Counters>, name: &str) -> Asked<i64> {
    Box::pin(coordinator.ask(name, Next(name.into())))
}

/// The number of counters in all shards.
async fn count(coordinator: &Coordinator<Counters>) -> Result<usize, ErrorCode> {
    let counts = coordinator.ask_all(Count);
    Ok(counts.await?.into_iter().sum())
}

/// Waits until the coordinator has loaded its partitions.
async fn loaded(coordinator: &Coordinator<Counters>) {
    eventually("loaded", async || coordinator.shard_counts() == (1, 1)).await;
}
