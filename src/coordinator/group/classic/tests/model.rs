//! The invariants of the protocol hold for random sequences of events, and clients that follow it end up in a
//! stable group.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use ketcd_protocol::error::ErrorCode;
use proptest::prelude::*;

use super::clients::{Client, Doing, PARTITIONS, SESSION_MS};
use crate::group::classic::{ClassicGroup, Waiting};
use crate::group::command::{
    Command, CommitPartition, CommitTopic, GroupState, JoinGroup, LeaveGroup, MemberIdentity, Name,
    OffsetCommit, Protocol, Response, SyncGroup,
};
use crate::group::context::{CoordinatorResult, Now, Ticket};
use crate::group::shard::Group;
use crate::group::tests::transcripts::world::World;

const CLIENTS: usize = 7;

/// An event.
#[derive(Debug, Clone)]
enum Op {
    /// The client takes its next step.
    Acts(usize),
    /// It starts, or stops without leaving and starts again.
    Restarts(usize),
    /// It stops without leaving.
    Dies(usize),
    Leaves(usize),
    /// It joins again, with another subscription or, as leader, because of changed topics.
    JoinsAgain(usize, bool),
    /// It commits with a generation that is this much older.
    Commits(usize, i32),
    /// Time passes, in milliseconds.
    Passes(i64),
    /// Another broker becomes coordinator.
    Reloads,
    /// A request that violates the protocol, with the member id of a client and a generation that is off by
    /// this much.
    Disturbs(Disturbance, usize, i32),
}

#[derive(Debug, Clone, Copy)]
enum Disturbance {
    JoinsAsThem,
    SyncsAsThem,
    JoinsAndForgets,
    SendsThemAway,
}

fn op() -> impl Strategy<Value = Op> {
    let client = 0..CLIENTS;
    prop_oneof![
        24 => client.clone().prop_map(Op::Acts),
        4 => client.clone().prop_map(Op::Restarts),
        2 => client.clone().prop_map(Op::Dies),
        1 => client.clone().prop_map(Op::Leaves),
        2 => (client.clone(), any::<bool>()).prop_map(|(client, other)| Op::JoinsAgain(client, other)),
        3 => (client.clone(), 0..3).prop_map(|(client, older)| Op::Commits(client, older)),
        6 => prop_oneof![1i64..400, 1000i64..20_000].prop_map(Op::Passes),
        1 => Just(Op::Reloads),
        2 => (
            prop_oneof![
                Just(Disturbance::JoinsAsThem),
                Just(Disturbance::SyncsAsThem),
                Just(Disturbance::JoinsAndForgets),
                Just(Disturbance::SendsThemAway),
            ],
            client,
            -1..2
        )
            .prop_map(|(what, whom, off)| Op::Disturbs(what, whom, off)),
    ]
}

/// Clients, group and observed answers.
struct Model {
    world: World,
    clients: Vec<Client>,
    tickets: u64,
    /// Unanswered requests, and the clients that sent them.
    open: BTreeMap<Ticket, Option<usize>>,
    /// The largest generation seen since the last change of coordinators.
    generation: i32,
    /// The assignment that each member received, by generation and member.
    assignments: BTreeMap<(i32, Name), Bytes>,
}

impl Model {
    fn new() -> Self {
        Self {
            world: World::default(),
            clients: (0..CLIENTS).map(Client::new).collect(),
            tickets: 0,
            open: BTreeMap::new(),
            generation: 0,
            assignments: BTreeMap::new(),
        }
    }

    fn group(&self) -> Option<&ClassicGroup> {
        match self.world.shard.groups().get("g") {
            Some(Group::Classic(group)) => Some(group),
            _ => None,
        }
    }

    fn fresh(&mut self) -> (Ticket, Name) {
        self.tickets += 1;
        (Ticket(self.tickets), format!("m-{}", self.tickets).into())
    }

