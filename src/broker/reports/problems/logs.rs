//! Problems of the records in logs: not recovered, corrupt, lost, not compacted, or without a topic.

use std::ops::Range;

use ketcd_base::types::TopicPartition;
use ketcd_base::types::words::{self, count_with_first};
use ketcd_client::reports::{Message, Problem, ProblemKind};
use ketcd_log::{ProcessLimit, ProducerUsage, Stray, Unusable};
use ketcd_replication::{OfflineReason, Stage};

use crate::reports::Reports;

/// Records that seem lost may be on another disk.
const LOOK_FOR_LOGS: &str = "check that log.dirs is right, and that no other broker has this node.id";
const ACCEPT: &str = "`ketcd cluster accept-loss` lists all losses, and ends this report";
/// The most ranges of offsets in one message.
const LISTED_MAX: usize = 20;
/// Health warns if producers take more than one part in this many of the memory. Their state has no limit.
const PRODUCERS_PART: usize = 8;

impl Reports {
    pub(super) fn many_producers(&self) -> Option<Problem> {
        let ProducerUsage { states, bytes } = ProducerUsage::of_process();
        let memory = self.cx.broker_config().memory_limit_bytes;
        if bytes <= memory / PRODUCERS_PART {
            return None;
        }

        let used = words::bytes(bytes as u64);
        let memory = words::bytes(memory as u64);
        let warning = Message {
            fact: &format!("{states} states of idempotent producers take {used} of {memory} of memory"),
            consequence: "the memory runs out if producers keep starting faster than they expire",
            repair: "make applications reuse their producers, or run `ketcd config set \
            producer.id.expiration.ms=1h`",
        }
        .of(ProblemKind::ProducersMany, 1);
        Some(warning)
    }

    pub(super) fn open_logs_limited(&self) -> Option<Problem> {
        let repair = match self.cx.log_dirs.reopenings().limit_to_raise(self.cx.clock.moment())? {
            ProcessLimit::OpenFiles => {
                "raise the limit of open files (`ulimit -n`, `LimitNOFILE`), and restart the broker"
            }
            ProcessLimit::MemoryMaps => "run `sysctl -w vm.max_map_count=1048576`, and restart the broker",
        };
        let warning = Message {
            fact: "this broker uses more logs than it may keep open, so it closes and opens them in turn",
            consequence: "writes are several times slower, because each close syncs the log",
            repair,
        }
        .of(ProblemKind::OpenLogsLimited, 1);
        Some(warning)
    }

    pub(super) fn compaction_behind(&self) -> Option<Problem> {
        // A cleaner that is off has a report of its own.
        if !self.cx.log_dirs.is_cleaner_running() {
            return None;
        }

        let delayed = self.cx.log_dirs.delayed_cleanings();
        let longest = delayed.first()?;
        let partitions = count_with_first(delayed.len(), "partition", &longest.partition);
        let delay = words::seconds(longest.delay.as_secs());
        let warning = Message {
            fact: &format!("the compaction of {partitions} has been due for up to {delay}"),
            consequence: "replaced and deleted values stay readable for longer than the topic's settings \
                say, and the logs grow",
            repair: "check `ketcd txn list` for an open transaction, and this broker's log for an \
                error of the log cleaner. Otherwise raise log.cleaner.dedupe.buffer.size, \
                log.cleaner.threads or log.cleaner.io.max.bytes.per.second",
        }
        .of(ProblemKind::CompactionBehind, delayed.len());
        Some(warning)
    }

    pub(super) fn of_logs(&self) -> Vec<Problem> {
        let mut problems = Vec::new();
        // This reads the disks, and the report of one that hangs must not wait for it.
        if !self.cx.log_dirs.is_any_slow() {
            problems.extend(stray_logs(&self.strays.strays()));
        }
        problems.extend(self.recovering());
        problems.extend(self.damaged_records());
        problems.extend(self.damaged_last_replicas());
        problems.extend(self.not_compacted());

        let (logs, records): (Vec<_>, Vec<_>) =
            self.replicas.losses().into_iter().partition(|(_, offsets)| offsets.is_empty());
        problems.extend(lost_records(&records));
        problems.extend(lost_logs(&logs));
        problems
    }

