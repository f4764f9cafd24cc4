//! A group and its members, whatever its type.

use std::collections::BTreeMap;

use ketcd_client::reports::Report;
use ketcd_client::requests::AdminError;
use ketcd_client::requests::configs::Resource;
use ketcd_client::requests::reports::ReportError;
use ketcd_protocol::messages::consumer_group::{
    ConsumerGroupDescribe, DescribedAssignment, DescribedConsumerGroup,
};
use ketcd_protocol::messages::share_group::{DescribedShareGroup, ShareGroupDescribe};
use ketcd_security::authorizer::ResourceType;
use serde::de::DeserializeOwned;

use super::committed::{Offsets, committed};
use super::list::ListedGroup;
use super::many::Question;
use super::share::start_offsets;
use super::{assignment, group_id, streams};
use crate::client::coordinators::Kind;
use crate::prelude::*;

/// The most groups that one request describes.
const GROUPS_PER_REQUEST: usize = 250;

/// Partitions by topic name.
pub type Partitions = BTreeMap<String, Vec<i32>>;

/// A group, as `-o json` prints it.
#[derive(Debug, Clone, Default, Serialize)]
pub struct Group {
    /// The group id.
    pub group: String,
    /// `classic`, `consumer` (KIP-848), `share` (KIP-932) or `streams` (KIP-1071).
    #[serde(rename = "type")]
    pub kind: &'static str,
    /// The state, as the broker returns it.
    pub state: String,
    /// The id of the coordinator.
    pub coordinator: Option<i32>,
    /// The protocol type of a classic group: `consumer`, `connect`, ...
    pub protocol_type: String,
    /// The assignor: the protocol that a classic group chose, otherwise the broker's assignor.
    pub assignor: String,
    /// The group epoch (KIP-848).
    pub epoch: Option<i32>,
    /// The epoch of the target assignment (KIP-848).
    pub assignment_epoch: Option<i32>,
    /// The members, by id.
    pub members: Vec<Member>,
    /// Whether its members also read topics that the user of the web UI may not see.
    #[serde(skip)]
    pub has_hidden_topics: bool,
}

/// A member of a group, as `-o json` prints it.
#[derive(Debug, Clone, Default, Serialize)]
pub struct Member {
    /// The member id.
    pub member: String,
    /// `group.instance.id` of a static member.
    pub instance: Option<String>,
    /// `client.id`.
    pub client: String,
    /// The client's host.
    pub host: String,
    /// `client.rack` (KIP-848).
    pub rack: Option<String>,
    /// The member epoch (KIP-848).
    pub epoch: Option<i32>,
    /// The current assignment; `None` if the group is not a group of consumers.
    pub assignment: Option<Partitions>,
    /// The target assignment (KIP-848).
    pub target: Option<Partitions>,
    /// The process that a member of a streams group is a thread of.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub process: Option<String>,
    /// The input partitions of the standby tasks of a member of a streams group.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub standby: Option<Partitions>,
}

impl Group {
    pub fn is_share(&self) -> bool {
        self.kind == "share"
    }

    /// Its committed offsets, or the start offsets of a share group.
    pub async fn offsets(&self, cluster: &mut Cluster) -> Outcome<Offsets> {
        if self.is_share() {
            Ok(start_offsets(cluster, &self.group).await?.offsets)
        } else {
            committed(cluster, &self.group).await
        }
    }

    /// Asks the coordinator for a report about the group. Returns `None` if the coordinator does not give it,
    /// as Apache Kafka does not.
    pub async fn report<T: DeserializeOwned>(
        &self,
        cluster: &mut Cluster,
        report: &Report<T>,
    ) -> Outcome<Option<T>> {
        let Some(coordinator) = self.coordinator else { return Ok(None) };
        let subject = Resource::Group(self.group.clone());
        match cluster.broker(coordinator).await?.report(&subject, report, &()).await {
            // A broker that does not know the report takes it for a setting, and may refuse to describe that.
            Err(ReportError::Failed(AdminError::Refused { .. })) => Ok(None),
            report => ReportError::if_supported(report).map_err(|error| {
                cluster.disconnect(coordinator);
                error.into()
            }),
        }
    }

    /// Fails if the group has members: they would not notice other offsets, and would overwrite them with
    /// their next commit.
    pub fn refuse_if_active(&self, done: &str) -> Outcome {
        if self.members.is_empty() && matches!(self.state.as_str(), "Empty" | "Dead") {
            return Ok(());
        }
        let name = &self.group;
        let state = &self.state;
        let members = count(self.members.len(), "member");
        Err(Error::failure(format!("group {name:?} is active ({state}, {members}): nothing was {done}"))
            .help("stop its consumers first; a member that died is gone when its session timeout has passed")
            .help(format!("list the members: ketcd group describe {name}")))
    }
}

