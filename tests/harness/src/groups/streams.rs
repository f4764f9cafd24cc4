//! Members of a streams group (KIP-1071).

use std::time::Duration;

use ketcd::client::BrokerConn;
use ketcd::protocol::messages::streams_group::{
    StreamsGroupHeartbeat, StreamsGroupHeartbeatResponse, Subtopology, TaskAssignment, Tasks, Topology,
};
use ketcd::types::{Clock, random};

use super::heartbeats::{self, RETRY_AFTER, pause};
use super::{RebalanceTimes, passes};
use crate::{Broker, TIMEOUT, eventually};

/// Times `count` members, each in a process of its own, that read a `topic` with this many `tasks`.
pub async fn start_and_leave(
    broker: &Broker,
    clock: &Clock,
    name: &str,
    count: usize,
    (topic, tasks): (&str, i32),
) -> RebalanceTimes {
    let mut members = Vec::new();
    for _ in 0..count {
        members.push((Member::new(name, reading(topic)), broker.peer().await));
    }
    heartbeats::start_and_leave(clock, members, tasks).await
}

/// Joins a group as its only member, and returns when that member has the tasks of `topic`.
pub async fn join(broker: &Broker, group: &str, topic: &str) -> Member {
    let mut peer = broker.peer().await;
    let mut member = Member::new(group, reading(topic));
    eventually("the member has its tasks", async || {
        member.beat(&mut peer).await;
        (!member.active().is_empty()).then_some(())
    })
    .await;
    member
}

/// A subtopology that only reads `topic`.
pub fn reading(topic: &str) -> Subtopology {
    Subtopology { id: "0".into(), source_topics: vec![topic.into()], ..Subtopology::default() }
}

/// The only thread of a process. It carries out each assignment at once.
pub struct Member {
    /// Its next heartbeat.
    pub next: StreamsGroupHeartbeat,
    pub tasks: TaskAssignment,
}

impl Member {
    /// A member that is about to join with a topology of one `part`.
    pub fn new(group: &str, part: Subtopology) -> Self {
        let next = StreamsGroupHeartbeat {
            group: group.into(),
            member: random::uuid().to_string().into(),
            process: Some(random::uuid().to_string().into()),
            rebalance_timeout_ms: 300_000,
            topology: Some(Topology { epoch: 0, subtopologies: vec![part] }),
            active: Some(Tasks::new()),
            standby: Some(Tasks::new()),
            warmup: Some(Tasks::new()),
            ..StreamsGroupHeartbeat::default()
        };
        Self { next, tasks: TaskAssignment::default() }
    }

    pub async fn beat(&mut self, peer: &mut BrokerConn) -> StreamsGroupHeartbeatResponse {
        let response = peer.call_within(&self.next, 0, TIMEOUT).await.expect("an answer");
        if response.error.is_none() {
            self.receive(response.clone());
        }
        response
    }

    fn receive(&mut self, response: StreamsGroupHeartbeatResponse) {
        let StreamsGroupHeartbeat { group, member, instance, .. } = std::mem::take(&mut self.next);
        let StreamsGroupHeartbeatResponse { epoch, endpoints_epoch, active, standby, warmup, .. } = response;
        self.next =
            StreamsGroupHeartbeat { group, member, instance, epoch, endpoints_epoch, ..Default::default() };

        if let (Some(active), Some(standby), Some(warmup)) = (active, standby, warmup)
            && (&active, &standby) != (&self.tasks.active, &self.tasks.standby)
        {
            self.tasks = TaskAssignment { active, standby, warmup };
            let TaskAssignment { active, standby, warmup } = self.tasks.clone();
            (self.next.active, self.next.standby, self.next.warmup) =
                (Some(active), Some(standby), Some(warmup));
        }
    }

    pub fn active(&self) -> Vec<i32> {
        self.tasks.active.values().flatten().copied().collect()
    }
}

impl heartbeats::Member for Member {
    async fn heartbeat(&mut self, peer: &mut BrokerConn) -> Duration {
        let response = self.beat(peer).await;
        if passes(response.error.code()) {
            return RETRY_AFTER;
        }
        assert!(response.error.is_none(), "{response:?}");
        pause(self.next.active.is_some(), response.heartbeat_interval_ms)
    }

    async fn leave(&mut self, peer: &mut BrokerConn) {
        self.next.epoch = -1;
        self.beat(peer).await;
    }

    fn owned(&self) -> usize {
        self.active().len()
    }
}
