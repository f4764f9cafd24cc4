//! Problems of the records in logs: not recovered, corrupt, lost, not compacted, or without a topic.

use std::sync::Arc;

use crate::broker::reports::Reports;
use crate::client::reports::{Message, Problem, ProblemKind};
use crate::log::{DamagedLog, Stray};
use crate::replication::{OfflineReason, Partition, Role, Stage};
use crate::types::words::{self, count_with_first};

/// Records that seem lost may be on another disk.
const LOOK_FOR_LOGS: &str = "check that log.dirs is right, and that no other broker has this node.id";

impl Reports {
    pub(super) fn of_logs(&self) -> Vec<Problem> {
        let mut problems = Vec::new();
        // This reads the disks, and the report of one that hangs must not wait for it.
        if !self.cx.log_dirs.is_any_slow() {
            problems.extend(stray_logs(&self.strays.strays()));
        }
        problems.extend(self.recovering());
        problems.extend(damaged_records(&self.cx.log_dirs.damaged()));
        problems.extend(self.damaged_last_replicas());
        problems.extend(self.not_compacted());

        // If another broker leads, it may have the records.
        let mut led = self.troubled();
        led.retain(|partition| matches!(partition.role(), Role::Leader { .. }));
        problems.extend(lost_records(&led));
        problems.extend(lost_logs(&led));
        problems
    }

    pub(super) fn records_set_aside(&self) -> Option<Problem> {
        let image = self.cx.image();
        let strays = self.cx.log_dirs.set_aside(|id| image.topics.contains_key(&id));
        let (first, _) = strays.first()?;

        let logs = count_with_first(strays.len(), "stray log", first.display());
        let problem = Message {
            fact: "a leader was elected without records that may have been acknowledged",
            consequence: &format!("they are set aside for the retention of their topic, in {logs}"),
            repair: "`ketcd topic strays` lists them, and shows how to adopt or delete them",
        }
        .of(ProblemKind::RecordsSetAside, strays.len());
        Some(problem)
    }

    fn recovering(&self) -> Option<Problem> {
        let remaining = self.cx.recovering_logs.remaining();
        let logs = count_with_first(remaining.len(), "log", remaining.first()?.partition());

        let problem = Message {
            fact: &format!("it was not stopped cleanly, and has {logs} left to recover"),
            consequence: "such a replica neither serves clients nor follows its leader, and leaderships return only after the last one",
            repair: "wait, and do not restart this broker or stop another. If the number does not fall, check the disk",
        }
        .of(ProblemKind::LogsRecovering, remaining.len());
        Some(problem)
    }

    fn damaged_last_replicas(&self) -> Option<Problem> {
        let mut damaged = self.troubled();
        damaged.retain(|partition| {
            let is_last_copy = matches!(
                partition.offline_state(),
                Some((OfflineReason::Damaged | OfflineReason::Gone, Stage::LastCopy))
            );
            is_last_copy && partition.log().damage().is_some()
        });
        let partitions = count_with_first(damaged.len(), "partition", damaged.first()?.name());

        let problem = Message {
            fact: &format!(
                "this broker has found damage in {partitions}, and no other replica has the records"
            ),
            consequence: "such a partition is not served",
            repair: "stop the broker, and run `ketcd log repair` on the log's directory",
        }
        .of(ProblemKind::DamagedLogs, damaged.len());
        Some(problem)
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
        let named = count_with_first(partitions.len(), "compacted partition", partitions.first()?.name());

        let consequence = "the logs keep all old records, and grow";
        let message = if is_running {
            Message {
                fact: &format!("{named} cannot be cleaned"),
                consequence,
                repair: "remove the cause, which this broker's log names, and restart the broker",
            }
        } else {
            Message {
                fact: &format!("the log cleaner is off, and this broker has {named}"),
                consequence,
                repair: "set log.cleaner.enable=true and log.cleaner.threads=1, and restart this broker",
            }
        };
        Some(message.of(ProblemKind::NotCompacted, partitions.len()))
    }
}

