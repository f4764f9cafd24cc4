//! One broker process: its etcd session, its image, its replicas, and its decisions.
//!
//! A model of the tasks of `broker/` and `metadata/`, around their real cores: it registers
//! (rules E3, E6, B7), keeps an image (rule E7), applies roles (rule B3), sends ballots and ISR changes, and
//! passes their outcomes to the cores.

mod context;
mod decisions;
mod session;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, LazyLock};

pub use context::{Context, Observation, Reply};
pub use decisions::election_of;
use ketcd_base::types::mutation::{Mutation, mutated};
use ketcd_base::types::{BrokerEpoch, BrokerId, LeaderEpoch, PartitionEpoch};
use ketcd_metadata::PartitionOutcome;
use ketcd_metadata::image::apply::{self, KeyEvent};
use ketcd_metadata::image::{ClusterImage, ConfigEntity, ReplicaEntry};
use ketcd_metadata::keys::{BrokerImage, Key, Record};
use ketcd_metadata::txn::TxnOutcome;
use ketcd_metadata::txn::builders::{self, ClusterKey};
use ketcd_metadata::txn::partitions::{
    PartitionChange, change_partitions, has_failed_guard, pack, partitions_unchanged,
};
use ketcd_replication::deposed::{self, CorrectedImage, EtcdOutage};
use ketcd_replication::election::{self, ElectionRules};
use ketcd_replication::leader::Rules;
use ketcd_replication::links::LinkTable;
use ketcd_replication::reassignment::LogCheck;

use super::etcd::{EtcdResponse, Request, TTL};
use super::log::Log;
use super::message::{ApiError, ClientResponse, Message};
use super::replica::{Applied, Replica, Role};
use super::stopping::Stop;
use super::{controller, duration, keys, topic_id, topic_name};

/// How long before the end of the lease the session deadline is (rule E6).
const MARGIN: u64 = 90;
/// Time between two ticks.
pub const TICK: u64 = 100;
/// How long a process waits for an answer from etcd.
pub const REQUEST_TIMEOUT: u64 = 250;
/// `replica.lag.time.max.ms`
pub const LAG_MAX: u64 = 400;
/// `broker.link.timeout.ms`
pub const LINK_TIMEOUT: u64 = 100;
/// Time between two writes of the highest revision seen (rule E13).
const REVISION_CHECKPOINT_INTERVAL: u64 = 500;
/// `ready_at` of a replica while old files with the same name are still being deleted.
const NAME_IS_TAKEN: u64 = u64::MAX;
/// How long a candidate waits for each candidate with a better rank.
const RANK_DELAY: u64 = 60;

/// The configuration key of [`Topic::min_isr`].
pub const MIN_ISR: &str = "min.insync.replicas";

/// The topic's configuration.
#[derive(Debug, Clone, Copy)]
pub struct Topic {
    pub min_isr: usize,
    pub unclean: bool,
    /// Time between two full reads of the cluster metadata.
    pub resync: u64,
}

impl Topic {
    pub fn rules(self) -> Rules {
        Rules { min_insync_replicas: self.min_isr, lag_max: duration(LAG_MAX), followers_serve: false }
    }

    /// With the topic configuration of the image, if it has one.
    pub fn configured(mut self, image: &ClusterImage) -> Self {
        static TOPIC: LazyLock<ConfigEntity> = LazyLock::new(|| ConfigEntity::Topic(topic_name()));
        let changed = image.config(&TOPIC);
        let min = changed.and_then(|entries| entries.get(MIN_ISR)?.parse().ok());
        self.min_isr = min.unwrap_or(self.min_isr);
        self
    }

    pub const fn election(self) -> ElectionRules {
        ElectionRules { min_insync_replicas: self.min_isr, unclean: self.unclean }
    }
}

#[derive(Debug)]
pub enum Session {
    /// Registers again at `next_at`.
    Away {
        next_at: u64,
    },
    /// The registration was sent.
    Registering,
    /// The registration got no answer: its lease is revoked, which settles whether it took effect.
    Doubt {
        lease: i64,
        next_at: u64,
    },
    Active(ActiveSession),
}

#[derive(Debug, Clone, Copy)]
pub struct ActiveSession {
    pub epoch: BrokerEpoch,
    pub lease: i64,
    renewed_at: u64,
    renewing: bool,
    /// The candidacy was sent.
    candidate: bool,
}

/// The purpose of an outstanding request.
#[derive(Debug)]
enum Pending {
    Register {
        lease: i64,
        sent: u64,
    },
    Renew {
        lease: i64,
        sent: u64,
    },
    Revoke,
    EndDoubt {
        lease: i64,
    },
    ReadAll,
    Changes(Vec<(PartitionChange, Purpose)>),
    Flags,
    Candidacy,
    EndSession(BrokerId),
    /// Confirms that the record with this partition epoch, by which the partition was moved away, still
    /// stands.
    Departure(i32, PartitionEpoch),
}

