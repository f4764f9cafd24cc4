//! Model clients: their state, their requests and how they handle answers, for both protocols.

use std::collections::{BTreeMap, BTreeSet};

use bytes::{BufMut, Bytes, BytesMut};
use ketcd_base::types::TopicId;
use ketcd_metadata::image::ClusterImage;
use ketcd_protocol::error::ErrorCode;
use ketcd_protocol::messages::consumer_protocol as codec;

use super::world::{GROUP, topic_id};
use crate::group::command::{
    Command, ConsumerGroupHeartbeat, ConsumerGroupHeartbeatResponse, Heartbeat, JoinGroup, JoinGroupResponse,
    JoinedMember, LeaveGroup, MemberIdentity, Name, Partitions, Protocol, Response, SyncGroup,
};

pub(super) type Partition = (TopicId, i32);

#[derive(Debug, Clone, PartialEq)]
pub(super) enum Phase {
    /// It has to join.
    Out,
    /// A classic request waits for its answer.
    Waiting,
    /// Classic: it has joined and must sync, with assignments if it is the leader.
    MustSync(Vec<JoinedMember>),
    /// It sends heartbeats.
    In,
}

#[derive(Debug, Clone)]
pub(super) struct Client {
    pub(super) name: Name,
    pub(super) member: Name,
    pub(super) instance: Option<Name>,
    pub(super) is_classic: bool,
    pub(super) topics: Vec<Name>,
    pub(super) regex: Option<Name>,
    pub(super) epoch: i32,
    pub(super) owned: BTreeSet<Partition>,
    pub(super) is_alive: bool,
    pub(super) phase: Phase,
    /// The assignment that it received and has not applied yet.
    pub(super) received: Option<BTreeSet<Partition>>,
    /// The coordinator has its owned partitions.
    pub(super) is_acknowledged: bool,
    /// The coordinator has its subscription.
    pub(super) is_subscribed: bool,
    /// Whether a classic client is cooperative.
    pub(super) is_cooperative: bool,
    /// Number of restarts: each gets another member id.
    lives: u32,
    /// See [`Client::lost`].
    repeats_state: bool,
}

impl Client {
    /// Client `number`, the `born`-th that was created.
    pub(super) fn new(
        number: usize,
        born: u32,
        is_classic: bool,
        is_static: bool,
        is_cooperative: bool,
    ) -> Self {
        let name: Name = format!("c{number}").into();
        let mut client = Self {
            instance: is_static.then(|| format!("i{number}").into()),
            name,
            member: Name::default(),
            is_classic,
            topics: Vec::new(),
            regex: None,
            epoch: 0,
            owned: BTreeSet::new(),
            is_alive: true,
            phase: Phase::Out,
            received: None,
            is_acknowledged: false,
            is_subscribed: false,
            is_cooperative,
            lives: born * 1000,
            repeats_state: born.is_multiple_of(2),
        };
        client.begin_anew();
        client
    }

    /// Restarts the client without any state.
    pub(super) fn begin_anew(&mut self) {
        self.lives += 1;
        self.member =
            if self.is_classic { Name::default() } else { format!("{}-{}", self.name, self.lives).into() };
        self.is_alive = true;
        self.lose_all();
    }

    fn lose_all(&mut self) {
        self.phase = Phase::Out;
        self.epoch = 0;
        self.owned.clear();
        self.received = None;
    }

    /// Applies the received assignment: revokes partitions, then adds new ones. Returns the added ones.
    pub(super) fn carry_out(&mut self) -> Vec<Partition> {
        let Some(received) = self.received.take() else { return Vec::new() };
        let gained: Vec<Partition> = received.difference(&self.owned).copied().collect();
        let gives_up = self.owned.difference(&received).next().is_some();
        if received != self.owned {
            self.is_acknowledged = false;
        }
        self.owned = received;
        if self.is_classic && gives_up && self.phase == Phase::In {
            self.phase = Phase::Out;
        }
        gained
    }

    /// Its next request, if any.
    pub(super) fn request(&mut self, image: &ClusterImage) -> Option<Command> {
        if !self.is_alive {
            return None;
        }
        if !self.is_classic {
            return Some(Command::ConsumerHeartbeat(self.heartbeat().into()));
        }
        match std::mem::replace(&mut self.phase, Phase::Waiting) {
            Phase::Waiting => None,
            Phase::Out => Some(Command::Join(self.join())),
            Phase::MustSync(members) => Some(Command::Sync(SyncGroup {
                group: GROUP.into(),
                generation: self.epoch,
                member: self.member.clone(),
                instance: self.instance.clone(),
                assignments: assign(image, &members, self.is_cooperative),
                ..SyncGroup::default()
            })),
            Phase::In => Some(Command::Heartbeat(Heartbeat {
                group: GROUP.into(),
                generation: self.epoch,
                member: self.member.clone(),
                instance: self.instance.clone(),
            })),
        }
    }

