//! The only member of a consumer group. It commits the end of the acknowledged records, and reads its commits
//! back.

use ketcd_protocol::messages::consumer_group::{ConsumerGroupHeartbeat, Partitions};
use ketcd_protocol::messages::offsets::{
    CommitPartition, CommitTopic, OffsetCommit, OffsetFetchRequest, OffsetFetchTopic,
};

use super::connections::Coordinator;
use super::waiting::{Need, Setback};
use super::{Clients, Connections, Failure, GROUP, succeeded};
use crate::history::Topic;
use crate::journal::{check, note};

const MEMBER: &str = "member";

pub async fn run(clients: &'static Clients) {
    let mut connections = Connections::new(clients);
    let (mut epoch, mut owned) = (0, Partitions::new());
    let mut setback = Setback::default();
    loop {
        clients.await_cue(1500).await;
        let Err(failure) = work(&mut connections, &mut epoch, &mut owned).await else {
            setback.end();
            continue;
        };
        setback.note(&clients.waits, "the consumer group", Need::InternalTopics, &failure);
        note(format_args!("the member of the consumer group has got {failure}, and joins again"));
        (epoch, owned) = (0, Partitions::new());
    }
}

async fn work(connections: &mut Connections, epoch: &mut i32, owned: &mut Partitions) -> Result<(), Failure> {
    let topics = connections.clients.live_topics();
    let request = ConsumerGroupHeartbeat {
        group: GROUP.into(),
        member: MEMBER.into(),
        epoch: *epoch,
        rebalance_timeout_ms: 300_000,
        topic_names: Some(topics.iter().map(|topic| topic.to_string().into()).collect()),
        owned: Some(owned.clone()),
        ..Default::default()
    };
    let heartbeat = async |connections: &mut Connections| {
        let response = connections.call_coordinator(Coordinator::Group(GROUP), &request, 1).await?;
        succeeded(response.error.code()).map(|()| response)
    };
    let response = connections.persist("ConsumerGroupHeartbeat", Need::InternalTopics, heartbeat).await?;
    *epoch = response.epoch;
    if let Some(assignment) = response.assignment {
        *owned = assignment.partitions;
    }

    check_committed(connections, GROUP, &topics, Need::InternalTopics).await?;
    for topic in topics {
        commit(connections, topic, *epoch).await?;
    }
    Ok(())
}

async fn commit(connections: &mut Connections, topic: Topic, epoch: i32) -> Result<(), Failure> {
    let clients = connections.clients;
    let offset = clients.ledger.borrow().latest(topic);
    let partitions = vec![CommitPartition { offset, ..Default::default() }];
    let topics = vec![CommitTopic { name: topic.to_string().into(), partitions, ..Default::default() }];
    let (group, member) = (GROUP.into(), MEMBER.into());
    let request = OffsetCommit { group, member, generation: epoch, topics, ..Default::default() };

    let attempt = async |connections: &mut Connections| {
        let response = connections.call_coordinator(Coordinator::Group(GROUP), &request, 9).await;
        let result = response.and_then(|response| succeeded(response.topics[0].partitions[0].error.code()));
        clients.with_commits(topic, GROUP, |commits| match result {
            Ok(()) => commits.acknowledge(offset),
            Err(Failure::NoResponse(_)) => commits.leave_unconfirmed(offset),
            Err(Failure::Refused(_)) => commits.refuse(offset),
        });
        result
    };
    connections.persist("OffsetCommit", Need::Topic(topic), attempt).await
}

/// Fetches the stable offsets of a group, and checks them against its commits.
pub async fn check_committed(
    connections: &mut Connections,
    group: &str,
    topics: &[Topic],
    need: Need,
) -> Result<(), Failure> {
    let asked = |topic: &Topic| OffsetFetchTopic {
        name: topic.to_string().into(),
        partitions: vec![0],
        ..Default::default()
    };
    let asked = Some(topics.iter().map(asked).collect());
    let request =
        OffsetFetchRequest { group: group.into(), topics: asked, require_stable: true, groups: Vec::new() };
    let fetch = async |connections: &mut Connections| {
        let response = connections.call_coordinator(Coordinator::Group(group), &request, 7).await?;
        succeeded(response.error.code())?;
        response.topics.iter().try_for_each(|topic| succeeded(topic.partitions[0].error.code()))?;
        Ok(response.topics)
    };
    let fetched = connections.persist("OffsetFetch", need, fetch).await?;

    let clients = connections.clients;
    for &topic in topics.iter().filter(|topic| clients.is_live(**topic)) {
        let found = fetched.iter().find(|found| *found.name == topic.to_string());
        let offset = found.map_or(-1, |found| found.partitions[0].offset);
        let whose = format!("the offset of the group {group} in {topic}");
        let is_new = clients.is_only_topic_of_its_name(topic);
        check(clients.with_commits(topic, group, |commits| commits.fetched(&whose, offset, is_new)));
    }
    Ok(())
}
