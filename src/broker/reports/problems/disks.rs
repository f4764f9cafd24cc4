//! Problems of log directories and logs that take no records.

use ketcd_base::types::words::count_with_first;
use ketcd_client::reports::{Message, Problem, ProblemKind};
use ketcd_log::{DirectoryInfo, FailingLog, Hang, LogHealth};

pub(super) fn of_directories(directories: &[DirectoryInfo]) -> Vec<Problem> {
    directories.iter().filter_map(of_directory).collect()
}

fn of_directory(directory: &DirectoryInfo) -> Option<Problem> {
    let path = directory.path.display();
    let problem = match directory {
        DirectoryInfo { failed: Some(reason), .. } => Message {
            fact: &format!("log directory {path} is offline ({reason})"),
            consequence: "this broker cannot serve the replicas in it",
            repair: "replace or repair the disk, then restart the broker",
        }
        .of(ProblemKind::LogDirectoryFailed, 1),
        DirectoryInfo { hang: Some(Hang::Pending(call, time)), .. } => Message {
            fact: &format!(
                "log directory {path} does not respond ({call} has not returned for {} s)",
                time.as_secs()
            ),
            consequence: "its replicas take no records until it comes back by itself",
            repair: "check its disk or volume, and whether its file system is frozen",
        }
        .of(ProblemKind::LogDirectoryHangs, 1),
        DirectoryInfo { hang: Some(Hang::Probation(left)), .. } => Message {
            fact: &format!("log directory {path} did not respond"),
            consequence: &format!(
                "it comes back when it has responded in time for {} s more",
                left.as_secs() + 1
            ),
            repair: "if this repeats, use a faster disk, or raise etcd.session.ttl",
        }
        .of(ProblemKind::LogDirectoryHangs, 1),
        DirectoryInfo { unwritable: Some(cause), .. } => Message {
            fact: &format!("log directory {path} cannot be written ({cause})"),
            consequence: "it takes no records, and comes back by itself when it can",
            repair: &format!("give its files back to the broker's user: `chown -R USER {path}`"),
        }
        .of(ProblemKind::LogDirectoryNotWritable, 1),
        DirectoryInfo { full: true, .. } => Message {
            fact: &format!("log directory {path} is full"),
            consequence: "it takes no records",
            repair: "if other brokers have room, run `ketcd cluster rebalance`. Otherwise grow the disk, \
                shorten the retention of topics, or delete records with `ketcd topic trim`, which frees only \
                whole segments",
        }
        .of(ProblemKind::LogDirectoryFull, 1),
        _ => return None,
    };
    Some(problem)
}

pub(super) fn of_logs(failing: &[FailingLog]) -> impl Iterator<Item = Problem> {
    let kinds = [
        (LogHealth::NotOpened, ProblemKind::LogsNotOpened, "opened"),
        (LogHealth::NotWritten, ProblemKind::LogsNotWritten, "written"),
    ];
    kinds.into_iter().filter_map(|(health, kind, what)| {
        let logs: Vec<_> = failing.iter().filter(|log| log.health == health).collect();
        let FailingLog { path, cause, is_removed, .. } = logs.first()?;
        let named = count_with_first(logs.len(), "log", path.display());

        let problem = Message {
            fact: &format!("{named} cannot be {what} ({cause})"),
            consequence: "such a replica takes no records, and is tried again each second",
            repair: if *is_removed {
                "if it is the only replica, move it to another broker with `ketcd topic reassign`, which \
                 saves the records that are still open. If that does not finish, restart this broker, which \
                 gives them up"
            } else {
                "remove the cause. Check the owner of the files, and the free inodes with `df -i`"
            },
        }
        .of(kind, logs.len());
        Some(problem)
    })
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use super::*;

    #[test]
    fn failed_directory_is_not_also_reported_as_full() {
        let directory = |path: &str, failed: Option<&str>, full| DirectoryInfo {
            path: PathBuf::from(path),
            failed: failed.map(str::to_owned),
            full,
            ..DirectoryInfo::default()
        };
        let problems = of_directories(&[
            directory("/a", None, false),
            directory("/b", Some("sync: EIO"), true),
            directory("/c", None, true),
        ]);
        let kinds: Vec<ProblemKind> = problems.iter().map(|problem| problem.kind).collect();
        assert_eq!(kinds, [ProblemKind::LogDirectoryFailed, ProblemKind::LogDirectoryFull]);
        assert!(problems[0].text.contains("/b is offline (sync: EIO)"), "{problems:?}");
        assert!(problems[1].text.contains("/c is full"), "{problems:?}");
    }
}
