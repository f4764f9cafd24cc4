//! A shard with its environment: clock, topics, settings, record log and unanswered requests.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use ketcd_base::types::{BrokerId, Millis, Moment, TopicId, TopicName};
use ketcd_config::GroupConfig;
use ketcd_metadata::image::{ClusterImage, PartitionImage, TopicImage};
use uuid::Uuid;

use super::show;
use crate::group::StandaloneShard;
use crate::group::command::{Command, GroupState, Name, OffsetFetch, Response};
use crate::group::context::{CoordinatorResult, Now, Ticket};
use crate::group::records::Record;
use crate::group::shard::Group;
use crate::group::timers::TimerKey;

/// A shard and its environment.
pub struct World {
    pub shard: StandaloneShard,
    pub settings: GroupConfig,
    pub image: ClusterImage,
    pub now: Now,
    /// All records written so far.
    pub log: Vec<Record>,
    /// Unanswered requests, by their name in the transcript.
    waiting: BTreeMap<Ticket, String>,
    tickets: u64,
    members: u64,
    timers: BTreeMap<TimerKey, Millis>,
}

impl Default for World {
    fn default() -> Self {
        let mut world = Self {
            shard: StandaloneShard::default(),
            settings: GroupConfig::default(),
            image: ClusterImage::default(),
            now: Now::default(),
            log: Vec::new(),
            waiting: BTreeMap::new(),
            tickets: 0,
            members: 0,
            timers: BTreeMap::new(),
        };
        world.shard.loaded(world.now, &world.settings, &world.image);
        world
    }
}

impl World {
    /// The next generated member id: `<begin>-<n>`.
    pub(super) fn fresh_member(&mut self, begin: &str) -> Name {
        self.members += 1;
        format!("{begin}-{}", self.members).into()
    }

    /// Runs one command and returns its effects.
    pub(super) fn ask(&mut self, label: &str, command: Command) -> Vec<String> {
        self.tickets += 1;
        let ticket = Ticket(self.tickets);
        self.waiting.insert(ticket, label.to_owned());
        let result = self.shard.step(self.now, &self.settings, &self.image, ticket, command);
        self.effects(result)
    }

    /// Advances the clock, handles the deadlines on the way and returns their effects.
    pub(super) fn advance(&mut self, to_ms: Millis) -> Vec<String> {
        let mut effects = Vec::new();
        while let Some(at_ms) =
            self.shard.next_deadline().map(Moment::ms_since_boot).filter(|at_ms| *at_ms <= to_ms)
        {
            self.set_time(at_ms.max(self.now.wall_ms));
            let result = self.shard.tick(self.now, &self.settings, &self.image);
            let here = self.effects(result);
            effects.extend(here.into_iter().map(|effect| format!("{at_ms}ms {effect}")));
        }
        self.set_time(to_ms);
        effects
    }

    fn set_time(&mut self, to_ms: Millis) {
        assert!(to_ms >= self.now.wall_ms, "the clock went backwards");
        self.now = Now { wall_ms: to_ms, moment: Moment::BOOT.plus_ms(to_ms), uncertainty_ms: 0 };
    }

    /// Sets the topics of the cluster. An existing topic keeps its id.
    pub(super) fn set_topics(&mut self, topics: &[(&str, usize)]) -> Vec<String> {
        self.image = ClusterImage { revision: self.image.revision + 1, ..ClusterImage::default() };
        for (name, partitions) in topics {
            let topic = topic_id(name);
            let name = TopicName::new(name).unwrap();
            self.image.topic_names.insert(name.clone(), topic);
            let partition = Arc::new(PartitionImage {
                replicas: vec![BrokerId(1)],
                leader: None,
                isr: Vec::new(),
                ..PartitionImage::assigned(Vec::new())
            });
            let partitions = vec![partition; *partitions];
            let topic_image = TopicImage {
                id: topic,
                name,
                mod_revision: self.image.revision,
                deleting: false,
                partitions,
            };
            self.image.topics.insert(topic, Arc::new(topic_image));
        }
        let result = self.shard.image_changed(self.now, &self.settings, &self.image);
        self.effects(result)
    }

