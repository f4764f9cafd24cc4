//! Problems of this broker that an operator should know and solve. They are collected on request.
//!
//! `/readyz?verbose` and the metric `ketcd_problems{kind=...}` show them. Kafka clients get them as the read-only entry [`crate::client::reports::PROBLEMS_ENTRY`] of
//! this broker's configuration (DescribeConfigs): `ketcd cluster health` reads it from every broker.
//!
//! To add a problem, add a [`ProblemKind`] and a function that [`Reports::problems`] calls. It may read a disk, but must not use the network:
//! what a task finds there, it keeps with [`Health::set_problem`](crate::broker::context::health::Health::set_problem).

mod disks;
mod replication;

use std::collections::BTreeSet;
use std::sync::Arc;

use super::Reports;
use crate::broker::admin::leaving::is_leaving;
use crate::broker::election::after_restore::is_newer_than_etcd;
use crate::client::reports::{Problem, ProblemKind};
use crate::controller::kept_logs;
use crate::log::{DamagedLog, Stray};
use crate::metadata::keys::Key;
use crate::metadata::{EtcdDatabase, SessionState};
use crate::replication::{OfflineReason, Partition, Role, Stage};

impl Reports {
    /// Returns the problems of this broker. May wait for a disk. Cost: only partitions with a problem are visited.
    pub fn problems(&self) -> Vec<Problem> {
        let mut problems = disks::of_directories(&self.cx.log_dirs.directories());
        problems.extend(disks::of_logs(&self.cx.log_dirs.failing()));
        problems.extend(self.of_replication());
        let database = self.cx.metadata.etcd_database();
        problems.extend(ended_session(&self.cx.metadata.session(), &database));
        problems.extend(of_etcd(&database));
        problems.extend(self.rolled_back());
        problems.extend(self.restore.held_values());
        problems.extend(accepted_rollback(self.cx.broker_config().etcd.accept_rollback));
        problems.extend(unreadable_values(&self.cx.image().unreadable));
        // This reads the disks, and the report of one that hangs must not wait for it.
        if !self.cx.log_dirs.is_any_slow() {
            problems.extend(stray_logs(&self.strays.strays()));
        }
        problems.extend(damaged_records(&self.cx.log_dirs.damaged()));
        problems.extend(self.damaged());
        problems.extend(self.not_compacted());
        problems.extend(self.lost());
        problems.extend(self.drained());
        problems.extend(self.share_groups.share_problems());
        problems.extend(self.cx.health.problems.lock().iter().cloned());
        problems
    }

    fn drained(&self) -> Option<Problem> {
        let image = self.cx.image();
        let id = self.cx.id();
        let is_empty = || self.cx.replica_counts.lock().of(&image).get(&id).is_none_or(|count| *count == 0);
        if !(is_leaving(&image, id) && is_empty()) {
            return None;
        }
        let when = if kept_logs::is_needed(&image, id) {
            " when no topic of ketcd topic list --deleted needs its logs any more"
        } else {
            ""
        };
        let text = format!(
            "it is drained and takes no replicas: stop it permanently{when}, or use it again: ketcd cluster drain {id} --undo; ketcd cluster rebalance"
        );
        Some(Problem::new(ProblemKind::Drained, 1, text))
    }

    /// The partitions of this broker that have had a problem since the start.
    fn troubled(&self) -> Vec<Arc<Partition>> {
        let mut partitions = self.replicas.isr_checks.troubled.all();
        partitions.retain(|one| {
            let held = self.cx.partitions.partition(one.name().topic.as_str(), one.name().partition);
            held.is_some_and(|held| Arc::ptr_eq(&held, one))
        });
        partitions
    }

    fn damaged(&self) -> Option<Problem> {
        let waits = |partition: &Arc<Partition>| {
            matches!(
                partition.offline_state(),
                Some((OfflineReason::Damaged | OfflineReason::Gone, Stage::LastCopy))
            ) && partition.log().damage().is_some()
        };
        let damaged: Vec<_> = self.troubled().into_iter().filter(waits).collect();
        let first = damaged.first()?.name();
        let text = format!(
            "the logs of {} partitions are damaged and no other replica has their records, the first is {first}: stop the broker and look \
             at them with ketcd log repair",
            damaged.len()
        );
        Some(Problem::new(ProblemKind::DamagedLogs, damaged.len(), text))
    }