/// The reason for changing a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    Isr(LeaderEpoch),
    Ballot,
    LeaderTransfer,
    /// The replica's log directory failed, or its log is damaged.
    TakeOffline,
    /// As the controller, fenced by its candidate key.
    Controller {
        lease: i64,
        epoch: i64,
    },
    /// Requested by an operator.
    Asked,
}

impl Purpose {
    const fn task(self) -> u8 {
        match self {
            Self::Isr(_) => 0,
            Self::Ballot => 1,
            Self::LeaderTransfer => 2,
            Self::Controller { .. } => 3,
            Self::Asked => 4,
            Self::TakeOffline => 5,
        }
    }
}

/// What a process finds when it starts.
#[derive(Debug, Clone, Copy)]
pub struct StartState {
    pub id: BrokerId,
    /// The number of its host.
    pub host: i32,
    pub life: u64,
    pub boot: u64,
    /// What the disk proves (rules B1, B2).
    pub data_may_be_lost: bool,
    pub clean: bool,
    /// The lease recorded by the last process that used these directories; 0: none.
    pub old_lease: i64,
    /// Started with `etcd.accept.rollback`.
    pub accepts: bool,
    /// The highest etcd revision recorded on the disk.
    pub seen: i64,
    pub now: u64,
}

#[derive(Debug)]
pub struct Process {
    pub id: BrokerId,
    host: i32,
    pub life: u64,
    pub boot: u64,
    old_lease: i64,
    /// Accepts an etcd that went back to an older revision, because an operator allowed it (rule E13).
    pub accepts: bool,
    /// The process does not register with an etcd at a lower revision.
    pub seen: i64,
    /// How often the watched etcd had been restored from a backup.
    pub generation: u64,
    /// How many times in a row etcd returned an older state.
    suspicions: u32,
    /// The process has concluded that etcd went back. It ignores etcd and writes nothing until it is
    /// restarted.
    pub refused: bool,
    next_remember: u64,
    pub session: Session,
    /// The current registration, once it is in the image (rule B3).
    pub me: Option<ReplicaEntry>,
    /// The process is fenced after this time (rule E6).
    pub deadline: u64,
    data_may_be_lost: bool,
    pub image: Arc<ClusterImage>,
    /// The position of the watch in etcd's history; `None` until the first full read.
    pub cursor: Option<usize>,
    reading: bool,
    next_resync: u64,
    pub replicas: BTreeMap<i32, Replica>,
    /// Logs of partitions that were moved away, whose files still exist.
    pub deletions: BTreeMap<i32, Log>,
    left: BTreeMap<i32, Log>,
    pending: BTreeMap<u64, Pending>,
    ending: BTreeSet<BrokerId>,
    pub links: Arc<LinkTable>,
    pub silent_since: BTreeMap<BrokerId, u64>,
    pub corrected: Option<CorrectedImage>,
    pub outage: EtcdOutage,
    pub draining: bool,
    pub stop: Option<Stop>,
    flags_under_way: bool,
    /// Requests of operators to this process.
    pub wishes: Vec<controller::AdminRequest>,
    /// When the controller may change a partition again.
    pub errands: BTreeMap<i32, u64>,
    /// The checks that the controller's reassignments wait for.
    pub log_checks: BTreeMap<i32, LogCheck>,
}

impl Process {
    pub fn new(begin: StartState, left: BTreeMap<i32, Log>) -> Self {
        let StartState { id, host, life, boot, data_may_be_lost, clean, old_lease, accepts, seen, now } =
            begin;
        let mut process = Self {
            id,
            host,
            life,
            boot,
            old_lease,
            accepts,
            seen,
            generation: 0,
            suspicions: 0,
            refused: false,
            next_remember: now + REVISION_CHECKPOINT_INTERVAL,
            session: Session::Away { next_at: now },
            me: None,
            deadline: 0,
            data_may_be_lost,
            image: Arc::default(),
            cursor: None,
            reading: false,
            next_resync: 0,
            replicas: BTreeMap::new(),
            deletions: BTreeMap::new(),
            left,
            pending: BTreeMap::new(),
            ending: BTreeSet::new(),
            links: Arc::default(),
            silent_since: BTreeMap::new(),
            corrected: None,
            outage: EtcdOutage::default(),
            draining: false,
            stop: None,
            flags_under_way: false,
            wishes: Vec::new(),
            errands: BTreeMap::new(),
            log_checks: BTreeMap::new(),
        };
        // Logs on the disk are opened first; their recovery takes time.
        for (partition, mut log) in std::mem::take(&mut process.left) {
            let end = log.end();
            log.epochs.truncate_from_end(end.get());
            let recovery =
                if clean { 0 } else { 40 + (life * 37 + u64::from(partition.unsigned_abs()) * 53) % 250 };
            process.replicas.insert(partition, Replica::new(partition, log, now + recovery));
        }
        process
    }

