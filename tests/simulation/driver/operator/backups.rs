//! Backups of the metadata, their restores, and the work that the manual leaves for the operator afterwards.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use libc::{SIGKILL, SIGTERM};
use world::{ETCD, ROOT};

use super::Operator;
use super::actions::configuration;
use crate::clients::{Connections, Coordinator, GROUP, Need, Presence, TopicState};
use crate::cluster::{Disk, Output, address};
use crate::history::{Action, Broker, Topic};
use crate::journal::{now, pause};

/// The brokers' copies of the metadata may lack the changes of this last time.
const COPY_AGE_MS: u64 = 10_000;

/// A backup of the metadata, with what the operator knew when it was written.
pub struct Backup {
    folder: String,
    topics: BTreeMap<Topic, TopicState>,
    drained: BTreeSet<Broker>,
    internal_partitions: usize,
}

impl Operator {
    pub(super) async fn back_up(&self) -> Option<Backup> {
        if !self.owes_administration() {
            return None;
        }
        // A client may need these topics for the first time at any moment, also just before the restore.
        let mut connections = Connections::new(self.clients);
        for coordinator in [Coordinator::Group(GROUP), Coordinator::Transactions(GROUP)] {
            let find = async |connections: &mut Connections| connections.find(coordinator).await;
            connections.persist("FindCoordinator", Need::InternalTopics, find).await.ok()?;
        }

        let backup = Backup {
            folder: format!("{ROOT}/backups-{}", now().as_millis()),
            internal_partitions: self.internal_partitions().await?,
            topics: self.clients.topics.borrow().clone(),
            drained: self.drained.borrow().clone(),
        };
        self.run_on_etcd(&format!("meta backup {}", backup.folder)).await.succeeded.then_some(backup)
    }

    /// Restores a backup that lacks no change of the operator.
    pub(super) async fn back_up_and_restore(&self, seconds: u64) -> bool {
        let Some(backup) = self.back_up().await else { return false };
        pause(seconds * 1000).await;
        if !self.has_all_internal_topics(&backup).await {
            return false;
        }
        // After a restore, partitions wait for the brokers that are down.
        self.change_trouble(|trouble| trouble.etcd = !trouble.brokers.is_empty() || trouble.bucket);
        self.restore(&format!("{} --replace", backup.folder)).await.succeeded
    }

    /// Restores the last backup, which lacks all that has happened since. Returns whether it was restored.
    pub(super) async fn restore_old_backup(&self, loses_etcd: bool, stopped: &[Broker]) -> io::Result<bool> {
        let Some(backup) = self.backup.take() else { return Ok(false) };
        if !self.can_catch_up_from(&backup) || !self.has_all_internal_topics(&backup).await {
            return Ok(false);
        }
        self.expect_state_of(&backup);
        self.change_trouble(|trouble| {
            trouble.brokers.extend(stopped);
            trouble.etcd = true;
        });
        self.cluster.stop(stopped.iter().copied(), SIGTERM).await;
        if loses_etcd {
            self.replace_etcd(Disk::empty).await?;
        }
        let replace = if loses_etcd { "" } else { "--replace" };
        self.insist_on_restore(&format!("{} {replace}", backup.folder)).await;
        self.change_trouble(|trouble| trouble.etcd = !stopped.is_empty());
        Ok(true)
    }

    pub(super) async fn replace_etcd(&self, change: fn(Disk) -> io::Result<()>) -> io::Result<()> {
        pause(COPY_AGE_MS).await;
        self.cluster.stop([ETCD], SIGKILL).await;
        change(Disk(ETCD))?;
        self.cluster.start(ETCD);
        Ok(())
    }

    /// Writes the newest of the brokers' copies of the metadata to etcd.
    pub(super) async fn restore_metadata(&self, options: &str) {
        // The brokers accept changes if a snapshot of etcd has lacked nothing.
        pause(COPY_AGE_MS).await;
        let copies: Vec<String> =
            self.cluster.brokers().map(|broker| Disk(broker).data().display().to_string()).collect();
        self.insist_on_restore(&format!("{} {options}", copies.join(" "))).await;
    }

