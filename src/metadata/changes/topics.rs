//! Creates, extends and deletes topics.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use futures_util::{StreamExt as _, stream};
use ketcd_base::types::mirror::MirrorMark;
use ketcd_base::types::{BrokerId, LeaderEpoch, Millis, TopicId, TopicName};

use super::new_partitions::NewPartitions;
use super::{CurrentState, Decision};
use crate::error::MetadataError;
use crate::handle::Metadata;
use crate::image::{ClusterImage, ConfigEntity, ReplicaEntry, TopicImage};
use crate::keys::{ConfigValue, Key, Record, TopicNameValue, TopicValue, UndeleteInfo};
use crate::limits::within_limits;
use crate::restore::held;
use crate::session::Session;
use crate::tiers;
use crate::txn::{Guard, GuardedTxn, builders};

/// Maximum number of ISRs in the value of a deleted topic, whose size is limited.
const UNDO_ISRS_MAX: usize = 500;
/// The most steps of one [`Metadata::advance_deletions`] that are in progress at the same time.
const CONCURRENT_STEPS_MAX: usize = 512;

/// A topic to create, with its replicas already placed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewTopic {
    pub name: TopicName,
    /// Its id: new, never used before (rule E12).
    pub id: TopicId,
    /// Replicas of each partition, in preference order; none of the lists is empty.
    pub assignment: Vec<Vec<BrokerId>>,
    /// Its dynamic configuration.
    pub configs: BTreeMap<String, String>,
    /// For a topic whose logs exist: its first leader epoch, above all epochs in the logs. Only the first
    /// replica of each partition is then in sync.
    pub adopts_logs_from: Option<LeaderEpoch>,
    /// For a deleted topic that comes back: the `mod_revision` of its value, which must not have changed.
    /// Else 0.
    pub replaces_revision: i64,
    /// The mark, if the topic is a mirror.
    pub mirror: Option<Arc<MirrorMark>>,
}

/// A step in the deletion of a topic. All but the first two are idempotent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DeletionStep {
    /// The topic's name is free immediately; its value stays with `deleting` until [`DeletionStep::Finish`].
    Begin,
    /// Begins a deletion that can be undone. The topic's name is free immediately, but brokers keep the logs
    /// for this time, or until [`DeletionStep::EndUndo`].
    BeginWithUndo(Millis),
    /// The deletion can be undone, and this broker has kept its logs as strays: it is added to `kept_by`.
    Kept,
    /// The deletion is final, and goes on like any other. Does nothing if the topic has come back.
    EndUndo,
    /// This broker has deleted its logs of the topic: it is removed from `remaining`.
    Removed,
    /// All brokers have deleted their logs: the key is deleted. Only the controller can do this.
    Finish,
}

impl Metadata {
    /// Creates a topic with the given assignment. Like all changes, the call returns the etcd revision once
    /// this broker's image contains the change, completes even if the caller stops waiting, and fails within
    /// about 2 s while etcd does not respond.
    pub async fn create_topic(&self, topic: NewTopic) -> Result<i64, MetadataError> {
        check_assignment(&topic.name, &topic.assignment)?;
        let created_ms = self.0.context.clock.latest_ms();
        self.change(Key::TopicByName(topic.name.clone()), move |now| topic.create(created_ms, now)).await
    }

    /// Adds partitions `expected..`, with `added` as their replicas, to a topic that has exactly `expected`.
    ///
    /// Fails with [`MetadataError::NotFound`] if the topic does not exist, with [`MetadataError::Conflict`]
    /// if it has another number of partitions, or for the reasons that [`Metadata::create_topic`] gives for
    /// all changes.
    pub async fn create_partitions(
        &self,
        topic: TopicId,
        expected: usize,
        added: Vec<Vec<BrokerId>>,
    ) -> Result<i64, MetadataError> {
        self.change(Key::TopicById(topic), move |now| extend(topic, expected, &added, None, now)).await
    }