    /// Sets the host name that the process reports.
    pub fn named_as(&mut self, host: i32) {
        self.host = host;
    }

    fn ask(&mut self, pending: Pending, request: Request, context: &mut Context<'_>) {
        let id = context.id();
        self.pending.insert(id, pending);
        context.etcd.push((id, request));
    }

    /// The session deadline has passed, the image lacks the next registration, or the process no longer
    /// accepts etcd.
    pub fn is_fenced(&self, now: u64) -> bool {
        let has_old_roles = self
            .held()
            .zip(self.me)
            .is_some_and(|(held, me)| deposed::has_roles_of_ended_session(held.epoch, me.epoch));
        now > self.deadline || has_old_roles || self.refused
    }

    /// ISR changes of a partition in a leader epoch that have no outcome yet.
    pub fn isr_changes(&self, partition: i32, epoch: LeaderEpoch) -> impl Iterator<Item = &PartitionChange> {
        let sent = self.pending.values().filter_map(|pending| match pending {
            Pending::Changes(changes) => Some(changes),
            _ => None,
        });
        let mine = move |(change, purpose): &&(PartitionChange, Purpose)| {
            change.partition == partition && *purpose == Purpose::Isr(epoch)
        };
        sent.flatten().filter(mine).map(|(change, _)| change)
    }

    pub fn held(&self) -> Option<&ActiveSession> {
        match &self.session {
            Session::Active(held) => Some(held),
            _ => None,
        }
    }

    /// Runs the timers.
    pub fn tick(&mut self, disk: &mut super::node::Disk, context: &mut Context<'_>) {
        let now = context.now;
        match &mut self.session {
            Session::Away { next_at } if *next_at <= now => self.register(disk, context),
            Session::Doubt { lease, next_at } if *next_at <= now => {
                let lease = *lease;
                *next_at = now + REQUEST_TIMEOUT;
                self.ask(Pending::EndDoubt { lease }, Request::Revoke { lease }, context);
            }
            Session::Active(held) if !held.renewing && now >= held.renewed_at + TTL / 3 => {
                held.renewing = true;
                let lease = held.lease;
                self.ask(Pending::Renew { lease, sent: now }, Request::KeepAlive { lease }, context);
            }
            _ => {}
        }
        if self.cursor.is_none() || now >= self.next_resync && !mutated(Mutation::E7NoResync) {
            self.read_all(context);
        }
        if now >= self.next_remember {
            self.next_remember = now + REVISION_CHECKPOINT_INTERVAL;
            disk.highest = disk.highest.max(self.image.revision);
        }
        // Syncs the logs and writes the high watermarks from time to time.
        for replica in self.replicas.values_mut().filter(|replica| !replica.has_failed) {
            if now >= replica.ready_at && context.random.chance(15) {
                replica.log.sync();
            }
            if context.random.chance(30) {
                replica.log.checkpoint = replica.high_watermark.get();
            }
        }
    }

    fn read_all(&mut self, context: &mut Context<'_>) {
        if !self.reading {
            self.reading = true;
            self.ask(Pending::ReadAll, Request::ReadAll, context);
        }
    }

    /// A request to etcd got no answer in time (rule E9).
    pub fn timed_out(&mut self, request: u64, context: &mut Context<'_>) {
        let now = context.now;
        let Some(pending) = self.pending.remove(&request) else { return };
        match pending {
            Pending::Register { lease, .. } => self.session = Session::Doubt { lease, next_at: now },
            Pending::EndDoubt { .. } | Pending::Revoke => {}
            Pending::Candidacy => {
                if let Session::Active(held) = &mut self.session {
                    held.candidate = false;
                }
            }
            Pending::Renew { lease, .. } => {
                if let Session::Active(held) = &mut self.session
                    && held.lease == lease
                {
                    held.renewing = false;
                }
            }
            Pending::ReadAll => self.reading = false,
            Pending::Flags => self.flags_under_way = false,
            Pending::Departure(partition, epoch) => self.departs(partition, epoch, false, context),
            Pending::EndSession(broker) => {
                self.ending.remove(&broker);
            }
            Pending::Changes(changes) => {
                for (change, purpose) in changes {
                    let outcome = PartitionOutcome::Unknown { why: "no answer".to_owned() };
                    self.outcome(&change, purpose, &outcome, context);
                }
            }
        }
        self.poll(context);
    }

