//! What a process decides from its image, and how it handles the outcomes of its changes.

use ketcd_base::types::Moment;
use ketcd_replication::lifecycle::{Action, Event};
use ketcd_replication::restored;

use super::*;

impl Process {
    /// Acts on the current state.
    pub fn poll(&mut self, context: &mut Context<'_>) {
        let now = context.now;
        context.topic = context.topic.configured(&self.image);
        if let Session::Active(held) = &mut self.session {
            let me = ReplicaEntry { id: self.id, epoch: held.epoch };
            if self.image.is_registered(me) || mutated(Mutation::B3TooEarly) {
                self.me = Some(me);
            }
            if !held.candidate && self.image.is_registered(me) {
                held.candidate = true;
                let epoch = held.epoch;
                let lease = held.lease;
                let txn = builders::candidacy(keys(), self.id, epoch, lease);
                self.ask(Pending::Candidacy, Request::Txn(txn), context);
            }
        }
        let Some(me) = self.me else { return };
        if !self.refused {
            self.set_flags(me, context);
        }
        self.apply_roles(me, context);
        let image = Arc::clone(&self.image);
        let mut changes = Vec::new();
        for replica in self.replicas.values_mut() {
            if now < replica.ready_at {
                continue;
            }
            replica.advance(context);
            replica.follow(me, context);
            if self.refused {
                continue; // rule E13: the state of etcd is ignored, and nothing is written
            }
            let partition = replica.partition;
            if let Some(change) = settle_restored(&image, replica, me, context) {
                replica.campaign.under_way = true;
                changes.push((change, Purpose::Ballot));
                continue;
            }
            changes.extend(replica.live(&image, me, context));
            if replica.is_out_of_service() {
                continue;
            }
            if let Some(change) = replica.propose(&image, &self.links, context) {
                changes.push((change, Purpose::Isr(replica.leading().unwrap().epoch)));
            }
            if let Some(ballot) = campaign(&image, replica, me, context.topic.election(), context)
                && !replica.is_rolled_back(replica.seen.0)
            {
                replica.campaign.under_way = true;
                changes.push((ballot, Purpose::Ballot));
            }
            let successor = election_of(&image, partition).and_then(|state| {
                let mine = state.leader == Some(me);
                (mine && (self.stop.is_some() || self.draining))
                    .then(|| election::successor(&image, state, me.id))
                    .flatten()
            });
            if let Role::Leader(leading) = &mut replica.role
                && let Some(to) = successor
                && !leading.handing_over
                && image.brokers.get(&me.id).is_some_and(|live| live.draining)
            {
                let leaving = self.stop.is_some().then_some(me.id);
                if let Some(change) =
                    crate::stopping::hand_over(&image, partition, me, to, leaving, context.topic)
                {
                    leading.handing_over = true;
                    changes.push((change, Purpose::LeaderTransfer));
                }
            }
        }
        if self.refused {
            self.wishes.clear();
        } else {
            changes.extend(controller::decide(self, me, context));
        }
        self.send_changes(changes, context);
        self.stop_on(me, context);
    }

    pub(super) fn set_flags(&mut self, me: ReplicaEntry, context: &mut Context<'_>) {
        let Some(live) = self.image.brokers.get(&self.id) else { return };
        let stopping = self.stop.as_ref().is_some_and(Stop::is_stopping);
        let wanted = (self.draining || self.stop.is_some(), stopping);
        let Some(held) = self.held() else { return };
        if (live.draining, live.stopping) == wanted || self.flags_under_way || held.epoch != me.epoch {
            return;
        }
        let value = self.live_value(wanted.0, wanted.1);
        let lease = held.lease;
        let read = live.mod_revision;
        let txn = builders::change_registration(keys(), self.id, &value, lease, read);
        self.flags_under_way = true;
        self.ask(Pending::Flags, Request::Txn(txn), context);
    }

    pub(super) fn apply_roles(&mut self, me: ReplicaEntry, context: &mut Context<'_>) {
        if self.stop.as_ref().is_some_and(Stop::is_closing) {
            return;
        }
        let image = Arc::clone(&self.image);
        let now = context.now;
        let Some(topic) = image.topics.get(&topic_id()) else { return };
        for (partition, state) in (0..).zip(&topic.partitions) {
            if !state.replicas.contains(&self.id) {
                self.unassign(partition, image.is_from_backup(topic, state), context);
                continue;
            }
            let is_taken = self.deletions.contains_key(&partition) && !mutated(Mutation::S10NameTooEarly);
            let ready_at = if is_taken { NAME_IS_TAKEN } else { now };
            let replica = self
                .replicas
                .entry(partition)
                .or_insert_with(|| Replica::new(partition, Log::default(), ready_at));
            replica.assign_again(&image, self.id, context);
            if replica.is_ready(now) {
                let rules = context.topic.rules();
                let corrected =
                    self.corrected.as_ref().map(|corrected| corrected.role_state(topic.id, partition, state));
                let state = corrected.as_ref().unwrap_or(state);
                let applied = Applied { state, image: &image, me, rules, now: Moment::from_millis(now) };
                replica.apply(&applied, context);
            }
        }
    }

