//! Problems of log directories and logs that take no records.

use crate::client::reports::{Problem, ProblemKind};
use crate::log::{DirectoryInfo, FailingLog, Hang, LogHealth};

pub(super) fn of_directories(directories: &[DirectoryInfo]) -> Vec<Problem> {
    directories.iter().filter_map(of_directory).collect()
}

fn of_directory(directory: &DirectoryInfo) -> Option<Problem> {
    let (kind, text) = match directory {
        DirectoryInfo { failed: Some(reason), .. } => (
            ProblemKind::LogDirectoryFailed,
            format!("is offline ({reason}): replace or repair the disk, then restart the broker"),
        ),
        DirectoryInfo { hang: Some(Hang::Pending(call, time)), .. } => (
            ProblemKind::LogDirectoryHangs,
            format!(
                "does not respond ({call} has not returned for {} s): check its disk or volume, and whether its file system is frozen; \
                 it comes back by itself",
                time.as_secs()
            ),
        ),
        DirectoryInfo { hang: Some(Hang::Probation(left)), .. } => (
            ProblemKind::LogDirectoryHangs,
            format!(
                "did not respond, and comes back when it has responded in time for {} s more: if this repeats, use a faster disk, or raise \
                 etcd.session.ttl",
                left.as_secs() + 1
            ),
        ),
        DirectoryInfo { unwritable: Some(cause), .. } => (
            ProblemKind::LogDirectoryNotWritable,
            format!(
                "cannot be written ({cause}): give its files back to the broker's user; it comes back by itself"
            ),
        ),
        DirectoryInfo { full: true, .. } => (
            ProblemKind::LogDirectoryFull,
            "is full and takes no records: free space, shorten the retention of topics, or add a disk"
                .to_owned(),
        ),
        _ => return None,
    };
    Some(Problem::new(kind, 1, format!("log directory {} {text}", directory.path.display())))
}

pub(super) fn of_logs(failing: &[FailingLog]) -> impl Iterator<Item = Problem> {
    let kinds = [
        (LogHealth::NotOpened, ProblemKind::LogsNotOpened, "opened"),
        (LogHealth::NotWritten, ProblemKind::LogsNotWritten, "written"),
    ];
    kinds.into_iter().filter_map(|(health, kind, what)| {
        let logs: Vec<_> = failing.iter().filter(|log| log.health == health).collect();
        let FailingLog { path, cause, .. } = logs.first()?;
        let text = format!(
            "the logs of {} partitions cannot be {what}, the first is {} ({cause}): remove the cause; they are tried again each second",
            logs.len(),
            path.display()
        );
        Some(Problem::new(kind, logs.len(), text))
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
