//! A model of [`ketcd_replication::Partition`]: a model log and a role. The core of the role and the
//! replica's life are the broker's code.

mod clients;
mod following;
mod life;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use ketcd_base::types::mutation::{Mutation, mutated};
use ketcd_base::types::{BrokerId, LeaderEpoch, Moment, Offset, PartitionEpoch};
use ketcd_log::Extent;
use ketcd_metadata::image::{ClusterImage, PartitionImage, ReplicaEntry};
use ketcd_metadata::txn::partitions::PartitionChange;
use ketcd_replication::election::ElectionRules;
use ketcd_replication::follower::{self, EpochLog, OutOfRange, Truncation};
use ketcd_replication::leader::{Leader, LeaderHistory, Rules, UnsettledChange};
use ketcd_replication::lifecycle::{Job, Life};
use ketcd_replication::links::LinkTable;
use ketcd_replication::members;
use ketcd_replication::replica_selector::{self, FollowerResponse, ReplicaOffsets};
use ketcd_replication::restored::ComparedLog;

use self::life::Offline;
use super::log::Log;
use super::message::{ApiError, Body, ClientKind, ClientRequest, ClientResponse, Fetch, FetchResponse};
use super::process::{Context, Observation};
use super::storage::{Batch, Write};
use super::{at, topic_id};

/// Records in one answer, at most.
const FETCH_MAX: usize = 4;
/// How long a fetch waits at the leader for new records.
const FETCH_WAIT: u64 = 150;

/// One replica of this broker.
#[derive(Debug)]
pub struct Replica {
    pub partition: i32,
    pub log: Log,
    pub high_watermark: Offset,
    pub role: Role,
    /// The newest state of the record that was applied (rule E14).
    pub seen: (LeaderEpoch, PartitionEpoch),
    /// Whether this broker is in the ISR by that state.
    in_sync: bool,
    /// When its local recovery is done (rule B3).
    pub ready_at: u64,
    pub campaign: Campaign,
    /// Its log directory failed: it has no role before the process is restarted (rule B5).
    pub has_failed: bool,
    life: Life,
    /// The job of a repair that waits for the pending writes.
    job: Option<Job>,
    offline: Option<Offline>,
    /// When to send the change that removes this replica from the ISR.
    pub offline_at: u64,
    /// Writes that were passed to storage threads, of this role and earlier ones, in order.
    writes: VecDeque<Write>,
    /// Produces of an earlier epoch, which the fault [`Mutation::L11LateAck`] still answers.
    late: Vec<DelayedProduce>,
    /// What outlives a leadership.
    unsettled: Option<UnsettledChange>,
    history: LeaderHistory,
}

#[derive(Debug, Default)]
pub struct Campaign {
    pub under_way: bool,
    pub vacant_since: Option<u64>,
    pub not_before: u64,
}

#[derive(Debug)]
pub enum Role {
    Idle,
    Leader(Box<Leading>),
    Follower(Following),
}

#[derive(Debug)]
pub struct Leading {
    pub core: Leader,
    pub produces: Vec<DelayedProduce>,
    pub fetches: BTreeMap<BrokerId, (Fetch, u64)>,
    /// No ISR change is proposed before this time.
    pub not_before: u64,
    pub handing_over: bool,
}

/// A produce that waits for the high watermark.
#[derive(Debug, Clone)]
pub struct DelayedProduce {
    pub request: ClientRequest,
    pub offset: Offset,
}

#[derive(Debug)]
pub struct Following {
    pub leader: BrokerId,
    pub epoch: LeaderEpoch,
    /// The ID and the deadline of the pending fetch.
    fetch: Option<(u64, u64)>,
    next_at: u64,
    /// A storage thread writes the leader's last answer: the next fetch waits for it.
    is_writing: bool,
    /// The leader has sent records in this epoch, so the logs agree.
    agrees: bool,
}

/// The input of [`Replica::apply`].
pub struct Applied<'a> {
    pub state: &'a Arc<PartitionImage>,
    pub image: &'a ClusterImage,
    pub me: ReplicaEntry,
    pub rules: Rules,
    pub now: Moment,
}

impl Replica {
    pub fn new(partition: i32, mut log: Log, ready_at: u64) -> Self {
        if let Some(from) = log.damaged
            && mutated(Mutation::S9CutAndGoOn)
        {
            log.truncate(at(from));
        }
        let high_watermark = Offset::new(log.checkpoint).unwrap().min(log.end());
        Self {
            partition,
            offline: Offline::at_start(&log),
            log,
            high_watermark,
            role: Role::Idle,
            seen: (LeaderEpoch(-1), PartitionEpoch(-1)),
            in_sync: false,
            ready_at,
            campaign: Campaign::default(),
            has_failed: false,
            life: Life::hosted(),
            job: None,
            offline_at: 0,
            writes: VecDeque::new(),
            late: Vec::new(),
            unsettled: None,
            history: LeaderHistory::default(),
        }
    }

