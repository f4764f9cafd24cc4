//! The task that looks after this broker's replicas. It applies each metadata image in order: it tells the
//! [`Lives`] of the replicas what has changed, gives each partition its role, and applies the configuration.
//! It is the only writer of [`Partitions`](super::context::partitions::Partitions). Between two images, it
//! lets the lives observe the replicas that fail or need a repair.
//!
//! This task never waits for a disk or for etcd. Such work runs in tasks of its own.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use ketcd_base::error;
use ketcd_base::types::{BrokerEpoch, BrokerId, MaybeFuture, TopicId, task};
use ketcd_config::Dynamic;
use ketcd_log::Unusable;
use ketcd_metadata::image::{ClusterImage, ConfigEntity, PartitionImage, ReplicaEntry, TopicImage};
use ketcd_replication::leader::Rules;
use ketcd_replication::{Applied, Partition};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::Broker;
use super::admin::topics::is_internal;
use super::context::BrokerContext;
use super::context::partitions::Topic;
use super::replicas::lives::{Lives, WorkDone};

/// Topics in one step of [`Reconciler::sweep_next`].
const SWEEP_BATCH: usize = 512;

/// Applies every image until `stop`. The first image is applied before this future first waits.
pub async fn run(broker: Arc<Broker>, stop: CancellationToken) {
    let mut images = broker.cx.metadata.images();
    let mut registrations = broker.cx.metadata.registrations();
    let mut reconciler = Reconciler::new(&broker);
    let mut workers: JoinSet<WorkDone> = JoinSet::new();
    reconciler.carry_out(&images.borrow_and_update().clone());
    let mut finished = None;
    loop {
        // Work that has panicked has no result. The panic is logged, and a restart repeats the work.
        let results = finished.take().into_iter().chain(std::iter::from_fn(|| workers.try_join_next()));
        reconciler.lives.finish(results.flatten(), &reconciler.seen);
        reconciler.lives.observe_due();
        for work in reconciler.lives.take_work() {
            workers.spawn(work);
        }

        // Images may follow each other for seconds, and elections run on this thread too.
        tokio::task::yield_now().await;
        let applies_image = tokio::select! {
            biased;
            () = stop.cancelled() => return,
            changed = images.changed() => {
                if changed.is_err() {
                    return;
                }
                true
            }
            // The image with a registration may arrive before the session knows it.
            Ok(()) = registrations.changed() => true,
            () = broker.replicas.partition_events.roles_requested() => {
                reconciler.roles_are_due = true;
                true
            }
            () = std::future::ready(()), if reconciler.sweep.is_some() => {
                reconciler.sweep_next();
                false
            }
            Some(result) = workers.join_next() => {
                finished = Some(result);
                false
            }
            () = reconciler.lives.until_due() => false,
        };
        if applies_image || reconciler.lives.is_opening_due() {
            reconciler.carry_out(&images.borrow_and_update().clone());
        }
    }
}

struct Reconciler {
    broker: Arc<Broker>,
    cx: Arc<BrokerContext>,
    seen: Arc<ClusterImage>,
    /// This broker's id and epoch when `seen` was applied.
    me: ReplicaEntry,
    lives: Lives,
    /// A partition went offline or came back online, or the corrected image has changed: `seen` must be
    /// applied again.
    roles_are_due: bool,
    /// The partitions that this broker leads have not seen the registrations in `seen` yet, from this topic
    /// on.
    sweep: Option<TopicId>,
}

impl Reconciler {
    fn new(broker: &Arc<Broker>) -> Self {
        configure_log_dirs(&broker.cx, &Dynamic::default());
        Self {
            broker: Arc::clone(broker),
            cx: Arc::clone(&broker.cx),
            seen: Arc::default(),
            me: ReplicaEntry { id: BrokerId(-1), epoch: BrokerEpoch(0) },
            lives: Lives::new(broker),
            roles_are_due: false,
            sweep: None,
        }
    }