    /// Another broker becomes coordinator: the log is replayed, and the connections of waiting requests end.
    pub fn reload(&mut self) -> Vec<String> {
        self.waiting.clear();
        self.shard = self.replayed();
        let result = self.shard.loaded(self.now, &self.settings, &self.image);
        self.effects(result)
    }

    fn replayed(&self) -> StandaloneShard {
        let mut shard = StandaloneShard::default();
        for record in &self.log {
            shard.replay(record.clone());
        }
        shard
    }

    fn effects(&mut self, result: CoordinatorResult) -> Vec<String> {
        let mut effects: Vec<String> =
            result.records.iter().map(|record| show::record(&self.image, record)).collect();
        self.log.extend(result.records);
        for (ticket, response) in result.responses {
            let label = self.waiting.remove(&ticket).expect("an answer without a request, or a second one");
            effects.push(format!("{label}< {}", show::respond(&self.image, &response)));
        }
        let timers: BTreeMap<TimerKey, Millis> =
            self.shard.timers().iter().map(|(key, at)| (key.clone(), at.ms_since_boot())).collect();
        for (key, at_ms) in &timers {
            if self.timers.get(key) != Some(at_ms)
                && let Some(key) = show::timer(key)
            {
                effects.push(format!("deadline {key} at {at_ms}ms"));
            }
        }
        self.timers = timers;
        effects
    }

    /// Invariant: a replay of the records on an empty shard gives the present state, except for state that is
    /// not in the log (members of a generation that has no assignment yet).
    pub fn assert_replayed_is_the_same(&mut self, name: &str) {
        let mut replayed = self.replayed();
        replayed.loaded(self.now, &self.settings, &self.image);
        let lived = self.durable_state(None);
        let lived_shard = std::mem::replace(&mut self.shard, replayed);
        let replayed = self.durable_state(Some(&lived_shard));
        self.shard = lived_shard;
        assert_eq!(lived, replayed, "{name}: a replay of the records gives another state");
    }

    /// The state of a shard that is in the log. Excludes classic groups that are rebalancing, in `of` or in
    /// this shard.
    fn durable_state(&mut self, of: Option<&StandaloneShard>) -> Vec<String> {
        let groups = of.unwrap_or(&self.shard).groups();
        let states: Vec<(Name, GroupState)> =
            groups.iter().map(|(name, group)| (name.clone(), group.listed(name).state)).collect();
        let mut known = Vec::new();
        for (group, state) in states {
            if !matches!(state, GroupState::PreparingRebalance | GroupState::CompletingRebalance) {
                match self.shard.groups().get(&group) {
                    Some(Group::Classic(classic)) => known.push(show::classic_state(classic)),
                    Some(Group::Consumer(_)) => {
                        known.extend(self.quietly(Command::DescribeConsumer(group.clone())));
                    }
                    Some(Group::Share(_) | Group::Streams(_)) | None => {
                        known.push(format!("no group {group}"))
                    }
                }
            }
            let fetch = OffsetFetch { group, epoch: -1, ..OffsetFetch::default() };
            known.extend(self.quietly(Command::FetchOffsets(fetch)));
        }
        known
    }

    fn quietly(&mut self, command: Command) -> Option<String> {
        let result = self.shard.step(self.now, &self.settings, &self.image, Ticket(0), command);
        assert!(result.records.is_empty(), "a read request wrote records");
        let (_, response): (Ticket, Response) = result.responses.into_iter().next()?;
        Some(show::respond(&self.image, &response))
    }
}

/// The id of the topic `name`: made of its letters, so that it is the same in every transcript.
pub(super) fn topic_id(name: &str) -> TopicId {
    let mut bytes = [0; 16];
    for (byte, letter) in bytes.iter_mut().zip(name.bytes()) {
        *byte = letter;
    }
    TopicId::new(Uuid::from_bytes(bytes)).unwrap()
}

/// A `ConsumerProtocolSubscription` of version 0.
pub fn subscription(topics: &[&str]) -> Bytes {
    let mut bytes = vec![0, 0];
    bytes.extend(i32::try_from(topics.len()).unwrap().to_be_bytes());
    for topic in topics {
        bytes.extend(i16::try_from(topic.len()).unwrap().to_be_bytes());
        bytes.extend(topic.as_bytes());
    }
    bytes.extend((-1_i32).to_be_bytes());
    bytes.into()
}
