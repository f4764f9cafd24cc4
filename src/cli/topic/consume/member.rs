//! `ketcd topic consume --group`: a member of a consumer group. It speaks the classic protocol with the
//! assignor `range`, so that it can share a group with other clients, also one of KIP-848.

use std::collections::BTreeMap;
use std::time::Duration;

use ketcd_base::types::{Clock, Moment};
use ketcd_client::StrBytes;
use ketcd_client::messages::join_group_request::JoinGroupRequestProtocol;
use ketcd_client::messages::join_group_response::JoinGroupResponseMember;
use ketcd_client::messages::sync_group_request::SyncGroupRequestAssignment;
use ketcd_operations::client::coordinators::Kind;
use ketcd_operations::client::start::{Position, Start};
use ketcd_operations::group::committed::{Offsets, commit_as, committed, first_code};
use ketcd_operations::group::{assignment, group_id};
use ketcd_protocol::messages::consumer_protocol::{self, Partitions};

use super::leaderless::Leaderless;
use crate::prelude::*;

const PROTOCOL_TYPE: &str = "consumer";
const ASSIGNOR: &str = "range";
/// Kafka's default for `session.timeout.ms`. It is also the time in which this member joins again.
const SESSION_MS: i32 = 45_000;
/// Interval between heartbeats, and between commits.
const INTERVAL: Duration = Duration::from_secs(1);

#[derive(Default)]
pub struct Member {
    group: String,
    /// Where a partition without a usable offset begins.
    from: Start,
    id: StrBytes,
    /// `None`: it must join.
    generation: Option<i32>,
    /// The topics that it has assigned as the leader, with their numbers of partitions.
    assigned: BTreeMap<String, usize>,
    /// By partition: the offset after what was printed, and the last one that was committed.
    read: BTreeMap<i32, i64>,
    committed: BTreeMap<i32, i64>,
    /// The offsets that `from` names beyond the ends of partitions. They are never committed, because the
    /// group would skip the records that are later written before them.
    beyond_end: BTreeMap<i32, i64>,
    next_heartbeat: Moment,
    /// Assigned partitions that are not read yet.
    pub leaderless: Leaderless,
}

impl Member {
    pub fn new(group: String, from: Start) -> Self {
        Self { group, from, ..Self::default() }
    }

    /// Whether it has just joined, and begins all its partitions at their end because the group has no
    /// offsets.
    pub fn begins_at_end(&self) -> bool {
        self.from == Start::End && self.committed.is_empty()
    }

    /// Notes that all records before these offsets have left this process.
    pub fn mark_consumed(&mut self, offsets: &BTreeMap<i32, i64>) {
        self.read.clone_from(offsets);
    }

    /// Commits, sends a heartbeat and joins, as far as that is due. After a join, returns its partitions and
    /// where to read them.
    pub async fn poll_group(
        &mut self,
        cluster: &mut Cluster,
        topic: &str,
    ) -> Outcome<Option<BTreeMap<i32, i64>>> {
        let now = Clock::system().moment();
        if self.generation.is_some() && now >= self.next_heartbeat {
            self.next_heartbeat = now + INTERVAL;
            self.commit(cluster, topic).await?;
            self.heartbeat(cluster).await?;
        }
        if self.generation.is_some() {
            return Ok(None);
        }
        self.read.clear();
        let partitions = loop {
            if let Some(partitions) = self.join(cluster, topic).await? {
                break partitions;
            }
        };
        self.committed = committed(cluster, &self.group).await?.remove(topic).unwrap_or_default();
        let positions = retry_with_failover(cluster.timeout, async || {
            let mut topic = cluster.topic(topic).await?;
            topic.partitions.retain(|partition| partitions.contains(&partition.partition_index));
            self.from.resolve_available(cluster, &topic, &[]).await
        });
        let positions = positions.await?;

        self.leaderless = Leaderless::new(self.from, &partitions, &positions);
        let positions = self.with_committed(positions).into_iter();
        self.read = positions.map(|(partition, position)| (partition, position.offset)).collect();
        Ok(Some(self.read.clone()))
    }

    /// The positions in the assigned partitions that have got a leader since the last call.
    pub async fn take_available(
        &mut self,
        cluster: &mut Cluster,
        topic: &str,
    ) -> Outcome<BTreeMap<i32, Position>> {
        let positions = self.leaderless.take_available(cluster, topic).await?;
        Ok(self.with_committed(positions))
    }