    /// Brings this broker from the last image to `image`. Costs what has changed, unless the change affects
    /// every topic.
    fn carry_out(&mut self, image: &Arc<ClusterImage>) {
        let me = self.cx.replica_entry();
        let brokers_changed = !self.seen.has_same_brokers(image);
        let is_restore =
            self.seen.revision > 0 && self.seen.position().restore() != image.position().restore();
        if is_restore {
            self.cx.partitions.all().iter().for_each(|partition| partition.note_restore());
        }
        let all_changed = std::mem::take(&mut self.roles_are_due)
            || me != self.me
            || self.seen.intact != image.intact
            || is_restore;
        self.me = me;
        self.broker.replicas.fetchers.set_brokers(image, me);
        self.broker.tiering.configure(image);
        let defaults_changed = !self.seen.has_same_defaults(image, me.id);
        if defaults_changed {
            configure(&self.broker, &self.cx.dynamic(image));
        }
        let changed = image.changed_topics(&self.seen);
        self.broker.admin.kept_names.observe(&self.seen, image, &changed, self.cx.clock.moment());
        // Deletions come first, because a topic that was created since may have the name of a deleted one.
        self.lives.find_unneeded_logs(image, &self.seen, &changed);
        let mut removed = self.lost_topics(image, &changed);
        if is_restore || changed.iter().any(|id| self.is_renamed(image, *id)) {
            self.keep_renamed_topics_as_strays(image);
        }
        if is_restore {
            // A restored topic may need the directory of a lost one.
            self.lives.note_restore(|id| !image.topics.contains_key(&id));
        }
        let mut put = Vec::new();
        let not_opened = self.lives.take_not_opened();
        let visited = (!defaults_changed && !all_changed).then(|| changed.union(&not_opened));
        for topic in in_order_of_recovery(image.topics_or_all(visited)) {
            let before = self.seen.topics.get(&topic.id);
            if topic.deleting {
                removed.push(topic.id);
                continue;
            }
            if not_opened.contains(&topic.id)
                || !before.is_some_and(|before| !before.deleting && has_same_replicas(before, topic))
            {
                match self.open_topic(image, topic, me) {
                    Some(topic) => put.push(topic),
                    None => removed.push(topic.id),
                }
                continue;
            }
            let entity = ConfigEntity::Topic(topic.name.clone());
            let is_same = |entity| self.seen.has_same_config(image, &entity);
            let mark_changed = self.seen.mirror(topic.id).is_some() != image.mirror(topic.id).is_some();
            let config_changed = defaults_changed
                || mark_changed
                || !is_same(entity)
                || !is_same(ConfigEntity::Tier(topic.id));
            if (before != Some(topic) || config_changed || all_changed)
                && let Some(held) = self.cx.partitions.topic_by_id(topic.id)
            {
                if config_changed {
                    held.set_config(&self.cx.log_config(image, topic));
                }
                self.apply(image, topic, &held, me);
            }
        }
        self.replace_held_topics(put, &removed);
        self.cx.broker_count.lock().observe(image.brokers.len(), self.cx.clock.moment());
        self.broker.coordinators.lead_coordinators(image);
        if image.revision > 0 {
            self.cx.log_dirs.finish_loading();
        }
        self.seen = Arc::clone(image);
        if brokers_changed && !all_changed {
            self.sweep = Some(TopicId::ZERO);
            self.sweep_next();
        }
        if is_restore {
            self.lives.note_restore(|_| true);
        }
        self.lives.note_applied(image);
        if image.is_registered(me) {
            // ORDER: an election that compares logs waits for `applied_registration`, and replaces the
            // entries that this looks for.
            self.broker.replicas.note_registration(image, me);
            self.cx.applied_registration.store(me.epoch.get(), Ordering::Release);
        }
        self.cx.applied.send_replace(image.revision);
    }

    /// Changes the partitions that this broker holds. Those that it loses are not fetched any more.
    fn replace_held_topics(&self, put: Vec<Arc<Topic>>, removed: &[TopicId]) {
        let changed =
            put.iter().map(|topic| (topic.id, Some(topic))).chain(removed.iter().map(|id| (*id, None)));
        for (id, now) in changed {
            let Some(held) = self.cx.partitions.topic_by_id(id) else { continue };
            let indexes = held.partitions().map(|partition| partition.name().partition);
            for index in indexes.filter(|index| now.and_then(|now| now.partition(*index)).is_none()) {
                self.broker.replicas.fetchers.forget((id, index));
            }
        }
        self.cx.partitions.change(put, removed);
    }