    fn happens(&mut self, op: &Op) {
        match *op {
            Op::Acts(client) => self.acts(client),
            Op::Restarts(client) => {
                self.drop_requests(client);
                self.clients[client].start();
                self.acts(client);
            }
            Op::Dies(client) => {
                self.drop_requests(client);
                self.clients[client].doing = Doing::Stopped;
            }
            Op::Leaves(client) => {
                if !self.clients[client].member.is_empty() {
                    let command = self.clients[client].leaving();
                    self.drop_requests(client);
                    self.clients[client].doing = Doing::Stopped;
                    self.ask(None, command);
                }
            }
            Op::JoinsAgain(client, other) => {
                if matches!(self.clients[client].doing, Doing::Inside(_)) {
                    self.clients[client].topics += usize::from(other);
                    self.clients[client].doing = Doing::Outside;
                    self.acts(client);
                }
            }
            Op::Commits(client, older) => self.commits(client, older),
            Op::Passes(ms) => self.passes(ms),
            Op::Reloads => {
                self.world.reload();
                self.generation = 0;
                self.assignments.clear();
                self.open.clear();
                // Connections end; clients that waited for an answer send their request again.
                for client in &mut self.clients {
                    if matches!(client.doing, Doing::Joining(_) | Doing::Syncing(_)) {
                        client.doing = Doing::Outside;
                    }
                }
            }
            Op::Disturbs(what, whom, off) => self.disturbs(what, whom, off),
        }
        self.assert_laws();
    }

    /// Drops the unanswered requests of `client`.
    fn drop_requests(&mut self, client: usize) {
        for sender in self.open.values_mut().filter(|sender| **sender == Some(client)) {
            *sender = None;
        }
    }

    fn acts(&mut self, client: usize) {
        let (ticket, fresh) = self.fresh();
        if let Some(command) = self.clients[client].next(ticket, fresh) {
            self.step(ticket, Some(client), command);
        }
    }

    fn ask(&mut self, client: Option<usize>, command: Command) {
        let (ticket, _) = self.fresh();
        self.step(ticket, client, command);
    }

    fn step(&mut self, ticket: Ticket, client: Option<usize>, command: Command) {
        self.open.insert(ticket, client);
        let world = &mut self.world;
        let result = world.shard.step(world.now, &world.settings, &world.image, ticket, command);
        self.result(result);
    }

    fn passes(&mut self, ms: i64) {
        let end = self.world.now.moment.plus_ms(ms);
        while let Some(at) = self.world.shard.next_deadline().filter(|at| *at <= end) {
            let at = at.max(self.world.now.moment);
            self.world.now = Now { wall_ms: at.ms_since_boot(), moment: at, uncertainty_ms: 0 };
            let world = &mut self.world;
            let result = world.shard.tick(world.now, &world.settings, &world.image);
            self.result(result);
            self.assert_laws();
        }
        self.world.now = Now { wall_ms: end.ms_since_boot(), moment: end, uncertainty_ms: 0 };
    }

    fn result(&mut self, result: CoordinatorResult) {
        self.world.log.extend(result.records);
        for (ticket, response) in result.responses {
            let sender = self.open.remove(&ticket).expect("an answer without a request, or a second one");
            let Some(client) = sender else { continue };
            let client = &mut self.clients[client];
            if let Response::Sync(synced) = &response
                && synced.error == ErrorCode::None
            {
                let place = (client.generation, client.member.clone());
                let before = self.assignments.insert(place, synced.assignment.clone());
                assert!(before.is_none_or(|before| before == synced.assignment), "a second assignment");
            }
            if !matches!(response, Response::Leave(_) | Response::CommitOffsets(_)) {
                client.answered(&response);
            }
        }
    }

    fn commits(&mut self, client: usize, older: i32) {
        let committing = &self.clients[client];
        if committing.member.is_empty() || committing.generation < older {
            return;
        }
        let generation = committing.generation - older;
        let member = committing.member.clone();
        let commit = Command::CommitOffsets(OffsetCommit {
            group: "g".into(),
            member: member.clone(),
            instance: committing.instance(),
            generation,
            topics: vec![CommitTopic {
                name: "orders".into(),
                partitions: vec![CommitPartition { offset: generation.into(), ..CommitPartition::default() }],
                ..CommitTopic::default()
            }],
            ..OffsetCommit::default()
        });
        let (ticket, _) = self.fresh();
        let world = &mut self.world;
        let result = world.shard.step(world.now, &world.settings, &world.image, ticket, commit);
        let Some((_, Response::CommitOffsets(topics))) = result.responses.first() else {
            panic!("{:?}", result.responses)
        };
        if topics[0].1[0].error == ErrorCode::None {
            let group = self.group().expect("a commit to an unknown group");
            assert_eq!(group.generation, generation, "a commit of an old generation was accepted");
            assert!(group.members.contains_key(&member), "a commit of an unknown member was accepted");
        }
        self.world.log.extend(result.records);
    }

