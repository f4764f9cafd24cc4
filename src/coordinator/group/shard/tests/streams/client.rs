//! A thread of Kafka Streams, as far as its group sees it.

use ketcd_protocol::error::ErrorCode;
use ketcd_protocol::messages::streams_group::*;

use super::super::world::World;
use crate::group::command::Name;

/// One subtopology that reads `t` and has the changelog `log`.
pub(super) fn topology() -> Topology {
    let changelogs = vec![InternalTopic { name: "log".into(), ..InternalTopic::default() }];
    let part =
        Subtopology { id: "0".into(), source_topics: vec!["t".into()], changelogs, ..Default::default() };
    Topology { epoch: 0, subtopologies: vec![part] }
}

/// A member of group `g`. Like Kafka's client, it reports its tasks only when they have changed, and after an
/// error.
#[derive(Debug, Clone)]
pub(super) struct Client {
    /// What it sends when it joins.
    pub(super) join: StreamsGroupHeartbeat,
    pub(super) epoch: i32,
    pub(super) running: TaskAssignment,
    /// The assignment that it has begun to carry out, and will finish whatever it receives meanwhile.
    pub(super) starting: Option<TaskAssignment>,
    /// The last assignment that it has received.
    pub(super) received: TaskAssignment,
    sent: Option<TaskAssignment>,
    endpoints_epoch: i32,
    pub(super) endpoints: Vec<EndpointPartitions>,
}

impl Client {
    pub(super) fn new(member: &str, process: &str) -> Self {
        let join = StreamsGroupHeartbeat {
            group: "g".into(),
            member: member.into(),
            process: Some(process.into()),
            rebalance_timeout_ms: 30_000,
            topology: Some(topology()),
            endpoint: Some(Endpoint { host: process.into(), port: 80 }),
            ..StreamsGroupHeartbeat::default()
        };
        let (running, received) = Default::default();
        Self {
            join,
            epoch: 0,
            running,
            starting: None,
            received,
            sent: None,
            endpoints_epoch: -1,
            endpoints: Vec::new(),
        }
    }

    pub(super) fn with_instance(mut self, instance: &str) -> Self {
        self.join.instance = Some(instance.into());
        self
    }

    pub(super) fn request(&mut self) -> StreamsGroupHeartbeat {
        let StreamsGroupHeartbeat { group, member, instance, .. } = self.join.clone();
        let later =
            StreamsGroupHeartbeat { group, member, instance, epoch: self.epoch, ..Default::default() };
        let mut request = if self.epoch == 0 { self.join.clone() } else { later };
        request.endpoints_epoch = self.endpoints_epoch;
        if self.sent.replace(self.running.clone()).as_ref() != Some(&self.running) || self.epoch == 0 {
            let TaskAssignment { active, standby, warmup } = self.running.clone();
            (request.active, request.standby, request.warmup) = (Some(active), Some(standby), Some(warmup));
        }
        request
    }

    /// Sends a heartbeat and receives its response, but does not carry out the assignment.
    pub(super) fn beat(&mut self, world: &mut World) -> StreamsGroupHeartbeatResponse {
        let response = world.ask(Box::new(self.request())).response;
        match response.error {
            ErrorCode::None => self.receive(response.clone()),
            ErrorCode::FencedMemberEpoch | ErrorCode::UnknownMemberId => self.start_over(),
            _ => self.notice_error(),
        }
        response
    }

    fn receive(&mut self, response: StreamsGroupHeartbeatResponse) {
        (self.epoch, self.endpoints_epoch) = (response.epoch, response.endpoints_epoch);
        if let Some(endpoints) = response.endpoints {
            self.endpoints = endpoints;
        }
        match (response.active, response.standby, response.warmup) {
            (Some(active), Some(standby), Some(warmup)) => {
                self.received = TaskAssignment { active, standby, warmup }
            }
            lists => assert_eq!(lists, (None, None, None)),
        }
    }

    pub(super) fn notice_error(&mut self) {
        self.sent = None;
    }

    /// Drops all tasks, and joins with the next heartbeat.
    pub(super) fn start_over(&mut self) {
        *self = Self { join: self.join.clone(), ..Self::new("", "") };
    }

    /// Finishes the assignment that it has begun, or else begins the last one.
    pub(super) fn work(&mut self) {
        match self.starting.take() {
            Some(assignment) => self.running = assignment,
            None => self.starting = Some(self.received.clone()),
        }
    }

    /// Sends a heartbeat, and carries out its assignment.
    pub(super) fn step(&mut self, world: &mut World) -> StreamsGroupHeartbeatResponse {
        let response = self.beat(world);
        (self.running, self.starting) = (self.received.clone(), None);
        response
    }

    pub(super) fn leave(&mut self, world: &mut World, epoch: i32) -> ErrorCode {
        self.epoch = epoch;
        let response = world.ask(Box::new(self.request())).response;
        self.start_over();
        response.error
    }

    pub(super) fn process(&self) -> &Name {
        self.join.process.as_ref().unwrap()
    }

    pub(super) fn active(&self) -> Vec<i32> {
        numbers(&self.running.active)
    }

    pub(super) fn standby(&self) -> Vec<i32> {
        numbers(&self.running.standby)
    }
}

pub(super) fn numbers(tasks: &Tasks) -> Vec<i32> {
    tasks.values().flatten().copied().collect()
}

impl World {
    /// A cluster with the topics of [`topology`], whose streams groups assign without delays.
    pub(super) fn for_streams(standbys: i32) -> Self {
        let mut world = Self::default();
        world.make_topic("log", 4);
        world.settings.streams.initial_delay_ms.default = 0;
        world.settings.streams.assignment_interval_ms.default = 0;
        world.settings.streams.standby_replicas.default = standbys;
        world
    }

    /// Lets the clients take turns until nothing is left to move.
    pub(super) fn settle<'c>(&mut self, clients: impl IntoIterator<Item = &'c mut Client>) {
        let mut clients = Vec::from_iter(clients);
        for _ in 0..8 {
            clients.iter_mut().for_each(|client| drop(client.step(self)));
        }
    }
}
