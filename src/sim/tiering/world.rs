//! Producers, elections and faults from a seed, and the invariants.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use futures_util::FutureExt as _;
use futures_util::future::LocalBoxFuture;
use ketcd_base::types::Millis;
use ketcd_config::{StoreConfig, TopicConfig};
use ketcd_metadata::keys::TierOffsets;
use ketcd_tier::{Manifest, Version, plan};
use support::Random;

use super::super::at;
use super::leader::{LIMITS, Leader, Log, PREFIX, Record, index};
use super::store::SimStore;

const STEPS_WITH_FAULTS: usize = 1_500;
/// Enough for a leader to finish all work if the store works.
const STEPS_TO_SETTLE: usize = 600;

#[derive(Debug, Clone, Copy, Default)]
pub struct Counters {
    pub evictions: u64,
    pub fenced: u64,
    pub restarts: u64,
    pub late_calls: u64,
    pub uploaded_again: u64,
}

impl Counters {
    pub const fn add(&mut self, other: &Self) {
        self.evictions += other.evictions;
        self.fenced += other.fenced;
        self.restarts += other.restarts;
        self.late_calls += other.late_calls;
        self.uploaded_again += other.uploaded_again;
    }
}

/// What the leaders see of the world, and what they tell it.
pub struct Shared {
    pub store: SimStore,
    pub config: TopicConfig,
    pub store_config: StoreConfig,
    /// What etcd knows.
    pub had_manifest: Cell<bool>,
    pub offsets: Cell<TierOffsets>,
    pub now: Cell<Millis>,
    /// Retention has rightly deleted the records before this offset.
    pub expired_end: Cell<usize>,
    /// Some leader has relied on the bucket for the records before this offset. Not even an unclean election
    /// may lose them.
    pub evicted_end: Cell<usize>,
    pub counters: RefCell<Counters>,
}

pub struct World {
    random: Random,
    shared: Rc<Shared>,
    /// The last one is elected.
    leaders: Vec<Rc<Leader>>,
    /// The tasks of the leaders that still run.
    tasks: Vec<LocalBoxFuture<'static, ()>>,
    /// The epochs of the acknowledged records, by offset.
    acknowledged: Vec<u8>,
}

impl World {
    pub fn new(seed: u64, prints: bool) -> Self {
        let mut random = Random::new(seed);
        let config = TopicConfig {
            retention_ms: None,
            retention_bytes: random.pick(&[None, Some(10), Some(40)]),
            local_retention_ms: Some(random.pick(&[1, 50, 200])),
            local_retention_bytes: random.pick(&[None, Some(1), Some(8)]),
            ..TopicConfig::default()
        };
        let store = SimStore::new(Random::new(random.next()), random.pick(&[1, 4, 10]), prints);
        let shared = Rc::new(Shared {
            store,
            config,
            store_config: StoreConfig::default(),
            had_manifest: false.into(),
            offsets: Cell::default(),
            now: 0.into(),
            expired_end: 0.into(),
            evicted_end: 0.into(),
            counters: RefCell::default(),
        });
        Self { random, shared, leaders: Vec::new(), tasks: Vec::new(), acknowledged: Vec::new() }
    }

    pub fn run(mut self) -> Counters {
        self.start_leader(Log::default(), false);
        for _ in 0..STEPS_WITH_FAULTS {
            self.act();
            self.step();
        }

        self.shared.store.heal();
        self.settle_with_new_leader();
        self.check_settled();
        if self.random.chance(50) {
            self.remove_manifests();
        }
        self.shared.counters.take()
    }

    fn leader(&self) -> Rc<Leader> {
        Rc::clone(self.leaders.last().unwrap())
    }

    fn act(&mut self) {
        let leader = self.leader();
        let end = leader.log.borrow().records.len();
        match self.random.below(400) {
            0..3 => self.elect_in_sync(),
            3 => self.elect_uncleanly(),
            4..7 if self.tasks.len() > 1 => drop(self.tasks.remove(0)),
            7..17 => self.apply_late_call(),
            82..85 => self.lose_object(),
            85 => self.shared.store.throttled.set(self.random.below(40)),
            86 => self.shared.store.refuses_deletions.set(self.random.chance(30)),
            _ if leader.is_recovering.get() => {}
            17..57 => {
                let record = Record { epoch: leader.epoch, timestamp: self.shared.now.get() };
                leader.log.borrow_mut().records.push(record);
            }
            57..67 => leader.log.borrow_mut().rolls.push(end),
            67..82 => self.acknowledge(),
            _ => {}
        }
    }