    /// Commits, and leaves the group.
    pub async fn leave(mut self, cluster: &mut Cluster, topic: &str) -> Outcome {
        if !self.commit(cluster, topic).await? {
            message!("the group has changed: its next member reads the last records again");
        }
        let request = |version| {
            let request = LeaveGroupRequest::default().with_group_id(group_id(&self.group));
            let member = leave_group_request::MemberIdentity::default().with_member_id(self.id.clone());
            if version >= 3 {
                request.with_members(vec![member])
            } else {
                request.with_member_id(member.member_id)
            }
        };
        if !self.id.is_empty() {
            // If the group does not know it, it has left.
            cluster
                .call_coordinator(Kind::Group, &self.group, request, |response| response.error_code)
                .await?;
        }
        Ok(())
    }

    /// Returns false if the group has rebalanced without this member.
    async fn commit(&mut self, cluster: &mut Cluster, topic: &str) -> Outcome<bool> {
        let new =
            self.read.iter().filter(|(partition, offset)| self.committed.get(partition) != Some(offset));
        let new = new.filter(|(partition, offset)| self.beyond_end.get(partition) != Some(offset));
        let mut new: BTreeMap<i32, i64> = new.map(|(partition, offset)| (*partition, *offset)).collect();
        let Some(generation) = self.generation else { return Ok(true) };
        if new.is_empty() {
            return Ok(true);
        }

        let offsets = Offsets::from([(topic.to_owned(), new.clone())]);
        let response = commit_as(cluster, &self.group, &self.id, generation, &offsets).await?;
        let is_stored =
            self.is_still_member(cluster, "the offsets were not committed", first_code(&response))?;
        if is_stored {
            self.committed.append(&mut new);
        }
        Ok(is_stored)
    }

    async fn heartbeat(&mut self, cluster: &mut Cluster) -> Outcome {
        let Some(generation) = self.generation else { return Ok(()) };
        let request =
            HeartbeatRequest::default().with_group_id(group_id(&self.group)).with_member_id(self.id.clone());
        let request = |_| request.clone().with_generation_id(generation);
        let response = cluster
            .call_coordinator(Kind::Group, &self.group, request, |response| response.error_code)
            .await?;
        self.is_still_member(cluster, "heartbeat", response.error_code)?;
        // Only the leader can hand out new partitions.
        if !self.assigned.is_empty()
            && partition_counts(cluster, self.assigned.keys()).await? != self.assigned
        {
            self.generation = None;
        }
        Ok(())
    }

    /// Returns its partitions of the topic; `None` if it must join again.
    async fn join(&mut self, cluster: &mut Cluster, topic: &str) -> Outcome<Option<Vec<i32>>> {
        let subscription = consumer_protocol::encode_subscription(vec![topic.into()]);
        let request = JoinGroupRequest::default()
            .with_group_id(group_id(&self.group))
            .with_member_id(self.id.clone())
            .with_session_timeout_ms(SESSION_MS)
            .with_rebalance_timeout_ms(SESSION_MS)
            .with_protocol_type(text(PROTOCOL_TYPE))
            .with_protocols(vec![
                JoinGroupRequestProtocol::default().with_name(text(ASSIGNOR)).with_metadata(subscription),
            ]);
        let joined = cluster
            .call_coordinator(Kind::Group, &self.group, |_| request.clone(), |response| response.error_code)
            .await?;
        self.id = joined.member_id;
        if !self.is_still_member(cluster, "cannot join", joined.error_code)? {
            return Ok(None);
        }
        let assignments = self.assign(cluster, &joined.members).await?;
        let request = SyncGroupRequest::default()
            .with_group_id(group_id(&self.group))
            .with_member_id(self.id.clone())
            .with_generation_id(joined.generation_id)
            .with_protocol_type(Some(text(PROTOCOL_TYPE)))
            .with_protocol_name(Some(text(ASSIGNOR)))
            .with_assignments(assignments);
        let synced = cluster
            .call_coordinator(Kind::Group, &self.group, |_| request.clone(), |response| response.error_code)
            .await?;
        if !self.is_still_member(cluster, "no assignment", synced.error_code)? {
            return Ok(None);
        }
        self.generation = Some(joined.generation_id);
        let assignment = assignment::read(&synced.assignment);
        let mut assignment = assignment
            .ok_or_else(|| Error::failure("the leader of the group has sent an unreadable assignment"))?;
        Ok(Some(assignment.remove(topic).unwrap_or_default()))
    }