    pub(super) fn records_set_aside(&self) -> Option<Problem> {
        let image = self.cx.image();
        let strays = self.cx.log_dirs.expiring_strays(|id| image.topics.contains_key(&id));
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
            consequence: "such a replica neither serves clients nor follows its leader, and leaderships \
                return only after the last one",
            repair: "wait, and do not restart this broker or stop another. If the number does not fall, \
                check the disk",
        }
        .of(ProblemKind::LogsRecovering, remaining.len());
        Some(problem)
    }

    fn damaged_records(&self) -> Option<Problem> {
        let holes = self.replicas.holes();
        let (_, first) = holes.first()?;
        let partitions = list_ranges(&holes, |hole| describe_hole(&hole.offsets))?;

        let mut repair = "if no other replica has the records, check the owner and the mode of the files, \
            and lower local.retention.ms if the topic is tiered. If the damage stays, `ketcd cluster \
            accept-loss` gives these records up"
            .to_owned();
        if let Some(advice) = holes.iter().find_map(|(name, _)| self.advice_to_add_replica(name)) {
            repair = format!("{advice}. Otherwise, {repair}");
        }

        let problem = Message {
            fact: &format!("records of {partitions} are damaged: {}", first.reason),
            consequence: "consumers of this replica stop there. If another replica has the records, this one \
                fetches them again, but only when writes with acks=all do not need it",
            repair: &repair,
        }
        .of(ProblemKind::DamagedRecords, partitions_of(&holes));
        Some(problem)
    }

    /// What lets a repair begin, if min.insync.replicas requires all replicas of the partition.
    fn advice_to_add_replica(&self, name: &TopicPartition) -> Option<String> {
        let image = self.cx.image();
        let topic = image.topic(name.topic.as_str())?;
        let state = topic.partition(name.partition)?;
        let min_insync_replicas = self.cx.election_rules(&image, topic).min_insync_replicas;

        // A replica that is being added does not count yet: it never catches up with a leader that is damaged
        // too.
        let replicas = state.replicas.len().saturating_sub(state.adding.len());
        (2..=min_insync_replicas).contains(&replicas).then(|| {
            format!(
                "the repair of {name} waits, because writes need all of its replicas: add a replica with \
                 `ketcd topic reassign {} --replication-factor {}`. If there is no broker for it, or the \
                 leader is damaged too, lower min.insync.replicas to {} until the repair has ended",
                name.topic,
                min_insync_replicas.saturating_add(1),
                replicas - 1
            )
        })
    }

    fn damaged_last_replicas(&self) -> Option<Problem> {
        let mut damaged = Vec::new();
        for partition in self.troubled() {
            let is_last_copy = matches!(
                partition.offline_state(),
                Some((
                    OfflineReason::Damaged | OfflineReason::Shortened | OfflineReason::Gone,
                    Stage::LastCopy
                ))
            );
            let offsets = match partition.log().damage() {
                Some(Unusable::Corrupt(hole)) if is_last_copy => hole.offsets,
                Some(Unusable::EndMissing { end, known }) if is_last_copy => end.get()..known.get(),
                _ => continue,
            };
            damaged.push((partition.name().clone(), offsets));
        }
        let partitions = list_ranges(&damaged, describe_hole)?;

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

fn lost_records(lost: &[(TopicPartition, Range<i64>)]) -> Option<Problem> {
    let partitions = list_ranges(lost, |offsets| {
        format!("from offset {} to {} or later", offsets.start, offsets.end - 1)
    })?;
    let message = Message {
        fact: &format!("committed records of {partitions} are lost"),
        consequence: "consumers skip these offsets",
        repair: &format!(
            "{LOOK_FOR_LOGS}. Then produce the records again from their source, if you can. {ACCEPT}"
        ),
    };
    let records = lost.iter().map(|(_, offsets)| offsets.end.abs_diff(offsets.start)).sum();
    Some(Problem { kind: ProblemKind::LostRecords, count: records, text: message.to_string() })
}

/// The number of partitions, and the first of their ranges.
fn list_ranges<T>(ranges: &[(TopicPartition, T)], describe: impl Fn(&T) -> String) -> Option<String> {
    let mut listed: Vec<_> =
        ranges.iter().take(LISTED_MAX).map(|(name, range)| format!("{name} {}", describe(range))).collect();
    if ranges.len() > LISTED_MAX {
        listed.push(format!("{} more", ranges.len() - LISTED_MAX));
    }
    (!ranges.is_empty())
        .then(|| format!("{} ({})", words::count(partitions_of(ranges), "partition"), listed.join(", ")))
}

fn partitions_of<T>(ranges: &[(TopicPartition, T)]) -> usize {
    ranges.chunk_by(|(one, _), (other, _)| one == other).count()
}

fn describe_hole(Range { start, end }: &Range<i64>) -> String {
    if start < end { format!("from offset {start} to before {end}") } else { format!("at offset {start}") }
}

fn lost_logs(gone: &[(TopicPartition, Range<i64>)]) -> Option<Problem> {
    let partitions = count_with_first(gone.len(), "partition", &gone.first()?.0);

    let problem = Message {
        fact: &format!("this broker has found no log for {partitions}, and no other replica has one"),
        consequence: "any records that were there are lost",
        repair: &format!(
            "{LOOK_FOR_LOGS}. Then produce the records again from their source, except those that a tiered \
             topic still has. {ACCEPT}"
        ),
    }
    .of(ProblemKind::LostLogs, gone.len());
    Some(problem)
}

fn stray_logs(strays: &[Stray]) -> Option<Problem> {
    let logs = count_with_first(strays.len(), "stray log", strays.first()?.directory.display());
    let size = words::bytes(strays.iter().map(|stray| stray.size_bytes).sum());

    let problem = Message {
        fact: &format!(
            "this broker has {logs} of {size}. A stray is a log whose topic is missing in etcd, or that has \
             records which the elected leader lacks"
        ),
        consequence: "the broker keeps it but does not serve it. After a restore, no topic of its name is \
             auto-created",
        repair: "`ketcd topic strays` shows how to adopt or delete it. If a restore has left a file \
            ketcd-metadata.REVISION in the first log directory, `ketcd meta restore FILE --replace` undoes \
            that restore",
    }
    .of(ProblemKind::StrayLogs, strays.len());
    Some(problem)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_hole_is_listed_and_one_without_records_is_named_by_one_offset() {
        let name = TopicPartition::from_directory_name("t-0").unwrap();
        let listed = list_ranges(&[(name.clone(), 3..5), (name, 7..7)], describe_hole);
        assert_eq!(listed.unwrap(), "1 partition (t-0 from offset 3 to before 5, t-0 at offset 7)");
    }
}