    fn heartbeat(&mut self) -> ConsumerGroupHeartbeat {
        let joins = self.phase == Phase::Out;
        let sends_subscription = joins || !self.is_subscribed;
        let regex = self.regex.clone().unwrap_or_default();
        ConsumerGroupHeartbeat {
            group: GROUP.into(),
            member: self.member.clone(),
            epoch: self.epoch,
            instance: self.instance.clone(),
            rebalance_timeout_ms: if sends_subscription { 60_000 } else { -1 },
            topic_names: sends_subscription.then(|| self.topics.clone()),
            topic_regex: sends_subscription.then_some(regex),
            owned: (joins || !self.is_acknowledged).then(|| by_topic(&self.owned)),
            client_id: self.name.clone(),
            client_host: "/127.0.0.1".into(),
            fresh_member: "fresh".into(),
            ..ConsumerGroupHeartbeat::default()
        }
    }

    fn join(&mut self) -> JoinGroup {
        if !self.is_cooperative {
            self.owned.clear();
            self.received = None;
        }
        self.is_subscribed = true;
        self.is_acknowledged = true;
        self.lives += 1;
        JoinGroup {
            group: GROUP.into(),
            member: self.member.clone(),
            instance: self.instance.clone(),
            client_id: self.name.clone(),
            client_host: "/127.0.0.1".into(),
            protocol_type: "consumer".into(),
            protocols: vec![Protocol { name: "p".into(), metadata: subscription(&self.topics, &self.owned) }],
            session_timeout_ms: 10_000,
            rebalance_timeout_ms: 60_000,
            reason: None,
            fresh_member: format!("{}-{}", self.name, self.lives).into(),
            must_know_member: true,
            can_skip_assignment: true,
        }
    }

    /// The request with which it leaves; `for_a_while` if it is static and will come back.
    pub(super) fn goodbye(&self, for_a_while: bool) -> Option<Command> {
        if !self.is_classic {
            let leave = ConsumerGroupHeartbeat {
                group: GROUP.into(),
                member: self.member.clone(),
                epoch: if for_a_while && self.instance.is_some() { -2 } else { -1 },
                instance: self.instance.clone(),
                rebalance_timeout_ms: -1,
                ..ConsumerGroupHeartbeat::default()
            };
            return Some(Command::ConsumerHeartbeat(leave.into()));
        }
        // Static classic members do not leave.
        let leaver = MemberIdentity { member: self.member.clone(), ..MemberIdentity::default() };
        let leave = LeaveGroup { group: GROUP.into(), members: vec![leaver], ..LeaveGroup::default() };
        self.instance.is_none().then_some(Command::Leave(leave))
    }

    /// An answer was lost. Java's client then sends its full state, and librdkafka does not.
    pub(super) fn lost(&mut self) {
        if self.is_classic || self.repeats_state {
            self.is_acknowledged = false;
            self.is_subscribed = false;
        }
        if self.is_classic {
            self.phase = Phase::Out;
        }
    }

    pub(super) fn receive(&mut self, response: Response) {
        match response {
            Response::ConsumerHeartbeat(response) if !self.is_classic => self.receive_heartbeat(response),
            Response::Join(response) if self.is_classic => self.receive_join(response),
            Response::Sync(response) if self.is_classic => match response.error {
                ErrorCode::None => {
                    self.phase = Phase::In;
                    let (assigned, _) = codec::assignment(&response.assignment).unwrap_or_default();
                    let received = assigned
                        .into_iter()
                        .flat_map(|(topic, indexes)| indexes.into_iter().map(move |i| (topic_id(&topic), i)));
                    self.received = Some(received.collect());
                }
                error => self.refused(error),
            },
            Response::Heartbeat(ErrorCode::None) => self.phase = Phase::In,
            Response::Heartbeat(error) => self.refused(error),
            Response::Leave(_) | Response::ConsumerHeartbeat(_) | Response::Join(_) | Response::Sync(_) => {}
            other => panic!("{other:?}"),
        }
    }

    fn receive_heartbeat(&mut self, response: ConsumerGroupHeartbeatResponse) {
        match response.error {
            ErrorCode::None => {
                assert!(response.epoch >= self.epoch, "the epoch of {} decreased", self.name);
                self.phase = Phase::In;
                self.epoch = response.epoch;
                self.is_acknowledged = true;
                self.is_subscribed = true;
                if let Some(assignment) = response.assignment {
                    let all = assignment
                        .partitions
                        .into_iter()
                        .flat_map(|(t, ps)| ps.into_iter().map(move |p| (t, p)));
                    self.received = Some(all.collect()).filter(|all| *all != self.owned);
                }
            }
            ErrorCode::FencedMemberEpoch | ErrorCode::UnknownMemberId => self.lose_all(),
            // As in the Java client: the consumer stops permanently. It also does so on GROUP_ID_NOT_FOUND,
            // but that is never the answer to a member that is not leaving.
            ErrorCode::UnreleasedInstanceId => self.is_alive = false,
            error => panic!("{} received {error:?} {:?}", self.name, response.message),
        }
    }