    fn disturbs(&mut self, what: Disturbance, whom: usize, off: i32) {
        let member = self.clients[whom].member.clone();
        let generation = self.clients[whom].generation + off;
        let (ticket, fresh_member) = self.fresh();
        let join = |member: Name| {
            Command::Join(JoinGroup {
                group: "g".into(),
                member,
                protocol_type: "consumer".into(),
                protocols: vec![
                    Protocol { name: "p2".into(), ..Protocol::default() },
                    Protocol { name: "p2".into(), ..Protocol::default() },
                ],
                session_timeout_ms: SESSION_MS,
                rebalance_timeout_ms: 0,
                fresh_member,
                must_know_member: off == 0,
                ..JoinGroup::default()
            })
        };
        let command = match what {
            Disturbance::JoinsAsThem => join(member),
            Disturbance::JoinsAndForgets => join(Name::default()),
            Disturbance::SyncsAsThem => {
                Command::Sync(SyncGroup { group: "g".into(), generation, member, ..SyncGroup::default() })
            }
            Disturbance::SendsThemAway => {
                let leaver = MemberIdentity { member, ..MemberIdentity::default() };
                Command::Leave(LeaveGroup {
                    group: "g".into(),
                    members: vec![leaver],
                    ..LeaveGroup::default()
                })
            }
        };
        // A sync in the name of the leader sets the assignment.
        let assigned = matches!(what, Disturbance::SyncsAsThem).then(|| generation);
        self.step(ticket, None, command);
        if let Some(generation) = assigned {
            self.assignments.retain(|(of, _), _| *of != generation);
        }
    }

    fn assert_laws(&mut self) {
        let Some(group) = self.group() else {
            assert!(self.open.is_empty(), "requests of a deleted group");
            return;
        };
        group.assert_consistent();
        let parked: BTreeSet<Ticket> = group
            .members
            .values()
            .filter_map(|member| match member.waiting {
                Waiting::No => None,
                Waiting::Join(ticket) | Waiting::Sync(ticket) => Some(ticket),
            })
            .collect();
        let open: BTreeSet<Ticket> = self.open.keys().copied().collect();
        assert_eq!(parked, open, "the parked requests are the unanswered ones");
        assert!(group.generation >= self.generation, "the generation decreased");
        self.generation = group.generation;
    }

    /// From now on all clients follow the protocol. Panics if the remaining ones do not end up in a stable
    /// group.
    fn settles(&mut self) {
        for round in 0.. {
            for client in 0..CLIENTS {
                self.acts(client);
                self.assert_laws();
            }
            self.passes(500);
            if self.is_settled() {
                return;
            }
            // Session, rebalance and sync timeout in sequence, twice.
            assert!(round < 2 * 2 * (10 + 15 + 15), "stuck: {:#?} {:#?}", self.group(), self.clients);
        }
    }

    fn is_settled(&self) -> bool {
        let living: Vec<&Client> =
            self.clients.iter().filter(|client| client.doing != Doing::Stopped).collect();
        let Some(group) = self.group() else { return living.is_empty() };
        if living.is_empty() {
            return group.state() == GroupState::Empty;
        }
        let members: BTreeSet<&Name> = group.members.keys().collect();
        group.state() == GroupState::Stable
            && living.iter().all(|client| matches!(client.doing, Doing::Inside(_)))
            && living.iter().all(|client| client.generation == group.generation)
            && members == living.iter().map(|client| &client.member).collect()
    }

    fn assert_everything_is_shared_out(&self) {
        let mut owned = Vec::new();
        for client in &self.clients {
            if let Doing::Inside(assignment) = &client.doing {
                owned.extend(assignment.iter().map(|partition| usize::from(*partition)));
            }
        }
        owned.sort_unstable();
        assert!(owned.windows(2).all(|two| two[0] != two[1]), "a partition with two owners: {owned:?}");
        assert!(owned.is_empty() || owned.len() == PARTITIONS, "a partition without an owner: {owned:?}");
    }
}

proptest! {
    #![proptest_config(support::property(256))]

    #[test]
    fn random_events_keep_the_invariants_and_the_group_becomes_stable(
        ops in prop::collection::vec(op(), 1..120),
        delay_ms in prop_oneof![Just(0i64), Just(3000)],
    ) {
        let mut model = Model::new();
        model.world.settings.initial_rebalance_delay_ms = delay_ms;
        for op in &ops {
            model.happens(op);
        }
        model.settles();
        model.assert_everything_is_shared_out();
        model.world.assert_replayed_is_the_same("model");
    }
}
