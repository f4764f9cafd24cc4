//! A shard with its environment. The log has the batches of the runtime, so a replay decodes them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use ketcd_base::types::{BrokerId, Millis, Moment, Producer, ProducerEpoch, ProducerId, TopicId, TopicName};
use ketcd_config::GroupConfig;
use ketcd_metadata::image::{ClusterImage, PartitionImage, TopicImage};
use ketcd_protocol::error::ErrorCode;
use ketcd_protocol::records::marker::EndMarker;
use uuid::Uuid;

use crate::group::StandaloneShard;
use crate::group::command::{
    Command, CommitPartition, CommitTopic, ConsumerGroupHeartbeat, ConsumerHeartbeat, EndTransaction,
    JoinGroup, JoinGroupResponse, List, ListedGroup, Name, OffsetCommit, OffsetFetch, OffsetFetchTopic,
    Partitions, Protocol, Response, StateChange, SyncGroup, TransactionOffsetCommit,
    TransactionOffsetCommitResult,
};
use crate::group::context::{CoordinatorResult, Now, Ticket};
use crate::group::records::Record;
use crate::group::shard::GroupShard;
use crate::group::tests::transcripts::world::subscription;
use crate::runtime::IntoCommand;

pub(super) struct World {
    pub(super) shard: StandaloneShard,
    pub(super) settings: GroupConfig,
    pub(super) image: ClusterImage,
    pub(super) now: Now,
    pub(super) log: Vec<Bytes>,
    /// The records in `log`.
    pub(super) records: Vec<Record>,
    /// Tickets without an answer.
    pub(super) parked: BTreeSet<Ticket>,
    /// Answers of later turns that the test has not read yet.
    pub(super) responses: BTreeMap<Ticket, Response>,
    /// Tasks that the test has not ended yet.
    pub(super) tasks: Vec<(Name, StateChange)>,
    tickets: u64,
}

impl Default for World {
    fn default() -> Self {
        let mut world = Self {
            shard: StandaloneShard::default(),
            settings: GroupConfig::default(),
            image: ClusterImage::default(),
            now: Now::default(),
            log: Vec::new(),
            records: Vec::new(),
            parked: BTreeSet::new(),
            responses: BTreeMap::new(),
            tasks: Vec::new(),
            tickets: 0,
        };
        world.make_topic("t", 4);
        world.reload();
        world
    }
}

impl World {
    /// The ticket of a command, and its answer if it came at once.
    pub(super) fn asks_as(&mut self, command: Command) -> (Ticket, Option<Response>) {
        self.tickets += 1;
        let ticket = Ticket(self.tickets);
        self.parked.insert(ticket);
        let result = self.shard.step(self.now, &self.settings, &self.image, ticket, command);
        self.take(result);
        (ticket, self.responses.remove(&ticket))
    }

    pub(super) fn asks(&mut self, command: Command) -> Option<Response> {
        self.asks_as(command).1
    }

    pub(super) fn command(&mut self, command: Command) -> Response {
        self.asks(command).expect("an answer at once")
    }

    pub(super) fn ask<A: IntoCommand<GroupShard>>(&mut self, question: A) -> A::Response {
        A::from_response(self.command(question.into_command())).expect("the answer to this question")
    }

    /// Checks that every command is answered once.
    fn take(&mut self, result: CoordinatorResult) {
        self.store(&result);
        self.take_answers(result.responses);
        self.tasks.extend(result.tasks);
    }

    fn store(&mut self, result: &CoordinatorResult) {
        self.log.extend(StandaloneShard::encode(result, self.now));
        self.records.extend_from_slice(&result.records);
    }

    fn take_answers(&mut self, responses: Vec<(Ticket, Response)>) {
        for (ticket, response) in responses {
            assert!(self.parked.remove(&ticket), "{ticket:?} got a second answer: {response:?}");
            self.responses.insert(ticket, response);
        }
    }

    /// Advances the clock and handles each deadline at its time.
    pub(super) fn advance(&mut self, by_ms: Millis) {
        let end = self.now.moment.plus_ms(by_ms);
        while self.shard.next_deadline().is_some_and(|at| at <= end) {
            self.next_deadline();
        }
        self.jump_to(end);
    }

    pub(super) fn next_deadline(&mut self) {
        let at = self.shard.next_deadline().expect("a deadline");
        self.jump_to(at.max(self.now.moment));
        let result = self.tick();
        self.take_answers(result.responses);
        self.tasks.extend(result.tasks);
        let next = self.shard.next_deadline();
        assert!(next.is_none_or(|next| next > at), "the deadline at {at:?} is due again");
    }

    fn jump_to(&mut self, moment: Moment) {
        self.jump(moment.ms_since_boot() - self.now.moment.ms_since_boot());
    }