    /// Takes an answer from etcd.
    pub fn answered(
        &mut self,
        request: u64,
        response: EtcdResponse,
        after: usize,
        disk: &mut super::node::Disk,
        context: &mut Context<'_>,
    ) {
        let Some(pending) = self.pending.remove(&request) else { return };
        let now = context.now;
        match (pending, response) {
            (Pending::Register { lease, sent }, response) => {
                self.registered(lease, sent, response, disk, context)
            }
            (Pending::EndDoubt { lease }, _) => {
                if matches!(self.session, Session::Doubt { lease: doubted, .. } if doubted == lease) {
                    self.session = Session::Away { next_at: now };
                }
            }
            (Pending::Renew { lease, sent }, EtcdResponse::Alive(alive)) => {
                if let Session::Active(held) = &mut self.session
                    && held.lease == lease
                {
                    if alive {
                        held.renewing = false;
                        held.renewed_at = sent;
                        self.deadline = sent + TTL - MARGIN;
                    } else {
                        self.session = Session::Away { next_at: now };
                    }
                }
            }
            (Pending::ReadAll, EtcdResponse::All { entries, revision, generation }) => {
                self.reading = false;
                self.next_resync = now + context.topic.resync;
                let fresh = apply::from_snapshot(keys(), &entries, revision).image;
                if self.believes(&fresh) {
                    self.suspicions = 0;
                    self.image = Arc::new(fresh);
                    self.watches(after, generation);
                    self.look_for_myself(now);
                }
            }
            (Pending::Flags, _) => self.flags_under_way = false,
            (Pending::EndSession(broker), _) => {
                self.ending.remove(&broker);
            }
            (Pending::Departure(partition, epoch), response) => {
                let is_current = matches!(response, EtcdResponse::Outcome(TxnOutcome::Applied { .. }));
                self.departs(partition, epoch, is_current, context);
            }
            (Pending::Changes(changes), response) => self.changed(changes, response, context),
            _ => {}
        }
        self.poll(context);
    }

    /// Sets the position of the watch and the etcd that it belongs to.
    pub fn watches(&mut self, cursor: usize, generation: u64) {
        self.cursor = Some(cursor);
        self.generation = generation;
    }

    /// Applies events of the watch.
    pub fn watched(&mut self, events: &[KeyEvent], cursor: usize, context: &mut Context<'_>) {
        self.cursor = Some(cursor);
        self.image = Arc::new(apply::apply(keys(), &self.image, events, 0).image);
        self.look_for_myself(context.now);
        self.poll(context);
    }

    /// The watch cannot continue from its position (rule E7).
    pub fn watch_lost(&mut self, end: usize, generation: u64, context: &mut Context<'_>) {
        if mutated(Mutation::E7NoResync) {
            self.watches(end, generation);
        } else {
            self.cursor = None;
            self.read_all(context);
        }
    }

    /// Takes a message from another broker or a client.
    pub fn received(&mut self, message: Message, context: &mut Context<'_>) {
        let now = context.now;
        match message {
            Message::Fetch(fetch) => match self.serving(fetch.partition, now) {
                Some(replica) => replica.on_fetch(fetch, context),
                None => {
                    let body = super::message::Body::Error;
                    let id = fetch.id;
                    let partition = fetch.partition;
                    let epoch = fetch.epoch;
                    let fetched = super::message::FetchResponse { id, partition, epoch, body };
                    context.send(fetch.from.id, Message::FetchResponse(fetched));
                }
            },
            Message::FetchResponse(fetched) => {
                if let Some(replica) = self.serving(fetched.partition, now) {
                    replica.on_fetched(fetched, context);
                }
            }
            Message::Client(request) => {
                let fenced = self.is_fenced(now);
                let unclean = context.topic.unclean;
                match self.serving(request.partition, now) {
                    Some(replica) => replica.on_client(request, fenced, unclean, context),
                    None => context.reply(request, ClientResponse::Failed(ApiError::NotLeader)),
                }
            }
            Message::Refused { broker } => self.end_session_of(broker, context),
        }
        self.poll(context);
    }

    /// A storage thread has finished the next write of a log.
    pub fn written(&mut self, partition: i32, context: &mut Context<'_>) {
        if let Some(replica) = self.replicas.get_mut(&partition) {
            replica.written(context);
        }
        self.poll(context);
    }

    fn serving(&mut self, partition: i32, now: u64) -> Option<&mut Replica> {
        self.me?;
        self.replicas.get_mut(&partition).filter(|replica| now >= replica.ready_at)
    }
}