    fn not_compacted(&self) -> Option<Problem> {
        let is_running = self.cx.log_dirs.is_cleaner_running();
        let uncleanable = self.cx.log_dirs.uncleanable();
        if is_running && uncleanable.is_empty() {
            return None;
        }
        let mut partitions = self.cx.partitions.all();
        partitions.retain(|partition| {
            let log = partition.log();
            log.config().cleanup_compact && (!is_running || uncleanable.contains(log.partition()))
        });
        let first = partitions.first()?.name();
        let repair = if is_running {
            "they cannot be cleaned: remove the cause, which this broker's log names, and restart the broker"
        } else {
            "the log cleaner is off: set log.cleaner.enable=true and log.cleaner.threads=1, and restart this broker"
        };
        let count = partitions.len();
        let text = format!(
            "the logs of {count} partitions of compacted topics keep all old records and grow, the first is {first}, because {repair}"
        );
        Some(Problem::new(ProblemKind::NotCompacted, count, text))
    }

    fn lost(&self) -> Vec<Problem> {
        // If another broker leads, it may have the records.
        let held: Vec<_> =
            self.troubled().into_iter().filter(|one| matches!(one.role(), Role::Leader { .. })).collect();
        let lost = held.iter().filter_map(|partition| Some((partition.name(), partition.lost()?)));
        let (gone, lost): (Vec<_>, Vec<_>) = lost.partition(|(_, missing)| missing.is_empty());
        let lost_records = lost.first().map(|(first, missing)| Problem {
            kind: ProblemKind::LostRecords,
            count: lost.iter().map(|(_, missing)| missing.to.get().abs_diff(missing.from.get())).sum(),
            text: format!(
                "committed records of {} partitions are lost, the first are {first} from offset {} to at least before {}: restore them from \
                 elsewhere if you can",
                lost.len(),
                missing.from,
                missing.to
            ),
        });
        let lost_logs = gone.first().map(|(first, _)| Problem {
            kind: ProblemKind::LostLogs,
            count: gone.len() as u64,
            text: format!(
                "the logs of {} partitions were gone and no other replica has their records, if they had any, the first is {first}",
                gone.len()
            ),
        });
        lost_records.into_iter().chain(lost_logs).collect()
    }

    /// Number of replicas on this broker that have newer leader epochs than etcd, and wait until an operator accepts that.
    pub fn rolled_back_replicas(&self) -> usize {
        let image = self.cx.image();
        self.troubled().iter().filter(|partition| is_newer_than_etcd(&image, partition)).count()
    }

    fn rolled_back(&self) -> Option<Problem> {
        let count = self.rolled_back_replicas();
        let text = format!(
            "{count} replicas have newer leader epochs than etcd, which was restored from a backup, and are not served: `ketcd meta \
                 restore` brings the newer metadata back, or accepts the older (also etcd.accept.rollback=true)"
        );
        (count > 0).then(|| Problem::new(ProblemKind::EtcdRolledBack, count, text))
    }
}

fn accepted_rollback(is_accepted: bool) -> Option<Problem> {
    let text = "etcd.accept.rollback is set, so this broker would also follow an empty etcd: when all brokers have started with it, remove \
                it and restart them";
    is_accepted.then(|| Problem::new(ProblemKind::RollbackAccepted, 1, text.to_owned()))
}

fn unreadable_values(keys: &BTreeSet<Key>) -> Option<Problem> {
    let first = keys.first()?;
    let text = format!(
        "{} values in etcd cannot be read, the first is that of {first}: correct them, and see this broker's log for the reasons",
        keys.len()
    );
    Some(Problem::new(ProblemKind::EtcdUnreadable, keys.len(), text))
}

fn stray_logs(strays: &[Stray]) -> Option<Problem> {
    let first = strays.first()?;
    let bytes: u64 = strays.iter().map(|stray| stray.size_bytes).sum();
    let text = format!(
        "{} logs with {bytes} bytes have no topic in etcd or have lost an election, the first is {}: they are kept and not served; \
         ketcd topic strays lists them, and shows how to adopt or delete them; after a restore, their names are not auto-created until then, \
         and if it has left a ketcd-metadata.REVISION in the first log directory, `ketcd meta restore FILE --replace` with that \
         brings them back with their settings, and undoes that restore",
        strays.len(),
        first.directory.display()
    );
    Some(Problem::new(ProblemKind::StrayLogs, strays.len(), text))
}

fn damaged_records(damaged: &[DamagedLog]) -> Option<Problem> {
    let first = damaged.first()?;
    let text = format!(
        "records of {} partitions are damaged and not served, the first are {} from offset {} to {} ({}): they are fetched again as soon \
         as another replica is in sync; without one, restore the log from a backup, or stop the broker and remove the \
         damaged batches with `ketcd log repair`",
        damaged.len(),
        first.partition,
        first.from,
        first.until,
        first.reason
    );
    Some(Problem::new(ProblemKind::DamagedRecords, damaged.len(), text))
}