    /// Advances the clock without handling deadlines.
    pub(super) fn jump(&mut self, by_ms: Millis) {
        self.now.moment = self.now.moment.plus_ms(by_ms);
        self.now.wall_ms += by_ms;
    }

    pub(super) fn tick(&mut self) -> CoordinatorResult {
        let result = self.shard.tick(self.now, &self.settings, &self.image);
        self.store(&result);
        result
    }

    pub(super) fn make_topic(&mut self, name: &str, partitions: usize) {
        let partition = PartitionImage {
            replicas: vec![BrokerId(1)],
            leader: None,
            isr: Vec::new(),
            ..PartitionImage::assigned(Vec::new())
        };
        let id = TopicId::new(Uuid::from_u128(self.image.topics.len() as u128 + 1)).unwrap();
        let name = TopicName::new(name).unwrap();
        self.image.revision += 1;
        self.image.topic_names.insert(name.clone(), id);
        let partition = Arc::new(partition);
        let partitions = vec![partition; partitions];
        let topic = TopicImage { id, name, mod_revision: self.image.revision, deleting: false, partitions };
        self.image.topics.insert(id, Arc::new(topic));
    }

    pub(super) fn begin_deletion(&mut self, name: &str) {
        self.image.revision += 1;
        if let Some(id) = self.image.topic_names.remove(name) {
            Arc::make_mut(self.image.topics.get_mut(&id).unwrap()).deleting = true;
        }
    }

    pub(super) fn image_changed(&mut self) {
        let result = self.shard.image_changed(self.now, &self.settings, &self.image);
        self.take(result);
    }

    /// Another broker becomes coordinator: parked requests get no answer.
    pub(super) fn reload(&mut self) {
        self.parked.clear();
        self.responses.clear();
        self.tasks.clear();
        self.shard = self.replayed();
        let result = self.shard.loaded(self.now, &self.settings, &self.image);
        self.take(result);
        self.image_changed();
    }

    /// Adds a record to the log that this shard has not written.
    pub(super) fn append(&mut self, record: Record) {
        self.take(CoordinatorResult { records: vec![record], ..CoordinatorResult::default() });
    }

    /// A shard replayed from the log.
    pub(super) fn replayed(&self) -> StandaloneShard {
        let mut shard = StandaloneShard::default();
        shard.replay_batches(&self.log);
        shard
    }

    pub(super) fn join(&mut self, group: &str, member: &str) -> JoinGroup {
        self.tickets += 1;
        JoinGroup {
            group: group.into(),
            member: member.into(),
            client_id: "c".into(),
            client_host: "/127.0.0.1".into(),
            protocol_type: "consumer".into(),
            protocols: vec![Protocol { name: "range".into(), metadata: subscription(&["t"]) }],
            session_timeout_ms: 10_000,
            rebalance_timeout_ms: 20_000,
            fresh_member: format!("m-{}", self.tickets).into(),
            ..JoinGroup::default()
        }
    }

    pub(super) fn joins(&mut self, group: &str, member: &str) -> JoinGroupResponse {
        let join = self.join(group, member);
        self.ask(join)
    }

    /// Joins, and advances the clock until the join is answered.
    pub(super) fn joins_until_answered(&mut self, group: &str) -> JoinGroupResponse {
        let join = self.join(group, "");
        let (ticket, response) = self.asks_as(Command::Join(join));
        if let Some(response) = response {
            self.responses.insert(ticket, response);
        }
        loop {
            match self.responses.remove(&ticket) {
                Some(Response::Join(joined)) => return joined,
                Some(other) => panic!("{other:?}"),
                None => self.next_deadline(),
            }
        }
    }

    /// Creates a classic group with one stable member. Returns its id and generation.
    pub(super) fn lone_member(&mut self, group: &str) -> (Name, i32) {
        let joined = self.joins_until_answered(group);
        assert_eq!((joined.error, &joined.leader), (ErrorCode::None, &joined.member));
        let sync = SyncGroup {
            group: group.into(),
            generation: joined.generation,
            member: joined.member.clone(),
            ..SyncGroup::default()
        };
        assert_eq!(self.ask(sync).error, ErrorCode::None);
        (joined.member, joined.generation)
    }

    /// Joins a member of the new protocol. Returns its epoch.
    pub(super) fn consumer_joins(&mut self, group: &str, member: &str) -> i32 {
        let response = self.ask(ConsumerHeartbeat::from(heartbeat(group, member, 0)));
        assert_eq!(response.error, ErrorCode::None, "{:?}", response.message);
        response.epoch
    }

    /// Commits offsets and returns the error of the first partition.
    pub(super) fn commit(&mut self, commit: OffsetCommit) -> ErrorCode {
        let commit = OffsetCommit { topics: self.with_ids(commit.topics), ..commit };
        self.ask(commit)[0].1[0].error
    }