fn lost_records(led: &[Arc<Partition>]) -> Option<Problem> {
    let lost = led.iter().filter_map(|partition| Some((partition.name(), partition.lost()?)));
    let lost: Vec<_> = lost.filter(|(_, missing)| !missing.is_empty()).collect();
    let (name, missing) = lost.first()?;

    let first = format!("{name} from offset {} to {} or later", missing.from, missing.to.get() - 1);
    let message = Message {
        fact: &format!("committed records of {} are lost", count_with_first(lost.len(), "partition", first)),
        consequence: "consumers skip these offsets",
        repair: &format!("{LOOK_FOR_LOGS}. Then produce the records again from their source, if you can"),
    };
    let records = lost.iter().map(|(_, missing)| missing.to.get().abs_diff(missing.from.get())).sum();
    Some(Problem { kind: ProblemKind::LostRecords, count: records, text: message.to_string() })
}

fn lost_logs(led: &[Arc<Partition>]) -> Option<Problem> {
    let gone: Vec<_> = led.iter().filter(|it| it.lost().is_some_and(|missing| missing.is_empty())).collect();
    let partitions = count_with_first(gone.len(), "partition", gone.first()?.name());

    let problem = Message {
        fact: &format!("this broker has found no log for {partitions}, and no other replica has one"),
        consequence: "any records that were there are lost",
        repair: &format!("{LOOK_FOR_LOGS}. Then produce the records again from their source, except those that a tiered topic still has"),
    }
    .of(ProblemKind::LostLogs, gone.len());
    Some(problem)
}

fn stray_logs(strays: &[Stray]) -> Option<Problem> {
    let logs = count_with_first(strays.len(), "stray log", strays.first()?.directory.display());
    let size = words::bytes(strays.iter().map(|stray| stray.size_bytes).sum());

    let problem = Message {
        fact: &format!("this broker has {logs} of {size}. A stray has no topic in etcd, or has lost an election"),
        consequence: "it is kept and not served. After a restore, no topic of its name is auto-created",
        repair: "`ketcd topic strays` shows how to adopt or delete it. If a restore has left a file ketcd-metadata.REVISION in the first \
                 log directory, `ketcd meta restore FILE --replace` undoes that restore",
    }
    .of(ProblemKind::StrayLogs, strays.len());
    Some(problem)
}

fn damaged_records(damaged: &[DamagedLog]) -> Option<Problem> {
    let DamagedLog { partition, from, until, reason, .. } = damaged.first()?;
    let first = if from < until {
        format!("{partition} from offset {from} to before {until}")
    } else {
        format!("{partition} at offset {from}")
    };

    let problem = Message {
        fact: &format!("records of {} are damaged: {reason}", count_with_first(damaged.len(), "partition", first)),
        consequence: "they are not served, and are fetched again as soon as another replica is in sync",
        repair: "without such a replica, first lower local.retention.ms if the topic is tiered. If the damage stays, stop the broker, and \
                 remove the damaged batches with `ketcd log repair`",
    }
    .of(ProblemKind::DamagedRecords, damaged.len());
    Some(problem)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{Offset, TopicPartition};

    #[test]
    fn damage_after_the_last_record_of_a_segment_is_named_by_one_offset() {
        for (until, expected) in [(9, "t-0 from offset 7 to before 9"), (7, "t-0 at offset 7")] {
            let damaged = DamagedLog {
                partition: TopicPartition::from_directory_name("t-0").unwrap(),
                segment: Offset::ZERO,
                from: Offset::new(7).unwrap(),
                until: Offset::new(until).unwrap(),
                reason: "a checksum is wrong".into(),
            };

            let text = damaged_records(&[damaged]).unwrap().text;
            assert!(text.contains(expected), "{text}");
        }
    }
}