    /// Handles a partition that the image assigns only to other brokers.
    fn unassign(&mut self, partition: i32, is_from_backup: bool, context: &mut Context<'_>) {
        let Some(gone) = self.replicas.get_mut(&partition) else { return };
        gone.step_down(context);
        gone.tell(Event::Unassigned { used: gone.seen.1 }, context);
        // A broker keeps such a log as a stray (rule E18). The model has no strays, and lets the log wait.
        if is_from_backup {
            return;
        }

        let applied = Event::ImageApplied { at: self.image.at(topic_id(), partition), me: self.id };
        if let [Action::Confirm(epoch)] = gone.tell(applied, context)[..] {
            let txn = partitions_unchanged(keys(), topic_id(), &[(partition, epoch)]);
            self.ask(Pending::Departure(partition, epoch), Request::Txn(txn), context);
        }
    }

    /// Passes on whether etcd has confirmed that a replica has moved, and deletes its log if its life says
    /// so.
    pub(super) fn departs(
        &mut self,
        partition: i32,
        epoch: PartitionEpoch,
        is_current: bool,
        context: &mut Context<'_>,
    ) {
        let Some(replica) = self.replicas.get_mut(&partition) else { return };
        let answered = Event::EtcdAnswered { at: self.image.at(topic_id(), partition), epoch, is_current };
        if matches!(replica.tell(answered, context)[..], [Action::Delete { .. }])
            && let Some(gone) = self.replicas.remove(&partition)
            && context.disks.is_ever_slow()
            && !self.deletions.contains_key(&partition)
        {
            self.deletions.insert(partition, gone.log);
            context.deletions.push(partition);
        }
    }

    /// The files of a log that was moved away are deleted, so its name is free.
    pub fn deleted(&mut self, partition: i32, context: &mut Context<'_>) {
        self.deletions.remove(&partition);
        if let Some(next) = self.replicas.get_mut(&partition) {
            if next.ready_at == NAME_IS_TAKEN {
                next.ready_at = context.now;
            } else {
                // The fault [`Mutation::S10NameTooEarly`]: the new log used these files.
                next.log = Log::default();
                next.high_watermark = next.log.end();
            }
        }
        self.poll(context);
    }

    /// Makes the log directory of all replicas fail (rule B5).
    pub fn fail_directory(&mut self, context: &mut Context<'_>) {
        self.replicas.values_mut().for_each(|replica| replica.fail(context));
        self.poll(context);
    }

    /// Whether the log directory failed.
    pub fn has_failed(&self) -> bool {
        self.replicas.values().any(|replica| replica.has_failed)
    }

    /// Sends changes, grouped into transactions as the admin task does.
    pub(super) fn send_changes(
        &mut self,
        changes: Vec<(PartitionChange, Purpose)>,
        context: &mut Context<'_>,
    ) {
        if changes.is_empty() {
            return;
        }
        // Each purpose has its own task, which groups its changes.
        let mut tasks: BTreeMap<u8, Vec<(PartitionChange, Purpose)>> = BTreeMap::new();
        for (change, purpose) in changes {
            match purpose {
                // Each request is sent alone.
                Purpose::Asked => self.send_pack(vec![(change, purpose)], context),
                _ => tasks.entry(purpose.task()).or_default().push((change, purpose)),
            }
        }
        for changes in tasks.into_values() {
            let plain: Vec<PartitionChange> = changes.iter().map(|(change, _)| change.clone()).collect();
            for indexes in pack(keys(), &plain) {
                let pack = indexes.into_iter().map(|index| changes[index].clone()).collect();
                self.send_pack(pack, context);
            }
        }
    }

    fn send_pack(&mut self, pack: Vec<(PartitionChange, Purpose)>, context: &mut Context<'_>) {
        let txn = change_partitions(keys(), pack.iter().map(|(change, _)| change));
        assert_eq!(txn.check(), Ok(()));
        let fence = pack.iter().find_map(|(_, purpose)| match purpose {
            Purpose::Controller { lease, epoch } => Some((*lease, *epoch)),
            _ => None,
        });
        let request = match fence {
            Some((lease, epoch)) => Request::AsController { txn, lease, epoch },
            None => Request::Txn(txn),
        };
        self.ask(Pending::Changes(pack), request, context);
    }