    /// Loses an object of one of the last remote segments, whose records a log may still have.
    fn lose_object(&mut self) {
        let mut names = self.shared.store.names(&format!("{PREFIX}/pieces"));
        names.retain(|name| !name.ends_with(".base"));
        if let Some(name) = names.iter().nth_back(self.between(0, 6)) {
            self.shared.store.lose(name);
        }
    }

    /// The operator brings back only what the leader cannot upload again.
    fn bring_evicted_remote_segments_back(&self) {
        let leader = self.leader();
        let Some(manifest) = leader.manifest.borrow().clone() else { return };
        let evicted = manifest.remote_segments.iter().filter(|remote_segment| {
            index(manifest.offsets_of(remote_segment).start) < leader.log.borrow().start
        });
        for (name, _) in evicted.flat_map(|remote_segment| remote_segment.objects(PREFIX)) {
            self.shared.store.bring_back(&name);
        }
    }

    fn apply_late_call(&mut self) {
        let count = self.shared.store.late.borrow().len();
        if count > 0 {
            let which = self.between(0, count - 1);
            self.shared.store.apply(self.shared.store.late.borrow_mut().swap_remove(which));
            self.shared.counters.borrow_mut().late_calls += 1;
        }
    }

    fn between(&mut self, from: usize, to: usize) -> usize {
        self.random.between(from as u64, to as u64) as usize
    }

    fn acknowledge(&mut self) {
        let leader = self.leader();
        let log = &mut *leader.log.borrow_mut();
        log.high_watermark = log.records.len();
        let new = log.records.iter().skip(self.acknowledged.len());
        self.acknowledged.extend(new.map(|record| record.epoch));
    }

    /// The new leader has all acknowledged records, but rolled elsewhere, and its high watermark lags.
    fn elect_in_sync(&mut self) {
        let mut log = self.leader().log.borrow().clone();
        let is_recovering = self.leader().is_recovering.get();
        if !is_recovering {
            log.records.truncate(self.between(self.acknowledged.len(), log.records.len()));
        }
        log.high_watermark = self.between(log.start, log.high_watermark);
        log.rolls.clear();
        for offset in log.start..log.records.len() {
            if self.random.chance(20) {
                log.rolls.push(offset);
            }
        }
        self.start_leader(log, is_recovering);
    }

    /// The new leader has an empty disk, or the log of an earlier leader that went on appending alone.
    fn elect_uncleanly(&mut self) {
        let earlier = self.random.pick(&self.leaders);
        if earlier.is_recovering.get() || self.random.chance(20) {
            return self.start_leader(Log::default(), true);
        }
        let record = Record { epoch: earlier.epoch, timestamp: self.shared.now.get() };
        earlier.log.borrow_mut().records.extend(vec![record; self.between(0, 30)]);
        self.start_leader(earlier.log.borrow().clone(), true);
    }

    fn start_leader(&mut self, log: Log, is_recovering: bool) {
        let leader = Rc::new(Leader {
            shared: Rc::clone(&self.shared),
            epoch: u8::try_from(self.leaders.len() + 1).unwrap(),
            log: log.into(),
            manifest: None.into(),
            is_recovering: is_recovering.into(),
        });
        self.tasks.push(Rc::clone(&leader).run().boxed_local());
        self.leaders.push(leader);
    }

    fn step(&mut self) {
        self.shared.now.update(|now| now + 1);
        let leader = self.leader();
        let was_recovering = leader.is_recovering.get();
        self.tasks.retain_mut(|task| task.now_or_never().is_none());
        if leader.is_recovering.get() {
            return;
        }
        if was_recovering {
            // An unclean election gives up what the bucket lacks.
            let end = index(leader.manifest.borrow().as_ref().unwrap().end);
            self.acknowledged.truncate(end.max(leader.log.borrow().start));
            self.acknowledge();
        }
        self.check(&leader.log.borrow(), leader.manifest.borrow().as_deref());
    }

