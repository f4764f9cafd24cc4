//! A shard with its environment: clock, topics and record log.

use std::sync::Arc;

use ketcd_base::types::{BrokerId, Millis, Moment, TopicId, TopicName};
use ketcd_config::{GroupConfig, Range};
use ketcd_metadata::image::{ClusterImage, PartitionImage, TopicImage};
use uuid::Uuid;

use crate::group::StandaloneShard;
use crate::group::command::{
    Command, DescribedConsumerGroup, DescribedGroup, List, ListedGroup, Name, Response,
};
use crate::group::context::{CoordinatorResult, Now, Ticket};
use crate::group::records::Record;

/// The only group.
pub(super) const GROUP: &str = "g";

/// The id of the topic `name`: its letters.
pub(super) fn topic_id(name: &str) -> TopicId {
    let mut bytes = [0; 16];
    for (byte, letter) in bytes.iter_mut().zip(name.bytes()) {
        *byte = letter;
    }
    TopicId::new(Uuid::from_bytes(bytes)).unwrap()
}

pub(super) struct World {
    pub(super) shard: StandaloneShard,
    pub(super) settings: GroupConfig,
    pub(super) image: ClusterImage,
    pub(super) now: Now,
    pub(super) log: Vec<Record>,
    tickets: u64,
}

impl World {
    pub(super) fn new() -> Self {
        let settings = GroupConfig {
            consumer_session_timeout_ms: Range {
                key: "consumer.session.timeout.ms",
                default: 45_000,
                min: 45_000,
                max: 60_000,
            },
            initial_rebalance_delay_ms: 0,
            ..GroupConfig::default()
        };
        let mut world = Self {
            shard: StandaloneShard::default(),
            settings,
            image: ClusterImage::default(),
            now: Now { wall_ms: 1_000_000, moment: Moment::BOOT, uncertainty_ms: 0 },
            log: Vec::new(),
            tickets: 0,
        };
        world.shard.loaded(world.now, &world.settings, &world.image);
        world
    }

    /// Sets the number of partitions of a topic; 0 deletes it.
    pub(super) fn set_topic(&mut self, name: &str, partitions: usize) -> CoordinatorResult {
        let id = topic_id(name);
        self.image.revision += 1;
        let name = TopicName::new(name).unwrap();
        if partitions == 0 {
            self.image.topic_names.remove(&name);
            self.image.topics.remove(&id);
        } else {
            let partition = Arc::new(PartitionImage {
                replicas: vec![BrokerId(1)],
                leader: None,
                isr: Vec::new(),
                ..PartitionImage::assigned(Vec::new())
            });
            let partitions = vec![partition; partitions];
            let mod_revision = self.image.revision;
            let topic = TopicImage { id, name: name.clone(), mod_revision, deleting: false, partitions };
            self.image.topic_names.insert(name, id);
            self.image.topics.insert(id, Arc::new(topic));
        }
        let result = self.shard.image_changed(self.now, &self.settings, &self.image);
        self.written(result)
    }

    fn written(&mut self, result: CoordinatorResult) -> CoordinatorResult {
        self.log.extend(result.records.iter().cloned());
        result
    }

    pub(super) fn ask(&mut self, command: Command) -> (Ticket, CoordinatorResult) {
        self.tickets += 1;
        let ticket = Ticket(self.tickets);
        let result = self.shard.step(self.now, &self.settings, &self.image, ticket, command);
        (ticket, self.written(result))
    }

    /// Advances the clock and handles the deadlines on the way.
    pub(super) fn advance(&mut self, by_ms: Millis) -> Vec<CoordinatorResult> {
        let until = self.now.moment.plus_ms(by_ms);
        let mut turns = Vec::new();
        while let Some(at) = self.shard.next_deadline().filter(|at| *at <= until) {
            self.go_to(at.max(self.now.moment));
            let result = self.shard.tick(self.now, &self.settings, &self.image);
            turns.push(self.written(result));
        }
        self.go_to(until);
        turns
    }

    fn go_to(&mut self, moment: Moment) {
        self.now.wall_ms += moment.ms_since_boot() - self.now.moment.ms_since_boot();
        self.now.moment = moment;
    }

    /// A shard replayed from the log.
    pub(super) fn replayed(&self) -> StandaloneShard {
        let mut shard = StandaloneShard::default();
        for record in &self.log {
            shard.replay(record.clone());
        }
        shard
    }

    /// Another broker becomes coordinator: state that is not in the log is lost.
    pub(super) fn reload(&mut self) -> CoordinatorResult {
        self.shard = self.replayed();
        let result = self.shard.loaded(self.now, &self.settings, &self.image);
        self.written(result)
    }

    pub(super) fn described(&mut self) -> DescribedConsumerGroup {
        let mut shard = std::mem::take(&mut self.shard);
        let described = described(&mut shard, self);
        self.shard = shard;
        described
    }

    pub(super) fn described_classic(&mut self) -> DescribedGroup {
        match self.ask(Command::DescribeClassic(GROUP.into())).1.responses.remove(0).1 {
            Response::DescribeClassic(described) => described,
            other => panic!("{other:?}"),
        }
    }

    pub(super) fn listed(&mut self) -> Option<ListedGroup> {
        match self.ask(Command::List(List)).1.responses.remove(0).1 {
            Response::List(mut listed) => listed.pop(),
            other => panic!("{other:?}"),
        }
    }

    /// Invariant: a replay of the records on an empty shard gives the present state.
    pub(super) fn assert_replayed_is_the_same(&mut self) {
        let mut replayed = self.replayed();
        let after = described(&mut replayed, self);
        let before = self.described();
        assert_eq!(before, after, "a replay of the records gives another state");
    }
}

fn described(shard: &mut StandaloneShard, world: &World) -> DescribedConsumerGroup {
    let command = Command::DescribeConsumer(Name::from(GROUP));
    let mut result = shard.step(world.now, &world.settings, &world.image, Ticket(0), command);
    assert_eq!(result.records, [], "a read request wrote records");
    match result.responses.remove(0).1 {
        Response::DescribeConsumer(described) => described,
        other => panic!("{other:?}"),
    }
}