    /// Adds partitions whose logs already exist (see [`NewTopic::adopts_logs_from`]) to a topic that has
    /// exactly `expected` partitions. `added` lists the replicas of each new partition.
    pub async fn adopt_partitions(
        &self,
        topic: TopicId,
        expected: usize,
        added: Vec<Vec<BrokerId>>,
        leader_epoch: LeaderEpoch,
    ) -> Result<i64, MetadataError> {
        self.change(Key::TopicById(topic), move |now| {
            extend(topic, expected, &added, Some(leader_epoch), now)
        })
        .await
    }

    /// Makes one step in the deletion of each topic, and returns the result of each step.
    pub async fn advance_deletions(
        &self,
        steps: BTreeMap<TopicId, DeletionStep>,
    ) -> BTreeMap<TopicId, Result<i64, MetadataError>> {
        if steps.is_empty() {
            return BTreeMap::new();
        }

        let context = self.0.context.clone();
        let me = self.broker_id();
        let to_advance = Vec::from_iter(steps.clone());
        let advance = async move {
            // The replicas and ISRs come from the image. Outdated ones would name brokers that lack records.
            if to_advance.iter().any(|(_, step)| matches!(step, DeletionStep::BeginWithUndo(_))) {
                context.catch_up().await?;
            }

            let session = Arc::clone(&context.session);
            let now_ms = context.clock.latest_ms();
            let decide = move |topic, step, now: &CurrentState<TopicValue>| match step {
                DeletionStep::Begin => delete(topic, None, now),
                DeletionStep::BeginWithUndo(ms) => {
                    delete(topic, Some(now_ms..now_ms.saturating_add(ms)), now)
                }
                DeletionStep::Kept => Ok(edit(topic, now, |value| note_kept(value, me))),
                DeletionStep::EndUndo => Ok(end_undo(topic, now)),
                DeletionStep::Removed => Ok(edit(topic, now, |value| value.remaining.retain(|id| *id != me))),
                DeletionStep::Finish => finish_deletion(topic, controller_guard(&session, now)?, now),
            };
            let (context, decide) = (&context, &decide);
            let advanced = stream::iter(to_advance).map(|(topic, step)| async move {
                (topic, context.change(&Key::TopicById(topic), |now| decide(topic, step, now)).await)
            });
            Ok(advanced.buffer_unordered(CONCURRENT_STEPS_MAX).collect().await)
        };

        let results = self.run(advance).await.and_then(|results| results);
        results.unwrap_or_else(|error| steps.into_keys().map(|topic| (topic, Err(error.clone()))).collect())
    }

    /// Begins the deletion of a topic that is not in etcd, but has logs on the brokers `holders`. It
    /// continues like any other deletion.
    pub async fn delete_unknown_topic(
        &self,
        topic: TopicId,
        name: TopicName,
        holders: Vec<BrokerId>,
    ) -> Result<i64, MetadataError> {
        let value = Record::new(TopicValue {
            name,
            created_ms: self.0.context.clock.latest_ms(),
            assignment: vec![holders.clone()],
            epochs: [].into(),
            leader_epoch: LeaderEpoch::default(),
            deleting: true,
            remaining: holders,
            undo: None,
            mirror: None,
            was_mirror: false,
            promotion: None,
        });
        let key = Key::TopicById(topic);
        self.change(key.clone(), move |now: &CurrentState<TopicValue>| match now.record {
            Some(_) => Err(MetadataError::AlreadyExists { what: format!("topic {topic}") }),
            None => {
                let txn = GuardedTxn::new(format!("deletion of the logs of topic {topic}"))
                    .put(now.bytes(&key), value.encode());
                Ok(Decision::Write(held::release_name(txn, &now.keys, &now.image, &value.value.name)))
            }
        })
        .await
    }
}

/// Edits the value of a topic, if there is one.
fn edit(topic: TopicId, now: &CurrentState<TopicValue>, edit: impl FnOnce(&mut TopicValue)) -> Decision {
    let Some(mut record) = now.record.clone() else { return Decision::Unchanged };
    edit(&mut record.value);
    if now.record.as_ref() == Some(&record) {
        return Decision::Unchanged;
    }
    let txn = GuardedTxn::new(format!("deletion of topic {topic}"));
    Decision::Write(txn.put(now.bytes(&Key::TopicById(topic)), record.encode()))
}

