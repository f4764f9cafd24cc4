//! Members, leaders and the coordinator of one share partition, in a random order of events: locks expire,
//! sessions end, leaders and coordinators change, and writes and their answers are delayed, repeated or lost.
//! Logs shrink, and writes of dead letters fail. Checks rule G4, and that every record is delivered in the
//! end.
//!
//! `PROPTEST_CASES=5000 cargo test --lib share::tests::simulation` runs more of them.

use std::collections::{BTreeMap, BTreeSet};

use ketcd_base::types::Moment;
use proptest::prelude::*;

use super::*;

const MEMBERS: u64 = 3;

#[derive(Debug, Clone)]
enum Event {
    /// A batch after a gap.
    Append {
        gap: i64,
        records: i64,
        is_deliverable: bool,
    },
    Fetch {
        member: u64,
        wanted: i64,
        completes_batches: bool,
    },
    /// One of the ranges that the member has received, with these types in turn; perhaps at the previous
    /// leader.
    Acknowledge {
        member: u64,
        which: usize,
        types: Vec<i8>,
        at_previous: bool,
    },
    EndSession {
        member: u64,
    },
    Wait {
        ms: Millis,
    },
    /// One of the writes under way reaches the coordinator. It may do so again later.
    Arrive {
        which: usize,
        has_response: bool,
        stays: bool,
    },
    LoseWrite {
        which: usize,
    },
    /// The share partition is loaded again: by another leader, or by the same after a write that failed.
    Load {
        by_another: bool,
    },
    ChangeCoordinator,
    /// The next leader lacks the last batches, and has this many other records when it loads the share
    /// partition.
    Shrink {
        batches: usize,
        records: i64,
    },
    /// The dead-letter topic gets the first letters of a leader, which may not learn of it.
    WriteLetters {
        count: usize,
        at_previous: bool,
        has_response: bool,
    },
}

fn event() -> impl Strategy<Value = Event> {
    use prop::bool::weighted;
    let types = prop::collection::vec(
        prop::sample::select(vec![ACCEPT, ACCEPT, RELEASE, RELEASE, REJECT, RENEW]),
        1..4,
    );
    prop_oneof![
        4 => (prop_oneof![4 => Just(0), 1 => 1..30_i64], 1..8_i64, weighted(0.85))
            .prop_map(|(gap, records, is_deliverable)| Event::Append { gap, records, is_deliverable }),
        8 => (0..MEMBERS, 1..12_i64, any::<bool>())
            .prop_map(|(member, wanted, completes_batches)| {
                Event::Fetch { member, wanted, completes_batches }
            }),
        10 => (0..MEMBERS, 0..9_usize, types, weighted(0.2))
            .prop_map(|(member, which, types, at_previous)| {
                Event::Acknowledge { member, which, types, at_previous }
            }),
        1 => (0..MEMBERS).prop_map(|member| Event::EndSession { member }),
        2 => (1..20_000_i64).prop_map(|ms| Event::Wait { ms }),
        8 => (0..9_usize, weighted(0.8), weighted(0.3))
            .prop_map(|(which, has_response, stays)| Event::Arrive { which, has_response, stays }),
        1 => (0..9_usize).prop_map(|which| Event::LoseWrite { which }),
        2 => any::<bool>().prop_map(|by_another| Event::Load { by_another }),
        1 => Just(Event::ChangeCoordinator),
        1 => (1..4_usize, 0..30_i64).prop_map(|(batches, records)| Event::Shrink { batches, records }),
        2 => (1..9_usize, weighted(0.2), weighted(0.7))
            .prop_map(|(count, at_previous, has_response)| {
                Event::WriteLetters { count, at_previous, has_response }
            }),
    ]
}

/// One load of the share partition.
struct Leader {
    epoch: i32,
    core: SharePartition,
    is_dropped: bool,
    /// Records whose acceptance or rejection is answered when the write of this version is.
    waiting: Vec<(u64, Vec<i64>)>,
    /// Who was given each record, and until when, as the members see it.
    locks: BTreeMap<i64, (u64, Millis)>,
}

/// The progress of a leader at a version, on its way to the coordinator.
#[derive(Clone)]
struct Write {
    leader: usize,
    version: u64,
    progress: Progress,
}

struct World {
    rules: DeliveryRules,
    now_ms: Millis,
    log: Vec<LogBatch>,
    store: Store,
    /// The last one leads.
    leaders: Vec<Leader>,
    writes: Vec<Write>,
    /// What each member has received and not acknowledged.
    received: BTreeMap<u64, Vec<Range<i64>>>,
    /// The highest delivery count of each record.
    delivered: BTreeMap<i64, i16>,
    /// Records that a member has asked to finish. A rejection counts only without a dead-letter topic.
    judged: BTreeSet<i64>,
    /// Records whose acceptance or rejection the leader has answered without an error.
    confirmed: BTreeSet<i64>,
    dead_letters: BTreeSet<i64>,
}