    /// Makes topics of the strays that a restore has left. A topic without records may have no log.
    pub(super) async fn adopt_vanished_topics(&self) {
        let topics = self.clients.topics.borrow().clone();
        for (topic, state) in topics {
            let has_records = self.clients.ledger.borrow().offsets(topic).next().is_some();
            if state.presence == Presence::Vanished && has_records && !state.settings.has_transactions {
                self.repeat("topic adopt", async || self.adopt(topic).await, || true).await;
                self.clients.set_presence(topic, Presence::Live);
            }
        }
    }

    /// Whether the elections after a restore may still need every broker (rule E17). The brokers must first
    /// find etcd again, and report their logs.
    pub(super) fn has_just_restored(&self) -> bool {
        self.restored_at.get().is_some_and(|at| (now() - at).as_secs() < 10)
    }

    pub(super) async fn run_on_etcd(&self, words: &str) -> Output {
        self.cluster.run(&format!("{words} --etcd http://{} --cluster ketcd", address(ETCD))).await
    }

    async fn adopt(&self, topic: Topic) -> Output {
        let strays = self.strays().await.into_iter();
        let mut logs =
            strays.filter(|stray| stray.topic == Some(topic.to_string()) && stray.set_aside_ms.is_none());
        let words = match logs.find_map(|stray| stray.topic_id) {
            Some(id) => format!("topic adopt {id} {}", configuration(self.settings(topic))),
            // An attempt that got no response may have succeeded.
            None => format!("topic describe {topic}"),
        };
        self.cluster.ask(&words).await
    }

    /// Whether the operator can repeat all of its changes since a backup. It cannot if it has undeleted a
    /// topic, or has used a name again.
    fn can_catch_up_from(&self, backup: &Backup) -> bool {
        self.clients.topics.borrow().iter().all(|(topic, now)| match backup.topics.get(topic) {
            Some(then) => then.presence == now.presence || now.presence == Presence::Deleted,
            None => self.clients.is_only_topic_of_its_name(*topic),
        })
    }

    /// Notes what a restore will change, and postpones the commands that change it back.
    fn expect_state_of(&self, backup: &Backup) {
        self.drained.borrow_mut().extend(&backup.drained);
        let topics = self.clients.topics.borrow().clone();
        for (topic, now) in topics {
            let Some(then) = backup.topics.get(&topic) else {
                self.clients.set_presence(topic, Presence::Vanished);
                continue;
            };
            let min_isr = now.settings.min_isr;
            if then.presence != now.presence {
                self.postponed.borrow_mut().push(Action::Delete(topic));
            } else if then.settings.min_isr != min_isr {
                self.postponed.borrow_mut().push(Action::Alter { topic, min_isr });
            }
            self.clients.change_topic(topic, |state| {
                state.settings.min_isr = min_isr.max(then.settings.min_isr);
                state.replicas = None;
            });
        }
        self.replicas_before.take();
    }

    /// An internal topic that a backup lacks would become a stray.
    async fn has_all_internal_topics(&self, backup: &Backup) -> bool {
        pause(2000).await;
        self.internal_partitions().await == Some(backup.internal_partitions)
    }

    async fn internal_partitions(&self) -> Option<usize> {
        Some(self.look().await.ok()?.iter().filter(|partition| partition.topic.starts_with("__")).count())
    }

    async fn insist_on_restore(&self, arguments: &str) {
        self.repeat("meta restore", async || self.restore(arguments).await, || true).await;
    }

    /// Runs `ketcd meta restore` with these arguments.
    async fn restore(&self, arguments: &str) -> Output {
        let take_over = if self.cluster.has_bucket { "--take-over" } else { "" };
        let output = self.run_on_etcd(&format!("meta restore {arguments} {take_over} --yes")).await;
        self.restored_at.set(Some(now()));
        output
    }
}