fn end_undo(topic: TopicId, now: &CurrentState<TopicValue>) -> Decision {
    let undo = now.record.as_ref().and_then(|record| record.value.undo.as_ref());
    match edit(topic, now, |value| value.undo = None) {
        Decision::Write(txn) => Decision::Write(end_tier(txn, topic, undo.map(|undo| &undo.configs), now)),
        unchanged => unchanged,
    }
}

/// Adds to the final deletion of a topic with these `settings` that its objects in the bucket are deleted
/// too.
fn end_tier(
    txn: GuardedTxn,
    topic: TopicId,
    settings: Option<&BTreeMap<String, String>>,
    now: &CurrentState<TopicValue>,
) -> GuardedTxn {
    let has_tier = settings.is_some_and(tiers::is_enabled) || now.image.tier_generation(topic) > 0;
    if has_tier { tiers::end_generation(txn, &now.keys, &now.image, topic) } else { txn }
}

fn note_kept(value: &mut TopicValue, by: BrokerId) {
    if let Some(undo) = value.undo.as_mut().filter(|undo| !undo.kept_by.contains(&by)) {
        undo.kept_by.push(by);
    }
}

impl NewTopic {
    /// Whether the limits of its prefixes apply. They never keep an operator from adopting strays, which may
    /// be the only copy of their records.
    pub const fn is_subject_to_limits(&self) -> bool {
        self.adopts_logs_from.is_none() || self.replaces_revision > 0
    }

    fn create(
        &self,
        created_ms: Millis,
        now: &CurrentState<TopicNameValue>,
    ) -> Result<Decision, MetadataError> {
        let what = format!("topic {}", self.name);
        match &now.record {
            // An earlier call has created it, but its response was lost.
            Some(named) if named.value.id == self.id => return Ok(Decision::Unchanged),
            Some(_) => return Err(MetadataError::AlreadyExists { what }),
            None => {}
        }
        let revision = now.image.topics.get(&self.id).map(|deleted| deleted.mod_revision);
        if self.replaces_revision > 0 && revision != Some(self.replaces_revision) {
            let why = "it was permanently deleted or undeleted meanwhile".to_owned();
            return Err(MetadataError::Invalid { what, why });
        }
        if tiers::is_enabled(&self.configs) {
            now.image.check_tiering()?;
        }
        if self.mirror.is_some() {
            now.image.check_mirrors()?;
        }

        let logs_exist = self.adopts_logs_from.is_some();
        let new = match NewPartitions::of(&now.image, 0, &self.assignment, logs_exist) {
            Ok(new) => new,
            Err(missing) => return wait_for_broker(missing, now),
        };
        let deleted = now.image.topic_values.get(&self.id);
        let value = Record::new(TopicValue {
            name: self.name.clone(),
            created_ms,
            assignment: self.assignment.clone(),
            epochs: new.epochs().into(),
            leader_epoch: self.adopts_logs_from.unwrap_or_default(),
            deleting: false,
            remaining: Vec::new(),
            undo: None,
            mirror: self.mirror.clone(),
            was_mirror: deleted.is_some_and(|deleted| deleted.was_mirror),
            promotion: deleted.and_then(|deleted| deleted.promotion.clone()),
        });

        let mut txn =
            builders::create_topic(&now.keys, self.id, &value, &new.running, self.replaces_revision);
        if !self.configs.is_empty() {
            let configs = Record::new(ConfigValue { entries: self.configs.clone() });
            let key = Key::Config(ConfigEntity::Topic(self.name.clone()));
            txn = txn.put(now.bytes(&key), configs.encode());
        }
        if logs_exist || tiers::is_enabled(&self.configs) || self.mirror.is_some() {
            // The feature level must not change before this is applied.
            txn = txn.when(Guard::ChangedBefore(now.bytes(&Key::Cluster), now.image.revision + 1));
        }
        if self.is_subject_to_limits() {
            txn = within_limits(txn, &now.keys, &now.image, &self.name, self.assignment.len())?;
        }
        Ok(Decision::Write(new.with_running_leaders(txn, &now.keys, self.id, &value.value)))
    }
}