    /// Commits offsets in a transaction that the transaction coordinator confirms. Returns the error of the
    /// first partition.
    pub(super) fn commit_in_transaction(&mut self, producer: Producer, commit: OffsetCommit) -> ErrorCode {
        let commit = OffsetCommit { topics: self.with_ids(commit.topics), ..commit };
        let request = TransactionOffsetCommit { commit, producer, verification: None };
        let response = match self.ask(request.clone()) {
            TransactionOffsetCommitResult::Unverified(number) => {
                self.ask(TransactionOffsetCommit { verification: Some(number), ..request })
            }
            response => response,
        };
        match response {
            TransactionOffsetCommitResult::Done(topics) => topics[0].1[0].error,
            TransactionOffsetCommitResult::Unverified(_) => panic!("verified but forgotten"),
        }
    }

    /// Ends a transaction whose marker has the same epoch.
    pub(super) fn end_transaction(&mut self, producer: Producer, commits: bool) -> ErrorCode {
        let marker = EndMarker { commits, coordinator_epoch: 1 };
        self.end(EndTransaction { producer, marker, has_new_epoch: false, may_end: None })
    }

    pub(super) fn end(&mut self, end: EndTransaction) -> ErrorCode {
        self.ask(end).map_or_else(|refusal| refusal.code(), |()| ErrorCode::None)
    }

    /// The offset of partition 0 for a consumer that reads transactions.
    pub(super) fn stable(&mut self, group: &str) -> Result<i64, ErrorCode> {
        let topics = Some(vec![topic("t", 0)]);
        let fetch = OffsetFetch { group: group.into(), epoch: -1, topics, ..OffsetFetch::default() };
        let response = self.ask(OffsetFetch { require_stable: true, ..fetch });
        let fetched = &response.topics[0].partitions[0];
        match fetched.error {
            ErrorCode::None => Ok(fetched.offset),
            error => {
                assert_eq!(fetched.offset, -1);
                Err(error)
            }
        }
    }

    fn with_ids(&self, topics: Vec<CommitTopic>) -> Vec<CommitTopic> {
        let id = |name: &str| self.image.topic_names.get(name).copied().unwrap_or_default();
        topics.into_iter().map(|topic| CommitTopic { id: id(&topic.name), ..topic }).collect()
    }

    /// The committed offset of partition 0.
    pub(super) fn committed(&mut self, group: &str) -> i64 {
        let topics = Some(vec![topic("t", 0)]);
        let fetch = OffsetFetch { group: group.into(), epoch: -1, topics, ..OffsetFetch::default() };
        let response = self.ask(fetch);
        assert_eq!(response.error, ErrorCode::None);
        response.topics[0].partitions[0].offset
    }

    pub(super) fn delete_group(&mut self, group: &str) -> ErrorCode {
        match self.command(Command::DeleteGroup(group.into())) {
            Response::DeleteGroup(error) => error,
            other => panic!("{other:?}"),
        }
    }

    pub(super) fn listed(&mut self) -> Vec<ListedGroup> {
        match self.command(Command::List(List)) {
            Response::List(listed) => listed,
            other => panic!("{other:?}"),
        }
    }
}

pub(super) const fn producer(id: i64, epoch: i16) -> Producer {
    Producer { id: ProducerId(id), epoch: ProducerEpoch(epoch) }
}

/// A heartbeat with the full state of the member.
pub(super) fn heartbeat(group: &str, member: &str, epoch: i32) -> ConsumerGroupHeartbeat {
    ConsumerGroupHeartbeat {
        group: group.into(),
        member: member.into(),
        epoch,
        rebalance_timeout_ms: 20_000,
        topic_names: Some(vec!["t".into()]),
        owned: Some(Partitions::new()),
        client_id: "c".into(),
        client_host: "/127.0.0.1".into(),
        ..ConsumerGroupHeartbeat::default()
    }
}

pub(super) fn topic(name: &str, partition: i32) -> OffsetFetchTopic {
    OffsetFetchTopic { name: name.into(), partitions: vec![partition], ..OffsetFetchTopic::default() }
}

/// A commit without a member, to partition 0.
pub(super) fn commit_of(group: &str, offset: i64) -> OffsetCommit {
    let partition =
        CommitPartition { index: 0, offset, leader_epoch: 0, metadata: None, ..Default::default() };
    OffsetCommit {
        group: group.into(),
        generation: -1,
        topics: vec![CommitTopic { name: "t".into(), id: TopicId::ZERO, partitions: vec![partition] }],
        ..OffsetCommit::default()
    }
}

/// A commit of a member, to partition 0, in the version that members of the new protocol need.
pub(super) fn member_commit(group: &str, member: &str, generation: i32, offset: i64) -> OffsetCommit {
    OffsetCommit { member: member.into(), generation, knows_stale_epoch: true, ..commit_of(group, offset) }
}