    fn receive_join(&mut self, response: JoinGroupResponse) {
        match response.error {
            ErrorCode::None => {
                assert!(response.generation >= 0);
                self.epoch = response.generation;
                self.member = response.member;
                self.phase = Phase::MustSync(response.members);
            }
            ErrorCode::MemberIdRequired => {
                self.member = response.member;
                self.phase = Phase::Out;
            }
            error => self.refused(error),
        }
    }

    fn refused(&mut self, error: ErrorCode) {
        match error {
            ErrorCode::RebalanceInProgress => self.phase = Phase::Out,
            ErrorCode::IllegalGeneration => self.lose_all(),
            ErrorCode::UnknownMemberId => {
                self.lose_all();
                self.member = Name::default();
            }
            ErrorCode::FencedInstanceId => self.is_alive = false,
            error => panic!("{} received {error:?}", self.name),
        }
    }

    pub(super) fn subscribed<'a>(&self, image: &'a ClusterImage) -> Vec<(TopicId, &'a str, usize)> {
        let topics =
            image.topics.values().map(|topic| (topic.id, topic.name.as_str(), topic.partitions.len()));
        topics
            .filter(|(_, name, _)| {
                self.topics.iter().any(|topic| &**topic == *name)
                    || (!self.is_classic && self.regex.is_some() && name.starts_with('t'))
            })
            .collect()
    }
}

fn by_topic(owned: &BTreeSet<Partition>) -> Partitions {
    let mut topics = Partitions::new();
    for (topic, partition) in owned {
        topics.entry(*topic).or_default().insert(*partition);
    }
    topics
}

fn topic_name(id: TopicId) -> String {
    String::from_utf8_lossy(id.uuid().as_bytes()).trim_end_matches('\0').to_owned()
}

/// A `ConsumerProtocolSubscription` of version 1.
pub(super) fn subscription(topics: &[Name], owned: &BTreeSet<Partition>) -> Bytes {
    fn text(bytes: &mut BytesMut, text: &str) {
        bytes.put_i16(i16::try_from(text.len()).unwrap());
        bytes.put_slice(text.as_bytes());
    }
    fn count(bytes: &mut BytesMut, count: usize) {
        bytes.put_i32(i32::try_from(count).unwrap());
    }
    let mut bytes = BytesMut::new();
    bytes.put_i16(1);
    count(&mut bytes, topics.len());
    topics.iter().for_each(|topic| text(&mut bytes, topic));
    bytes.put_i32(-1);
    let owned = by_topic(owned);
    count(&mut bytes, owned.len());
    for (topic, partitions) in owned {
        text(&mut bytes, &topic_name(topic));
        count(&mut bytes, partitions.len());
        partitions.iter().for_each(|partition| bytes.put_i32(*partition));
    }
    bytes.freeze()
}

/// The assignment of a leader: the n-th partition for the n-th subscriber. With cooperative members,
/// partitions that another member still owns are left out.
fn assign(image: &ClusterImage, members: &[JoinedMember], is_cooperative: bool) -> Vec<(Name, Bytes)> {
    let members: Vec<_> =
        members.iter().map(|m| (&m.member, codec::subscription(&m.metadata).unwrap())).collect();
    let mut assigned: BTreeMap<&Name, BTreeMap<Name, Vec<i32>>> =
        members.iter().map(|(member, _)| (*member, BTreeMap::new())).collect();
    for topic in image.topics.values() {
        let name: Name = topic.name.as_str().into();
        let readers: Vec<_> = members.iter().filter(|(_, s)| s.topics.contains(&name)).collect();
        for index in 0..i32::try_from(topic.partitions.len()).unwrap() {
            let Some((reader, _)) = readers.get(usize::try_from(index).unwrap() % readers.len().max(1))
            else {
                continue;
            };
            let has =
                |owned: &[(Name, Vec<i32>)]| owned.iter().any(|(t, ps)| *t == name && ps.contains(&index));
            let other_has_it = members.iter().any(|(member, s)| member != reader && has(&s.owned));
            if !(is_cooperative && other_has_it) {
                assigned.get_mut(*reader).unwrap().entry(name.clone()).or_default().push(index);
            }
        }
    }
    let encoded = |partitions: BTreeMap<Name, Vec<i32>>| {
        codec::encode_assignment(1, &partitions.into_iter().collect::<Vec<_>>())
    };
    assigned.into_iter().map(|(member, partitions)| (member.clone(), encoded(partitions))).collect()
}
