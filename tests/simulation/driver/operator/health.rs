//! Asks `ketcd cluster health`, and follows its advice.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::Deserialize;

use super::Operator;
use crate::checker::Rule;
use crate::cluster::Disk;
use crate::history::Broker;
use crate::journal::{fail, note, now, pause};

/// How long the cluster may take to become whole after a repair.
pub const HEALING_MAX: Duration = Duration::from_secs(300);

/// The operator gives the brokers this long to repair damage by themselves.
const SELF_REPAIR: Duration = Duration::from_secs(30);

#[derive(Debug, Deserialize)]
pub struct Health {
    pub healthy: bool,
    problems: Vec<String>,
    broker_problems: Vec<Problem>,
}

#[derive(Debug, Deserialize)]
struct Problem {
    broker: Broker,
    kind: String,
}

impl Health {
    /// Whether this broker reports a problem of this kind.
    pub fn reports(&self, broker: Broker, kind: &str) -> bool {
        self.broker_problems.iter().any(|problem| problem.broker == broker && problem.kind == kind)
    }
}

/// An entry of `ketcd topic strays`.
#[derive(Debug, Deserialize)]
pub struct Stray {
    pub topic: Option<String>,
    pub topic_id: Option<String>,
    /// When the records were set aside, if they are not a whole log.
    pub set_aside_ms: Option<i64>,
}

impl Operator {
    /// `None` if no broker answers.
    pub(super) async fn health(&self) -> Option<Health> {
        let health: Health =
            serde_json::from_str(&self.cluster.ask("cluster health -o json").await.printed).ok()?;
        health.problems.iter().for_each(|problem| note(format_args!("    ! {problem}")));
        if health.broker_problems.iter().any(|problem| problem.kind.starts_with("lost_")) {
            self.has_seen_loss.set(true);
        }
        Some(health)
    }

    /// Waits until health is good and no reassignment is left, and follows the advice of health meanwhile.
    pub(super) async fn settle(&self) {
        let began = now();
        loop {
            pause(1000 + (now() - began).as_millis() as u64 / 4).await;
            let problems = match self.health().await {
                None => "no broker answers".to_owned(),
                Some(health) if health.healthy => match self.reassignments().await {
                    Ok(moving) if moving.is_empty() => return,
                    moving => format!("these reassignments go on: {moving:?}"),
                },
                Some(health) => {
                    self.follow_advice(&health, now() - began).await;
                    health.problems.join(" ")
                }
            };
            if now() - began > HEALING_MAX {
                fail(Rule::NotHealed.broken(problems));
            }
        }
    }

    /// The manual promises that a trim frees the space within seconds.
    pub(super) async fn until_no_disk_is_full(&self) {
        let began = now();
        let is_full =
            |health: Health| health.broker_problems.iter().any(|one| one.kind == "log_directory_full");
        while self.health().await.is_none_or(is_full) {
            if now() - began > Duration::from_secs(60) {
                fail(
                    Rule::NotHealed
                        .broken("a disk is still full a minute after its largest topic was emptied"),
                );
            }
            pause(5000).await;
        }
    }

    /// Takes the repair of `docs/failures.md` for each problem that has lasted this long. If the advice gives
    /// up records that had another copy, the ledger notices their loss.
    pub(super) async fn follow_advice(&self, health: &Health, lasted: Duration) {
        for Problem { broker, kind } in &health.broker_problems {
            match kind.as_str() {
                "lost_records" | "lost_logs" | "records_on_other_disks" => self.accept_loss().await,
                "stray_logs" => self.delete_strays().await,
                "restored_values_held" => drop(self.run_on_etcd("meta restore --accept --yes").await),
                _ if lasted < SELF_REPAIR => {}
                "damaged_records" => self.repair_records().await,
                "damaged_logs" => self.repair_logs(*broker).await,
                "logs_not_written" if lasted < 3 * SELF_REPAIR => self.move_only_replicas(*broker).await,
                "logs_not_written" | "log_directory_failed" | "not_compacted" => {
                    self.while_stopped(*broker, async || ()).await
                }
                _ => {}
            }
        }
    }

    async fn accept_loss(&self) {
        self.cluster.ask("cluster accept-loss --yes").await;
    }

    /// A damaged replica must leave the ISR for its repair, which `min.insync.replicas` may prevent.
    async fn repair_records(&self) {
        let mut waits_for_isr = self.clients.live_topics();
        waits_for_isr.retain(|topic| {
            let min_isr = self.settings(*topic).min_isr;
            self.replicas(*topic).is_some_and(|replicas| (2..=min_isr).contains(&replicas.len()))
        });
        if waits_for_isr.is_empty() {
            return self.accept_loss().await;
        }
        for topic in waits_for_isr {
            self.set_min_isr(topic, 1).await;
        }
        pause(10_000).await;
    }

    /// The broker may still have the files of a removed folder open.
    async fn move_only_replicas(&self, broker: Broker) {
        let other = broker % self.cluster.setup.brokers + 1;
        for topic in self.clients.live_topics() {
            if self.replicas(topic).is_some_and(|replicas| replicas == [broker]) {
                self.cluster.ask(&format!("topic reassign {topic} 0={other}")).await;
            }
        }
    }

    async fn repair_logs(&self, broker: Broker) {
        let folders = self.clients.live_topics().into_iter().map(|topic| Disk(broker).folder_of(topic));
        let folders: Vec<_> = folders.filter(|folder| folder.exists()).collect();
        self.while_stopped(broker, async || {
            for folder in &folders {
                self.cluster.run(&format!("log repair {} --execute", folder.display())).await;
            }
        })
        .await;
    }

    async fn while_stopped(&self, broker: Broker, work: impl AsyncFnOnce()) {
        self.change_trouble(|trouble| trouble.brokers.extend([broker]));
        self.cluster.stop([broker], libc::SIGTERM).await;
        work().await;
        self.cluster.start(broker);
        self.change_trouble(|trouble| trouble.brokers.clear());
    }

    pub(super) async fn strays(&self) -> Vec<Stray> {
        serde_json::from_str(&self.cluster.ask("topic strays -o json").await.printed).unwrap_or_default()
    }

    async fn delete_strays(&self) {
        let ids: BTreeSet<String> =
            self.strays().await.into_iter().filter_map(|stray| stray.topic_id).collect();
        for id in ids {
            self.cluster.ask(&format!("topic delete --id={id} --yes")).await;
        }
    }
}
