//! The only member of a share group. It accepts most records that it gets, and releases the others.

use std::ops::Range;

use ketcd_client::messages::IncrementalAlterConfigsRequest;
use ketcd_client::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use ketcd_protocol::error::ErrorCode;
use ketcd_protocol::messages::share_fetch::{AcknowledgedPartition, AcknowledgementBatch, OPENS, ShareFetch};
use ketcd_protocol::messages::share_group::ShareGroupHeartbeat;

use super::connections::Coordinator;
use super::waiting::{Need, Setback};
use super::{Clients, Connections, Failure, Pace, succeeded};
use crate::checker::Deliveries;
use crate::history::Topic;
use crate::journal::{check, pause};

const GROUP: &str = "workers";
const MEMBER: &str = "member";

/// The types of acknowledgements.
const ACCEPT: i8 = 1;
const RELEASE: i8 = 2;

pub async fn run(clients: &'static Clients, topic: Topic) {
    clients.deliveries.borrow_mut().insert(topic, Deliveries::default());
    let mut member = Member::new(clients, topic);
    member.await_assignment().await;
    tokio::join!(member.stay(), Session::new(Connections::new(clients), topic).work());
}

/// Lets the group begin with the oldest records. A broker that has not seen this would begin at the end.
pub async fn begin_at_earliest(connections: &mut Connections) -> Result<(), Failure> {
    const GROUP_RESOURCE: i8 = 32;
    let setting = AlterableConfig::default().with_name("share.auto.offset.reset".into());
    let resource = AlterConfigsResource::default()
        .with_resource_type(GROUP_RESOURCE)
        .with_resource_name(GROUP.into())
        .with_configs(vec![setting.with_value(Some("earliest".into()))]);
    let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
    succeeded(connections.call_any(&request, 1).await?.responses[0].error_code)
}

/// The membership in the group.
struct Member {
    connections: Connections,
    topic: Topic,
    epoch: i32,
}

impl Member {
    const fn new(clients: &'static Clients, topic: Topic) -> Self {
        Self { connections: Connections::new(clients), topic, epoch: 0 }
    }

    /// Joins the group. Until the partition is assigned, the coordinator may initialize its state again.
    async fn await_assignment(&mut self) {
        let _waiting = self.connections.clients.waits.begin("the share assignment", Need::Topic(self.topic));
        while !self.heartbeat().await {
            pause(1000).await;
        }
    }

    async fn stay(mut self) {
        loop {
            pause(4000).await;
            self.heartbeat().await;
        }
    }

    /// Returns whether the response has assigned a partition.
    async fn heartbeat(&mut self) -> bool {
        let request = ShareGroupHeartbeat {
            group: GROUP.into(),
            member: MEMBER.into(),
            epoch: self.epoch,
            topic_names: Some(vec![self.topic.to_string().into()]),
            ..Default::default()
        };
        let heartbeat = async |connections: &mut Connections| {
            let response = connections.call_coordinator(Coordinator::Group(GROUP), &request, 1).await?;
            succeeded(response.error.code()).map(|()| response)
        };
        let response = self.connections.persist("ShareGroupHeartbeat", Need::InternalTopics, heartbeat).await;
        self.epoch = response.as_ref().map_or(0, |response| response.epoch);
        response
            .is_ok_and(|response| response.assignment.is_some_and(|assigned| !assigned.partitions.is_empty()))
    }
}

/// A share session with the leader of the topic.
struct Session {
    connections: Connections,
    topic: Topic,
    epoch: i32,
    /// The offsets that the next request acknowledges.
    acquired: Vec<Range<i64>>,
}

impl Session {
    const fn new(connections: Connections, topic: Topic) -> Self {
        Self { connections, topic, epoch: OPENS, acquired: Vec::new() }
    }

    async fn work(mut self) {
        let clients = self.connections.clients;
        let mut setback = Setback::default();
        loop {
            // A fetch returns one segment at most, and the audit should not wait long for a backlog.
            if self.acquired.is_empty() || clients.pace.get() != Pace::Brisk {
                clients.until_live(self.topic).await;
            }
            match self.fetch().await {
                Ok(()) => setback.end(),
                Err(failure) => {
                    setback.note(&clients.waits, "ShareFetch", Need::Topic(self.topic), failure);
                    self.connections.disconnect();
                    self.connections.back_off().await;
                    self.epoch = OPENS;
                }
            }
        }
    }

    async fn fetch(&mut self) -> Result<(), Failure> {
        let clients = self.connections.clients;
        let acknowledged = std::mem::take(&mut self.acquired);
        let kind = if clients.random(|random| random.once_in(10)) { RELEASE } else { ACCEPT };
        let batch = |offsets: &Range<i64>| AcknowledgementBatch {
            first_offset: offsets.start,
            last_offset: offsets.end - 1,
            types: vec![kind],
        };
        let (leader, partition) = self.connections.leader(self.topic)?;
        let batches = acknowledged.iter().map(batch).collect();
        let request = ShareFetch {
            group: Some(GROUP.into()),
            member: Some(MEMBER.into()),
            session_epoch: self.epoch,
            max_wait_ms: 500,
            min_bytes: 1,
            max_records: 500,
            batch_size: 500,
            topics: vec![(partition.topic_id, vec![AcknowledgedPartition { index: 0, batches }])],
            ..Default::default()
        };
        let response = self.connections.call(leader, &request, 1).await?;
        succeeded(response.error.code())?;
        self.epoch += 1;

        let Some(fetched) = response.topics.first().map(|(_, partitions)| &partitions[0]) else {
            return Ok(());
        };
        let mut deliveries = clients.deliveries.borrow_mut();
        let deliveries = deliveries.entry(self.topic).or_default();
        if kind == ACCEPT && fetched.acknowledge_error == ErrorCode::None {
            acknowledged.into_iter().for_each(|offsets| deliveries.accept(offsets));
        }
        succeeded(fetched.error.code())?;
        self.acquired = fetched.acquired.iter().map(|run| run.first_offset..run.last_offset + 1).collect();
        let delivered = self.acquired.iter().try_for_each(|offsets| deliveries.deliver(offsets.clone()));
        if clients.has_kept_offsets(self.topic) {
            check(delivered);
        }
        Ok(())
    }
}