    /// Passes the broker registrations to the next batch of partitions that this broker leads. It works in
    /// batches because, when a broker has died, the elections for its partitions need this thread.
    fn sweep_next(&mut self) {
        let Some(from) = self.sweep else { return };
        let (topics, next) = self.seen.topics_from(from, SWEEP_BATCH);
        let leads = |state: &Arc<PartitionImage>| state.leader.is_some_and(|leader| leader.id == self.me.id);
        for topic in topics.into_iter().filter(|topic| topic.partitions.iter().any(leads)) {
            if let Some(held) = self.cx.partitions.topic_by_id(topic.id) {
                self.apply(&self.seen, topic, &held, self.me);
            }
        }
        self.sweep = next;
    }

    /// Whether this broker holds a topic under another name than it has in `image`. This happens after a
    /// restore, or after an undelete under a new name if this broker has missed the deletion.
    fn is_renamed(&self, image: &ClusterImage, id: TopicId) -> bool {
        let held = self.cx.partitions.topic_by_id(id);
        held.zip(image.topic_by_id(id)).is_some_and(|(held, topic)| held.name != topic.name)
    }

    /// Keeps the logs of topics that have got another name as strays. They are taken back under that name.
    fn keep_renamed_topics_as_strays(&mut self, image: &ClusterImage) {
        let mut renamed = self.cx.partitions.topics();
        renamed.retain(|held| self.is_renamed(image, held.id));
        let ids: Vec<TopicId> = renamed.iter().map(|held| held.id).collect();
        renamed
            .iter()
            .flat_map(|held| held.partitions())
            .for_each(|partition| self.lives.unassign(partition));
        self.replace_held_topics(Vec::new(), &ids);
        self.lives.note_renamed(&ids);
    }

    /// Topics that this broker holds and that are missing in `image`. They were not marked as deleted, so
    /// their logs stay.
    fn lost_topics(&mut self, image: &ClusterImage, changed: &BTreeSet<TopicId>) -> Vec<TopicId> {
        let lost: Vec<_> = changed.iter().filter(|id| !image.topics.contains_key(*id)).copied().collect();
        for held in lost.iter().filter_map(|id| self.cx.partitions.topic_by_id(*id)) {
            held.partitions().for_each(|partition| self.lives.unassign(partition));
        }
        lost
    }

    /// Opens the new partitions of a topic, keeps those that are open, closes those that have left, and
    /// applies the roles. Returns `None` if this broker then holds none of its partitions.
    fn open_topic(
        &mut self,
        image: &Arc<ClusterImage>,
        source: &TopicImage,
        me: ReplicaEntry,
    ) -> Option<Arc<Topic>> {
        let held = self.cx.partitions.topic_by_id(source.id);
        let is_assigned =
            |index| source.partition(index).is_some_and(|state| state.replicas.contains(&me.id));
        for partition in held.iter().flat_map(|held| held.partitions()) {
            if !is_assigned(partition.name().partition) {
                self.lives.unassign(partition);
            }
        }

        let config = self.cx.log_config(image, source);
        let host = |index| {
            let known = held.as_ref().and_then(|held| held.partition(index)).cloned();
            is_assigned(index)
                .then(|| known.or_else(|| self.lives.assign(image, (source, index), &config)))?
        };
        let partitions: Vec<_> = (0..).take(source.partitions.len()).map(host).collect();
        if partitions.iter().all(Option::is_none) {
            return None;
        }

        let topic = Arc::new(Topic::new(source.name.clone(), source.id, Arc::clone(&config), partitions));
        topic.set_config(&config);
        self.apply(image, source, &topic, me);
        self.cx.recovering_logs.add(&topic);
        Some(topic)
    }

    /// Gives the held partitions of `topic` their roles.
    fn apply(&self, image: &Arc<ClusterImage>, topic: &TopicImage, held: &Topic, me: ReplicaEntry) {
        self.broker.tiering.attach(image, topic, held);
        let rules = Rules {
            min_insync_replicas: usize::try_from(held.config().min_insync_replicas).unwrap_or(usize::MAX),
            lag_max: self.cx.broker_config().replication.lag_max,
            followers_serve: self.cx.broker_config().replication.followers_serve,
        };
        let corrected = self.cx.corrected.load();
        for (index, state) in (0..).zip(&topic.partitions) {
            let Some(partition) = held.partition(index) else { continue };
            let state = match &*corrected {
                Some(corrected) => corrected.role_state(topic.id, index, state),
                None => Arc::clone(state),
            };
            let applied = Applied { state, image: Arc::clone(image), me, rules };
            if partition.apply(&applied) {
                begin_in_background(partition);
            }
            self.broker.replicas.fetchers.follow(partition, &applied.state);
        }
    }
}

