//! Describes a streams group like a group of consumers: with the partitions that its tasks read.

use std::collections::BTreeMap;

use ketcd_protocol::messages::streams_group::{
    DescribedStreamsGroup, DescribedSubtopology, StreamsGroupDescribe, Tasks,
};

use super::members::{Group, Member, Partitions, by_id, host};
use crate::client::coordinators::Kind;
use crate::prelude::*;

/// The type of these groups, and their protocol type.
const KIND: &str = "streams";

/// The input topics of each subtopology, with their numbers of partitions as far as those are known.
type Inputs<'g> = BTreeMap<&'g str, Vec<(&'g str, Option<usize>)>>;

/// Returns `None` if there is no streams group of this name.
pub(super) async fn describe(cluster: &mut Cluster, name: &str) -> Outcome<Option<Group>> {
    if !cluster.first.serves::<StreamsGroupDescribe>() {
        return Ok(None);
    }
    let request = |_| StreamsGroupDescribe { groups: vec![name.into()], ..StreamsGroupDescribe::default() };
    let response = cluster.call_coordinator(Kind::Group, name, request, |response| {
        response.groups.first().map_or(0, |group| group.error.code())
    });
    let Some(found) = response.await?.groups.pop() else { return Ok(None) };
    let checked =
        cluster.check(format!("group {name:?}"), found.error.code(), &found.message.as_deref().map(text));
    match found.error {
        ErrorCode::GroupIdNotFound => return Ok(None),
        // The protocol is off, or the user may not see all topics of the topology. Neither hides the offsets
        // of a group without members.
        ErrorCode::UnsupportedVersion | ErrorCode::TopicAuthorizationFailed => {
            return match listed(cluster, name).await? {
                Some(group) if group.state != "Empty" => checked.map(|()| None),
                listed => Ok(listed),
            };
        }
        _ => checked?,
    }

    let inputs = inputs(cluster, &found).await?;
    Ok(Some(of_streams(&found, &inputs, cluster.coordinator(Kind::Group, name).await?)))
}

/// What ListGroups tells about a streams group, which is nothing about its members.
async fn listed(cluster: &mut Cluster, name: &str) -> Outcome<Option<Group>> {
    let request = |_| ListGroupsRequest::default().with_types_filter(vec![text(KIND)]);
    let response = cluster.call_coordinator(Kind::Group, name, request, |it| it.error_code).await?;
    cluster.check(format!("group {name:?}"), response.error_code, &None)?;
    let Some(found) = response.groups.iter().find(|it| it.group_id.as_str() == name) else { return Ok(None) };
    Ok(Some(Group {
        group: name.to_owned(),
        kind: KIND,
        state: found.group_state.to_string(),
        coordinator: Some(cluster.coordinator(Kind::Group, name).await?),
        protocol_type: KIND.to_owned(),
        ..Group::default()
    }))
}

/// Looks up the topics of the subtopologies with several inputs: there, a task may have a higher number than
/// the partitions of one input.
async fn inputs<'g>(cluster: &mut Cluster, group: &'g DescribedStreamsGroup) -> Outcome<Inputs<'g>> {
    let with_several = group.subtopologies().filter(|part| part.inputs().count() > 1);
    let topics = Vec::from_iter(with_several.flat_map(DescribedSubtopology::inputs).map(AsRef::as_ref));
    let counts = if topics.is_empty() { BTreeMap::new() } else { cluster.partition_counts(&topics).await? };

    let inputs = group.subtopologies().map(|part| {
        (&*part.id, part.inputs().map(|topic| (&**topic, counts.get(&**topic).copied())).collect())
    });
    Ok(inputs.collect())
}

fn of_streams(found: &DescribedStreamsGroup, inputs: &Inputs<'_>, coordinator: i32) -> Group {
    let members = found.members.iter().map(|member| Member {
        member: member.member.to_string(),
        instance: member.instance.as_deref().map(str::to_owned),
        client: member.client_id.to_string(),
        host: host(&member.client_host),
        rack: member.rack.as_deref().map(str::to_owned),
        epoch: Some(member.epoch),
        assignment: Some(partitions(&member.assignment.active, inputs)),
        target: Some(partitions(&member.target.active, inputs)),
        process: Some(member.process.to_string()),
        standby: Some(partitions(&member.assignment.standby, inputs)),
    });
    Group {
        group: found.group.to_string(),
        kind: KIND,
        state: found.state.to_string(),
        coordinator: Some(coordinator),
        protocol_type: KIND.to_owned(),
        assignor: found.assignor.as_deref().unwrap_or_default().to_owned(),
        epoch: Some(found.epoch),
        assignment_epoch: Some(found.assignment_epoch),
        members: by_id(members),
        has_hidden_topics: false,
    }
}

/// The partitions that `tasks` read.
fn partitions(tasks: &Tasks, inputs: &Inputs<'_>) -> Partitions {
    let mut partitions = Partitions::new();
    for (subtopology, numbers) in tasks {
        for (topic, count) in inputs.get(&**subtopology).into_iter().flatten() {
            let exists =
                |number: &i32| count.is_none_or(|count| usize::try_from(*number).is_ok_and(|it| it < count));
            for number in numbers.iter().copied().filter(exists) {
                partitions.entry((*topic).to_owned()).or_default().push(number);
            }
        }
    }
    partitions
}
