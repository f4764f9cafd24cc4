//! Members of a consumer group (KIP-848).

use std::time::Duration;

use ketcd::client::BrokerConn;
use ketcd::protocol::messages::consumer_group::{ConsumerGroupHeartbeat, Partitions};
use ketcd::types::{Clock, random};

use super::heartbeats::{self, RETRY_AFTER, pause};
use super::{RebalanceTimes, TOPIC, passes};
use crate::{Broker, TIMEOUT};

pub async fn start_and_leave(
    broker: &Broker,
    clock: &Clock,
    name: &str,
    count: usize,
    partitions: i32,
) -> RebalanceTimes {
    let mut members = Vec::new();
    for _ in 0..count {
        let next = ConsumerGroupHeartbeat {
            group: name.into(),
            member: random::uuid().to_string().into(),
            rebalance_timeout_ms: 60_000,
            topic_names: Some(vec![TOPIC.into()]),
            owned: Some(Partitions::new()),
            ..ConsumerGroupHeartbeat::default()
        };
        members.push((Member { next, owned: Partitions::new() }, broker.peer().await));
    }
    heartbeats::start_and_leave(clock, members, partitions).await
}

struct Member {
    /// Its next heartbeat.
    next: ConsumerGroupHeartbeat,
    owned: Partitions,
}

impl heartbeats::Member for Member {
    async fn heartbeat(&mut self, peer: &mut BrokerConn) -> Duration {
        let response = peer.call_within(&self.next, 1, TIMEOUT).await.expect("an answer");
        if passes(response.error.code()) {
            return RETRY_AFTER;
        }
        assert!(response.error.is_none(), "{response:?}");

        let changed = response.assignment.map(|it| it.partitions).filter(|it| *it != self.owned);
        self.owned = changed.clone().unwrap_or_else(|| self.owned.clone());
        (self.next.epoch, self.next.owned) = (response.epoch, changed);
        (self.next.rebalance_timeout_ms, self.next.topic_names) = (-1, None);
        pause(self.next.owned.is_some(), response.heartbeat_interval_ms)
    }

    async fn leave(&mut self, peer: &mut BrokerConn) {
        self.next.epoch = -1;
        peer.call_within(&self.next, 1, TIMEOUT).await.expect("an answer");
    }

    fn owned(&self) -> usize {
        self.owned.values().flatten().count()
    }
}