fn ended_session(session: &SessionState, database: &EtcdDatabase) -> Option<Problem> {
    let why = session.why.as_deref().unwrap_or("no response");
    let (kind, text) = match (session.outage, session.fenced) {
        (None, false) => return None,
        (Some(outage), false) => (
            ProblemKind::EtcdUnreachable,
            format!(
                "etcd is unreachable for {} s ({why}): produce and fetch go on, changes and failovers wait until etcd is back",
                outage.as_secs()
            ),
        ),
        (Some(outage), true) => (
            ProblemKind::EtcdUnreachable,
            format!(
                "etcd is unreachable for {} s ({why}), longer than this broker's session: check etcd and this broker's link to it; \
                 brokers that reach etcd take over; if none does, produce with acks=all and fetch go on, acks=0 and 1 follow \
                 etcd.outage.acks1, changes and failovers wait until etcd is back",
                outage.as_secs()
            ),
        ),
        (None, true) => (
            ProblemKind::Fenced,
            match &session.why {
                Some(why) => format!("this broker's session in etcd has ended and it cannot register: {why}"),
                None if database.is_full => {
                    "this broker's session in etcd has ended and it cannot register while etcd is full"
                        .to_owned()
                }
                None => "this broker's session in etcd has ended: it registers again by itself".to_owned(),
            },
        ),
    };
    Some(Problem::new(kind, 1, text))
}

fn of_etcd(database: &EtcdDatabase) -> impl Iterator<Item = Problem> {
    let text = format!(
        "{}: etcd has fewer members to lose; etcdctl endpoint status --cluster shows all, and docs/failures.md how to replace one",
        database.weak_members.join("; ")
    );
    let count = database.weak_members.len();
    let members = (count > 0).then(|| Problem::new(ProblemKind::EtcdMembers, count, text));
    let text = "etcd has raised its CORRUPT alarm and takes no changes: replace the member that etcdctl alarm list names, then run etcdctl \
                alarm disarm";
    let corrupt = database.is_corrupt.then(|| Problem::new(ProblemKind::EtcdCorrupt, 1, text.to_owned()));
    [full_database(database), members, corrupt].into_iter().flatten()
}

fn full_database(database: &EtcdDatabase) -> Option<Problem> {
    let repair = format!(
        "run `etcdctl compact {} --physical` and, for each member, `etcdctl defrag` (the leader last, after etcdctl move-leader), or \
         raise --quota-backend-bytes",
        database.revision
    );
    let size = database.size_bytes;
    let (kind, text) = if database.is_full {
        let text = format!(
            "etcd's database is full ({size} bytes) and takes no changes: {repair}; then run `etcdctl alarm disarm`"
        );
        (ProblemKind::EtcdFull, text)
    } else if database.is_nearly_full() {
        let quota = database.quota_bytes.unwrap_or_default();
        let text = format!("etcd's database has {size} of at most {quota} bytes: {repair}");
        (ProblemKind::EtcdNearlyFull, text)
    } else {
        return None;
    };
    Some(Problem::new(kind, 1, text))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::types::{BrokerEpoch, BrokerId};

    fn session(outage: Option<u64>, fenced: bool) -> SessionState {
        SessionState {
            broker_id: BrokerId(1),
            broker_epoch: BrokerEpoch(7),
            lease: 1,
            reachable: outage.is_none(),
            outage: outage.map(Duration::from_secs),
            why: outage.map(|_| "connection refused".to_owned()),
            fenced,
            remaining: Duration::ZERO,
            controller: None,
        }
    }

    #[test]
    fn etcd_outage_is_one_problem_before_and_after_session_ends() {
        let kind = |outage, fenced| {
            ended_session(&session(outage, fenced), &EtcdDatabase::default()).map(|problem| problem.kind)
        };
        assert_eq!(kind(None, false), None);
        assert_eq!(kind(Some(1), false), Some(ProblemKind::EtcdUnreachable));
        assert_eq!(kind(Some(30), true), Some(ProblemKind::EtcdUnreachable));
        assert_eq!(kind(None, true), Some(ProblemKind::Fenced));
    }

    #[test]
    fn problem_is_serialized_as_kind_count_and_text() {
        let problem = Problem { kind: ProblemKind::LogDirectoryFull, count: 2, text: "full".to_owned() };
        let text = serde_json::to_string(&[problem]).unwrap();
        assert_eq!(text, r#"[{"kind":"log_directory_full","count":2,"text":"full"}]"#);
    }
}