/// Logs are recovered in the order in which they are opened. The groups and transactions of all topics wait
/// for the internal ones, and no other broker can serve a topic with one replica meanwhile.
fn in_order_of_recovery<'i>(topics: impl Iterator<Item = &'i Arc<TopicImage>>) -> Vec<&'i Arc<TopicImage>> {
    let mut ordered: Vec<_> = topics.collect();
    ordered.sort_by_cached_key(|topic| {
        let is_replicated = topic.partitions.iter().all(|partition| partition.replicas.len() > 1);
        (!is_internal(topic.name.as_str()), is_replicated)
    });
    ordered
}

/// Whether the same brokers have the partitions, so that no log has to be opened or closed.
fn has_same_replicas(before: &TopicImage, topic: &TopicImage) -> bool {
    let same = |(a, b): (&Arc<PartitionImage>, &Arc<PartitionImage>)| a.replicas == b.replicas;
    before.partitions.len() == topic.partitions.len()
        && before.partitions.iter().zip(&topic.partitions).all(same)
}

/// Gives the parts of the broker their dynamic configuration.
fn configure(broker: &Broker, dynamic: &Dynamic<'_>) {
    let config = &broker.cx.config;
    broker.cx.log_dirs.configure_cleaner(config.cleaner(dynamic));
    configure_log_dirs(&broker.cx, dynamic);
    broker.replicas.fetchers.set_copy_rate(config.copy_rate(dynamic));
    broker.fetches.leader_throttle.set_rate(config.send_rate(dynamic));
    broker.auth.connection_limits.send_replace(config.connection_limits(dynamic));
    broker.coordinators.group.set_settings(config.groups(dynamic));
    broker.coordinators.transaction.set_settings(config.transactions(dynamic));
}

/// Applies the configuration of the log directories.
fn configure_log_dirs(cx: &BrokerContext, dynamic: &Dynamic<'_>) {
    cx.log_dirs.cordon(&cx.config.cordoned_log_dirs(dynamic));
    cx.log_dirs.set_move_rate(cx.config.move_rate(dynamic));
    cx.log_dirs.set_producer_id_expiration(cx.config.producer_id_expiration_ms(dynamic));
}

/// Starts a role in the background if it cannot begin immediately, because a log needs recovery or operations
/// of an earlier role are still running. Requests that arrive earlier wait for it.
fn begin_in_background(partition: &Arc<Partition>) {
    if let MaybeFuture::Pending(recovered) = partition.ready() {
        let name = partition.name().clone();
        task::spawn(async move {
            // The log reports damage itself, and the replica is taken offline. A closed log was deleted, or
            // its broker stops.
            if let Err(cause) = recovered.await
                && !cause.is_damage()
                && !matches!(cause, Unusable::Closed)
            {
                error!(
                    partition = %name, %cause,
                    "log cannot be recovered: the partition is offline on this broker"
                );
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use ketcd_base::types::{BrokerId, TopicName};
    use ketcd_log::testing::topic_id;

    use super::*;

    #[test]
    fn internal_topics_are_recovered_first_and_replicated_ones_last() {
        let topics = [("replicated", 3), ("alone", 1), ("__consumer_offsets", 3)].map(|(name, replicas)| {
            let replicas = (0..replicas).map(BrokerId).collect();
            let partitions =
                vec![Arc::new(PartitionImage { replicas, ..PartitionImage::assigned(Vec::new()) })];
            let name = TopicName::new(name).unwrap();
            Arc::new(TopicImage { id: topic_id(1), name, mod_revision: 1, deleting: false, partitions })
        });

        let ordered = in_order_of_recovery(topics.iter());
        let names: Vec<_> = ordered.iter().map(|topic| topic.name.as_str()).collect();
        assert_eq!(names, ["__consumer_offsets", "alone", "replicated"]);
    }
}
