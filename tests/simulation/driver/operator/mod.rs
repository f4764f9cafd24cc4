//! Plays the steps of a history: it causes the accidents, acts as the operator, and checks that the cluster
//! serves and heals.

mod accidents;
mod actions;
mod audit;
mod backups;
mod copies;
mod health;
mod liveness;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::Duration;

use backups::Backup;
use tokio::task::{JoinHandle, spawn_local};
use world::SECOND;

use crate::clients::{Clients, Connections, Partition, begin_at_earliest};
use crate::cluster::{Cluster, Disk};
use crate::history::{Accident, Action, Broker, History, Step, json, name_of};
use crate::journal::{note, note_meeting, now, pause};

/// The replicas of each internal topic, and the most replicas of any topic.
const REPLICAS: usize = 3;

pub struct Operator {
    cluster: &'static Cluster,
    clients: &'static Clients,
    /// The accident that has not healed yet.
    accident: RefCell<Option<Accident>>,
    trouble: RefCell<Trouble>,
    /// Whether several brokers have been in trouble at once since the last audit.
    were_several_down: Cell<bool>,
    /// When `trouble` has last changed.
    troubled_at: Cell<Duration>,
    /// When the last accident had begun or the last action had ended. `None` during such a step.
    acted_at: Cell<Option<Duration>>,
    /// The broker whose files the accident has changed. It serves, but cannot stand in for another one.
    harmed: Cell<Option<Broker>>,
    /// The backup of the last [`Step::Backup`].
    backup: RefCell<Option<Backup>>,
    /// When the metadata was last restored.
    restored_at: Cell<Option<Duration>>,
    /// The commands that could not succeed during the accident, and are repeated after it.
    postponed: RefCell<Vec<Action>>,
    drained: RefCell<BTreeSet<Broker>>,
    /// The replicas that the topics had when the accident began.
    replicas_before: RefCell<BTreeMap<String, Partition>>,
    /// The task that starts the brokers which come late after an outage.
    late_start: Cell<Option<JoinHandle<()>>>,
    was_disk_full: Cell<bool>,
    /// Whether health has reported lost records since the accident began.
    has_seen_loss: Cell<bool>,
}

/// The servers from which nothing can be expected at present.
#[derive(Debug, Clone, Default)]
struct Trouble {
    brokers: BTreeSet<Broker>,
    etcd: bool,
    bucket: bool,
}

/// Plays a history. It returns only if no rule is broken.
pub async fn play(history: &History, log_level: String) -> io::Result<()> {
    let cluster = Box::leak(Box::new(Cluster::new(history, log_level)));
    let clients = Box::leak(Box::new(Clients::new(history.setup.brokers, history.setup.seed)));
    let operator: &Operator = Box::leak(Box::new(Operator {
        cluster,
        clients,
        accident: RefCell::default(),
        trouble: RefCell::default(),
        were_several_down: Cell::default(),
        troubled_at: Cell::default(),
        acted_at: Cell::default(),
        harmed: Cell::default(),
        backup: RefCell::default(),
        restored_at: Cell::default(),
        postponed: RefCell::default(),
        drained: RefCell::default(),
        replicas_before: RefCell::default(),
        late_start: Cell::default(),
        was_disk_full: Cell::default(),
        has_seen_loss: Cell::default(),
    }));

    operator.cluster.boot(history).await?;
    spawn_local(operator.watch());
    operator.settle().await;
    operator.configure_groups().await;
    for step in &history.steps {
        if matches!(step, Step::Accident(_)) && operator.accident.borrow().is_some() {
            operator.take(&Step::Heal).await?;
        }
        operator.take(step).await?;
    }
    if history.steps.last() != Some(&Step::Heal) {
        operator.take(&Step::Heal).await?;
    }
    Ok(())
}

impl Operator {
    async fn take(&self, step: &Step) -> io::Result<()> {
        note(format_args!("=== {}", json(step)));
        match step {
            Step::Wait(seconds) => pause(seconds * 1000).await,
            Step::AwaitService => self.await_service().await,
            Step::Start(client) => self.clients.start(*client),
            Step::Stall(brokers) => self.stall(brokers),
            Step::Burst(batches) => {
                self.clients.burst(*batches);
                pause(300).await;
            }
            Step::Reread => {
                self.clients.reread();
                pause(1000).await;
            }
            Step::Snapshot(machine) => Disk(*machine).take_snapshot()?,
            Step::Backup => drop(self.backup.replace(self.back_up().await)),
            Step::Accident(accident) => {
                self.accident.replace(Some(accident.clone()));
                if !self.intervene(self.cause(accident)).await? {
                    note("the accident is left out");
                    self.accident.take();
                    self.end_trouble();
                }
            }
            Step::Operator(action) => {
                if !self.intervene(self.act(action)).await {
                    note("the action is left out, or has not succeeded");
                } else if let Some(accident) = &*self.accident.borrow() {
                    note_meeting(name_of(accident), name_of(action));
                }
            }
            Step::MendLinks => self.mend_links().await,
            Step::Heal => self.heal().await?,
        }
        Ok(())
    }

    /// Makes a change after which a topic may have too few replicas in sync for a while.
    async fn intervene<T>(&self, change: impl Future<Output = T>) -> T {
        self.acted_at.set(None);
        let result = change.await;
        self.acted_at.set(Some(now()));
        result
    }

    /// Leaves out a broker in trouble, whose pause must not end.
    fn stall(&self, brokers: &[Broker]) {
        let until = world::with(|world| world.now) + SECOND / 2;
        for &broker in brokers.iter().filter(|broker| !self.trouble.borrow().brokers.contains(broker)) {
            self.cluster.pause_until(broker, until);
        }
    }

    /// Does nothing while a broker is stopped, so that the next accident heals the cluster first.
    async fn mend_links(&self) {
        let has_only_broken_links = matches!(*self.accident.borrow(), Some(Accident::Links { .. }))
            && self.trouble.borrow().brokers.iter().all(|broker| self.cluster.process(*broker).is_some());
        if !has_only_broken_links {
            return;
        }
        self.cluster.relay.mend();
        self.accident.take();
        self.end_trouble();
        self.until_records_have_two_copies().await;
    }

    async fn heal(&self) -> io::Result<()> {
        let accident = self.accident.borrow().clone();
        if let Some(accident) = &accident {
            self.repair(accident).await?;
        }
        self.cluster.start_all().await;
        self.end_trouble();
        self.intervene(self.finish_actions()).await;
        // A request that was held up may still arrive, and the audit's elections would fence it.
        if let Some(Accident::Links { .. }) = accident {
            pause(10_000).await;
        }
        self.audit(accident.as_ref()).await;
        self.cluster.check_panics();
        self.accident.take();
        Ok(())
    }

    async fn configure_groups(&self) {
        let mut connections = Connections::new(self.clients);
        while begin_at_earliest(&mut connections).await.is_err() {
            connections.back_off().await;
        }
    }

    /// Notes that all servers and links work again.
    fn end_trouble(&self) {
        self.change_trouble(|trouble| *trouble = Trouble::default());
        self.replicas_before.take();
        self.harmed.take();
    }

    fn change_trouble(&self, change: impl FnOnce(&mut Trouble)) {
        change(&mut self.trouble.borrow_mut());
        self.were_several_down.update(|were| were || self.trouble.borrow().brokers.len() > 1);
        self.troubled_at.set(now());
    }
}
