//! Property tests of rule G5: members join and leave, responses are lost, and the coordinator moves.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use ketcd_protocol::error::ErrorCode;
use proptest::prelude::*;

use super::super::world::World;
use super::client::{Client, numbers};
use crate::group::StandaloneShard;
use crate::group::records::Record;
use crate::runtime::LogRecord as _;

const CLIENTS: usize = 6;

#[derive(Debug, Clone)]
enum Event {
    Beat(usize),
    /// The coordinator handles a heartbeat, but its response is lost.
    LoseResponse(usize),
    Work(usize),
    Leave(usize),
    /// A client dies, and the coordinator learns that only when its session ends.
    Crash(usize),
    Failover,
    Wait(i64),
    SetStandbys(i32),
}

fn event() -> impl Strategy<Value = Event> {
    let client = || 0..CLIENTS;
    prop_oneof![
        12 => client().prop_map(Event::Beat),
        3 => client().prop_map(Event::LoseResponse),
        12 => client().prop_map(Event::Work),
        2 => client().prop_map(Event::Leave),
        1 => client().prop_map(Event::Crash),
        1 => Just(Event::Failover),
        1 => (0..1_500_i64).prop_map(Event::Wait),
        1 => (0..3).prop_map(Event::SetStandbys),
    ]
}

struct Run {
    world: World,
    clients: Vec<Client>,
    restarts: usize,
}

impl Run {
    /// Three processes have two threads each. The threads of the first process are static members.
    fn new(standbys: i32) -> Self {
        let mut world = World::for_streams(standbys);
        world.settings.streams.assignment_interval_ms.default = 1_000;
        world.advance(1);
        let client = |n: usize| {
            let client = Client::new(&format!("m{n}"), &format!("p{}", n / 2));
            if n < 2 { client.with_instance(&format!("i{n}")) } else { client }
        };
        Self { world, clients: (0..CLIENTS).map(client).collect(), restarts: 0 }
    }

    fn perform(&mut self, event: &Event) {
        let world = &mut self.world;
        match *event {
            Event::Beat(n) => drop(self.clients[n].beat(world)),
            Event::LoseResponse(n) => {
                world.ask(Box::new(self.clients[n].request()));
                self.clients[n].notice_error();
            }
            Event::Work(n) => self.clients[n].work(),
            Event::Leave(n) => {
                self.clients[n].leave(world, if n < 2 { -2 } else { -1 });
                self.restart(n);
            }
            Event::Crash(n) => self.restart(n),
            Event::Failover => {
                world.reload();
                self.clients.iter_mut().for_each(Client::notice_error);
            }
            Event::Wait(time_ms) => world.advance(time_ms),
            Event::SetStandbys(standbys) => world.settings.streams.standby_replicas.default = standbys,
        }
    }

    fn restart(&mut self, n: usize) {
        self.restarts += 1;
        self.clients[n].start_over();
        self.clients[n].join.member = format!("m{n}-{}", self.restarts).into();
    }

    /// No client runs, starts or has received a task that conflicts with a task of another client.
    fn check_ownership(&self) {
        let mut owners = BTreeSet::new();
        let mut held = BTreeSet::new();
        for client in &self.clients {
            let all = [&client.running, &client.received].into_iter().chain(&client.starting);
            let active = BTreeSet::from_iter(all.clone().flat_map(|it| numbers(&it.active)));
            let standby = BTreeSet::from_iter(all.flat_map(|it| numbers(&it.standby)));
            assert!(active.iter().all(|task| owners.insert(*task)), "two owners: {:#?}", self.clients);
            let is_held_once = active.union(&standby).all(|task| held.insert((client.process(), *task)));
            assert!(is_held_once, "twice in one process: {:#?}", self.clients);
        }
    }

    /// Lets all clients run for longer than the sessions of the crashed ones. None of them is removed for a
    /// report that the coordinator waits for in vain.
    fn converge(&mut self) {
        for round in 0..30 {
            for n in 0..CLIENTS {
                let error = self.clients[n].beat(&mut self.world).error;
                assert!(
                    round == 0 || matches!(error, ErrorCode::None | ErrorCode::UnreleasedInstanceId),
                    "{error:?}"
                );
                self.check_ownership();
                (0..2).for_each(|_| self.clients[n].work());
            }
            self.world.advance(3_000);
        }
    }

    fn check_result(&mut self) {
        let standbys = self.world.settings.streams.standby_replicas.default as usize;
        assert_eq!(&*self.world.describe_streams().state, "Stable");
        assert_eq!(self.clients.iter().flat_map(Client::active).count(), 4);
        assert_eq!(self.clients.iter().flat_map(Client::standby).count(), 4 * standbys);

        for entry in self.clients.iter().flat_map(|client| &client.endpoints) {
            let threads = self.clients.iter().filter(|it| *it.process() == entry.endpoint.host);
            let active = BTreeSet::from_iter(threads.flat_map(Client::active));
            assert_eq!(numbers(&entry.active), Vec::from_iter(active));
        }
        assert!(self.clients.iter().all(|client| client.endpoints.len() == 3));
    }

    /// A new coordinator finds the same group, also if compaction has kept only the last record of each key.
    fn check_replay(&mut self) {
        let described = self.world.describe_streams();
        let log = self.world.records.clone();
        let last: BTreeMap<Bytes, usize> = log.iter().enumerate().map(|(n, it)| (it.encode().0, n)).collect();
        let compacted = log.iter().enumerate().filter(|(n, it)| last[&it.encode().0] == *n).map(|(_, it)| it);

        for records in [log.clone(), compacted.cloned().collect::<Vec<Record>>()] {
            let mut replayed = StandaloneShard::default();
            records.into_iter().for_each(|record| replayed.replay(record));
            let living = std::mem::replace(&mut self.world.shard, replayed);
            assert_eq!(self.world.describe_streams(), described);
            self.world.shard = living;
        }
    }
}

proptest! {
    #[test]
    fn tasks_have_one_owner_and_the_group_converges_and_can_be_replayed(
        standbys in 0..3,
        events in prop::collection::vec(event(), 0..200),
    ) {
        let mut run = Run::new(standbys);
        for event in &events {
            run.perform(event);
            run.check_ownership();
        }
        run.check_replay();
        run.converge();
        run.check_result();
        run.check_replay();
    }
}