    fn check(&self, log: &Log, manifest: Option<&Manifest>) {
        let expired_end = self.shared.expired_end.get();
        let end = self.acknowledged.len();
        let start = plan::start(manifest, at(log.start));
        assert!(
            start.is_none_or(|start| index(start) <= expired_end),
            "records before {start:?} seem deleted"
        );
        assert!(end <= log.records.len(), "acknowledged offsets are used again");
        let mut local = log.start.max(expired_end)..end;
        assert_eq!(
            local.find(|at| log.records[*at].epoch != self.acknowledged[*at]),
            None,
            "the log has another record"
        );
        let Some(manifest) = manifest else { return };
        let mut next = expired_end;
        for remote_segment in &manifest.remote_segments {
            let object = self
                .shared
                .store
                .written(&remote_segment.log_name(PREFIX))
                .expect("a listed remote segment is deleted");
            let first = index(remote_segment.start);
            if index(remote_segment.end) > expired_end {
                assert_eq!(first.max(expired_end), next, "remote segments overlap or have a gap");
                assert_eq!(
                    object.get(next - first..),
                    self.acknowledged.get(next..index(remote_segment.end)),
                    "a remote segment has other records"
                );
                next = index(remote_segment.end);
            }
        }
        assert!(
            next >= log.start.max(self.shared.evicted_end.get()),
            "evicted records from {next} on are lost"
        );
    }

    fn settle_with_new_leader(&mut self) {
        self.tasks.clear();
        self.elect_in_sync();
        for _ in 0..STEPS_TO_SETTLE {
            self.step();
            if !self.leader().is_recovering.get() {
                self.acknowledge();
                self.bring_evicted_remote_segments_back();
            }
        }
    }

    fn check_settled(&mut self) {
        let manifest = self.leader().manifest.borrow().clone().expect("the last leader has no manifest");
        assert_eq!(self.leader().log.borrow().start, self.acknowledged.len(), "old records stay on the disk");

        let listed = manifest
            .remote_segments
            .iter()
            .flat_map(|remote_segment| remote_segment.objects(PREFIX))
            .map(|(name, _)| name)
            .collect();
        let mut objects = self.shared.store.names(&format!("{PREFIX}/pieces"));
        let bases = objects.extract_if(.., |name| name.ends_with(".base")).count();
        assert_eq!(objects, listed, "orphans stay, or a remote segment is not uploaded again");
        assert!(bases <= 2 && self.manifests().len() <= LIMITS.manifests, "old manifests stay");

        let calls = self.shared.store.calls.get();
        (0..10).for_each(|_| self.step());
        assert_eq!(self.shared.store.calls.get(), calls, "an idle partition calls the store");
    }

    /// Their names, the newest last.
    fn manifests(&self) -> Vec<String> {
        let mut names = Vec::from_iter(self.shared.store.names(&format!("{PREFIX}/manifests")));
        names.retain(|name| !name.ends_with("-0"));
        names.sort_by_key(|name| Version::of_manifest(name));
        names
    }

    /// Removes the newest manifests, or all. A new leader must not take the remote segments that only those
    /// listed for orphans.
    fn remove_manifests(&mut self) {
        let remote_segments = self.leader().manifest.borrow().as_ref().unwrap().remote_segments.clone();
        let lost = self.between(1, LIMITS.manifests);
        self.manifests().iter().rev().take(lost).for_each(|name| self.shared.store.lose(name));

        self.tasks.clear();
        if self.manifests().is_empty() && self.random.chance(50) {
            // An earlier version has noted no offsets, so only the bucket shows that there were records.
            self.shared.offsets.take();
            self.start_leader(Log::default(), true);
        } else {
            self.elect_in_sync();
            // A copy of the bucket brings the manifests back before the remote segments.
            if self.random.chance(30) {
                let store = &self.shared.store;
                store.names(&format!("{PREFIX}/pieces")).iter().for_each(|name| store.lose(name));
            }
        }
        for _ in 0..STEPS_TO_SETTLE {
            self.tasks.retain_mut(|task| task.now_or_never().is_none());
        }

        for remote_segment in remote_segments
            .iter()
            .filter(|remote_segment| index(remote_segment.end) > self.shared.expired_end.get())
        {
            assert!(
                self.shared.store.written(&remote_segment.log_name(PREFIX)).is_some(),
                "remote segments without a manifest are deleted"
            );
        }
        let leader = self.leader();
        let start = plan::start(leader.manifest.borrow().as_deref(), at(leader.log.borrow().start));
        assert!(
            start.is_none_or(|start| index(start) <= self.shared.expired_end.get()),
            "evicted records seem deleted"
        );
    }
}