impl World {
    fn new(rules: DeliveryRules) -> Self {
        let mut world = Self {
            rules,
            now_ms: 0,
            log: Vec::new(),
            store: Store::initialized(),
            leaders: Vec::new(),
            writes: Vec::new(),
            received: BTreeMap::new(),
            delivered: BTreeMap::new(),
            judged: BTreeSet::new(),
            confirmed: BTreeSet::new(),
            dead_letters: BTreeSet::new(),
        };
        world.load(true, 0);
        world
    }

    fn end(&self) -> i64 {
        self.log.last().map_or(0, |batch| batch.offsets.end)
    }

    fn current(&self) -> usize {
        self.leaders.len() - 1
    }

    fn happen(&mut self, event: Event) {
        match event {
            Event::Append { gap, records, is_deliverable } => {
                let first = self.end() + gap;
                self.log.push(LogBatch { offsets: first..first + records, is_deliverable });
            }
            Event::Fetch { member, wanted, completes_batches } => {
                self.fetch(member, wanted, completes_batches)
            }
            Event::Acknowledge { member, which, types, at_previous } => {
                let received = self.received.entry(member).or_default();
                if let Some(which) = which.checked_rem(received.len()) {
                    let offsets = received.remove(which);
                    self.acknowledge(
                        self.current().saturating_sub(at_previous.into()),
                        member,
                        offsets,
                        &types,
                    );
                }
            }
            Event::EndSession { member } => {
                let current = self.current();
                self.step(current, member, SharePartition::release_all);
                self.leaders[current].locks.retain(|_, (holder, _)| *holder != member);
            }
            Event::Wait { ms } => self.now_ms += ms,
            Event::Arrive { which, has_response, stays } => {
                if let Some(which) = which.checked_rem(self.writes.len()) {
                    let write = if stays { self.writes[which].clone() } else { self.writes.remove(which) };
                    self.arrive(&write, has_response);
                }
            }
            Event::LoseWrite { which } => {
                drop(which.checked_rem(self.writes.len()).map(|which| self.writes.remove(which)))
            }
            Event::Load { by_another } => self.load(by_another, self.end()),
            Event::ChangeCoordinator => self.store.reload(),
            Event::Shrink { batches, records } => self.shrink(batches, records),
            Event::WriteLetters { count, at_previous, has_response } => {
                self.write_letters(self.current().saturating_sub(at_previous.into()), count, has_response);
            }
        }
    }

    fn shrink(&mut self, batches: usize, others: i64) {
        self.log.truncate(self.log.len().saturating_sub(batches));
        let end = self.end();
        // What is known about these offsets is about other records from now on.
        for known in [&mut self.judged, &mut self.confirmed, &mut self.dead_letters] {
            known.retain(|offset| *offset < end);
        }
        self.delivered.retain(|offset, _| *offset < end);
        self.received.values_mut().for_each(|received| received.retain(|offsets| offsets.end <= end));
        self.leaders.iter_mut().for_each(|leader| leader.is_dropped = true);
        self.log.extend((others > 0).then(|| records(end..end + others)));
        self.load(true, end);
    }

    fn write_letters(&mut self, at: usize, count: usize, has_response: bool) {
        if self.leaders[at].is_dropped {
            return;
        }
        let letters: Vec<_> = self.leaders[at].core.dead_letters(&self.rules).take(count).collect();
        self.dead_letters.extend(letters.iter().map(|letter| letter.offset));
        if has_response {
            self.step(at, 0, |core, _| core.finish_dead_letters(&letters, true));
        }
    }

    fn load(&mut self, by_another: bool, valid_end: i64) {
        let epoch = self.leaders.last().map_or(0, |leader| leader.epoch) + i32::from(by_another);
        // A leader that is replaced does not know it.
        self.leaders
            .iter_mut()
            .filter(|leader| leader.epoch == epoch)
            .for_each(|leader| leader.is_dropped = true);
        let core = SharePartition::new(self.store.load_up_to(epoch, valid_end));
        self.leaders.push(Leader {
            epoch,
            core,
            is_dropped: false,
            waiting: Vec::new(),
            locks: BTreeMap::new(),
        });
    }

    /// Takes a step, and sends a write if it needs one.
    fn step<T>(
        &mut self,
        leader: usize,
        member: u64,
        take: impl FnOnce(&mut SharePartition, &Step) -> T,
    ) -> T {
        let core = &mut self.leaders[leader].core;
        let before = core.version();
        let taken = take(
            core,
            &Step { holder: LockOwner(member), now: Moment::BOOT.plus_ms(self.now_ms), rules: self.rules },
        );
        if core.version() != before {
            self.writes.push(Write { leader, version: core.version(), progress: core.progress().clone() });
        }
        taken
    }