    /// The assignments of `members`, which only the leader of the group gets.
    async fn assign(
        &mut self,
        cluster: &mut Cluster,
        members: &[JoinGroupResponseMember],
    ) -> Outcome<Vec<SyncGroupRequestAssignment>> {
        let mut readers: BTreeMap<String, Vec<&str>> = BTreeMap::new();
        for member in members {
            for topic in consumer_protocol::subscribed_topics(&member.metadata).unwrap_or_default() {
                readers.entry(topic.to_string()).or_default().push(&member.member_id);
            }
        }
        self.assigned = partition_counts(cluster, readers.keys()).await?;
        let mut ranges = ranges(readers, &self.assigned);
        let assignments = members.iter().map(|member| {
            let partitions = ranges.remove(member.member_id.as_str()).unwrap_or_default();
            SyncGroupRequestAssignment::default()
                .with_member_id(member.member_id.clone())
                .with_assignment(consumer_protocol::encode_assignment(0, &partitions))
        });
        Ok(assignments.collect())
    }

    /// Moves positions to the committed offsets. If retention has deleted the records there, reading begins
    /// at the first one that is left.
    fn with_committed(&mut self, mut positions: BTreeMap<i32, Position>) -> BTreeMap<i32, Position> {
        for (partition, position) in &mut positions {
            if let Some(committed) = self.committed.get(partition) {
                position.offset = position.start.max(*committed);
            } else if position.offset > position.end {
                self.beyond_end.insert(*partition, position.offset);
            }
        }
        positions
    }

    /// Whether a request has succeeded; false if the member must join again.
    fn is_still_member(&mut self, cluster: &Cluster, what: &str, code: i16) -> Outcome<bool> {
        match ErrorCode::from_code(code) {
            Some(ErrorCode::UnknownMemberId) => self.id = StrBytes::default(),
            Some(
                ErrorCode::MemberIdRequired | ErrorCode::RebalanceInProgress | ErrorCode::IllegalGeneration,
            ) => {}
            _ => {
                cluster.check(format_args!("group {:?}: {what}", self.group), code, &None)?;
                return Ok(true);
            }
        }
        self.generation = None;
        Ok(false)
    }
}

/// 0 for a topic that does not exist.
async fn partition_counts(
    cluster: &mut Cluster,
    topics: impl Iterator<Item = &String>,
) -> Outcome<BTreeMap<String, usize>> {
    let names: Vec<&str> = topics.map(String::as_str).collect();
    cluster.refresh(Some(&names), false).await?;
    let count = |name: &str| cluster.known_topic(name).map_or(0, |topic| topic.partitions.len());
    Ok(names.into_iter().map(|name| (name.to_owned(), count(name))).collect())
}

/// Gives the readers of each topic ranges of its partitions, in the order of their ids. The first ones get
/// those that are left over.
fn ranges<'m>(
    readers: BTreeMap<String, Vec<&'m str>>,
    counts: &BTreeMap<String, usize>,
) -> BTreeMap<&'m str, Partitions> {
    let mut ranges: BTreeMap<&str, Partitions> = BTreeMap::new();
    for (topic, mut members) in readers {
        members.sort_unstable();
        let count = counts.get(&topic).copied().unwrap_or_default();
        let mut partitions = 0..;
        for (place, member) in members.iter().enumerate() {
            let share = count / members.len() + usize::from(place < count % members.len());
            let range = partitions.by_ref().take(share).collect();
            ranges.entry(member).or_default().push((topic.as_str().into(), range));
        }
    }
    ranges
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_partition_goes_to_one_reader_of_its_topic() {
        let readers = [("a".to_owned(), vec!["y", "x"]), ("b".to_owned(), vec!["y"])];
        let ranges = ranges(readers.into(), &[("a".to_owned(), 5), ("b".to_owned(), 1)].into());
        assert_eq!(ranges["x"], [("a".into(), vec![0, 1, 2])]);
        assert_eq!(ranges["y"], [("a".into(), vec![3, 4]), ("b".into(), vec![0])]);
    }
}