/// Describes a group of any type. `None` if it does not exist.
pub async fn describe(cluster: &mut Cluster, name: &str) -> Outcome<Option<Group>> {
    let group = describe_any_type(cluster, name).await?;
    Ok(group.map(|group| without_hidden_topics(cluster, group)))
}

/// Describes each of the `listed` groups as [`describe`] does, with few requests.
pub async fn describe_many(
    cluster: &mut Cluster,
    listed: &[&ListedGroup],
) -> BTreeMap<String, Outcome<Option<Group>>> {
    let named = |kinds: &[&str]| {
        let is_meant = |it: &&&ListedGroup| kinds.iter().any(|kind| it.kind.eq_ignore_ascii_case(kind));
        listed.iter().filter(is_meant).map(|it| it.group.as_str()).collect::<Vec<_>>()
    };
    // Kafka names the type of a group only since 3.8.
    let mut found = describe_classic_groups(cluster, &named(&["classic", ""])).await;
    found.append(&mut describe_consumer_groups(cluster, &named(&["consumer"])).await);

    let mut described = BTreeMap::new();
    for ListedGroup { group: name, coordinator, .. } in listed {
        let group = match found.remove(name) {
            Some(group) => {
                Ok(Some(without_hidden_topics(cluster, Group { coordinator: Some(*coordinator), ..group })))
            }
            None => describe(cluster, name).await,
        };
        described.insert(name.clone(), group);
    }
    described
}

/// The groups in the result lack their coordinators.
async fn describe_classic_groups(cluster: &mut Cluster, names: &[&str]) -> BTreeMap<String, Group> {
    let question = Question {
        groups_max: GROUPS_PER_REQUEST,
        request: &|names| {
            DescribeGroupsRequest::default().with_groups(names.iter().map(|it| group_id(it)).collect())
        },
        answers: &|_, response| {
            let found = response
                .groups
                .into_iter()
                .filter(|it| it.error_code == 0 && it.group_state.as_str() != "Dead");
            found.map(|found| (found.group_id.to_string(), of_classic(found, -1))).collect()
        },
    };
    cluster.ask_about_groups(names, &question).await
}

/// The groups in the result lack their coordinators.
async fn describe_consumer_groups(cluster: &mut Cluster, names: &[&str]) -> BTreeMap<String, Group> {
    let question = Question {
        groups_max: GROUPS_PER_REQUEST,
        request: &|names| ConsumerGroupDescribe {
            groups: names.iter().map(|name| (*name).into()).collect(),
            include_authorized_operations: false,
        },
        answers: &|_, response| {
            let found = response.groups.iter().filter(|found| found.error.is_none());
            found.map(|found| (found.group.to_string(), of_consumer(found, -1))).collect()
        },
    };
    cluster.ask_about_groups(names, &question).await
}

fn without_hidden_topics(cluster: &Cluster, mut group: Group) -> Group {
    let members = group.members.iter_mut();
    for topics in
        members.flat_map(|member| [&mut member.assignment, &mut member.target, &mut member.standby]).flatten()
    {
        group.has_hidden_topics |= remove_hidden(cluster, topics);
    }
    group
}

/// Removes the topics that the user may not see. Returns whether there were any.
pub(super) fn remove_hidden<T>(cluster: &Cluster, topics: &mut BTreeMap<String, T>) -> bool {
    topics.extract_if(.., |topic, _| !cluster.may_describe(ResourceType::Topic, topic)).count() > 0
}

async fn describe_any_type(cluster: &mut Cluster, name: &str) -> Outcome<Option<Group>> {
    let what = format!("group {name:?}");
    if cluster.first.serves::<ConsumerGroupDescribe>() {
        let request =
            |_| ConsumerGroupDescribe { groups: vec![name.into()], include_authorized_operations: false };
        let response = cluster.call_coordinator(Kind::Group, name, request, |response| {
            response.groups.first().map_or(0, |group| group.error.code())
        });
        if let Some(found) = response.await?.groups.into_iter().find(|found| is_found(found.error)) {
            cluster.check(what, found.error.code(), &found.message.as_deref().map(text))?;
            return Ok(Some(of_consumer(&found, cluster.coordinator(Kind::Group, name).await?)));
        }
    }
    let request = |_| DescribeGroupsRequest::default().with_groups(vec![group_id(name)]);
    let response = cluster.call_coordinator(Kind::Group, name, request, |response| {
        response.groups.first().map_or(0, |group| group.error_code)
    });
    let Some(found) = response.await?.groups.into_iter().next() else { return Ok(None) };
    // Up to version 5 a missing group is reported as Dead.
    if found.error_code == ErrorCode::GroupIdNotFound.code() || found.group_state.as_str() == "Dead" {
        let share = describe_share(cluster, name).await?;
        return if share.is_some() { Ok(share) } else { streams::describe(cluster, name).await };
    }
    cluster.check(what, found.error_code, &found.error_message)?;
    let coordinator = cluster.coordinator(Kind::Group, name).await?;
    Ok(Some(of_classic(found, coordinator)))
}

