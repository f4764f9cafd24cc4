//! A partition of an internal topic, and the coordinator that leads it.

use std::collections::BTreeMap;

use ketcd_base::types::{LeaderEpoch, Moment};
use ketcd_coordinator::group::shard::GroupShard;
use ketcd_coordinator::runtime::testing::memory::MemoryLog;
use ketcd_coordinator::runtime::testing::standalone::StandaloneShard;
use ketcd_coordinator::runtime::testing::stepped::{Input, Stepped};
use ketcd_coordinator::runtime::{CoordinatorResult, Now, Shard, Ticket};
use ketcd_coordinator::transaction::shard::TransactionShard;
use ketcd_protocol::error::ErrorCode;

use super::network::Caller;
use super::{GROUPS, IMAGE, TRANSACTIONS};

/// A shard with fixed settings.
pub trait SimulatedShard: Shard<Record: Clone> {
    fn settings() -> &'static Self::Settings;
}

impl SimulatedShard for TransactionShard {
    fn settings() -> &'static Self::Settings {
        &TRANSACTIONS
    }
}

impl SimulatedShard for GroupShard {
    fn settings() -> &'static Self::Settings {
        &GROUPS
    }
}

/// The present leader of a partition, and the log that survives it.
pub struct CoordinatorPartition<S: SimulatedShard> {
    /// `None` between a crash and the end of the next leader's replay.
    pub leader: Option<Stepped<S>>,
    log: MemoryLog,
    pub epoch: i32,
    callers: BTreeMap<Ticket, Caller>,
}

pub fn time(now: u64) -> Now {
    let now = i64::try_from(now).unwrap();
    Now { wall_ms: 1_000_000 + now, moment: Moment::BOOT.plus_ms(now), uncertainty_ms: 0 }
}

fn input<S: SimulatedShard>(now: u64) -> Input<'static, S> {
    Input { now: time(now), settings: S::settings(), image: &IMAGE }
}

impl<S: SimulatedShard> CoordinatorPartition<S> {
    /// A partition with these records.
    pub fn new(records: Vec<S::Record>) -> Self {
        let log = MemoryLog::new();
        let result = CoordinatorResult::<S> { records, ..CoordinatorResult::default() };
        StandaloneShard::encode(&result, time(0)).iter().for_each(|batch| log.put(batch));
        log.hold_commits();
        let mut led = Self { leader: None, log, epoch: 1, callers: BTreeMap::new() };
        led.begin(0);
        led
    }

    /// The next leader has replayed the log.
    pub fn begin(&mut self, now: u64) {
        let leader = Stepped::load(self.log.clone(), LeaderEpoch(self.epoch), input(now));
        self.leader = Some(leader);
    }

    /// The leader is gone. The next one has all that is committed, and `more` of 100 parts of the rest.
    pub fn crash(&mut self, more: usize) {
        self.leader = None;
        self.callers.clear();
        self.epoch += 1;
        let (all, committed) = self.log.counts();
        self.log = self.log.taken_over(committed + (all - committed) * more / 100, LeaderEpoch(self.epoch));
    }

    /// Passes a command to the leader. The answer is for `caller`.
    pub fn ask(&mut self, now: u64, command: S::Command, caller: Caller) -> bool {
        let Some(leader) = &mut self.leader else { return false };
        let ticket = leader.ask(input(now), command);
        self.callers.insert(ticket, caller);
        true
    }

    /// Passes the result of a task to the leader that started it in `epoch`.
    pub fn tell(&mut self, now: u64, epoch: LeaderEpoch, command: S::Command) {
        if let Some(leader) = self.leader.as_mut().filter(|leader| leader.epoch == epoch) {
            leader.tell(input(now), command);
        }
    }

    /// Handles the deadlines that are over.
    pub fn tick(&mut self, now: u64) {
        if let Some(leader) = &mut self.leader {
            leader.tick(input(now));
        }
    }

    pub fn deadline(&self) -> Option<u64> {
        u64::try_from(self.leader.as_ref()?.next_deadline()?.ms_since_boot()).ok()
    }

    /// The replicas have everything that was appended so far.
    pub fn commit(&mut self, now: u64) {
        if let Some(leader) = &mut self.leader {
            self.log.commit();
            leader.pump(time(now));
        }
    }

    pub fn is_committed(&self) -> bool {
        self.log.is_committed()
    }

    pub fn responses(&mut self) -> Vec<(Caller, Result<S::Response, ErrorCode>)> {
        let responses = self.leader.as_mut().map(Stepped::responses).unwrap_or_default();
        let callers = &mut self.callers;
        responses
            .into_iter()
            .filter_map(|(ticket, response)| Some((callers.remove(&ticket)?, response)))
            .collect()
    }
}