    /// The leader core, if this replica leads.
    pub fn leading(&self) -> Option<&Leader> {
        match &self.role {
            Role::Leader(leading) => Some(&leading.core),
            _ => None,
        }
    }

    /// Whether local recovery is done. With the fault [`Mutation::B3TooEarly`] it counts as done early, with
    /// the records recovered so far.
    pub fn is_ready(&mut self, now: u64) -> bool {
        if now >= self.ready_at {
            return true;
        }
        if mutated(Mutation::B3TooEarly) {
            self.ready_at = now;
            self.log.truncate(at(self.log.synced));
            self.high_watermark = self.high_watermark.min(self.log.end());
            return true;
        }
        false
    }

    /// The log has a newer epoch than the record: etcd went back to an older state (rule E13).
    pub fn is_rolled_back(&self, now: LeaderEpoch) -> bool {
        let newer = self.log.latest_epoch().is_some_and(|seen| LeaderEpoch(0) <= now && now < seen);
        newer && !mutated(Mutation::E13Believes) && !mutated(Mutation::F7OldEpoch)
    }

    /// The end of the log, for an election after a restore of etcd. `None` while the log may grow.
    pub fn compared_log(&self) -> Option<ComparedLog> {
        let is_idle = matches!(self.role, Role::Idle) && self.is_settled();
        is_idle.then(|| self.intact_log())
    }

    pub fn intact_log(&self) -> ComparedLog {
        let (end, leader_epoch) = match self.log.damaged {
            Some(from) => (at(from), from.checked_sub(1).map(|last| LeaderEpoch(self.log.stamps[last]))),
            None => (self.log.end(), self.log.latest_epoch()),
        };
        let extent = Extent { leader_epoch: leader_epoch.unwrap_or(LeaderEpoch(-1)), end };
        ComparedLog { extent, start: Offset::ZERO, may_lead: !self.is_out_of_service() }
    }

    /// Applies the role that the image assigns to this broker.
    pub fn apply(&mut self, applied: &Applied<'_>, context: &mut Context<'_>) {
        let Applied { state, image, me, rules, now } = applied;
        let newer = (state.leader_epoch, state.partition_epoch) >= self.seen;
        if !newer && !mutated(Mutation::F7OldEpoch) {
            // Rule E14. A leadership still ends with its registration (rule E3).
            if self.leading().is_some_and(|core| core.me != *me) && !mutated(Mutation::E3LeadsOn) {
                self.step_down(context);
            }
            return;
        }
        self.seen = (state.leader_epoch, state.partition_epoch);
        self.in_sync = state.isr.iter().any(|entry| entry.id == me.id);
        if self.has_failed {
            return;
        }
        if self.offline.is_some() {
            return self.step_down(context); // rule S9
        }
        let leads = state.leader.is_some_and(|leader| {
            let alone = state.replicas.as_slice() == [me.id];
            leader == *me || (leader.id == me.id && (alone || mutated(Mutation::E3LeadsOn)))
        });
        let topic = &image.topics[&topic_id()];
        let waits = members::waits_for_logs(image, topic, state);
        let followed = state.leader.filter(|leader| leader.id != me.id && !waits);
        if self.is_rolled_back(state.leader_epoch) {
            // A leader would use an epoch twice, and a follower would truncate acknowledged records.
            return self.step_down(context);
        }
        let settled = self.is_settled();
        match (&mut self.role, followed) {
            (Role::Leader(leading), _) if leads && leading.core.epoch == state.leader_epoch => {
                leading.core.observe(state, image, *rules, *now);
            }
            (Role::Follower(following), Some(leader))
                if following.leader == leader.id && following.epoch == state.leader_epoch => {}
            // The role starts with the next image or the end of the write.
            _ if !settled => self.step_down(context),
            _ if leads => {
                self.step_down(context);
                self.log.begin_epoch(state.leader_epoch); // rule L1
                let end = self.log.end();
                let high_watermark = self.high_watermark;
                let mut core = Leader::new(*me, state, image, *rules, end, high_watermark, *now);
                if let Some(unsettled) = self.unsettled.take() {
                    core.resume(unsettled);
                }
                self.role = Role::Leader(Box::new(Leading {
                    core,
                    produces: Vec::new(),
                    fetches: BTreeMap::new(),
                    not_before: 0,
                    handing_over: false,
                }));
            }
            (_, Some(leader)) => {
                self.step_down(context);
                self.role = Role::Follower(Following {
                    leader: leader.id,
                    epoch: state.leader_epoch,
                    fetch: None,
                    next_at: 0,
                    is_writing: false,
                    agrees: false,
                });
            }
            (_, None) => self.step_down(context),
        }
    }