async fn describe_share(cluster: &mut Cluster, name: &str) -> Outcome<Option<Group>> {
    if !cluster.first.serves::<ShareGroupDescribe>() {
        return Ok(None);
    }
    let request = |_| ShareGroupDescribe { groups: vec![name.into()], include_authorized_operations: false };
    let response = cluster.call_coordinator(Kind::Group, name, request, |response| {
        response.groups.first().map_or(0, |group| group.error.code())
    });
    let Some(found) = response.await?.groups.into_iter().find(|found| is_found(found.error)) else {
        return Ok(None);
    };
    cluster.check(format!("group {name:?}"), found.error.code(), &found.message.as_deref().map(text))?;
    Ok(Some(of_share(&found, cluster.coordinator(Kind::Group, name).await?)))
}

/// Whether the group is of the type that was asked for.
const fn is_found(error: ErrorCode) -> bool {
    !matches!(error, ErrorCode::GroupIdNotFound | ErrorCode::UnsupportedVersion)
}

/// Describes a group, and fails if the group does not exist.
pub async fn describe_existing(cluster: &mut Cluster, name: &str) -> Outcome<Group> {
    describe(cluster, name).await?.ok_or_else(|| no_such_group(cluster, name))
}

/// The group does not exist.
pub fn no_such_group(cluster: &Cluster, group: &str) -> Error {
    Error::failure(format!("group {group:?} does not exist"))
        .at(cluster.address())
        .help("list the groups: ketcd group list")
}

fn of_consumer(found: &DescribedConsumerGroup, coordinator: i32) -> Group {
    let members = found.members.iter().map(|member| Member {
        member: member.member.to_string(),
        instance: member.instance.as_deref().map(str::to_owned),
        client: member.client_id.to_string(),
        host: host(&member.client_host),
        rack: member.rack.as_deref().map(str::to_owned),
        epoch: Some(member.epoch),
        assignment: Some(partitions(&member.assignment)),
        target: Some(partitions(&member.target)),
        ..Member::default()
    });
    Group {
        group: found.group.to_string(),
        kind: "consumer",
        state: found.state.to_string(),
        coordinator: Some(coordinator),
        protocol_type: "consumer".to_owned(),
        assignor: found.assignor.to_string(),
        epoch: Some(found.epoch),
        assignment_epoch: Some(found.assignment_epoch),
        members: by_id(members),
        has_hidden_topics: false,
    }
}

fn of_share(found: &DescribedShareGroup, coordinator: i32) -> Group {
    let members = found.members.iter().map(|member| Member {
        member: member.member.to_string(),
        client: member.client_id.to_string(),
        host: host(&member.client_host),
        rack: member.rack.as_deref().map(str::to_owned),
        epoch: Some(member.epoch),
        assignment: Some(partitions(&member.assignment)),
        ..Member::default()
    });
    Group {
        group: found.group.to_string(),
        kind: "share",
        state: found.state.to_string(),
        coordinator: Some(coordinator),
        protocol_type: "share".to_owned(),
        assignor: found.assignor.to_string(),
        epoch: Some(found.epoch),
        assignment_epoch: Some(found.assignment_epoch),
        members: by_id(members),
        has_hidden_topics: false,
    }
}

fn of_classic(found: describe_groups_response::DescribedGroup, coordinator: i32) -> Group {
    let of_consumers = matches!(found.protocol_type.as_str(), "consumer" | "");
    let members = found.members.into_iter().map(|member| Member {
        member: member.member_id.to_string(),
        instance: member.group_instance_id.map(|id| id.to_string()),
        client: member.client_id.to_string(),
        host: host(&member.client_host),
        assignment: of_consumers.then(|| assignment::read(&member.member_assignment)).flatten(),
        ..Member::default()
    });
    Group {
        group: found.group_id.to_string(),
        kind: "classic",
        state: found.group_state.to_string(),
        coordinator: Some(coordinator),
        protocol_type: found.protocol_type.to_string(),
        assignor: found.protocol_data.to_string(),
        members: by_id(members),
        ..Group::default()
    }
}

pub(super) fn by_id(members: impl Iterator<Item = Member>) -> Vec<Member> {
    let mut members: Vec<Member> = members.collect();
    members.sort_by(|a, b| a.member.cmp(&b.member));
    members
}

fn partitions(assignment: &DescribedAssignment) -> Partitions {
    let mut topics = Partitions::new();
    for topic in &assignment.topics {
        topics.entry(topic.name.to_string()).or_default().extend(&topic.partitions);
    }
    topics.values_mut().for_each(|partitions| partitions.sort_unstable());
    topics
}

/// Java prints a slash before an address.
pub(super) fn host(host: &str) -> String {
    host.trim_start_matches('/').to_owned()
}