    fn fetch(&mut self, member: u64, wanted: i64, completes_batches: bool) {
        let current = self.current();
        let log = self.log.clone();
        let acquisition = Acquisition::new(wanted, completes_batches, 4);
        let acquired = self.step(current, member, |core, step| fetch(core, step, &log, acquisition));
        let leader = &mut self.leaders[current];
        let mut count = 0;
        for AcquiredRecords { first_offset, last_offset, deliveries } in acquired {
            assert!(deliveries <= self.rules.deliveries_max);
            for offset in first_offset..=last_offset {
                assert!(!self.confirmed.contains(&offset), "{offset} is delivered after its acknowledgement");
                assert!(log.iter().any(|batch| batch.is_deliverable && batch.offsets.contains(&offset)));
                let before =
                    leader.locks.insert(offset, (member, self.now_ms + Millis::from(self.rules.lock_ms)));
                assert!(
                    before.is_none_or(|(_, until_ms)| until_ms <= self.now_ms),
                    "{offset} has two holders"
                );
                let most = self.delivered.entry(offset).or_default();
                assert!(deliveries <= *most + 1, "a delivery of {offset} is counted twice");
                *most = deliveries.max(*most);
                count += 1;
            }
            self.received.entry(member).or_default().push(first_offset..last_offset + 1);
        }
        assert!(completes_batches || count <= wanted, "{count} records exceed the limit of {wanted}");
    }

    fn acknowledge(&mut self, at: usize, member: u64, offsets: Range<i64>, types: &[i8]) {
        let each: Vec<(i64, i8)> = offsets.clone().zip(types.iter().copied().cycle()).collect();
        let types: Vec<i8> = each.iter().map(|(_, kind)| *kind).collect();
        let version = self.leaders[at].core.version();
        if self.step(at, member, |core, step| acknowledge(core, step, offsets, &types)) != ErrorCode::None {
            return;
        }
        let leader = &mut self.leaders[at];
        let mut finished = Vec::new();
        for (offset, kind) in each {
            leader.locks.remove(&offset);
            match kind {
                RENEW => {
                    leader.locks.insert(offset, (member, self.now_ms + Millis::from(self.rules.lock_ms)));
                    self.received.entry(member).or_default().push(offset..offset + 1);
                }
                ACCEPT | REJECT => finished.push(offset),
                _ => {}
            }
            if kind == ACCEPT || (kind == REJECT && !self.rules.has_dead_letter_topic) {
                self.judged.insert(offset);
            }
        }
        if leader.core.version() == version {
            self.confirmed.extend(finished);
        } else {
            leader.waiting.push((leader.core.version(), finished));
        }
    }

    fn arrive(&mut self, write: &Write, has_response: bool) {
        let leader = &mut self.leaders[write.leader];
        if self.store.write(leader.epoch, &write.progress) == ErrorCode::None
            && has_response
            && !leader.is_dropped
        {
            let answered = leader.waiting.extract_if(.., |(version, _)| *version == write.version);
            self.confirmed.extend(answered.flat_map(|(_, finished)| finished));
        }
    }

    /// The faults end, and one member accepts everything. Then every record has had its deliveries.
    fn finish(&mut self) {
        self.log.push(records(self.end()..self.end() + 1));
        self.received.clear();
        self.load(true, self.end());
        let current = self.current();
        while self.leaders[current].core.progress().start() < self.end() {
            let before = self.leaders[current].core.progress().clone();
            self.fetch(0, 5, true);
            for offsets in self.received.remove(&0).unwrap_or_default() {
                self.acknowledge(current, 0, offsets, &[ACCEPT]);
            }
            self.write_letters(current, usize::MAX, true);
            assert_ne!(self.leaders[current].core.progress(), &before, "the group is stuck");
        }
        for offset in
            self.log.iter().filter(|batch| batch.is_deliverable).flat_map(|batch| batch.offsets.clone())
        {
            let deliveries = *self.delivered.get(&offset).unwrap_or_else(|| panic!("{offset} was skipped"));
            let is_given_up = deliveries == self.rules.deliveries_max && !self.rules.has_dead_letter_topic;
            let has_ended = self.judged.contains(&offset) || self.dead_letters.contains(&offset);
            assert!(has_ended || is_given_up, "{offset} is lost");
        }
        for write in std::mem::take(&mut self.writes).iter().rev() {
            self.arrive(write, true);
        }
        self.store.reload();
        assert_eq!(self.store.load(i32::MAX), Progress::at(self.end()));
    }
}

proptest! {
    #![proptest_config(support::property(256))]

    #[test]
    fn accepted_records_are_never_delivered_again_and_all_others_are(
        deliveries_max in 2..7_i16,
        locks_max in 1..40_i64,
        backoff_ms in prop_oneof![Just(0), 1..5_000_i64],
        has_dead_letter_topic in any::<bool>(),
        events in prop::collection::vec(event(), 0..300),
    ) {
        let rules = DeliveryRules { deliveries_max, locks_max, backoff_ms, has_dead_letter_topic, ..rules() };
        let mut world = World::new(rules);
        events.into_iter().for_each(|event| world.happen(event));
        world.finish();
    }
}