/// A broker that was registered at the first attempt is probably about to register again, so a later attempt
/// waits for it.
fn wait_for_broker<T>(missing: MetadataError, now: &CurrentState<T>) -> Result<Decision, MetadataError> {
    if now.is_retry { Ok(Decision::Wait(missing)) } else { Err(missing) }
}

/// The topic's value, unless it is gone or being deleted.
fn existing(topic: TopicId, now: &CurrentState<TopicValue>) -> Result<Record<TopicValue>, MetadataError> {
    let record = now.record.as_ref().filter(|record| !record.value.deleting).cloned();
    record.ok_or_else(|| MetadataError::NotFound { what: format!("topic {topic}") })
}

fn extend(
    topic: TopicId,
    expected: usize,
    added: &[Vec<BrokerId>],
    adopts_logs_from: Option<LeaderEpoch>,
    now: &CurrentState<TopicValue>,
) -> Result<Decision, MetadataError> {
    let mut record = existing(topic, now)?;
    let name = record.value.name.clone();
    check_assignment(&name, added)?;
    if record.value.assignment.len() != expected {
        return Err(MetadataError::Conflict { what: format!("topic {name}"), attempts: 1 });
    }
    if let Some(leader_epoch) = adopts_logs_from {
        record.value.leader_epoch = record.value.leader_epoch.max(leader_epoch);
    }

    let from = i32::try_from(expected).unwrap_or(i32::MAX);
    let new = match NewPartitions::of(&now.image, from, added, adopts_logs_from.is_some()) {
        Ok(new) => new,
        Err(missing) => return wait_for_broker(missing, now),
    };
    // Earlier partitions keep their recorded broker epochs: a newer registration did not hold their records.
    record.value.epochs = record.value.epochs.iter().cloned().chain(new.epochs()).collect();
    record.value.assignment.extend_from_slice(added);

    let txn = GuardedTxn::new(format!("extension of topic {name}"));
    let mut txn = builders::with_registrations(txn, &now.keys, &new.running)
        .put(now.bytes(&Key::TopicById(topic)), record.encode());
    if adopts_logs_from.is_none() {
        txn = within_limits(txn, &now.keys, &now.image, &name, added.len())?;
    }
    Ok(Decision::Write(new.with_running_leaders(txn, &now.keys, topic, &record.value)))
}

/// `kept`: the time in which the deletion can be undone.
pub(super) fn delete(
    topic: TopicId,
    kept: Option<Range<Millis>>,
    now: &CurrentState<TopicValue>,
) -> Result<Decision, MetadataError> {
    let mut record = existing(topic, now)?;
    let name = record.value.name.clone();
    if now.image.topic_names.get(&name) != Some(&topic) {
        // This image may lack a new topic.
        return Ok(Decision::Wait(MetadataError::NotFound { what: format!("topic {topic}") }));
    }
    record.value.deleting = true;
    record.value.remaining = holders(&now.image, topic, &record.value);
    if let Some(kept) = kept {
        let last = now.image.topics.get(&topic);
        let Some(last) = last.filter(|last| last.partitions.len() == record.value.assignment.len()) else {
            // This image lacks new partitions.
            let what = format!("topic {name}");
            return Ok(Decision::Wait(MetadataError::Conflict { what, attempts: 1 }));
        };
        record.value.assignment =
            last.partitions.iter().map(|partition| partition.replicas.clone()).collect();
        record.value.undo = Some(Box::new(undo(&now.image, last, kept)));
    }
    let by_name = now.bytes(&Key::TopicByName(name.clone()));
    let entity = ConfigEntity::Topic(name.clone());
    let settings = now.image.config(&entity).map(AsRef::as_ref);
    let txn = GuardedTxn::new(format!("deletion of topic {name}"))
        .when(Guard::ChangedBefore(by_name.clone(), now.image.revision + 1))
        .delete(by_name)
        .put(now.bytes(&Key::TopicById(topic)), record.encode())
        .delete_prefix(now.keys.family(&Key::Partition(topic, 0)))
        .delete(now.bytes(&Key::Config(entity)));
    let txn = held::release_name(txn, &now.keys, &now.image, &name);
    Ok(Decision::Write(if record.value.undo.is_some() { txn } else { end_tier(txn, topic, settings, now) }))
}