    /// The log directory fails, and all pending writes fail with it.
    pub fn fail(&mut self, context: &mut Context<'_>) {
        self.has_failed = true;
        self.step_down(context);
        for write in self.writes.drain(..) {
            if let Write::Lead { request, .. } = write {
                context.reply(request, ClientResponse::Failed(ApiError::NotLeader));
            }
        }
    }

    /// The replica has no role and must leave the ISR: its log directory failed (rule B5), or its log is
    /// damaged (rule S9).
    pub const fn is_out_of_service(&self) -> bool {
        self.has_failed || self.offline.is_some()
    }

    /// No write of an earlier role is pending.
    fn is_settled(&self) -> bool {
        self.writes.is_empty() || mutated(Mutation::L1Unsettled)
    }

    /// Ends the role. Requests of the old epoch are not acknowledged after that (rule L11).
    pub fn step_down(&mut self, context: &mut Context<'_>) {
        let role = std::mem::replace(&mut self.role, Role::Idle);
        let Role::Leader(leading) = role else { return };
        let leading = *leading;
        self.unsettled = leading.core.unsettled();
        self.history.last_hand_over = leading.core.hand_over().or(self.history.last_hand_over);
        for (_, (fetch, _)) in leading.fetches {
            respond(context, &fetch, Body::Error);
        }
        if mutated(Mutation::L11LateAck) {
            self.late.extend(leading.produces);
        } else {
            for parked in leading.produces {
                context.reply(parked.request, ClientResponse::Failed(ApiError::NotLeader));
            }
        }
    }

    fn move_high_watermark(&mut self, context: &mut Context<'_>) {
        let Role::Leader(leading) = &mut self.role else { return };
        let before = self.high_watermark;
        self.high_watermark = leading.core.advance(Moment::from_millis(context.now));
        if self.high_watermark > before {
            let from = usize::try_from(before.get()).unwrap();
            let to = usize::try_from(self.high_watermark.get()).unwrap();
            context.facts.push(Observation::Advanced {
                partition: self.partition,
                epoch: leading.core.epoch,
                from,
                values: self.log.values[from..to].to_vec(),
            });
        }
    }

    /// Advances the high watermark and answers the requests that waited for it.
    pub fn advance(&mut self, context: &mut Context<'_>) {
        let now = context.now;
        self.move_high_watermark(context);
        if let Role::Leader(leading) = &mut self.role {
            let high_watermark = self.high_watermark;
            let enough = leading.core.has_min_isr();
            let ready = leading.produces.iter().take_while(|parked| parked.offset < high_watermark).count();
            for parked in leading.produces.drain(..ready) {
                // rule L7
                let outcome = if enough {
                    ClientResponse::Acked { offset: parked.offset }
                } else {
                    ClientResponse::Failed(ApiError::NotEnoughReplicasAfterAppend)
                };
                context.reply_of(&leading.core, parked.request, outcome);
            }
            let end = self.log.end();
            let over: Vec<BrokerId> = leading
                .fetches
                .iter()
                .filter(|(_, (fetch, until))| {
                    fetch.position.offset < end || fetch.high_watermark < high_watermark || *until <= now
                })
                .map(|(id, _)| *id)
                .collect();
            for id in over {
                if let Some((fetch, _)) = leading.fetches.remove(&id) {
                    let base = fetch.position.offset;
                    let records = self.log.read(base, end, FETCH_MAX);
                    respond(context, &fetch, Body::Records { base, records, high_watermark });
                }
            }
        }
        if !self.late.is_empty() {
            let high_watermark = self.high_watermark;
            let (acked, still) =
                std::mem::take(&mut self.late).into_iter().partition(|parked| parked.offset < high_watermark);
            self.late = still;
            let acked: Vec<DelayedProduce> = acked;
            for parked in acked {
                context.reply(parked.request, ClientResponse::Acked { offset: parked.offset });
            }
        }
    }

    /// Rule L8: compares the epoch of a request with this replica's.
    fn check_epoch(&self, got: Option<LeaderEpoch>) -> Result<(), ApiError> {
        let mine = self.seen.0;
        match got {
            _ if mutated(Mutation::L8NoEpochCheck) => Ok(()),
            Some(got) if got < mine => Err(ApiError::FencedLeaderEpoch),
            Some(got) if got > mine => Err(ApiError::UnknownLeaderEpoch),
            _ => Ok(()),
        }
    }