    pub(super) fn changed(
        &mut self,
        mut pack: Vec<(PartitionChange, Purpose)>,
        response: EtcdResponse,
        context: &mut Context<'_>,
    ) {
        let outcome = match response {
            EtcdResponse::Outcome(TxnOutcome::Applied { revision }) => {
                PartitionOutcome::Written(PartitionEpoch(revision))
            }
            EtcdResponse::Outcome(TxnOutcome::Rejected { found, .. }) => {
                let standing = pack
                    .extract_if(.., |(change, _)| !has_failed_guard(keys(), change, &found))
                    .collect::<Vec<_>>();
                if !standing.is_empty() {
                    self.send_pack(standing, context);
                }
                PartitionOutcome::Rejected
            }
            _ => PartitionOutcome::Rejected,
        };
        for (change, purpose) in pack {
            self.outcome(&change, purpose, &outcome, context);
        }
    }

    pub(super) fn outcome(
        &mut self,
        change: &PartitionChange,
        purpose: Purpose,
        outcome: &PartitionOutcome,
        context: &mut Context<'_>,
    ) {
        let now = context.now;
        let unknown = matches!(outcome, PartitionOutcome::Unknown { .. });
        if matches!(purpose, Purpose::Controller { .. }) {
            self.errands.insert(change.partition, now + 100);
        }
        let Some(replica) = self.replicas.get_mut(&change.partition) else { return };
        match purpose {
            Purpose::Isr(epoch) => {
                if let Role::Leader(leading) = &mut replica.role
                    && leading.core.epoch == epoch
                {
                    leading.core.outcome(change.read, outcome);
                    leading.not_before = now + 20;
                }
            }
            Purpose::Ballot => {
                replica.campaign.under_way = false;
                replica.campaign.not_before = now + 30 + context.random.below(40);
                if unknown && mutated(Mutation::E5LeaseIsProof) {
                    self.lead_on_trust(change, context);
                }
            }
            Purpose::LeaderTransfer => {
                if let Role::Leader(leading) = &mut replica.role {
                    leading.handing_over = false;
                }
            }
            Purpose::TakeOffline => replica.offline_at = now + 20,
            Purpose::Controller { .. } | Purpose::Asked => {}
        }
    }

    /// The fault [`Mutation::E5LeaseIsProof`]: a ballot without an answer counts as won while the lease is
    /// valid.
    pub(super) fn lead_on_trust(&mut self, change: &PartitionChange, context: &mut Context<'_>) {
        let Some(me) = self.me else { return };
        if self.is_fenced(context.now) {
            return;
        }

        let value = &change.value.value;
        let image = Arc::clone(&self.image);
        let Some(read) = election_of(&image, change.partition) else { return };
        let mut state = read.as_ref().clone();
        state.leader = value.leader;
        state.leader_epoch = value.leader_epoch;
        state.isr = value.isr.clone();
        state.elr = value.elr.clone();
        let state = Arc::new(state);
        let rules = context.topic.rules();
        let Some(replica) = self.replicas.get_mut(&change.partition) else { return };
        let now = Moment::from_millis(context.now);
        let applied = Applied { state: &state, image: &image, me, rules, now };
        replica.apply(&applied, context);
    }
}

/// The image of a partition.
pub fn election_of(
    image: &ClusterImage,
    partition: i32,
) -> Option<&Arc<ketcd_metadata::image::PartitionImage>> {
    image.partition(topic_id(), partition)
}

/// Returns this broker's change of a partition whose record comes from a backup of etcd, as
/// [`ketcd_broker::election::after_restore`] does.
fn settle_restored(
    image: &ClusterImage,
    replica: &Replica,
    me: ReplicaEntry,
    context: &Context<'_>,
) -> Option<PartitionChange> {
    if replica.campaign.under_way || context.now < replica.campaign.not_before {
        return None;
    }
    let topic = topic_id();
    let partition = replica.partition;
    let logs = context.logs.get(&partition)?;
    let rules = ElectionRules { min_insync_replicas: context.held_min_isr, unclean: false };
    let elected = restored::elect(image.at(topic, partition), rules, logs)?;
    (elected.value.value.leader == Some(me)).then_some(elected)
}

/// Returns this broker's ballot when its delay has passed.
fn campaign(
    image: &ClusterImage,
    replica: &mut Replica,
    me: ReplicaEntry,
    rules: ElectionRules,
    context: &Context<'_>,
) -> Option<PartitionChange> {
    let now = context.now;
    let state = election_of(image, replica.partition)?;
    if !election::is_leaderless(image, state) {
        replica.campaign.vacant_since = None;
        return None;
    }
    let since = *replica.campaign.vacant_since.get_or_insert(now);
    if replica.campaign.under_way || now < replica.campaign.not_before {
        return None;
    }
    let ballot = election::ballot(image.at(topic_id(), replica.partition), me, rules)?;
    if now < since + RANK_DELAY * ballot.rank as u64 {
        return None;
    }
    if !ballot.may_lose_records() {
        return Some(ballot.change);
    }

    if !ballot.awaited_brokers(image, duration(now - since)).is_empty() {
        return None;
    }

    let logs = context.leaderless_logs.get(&replica.partition)?;
    let has_all = ballot.compared_replicas(image).all(|id| logs.contains_key(&id));
    has_all.then(|| ballot.for_most_complete_log(image, logs).change)
}