fn undo(image: &ClusterImage, topic: &TopicImage, kept: Range<Millis>) -> UndeleteInfo {
    let configs = image.config(&ConfigEntity::Topic(topic.name.clone()));
    let leader_epochs = topic.partitions.iter().map(|partition| partition.leader_epoch);
    UndeleteInfo {
        deleted_ms: kept.start,
        until_ms: kept.end,
        configs: configs.map(|own| own.as_ref().clone()).unwrap_or_default(),
        leader_epoch: leader_epochs.max().unwrap_or_default(),
        kept_by: Vec::new(),
        isrs: isrs(image, topic),
    }
}

/// See [`UndeleteInfo::isrs`].
fn isrs(image: &ClusterImage, topic: &TopicImage) -> BTreeSet<BTreeSet<ReplicaEntry>> {
    let isrs: BTreeSet<_> =
        topic.partitions.iter().map(|state| state.isr.iter().copied().collect()).collect();
    let is_outdated = topic.partitions.iter().any(|state| image.is_from_backup(topic, state));
    if is_outdated || isrs.len() > UNDO_ISRS_MAX { BTreeSet::new() } else { isrs }
}

pub(super) fn finish_deletion(
    topic: TopicId,
    is_controller: Guard,
    now: &CurrentState<TopicValue>,
) -> Result<Decision, MetadataError> {
    let what = format!("end of the deletion of topic {topic}");
    match &now.record {
        None => Ok(Decision::Unchanged),
        Some(record) if !record.value.deleting => {
            Err(MetadataError::Invalid { what, why: "it is not being deleted".to_owned() })
        }
        Some(_) => Ok(Decision::Write(
            GuardedTxn::new(what)
                .when(is_controller)
                .delete(now.bytes(&Key::TopicById(topic)))
                .delete_prefix(now.keys.family(&Key::Partition(topic, 0))),
        )),
    }
}

/// The brokers that may have logs of a topic: those in its value and in its partitions' records, also if they
/// were replaced.
fn holders(image: &ClusterImage, topic: TopicId, value: &TopicValue) -> Vec<BrokerId> {
    let recorded = image.topics.get(&topic).into_iter().flat_map(|topic| &topic.partitions);
    let recorded = recorded.flat_map(|partition| {
        let substitutes = partition.displaced.iter().flat_map(|displaced| &displaced.substitutes);
        partition.replicas.iter().chain(substitutes.map(|substitute| &substitute.replaces))
    });
    let all: BTreeSet<BrokerId> = value.assignment.iter().flatten().chain(recorded).copied().collect();
    all.into_iter().collect()
}

/// Every partition needs at least one replica, each on another broker.
fn check_assignment(topic: &TopicName, assignment: &[Vec<BrokerId>]) -> Result<(), MetadataError> {
    let invalid =
        |why: &str| Err(MetadataError::Invalid { what: format!("topic {topic}"), why: why.to_owned() });
    if assignment.is_empty() || assignment.iter().any(Vec::is_empty) {
        return invalid("every partition needs at least one replica");
    }
    let twice = |replicas: &Vec<BrokerId>| replicas.iter().collect::<BTreeSet<_>>().len() < replicas.len();
    if assignment.iter().any(twice) {
        return invalid("a partition cannot have two replicas on one broker");
    }
    Ok(())
}

/// Makes a transaction depend on this broker being the controller.
fn controller_guard(session: &Session, now: &CurrentState<TopicValue>) -> Result<Guard, MetadataError> {
    // ORDER: a candidacy that is read after the check may be a new one, which has not won.
    let (lease, epoch) = session.candidacy().ok_or(MetadataError::NotController)?;
    if session.controller(&now.image).is_none() {
        return Err(MetadataError::NotController);
    }
    Ok(Guard::CreatedAt(now.bytes(&Key::Candidate(lease)), epoch.get()))
}