    /// Handles a fetch of a follower.
    pub fn on_fetch(&mut self, fetch: Fetch, context: &mut Context<'_>) {
        let checked = self.check_epoch(Some(fetch.epoch));
        let end = self.log.end();
        let diverging = follower::divergence(&self.log, fetch.position);
        let Role::Leader(leading) = &mut self.role else {
            return respond(context, &fetch, Body::Error);
        };
        if checked.is_err() {
            return respond(context, &fetch, Body::Error);
        }
        // rule L10: the answer has no records, and the fetch position is ignored.
        if let Some((epoch, end)) = diverging {
            return respond(context, &fetch, Body::Diverging { epoch, end });
        }
        if fetch.position.offset > end {
            return respond(context, &fetch, Body::OutOfRange { start: Offset::ZERO, end });
        }
        match leading.core.fetched(fetch.from, fetch.position.offset, Moment::from_millis(context.now)) {
            Ok(_) => {}
            // rule L9
            Err(_) => return respond(context, &fetch, Body::Error),
        }
        let until = context.now + FETCH_WAIT;
        if let Some((older, _)) = leading.fetches.insert(fetch.from.id, (fetch, until)) {
            respond(context, &older, Body::Error);
        }
        self.advance(context);
    }

    /// Changes the log, at once or on a storage thread, in the order of the calls.
    fn write(&mut self, write: Write, context: &mut Context<'_>) {
        if self.writes.is_empty() && !context.disks.is_slow() {
            return self.carry_out(write, context);
        }
        if let Role::Follower(following) = &mut self.role {
            following.is_writing = true;
        }
        self.writes.push_back(write);
        context.write_later(self.partition);
    }

    /// A storage thread has finished the next write. `false`: none was pending.
    pub fn written(&mut self, context: &mut Context<'_>) -> bool {
        let Some(write) = self.writes.pop_front() else { return false };
        self.carry_out(write, context);
        if let Role::Follower(following) = &mut self.role {
            following.is_writing = !self.writes.is_empty();
        }
        true
    }

    fn carry_out(&mut self, write: Write, context: &mut Context<'_>) {
        match write {
            Write::Lead { epoch, request, acks_all } => self.lead(epoch, request, acks_all, context),
            Write::Follow { epoch, batch } => self.take(epoch, batch, context),
            Write::Cut(cut) => {
                let old_end = self.log.end();
                self.log.truncate(cut.to);
                self.high_watermark = self.high_watermark.min(self.log.end());
                context.cut(self.partition, old_end, cut.to, cut.below_high_watermark);
            }
        }
    }

    /// Appends a record that this broker accepted as the leader of `epoch`.
    fn lead(
        &mut self,
        epoch: LeaderEpoch,
        request: ClientRequest,
        acks_all: bool,
        context: &mut Context<'_>,
    ) {
        let value = request.op;
        let offset = self.log.append(epoch, value);
        context.stored(self.partition, self.log.values.len() - 1, value);
        match &mut self.role {
            Role::Leader(leading) if leading.core.epoch == epoch => {
                leading.core.appended(self.log.end());
                if acks_all {
                    leading.produces.push(DelayedProduce { request, offset });
                } else {
                    context.reply_of(&leading.core, request, ClientResponse::Acked { offset });
                }
                self.advance(context);
            }
            _ if acks_all => context.reply(request, ClientResponse::Failed(ApiError::NotLeader)), // rule L11
            _ => context.reply(request, ClientResponse::Acked { offset }),
        }
    }

    /// The next ISR change, if one is due.
    pub fn propose(
        &mut self,
        image: &ClusterImage,
        links: &Arc<LinkTable>,
        context: &mut Context<'_>,
    ) -> Option<PartitionChange> {
        let partition = self.partition;
        let now = context.now;
        let Role::Leader(leading) = &mut self.role else { return None };
        if leading.not_before > now {
            return None;
        }
        leading.core.observe_links(links, self.history, image, Moment::from_millis(now));
        let change = leading.core.propose(image.at(topic_id(), partition), Moment::from_millis(now))?;
        leading.core.sent(&change);
        leading.not_before = now + 20;
        // A proposed member counts at once (rule L4).
        self.move_high_watermark(context);
        Some(change)
    }
}

fn respond(context: &mut Context<'_>, fetch: &Fetch, body: Body) {
    let fetched = FetchResponse { id: fetch.id, partition: fetch.partition, epoch: fetch.epoch, body };
    context.send(fetch.from.id, super::message::Message::FetchResponse(fetched));
}
