//! Maintenance of etcd's database: monitors its size, alarms and members and, if the servers are dedicated to ketcd, compacts its history.

use std::time::Duration;

use etcd_client::{AlarmAction, AlarmType, Client};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use super::call_error::CallError;
use super::client::Connector;
use super::context::EtcdContext;
use super::members::Members;
use super::options::UpkeepOptions;

/// While a member is weak, so many checks fall into one interval.
const CHECKS_WHILE_WEAK: u32 = 15;
/// Checks in a row after which weak members are reported: a member that starts or restarts is no problem.
const WEAK_CHECKS: u64 = 6;

/// The database of the etcd server that this broker uses.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct EtcdDatabase {
    /// Its newest revision.
    pub revision: i64,
    /// Size of its file in bytes.
    pub size_bytes: u64,
    /// The limit of that size in bytes; `None` if the server does not report it (before etcd 3.6).
    pub quota_bytes: Option<u64>,
    /// The NOSPACE alarm is raised: etcd refuses every write until an operator disarms it.
    pub is_full: bool,
    /// The CORRUPT alarm is raised.
    pub is_corrupt: bool,
    /// A sentence about each member that has been missing, learning or behind for a while.
    pub weak_members: Vec<String>,
}

impl EtcdDatabase {
    /// Whether less than a fifth of the quota is left.
    pub fn is_nearly_full(&self) -> bool {
        self.quota_bytes.is_some_and(|quota| self.size_bytes > quota / 5 * 4)
    }
}

/// Checks the database regularly until `stop`.
pub(super) async fn run(
    context: EtcdContext,
    members: Members,
    options: UpkeepOptions,
    database: watch::Sender<EtcdDatabase>,
    stop: CancellationToken,
) {
    let mut history = History { kept: options.history, remembered: None };
    let (mut is_refused, mut weak_checks) = (false, 0);
    loop {
        let found = match context.connector.database().await {
            Ok(found) => Some(found),
            Err(CallError::Operator(why)) => {
                if !std::mem::replace(&mut is_refused, true) {
                    warn!(
                        why,
                        "etcd does not show this user the state of its database: watch its size yourself"
                    );
                }
                // The history can be compacted nevertheless.
                Some(EtcdDatabase { revision: context.cell.image().revision, ..EtcdDatabase::default() })
            }
            // The session reports an unavailable etcd.
            Err(_) => None,
        };
        if let Some(mut found) = found {
            let weak = members.weak(&context.connector).await.unwrap_or_default();
            weak_checks = if weak.is_empty() { 0 } else { weak_checks + 1 };
            if weak_checks == WEAK_CHECKS {
                warn!(members = weak.join("; "), "etcd has fewer members to lose");
            }
            if weak_checks >= WEAK_CHECKS {
                found.weak_members = weak;
            }
            if found.is_full && !database.borrow().is_full {
                warn!(size_bytes = found.size_bytes, "etcd has raised its NOSPACE alarm: it refuses changes");
            }
            let newest = found.revision;
            database.send_replace(found);
            let is_controller = || context.session.state(&context.cell.image()).is_controller();
            if options.is_dedicated
                && is_controller()
                && let Some(revision) = history.compact_at(context.clock.elapsed(), newest)
            {
                match context.connector.compact(revision).await {
                    Ok(()) => info!(revision, "history of etcd is compacted"),
                    Err(error) => {
                        warn!(revision, %error, "history of etcd is not compacted, tried again later")
                    }
                }
            }
        }
        let pause = if weak_checks > 0 { options.interval / CHECKS_WHILE_WEAK } else { options.interval };
        tokio::select! {
            () = stop.cancelled() => return,
            () = tokio::time::sleep(pause) => {}
        }
    }
}

impl Connector {
    /// The revision, size and alarms of the server's database.
    async fn database(&self) -> Result<EtcdDatabase, CallError> {
        self.call(|client: Client| async move {
            let mut client = client.maintenance_client();
            let status = client.status().await?;
            let alarms = client.alarm(AlarmAction::Get, AlarmType::None, None).await?;
            let is_raised = |alarm| alarms.alarms().iter().any(|one| one.alarm() == alarm);
            Ok(EtcdDatabase {
                revision: status.header().map_or(0, etcd_client::ResponseHeader::revision),
                size_bytes: status.db_size().unsigned_abs(),
                quota_bytes: Some(status.db_size_quota().unsigned_abs()).filter(|quota| *quota > 0),
                is_full: is_raised(AlarmType::Nospace),
                is_corrupt: is_raised(AlarmType::Corrupt),
                weak_members: Vec::new(),
            })
        })
        .await
    }

    /// Removes the history before `revision`.
    pub(super) async fn compact(&self, revision: i64) -> Result<(), CallError> {
        self.call(move |client: Client| async move {
            client.kv_client().compact(revision, None).await.map(|_| ())
        })
        .await
    }
}

/// Remembers a revision until it is old enough for a compaction.
#[derive(Debug)]
struct History {
    kept: Duration,
    remembered: Option<(Duration, i64)>,
}

impl History {
    /// The revision to compact at, if one is due. `now` is the time since any fixed point.
    fn compact_at(&mut self, now: Duration, revision: i64) -> Option<i64> {
        match self.remembered {
            Some((since, _)) if now.saturating_sub(since) < self.kept => None,
            remembered => {
                self.remembered = Some((now, revision));
                let (_, before) = remembered?;
                // Nothing was written since: etcd refuses a second compaction at the same revision.
                (before < revision).then_some(before)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn minutes(minutes: u64) -> Duration {
        Duration::from_secs(60 * minutes)
    }

    #[test]
    fn history_is_compacted_at_the_revision_of_five_minutes_ago() {
        let mut history = History { kept: minutes(5), remembered: None };
        assert_eq!(history.compact_at(minutes(0), 100), None);
        assert_eq!(history.compact_at(minutes(4), 140), None);
        assert_eq!(history.compact_at(minutes(5), 150), Some(100));
        assert_eq!(history.compact_at(minutes(9), 190), None);
        assert_eq!(history.compact_at(minutes(10), 200), Some(150));
    }

    #[test]
    fn nothing_is_compacted_if_nothing_was_written() {
        let mut history = History { kept: minutes(5), remembered: None };
        assert_eq!(history.compact_at(minutes(0), 100), None);
        assert_eq!(history.compact_at(minutes(5), 100), None);
        assert_eq!(history.compact_at(minutes(10), 101), Some(100));
    }

    #[test]
    fn database_is_nearly_full_if_less_than_a_fifth_of_the_quota_is_left() {
        let database =
            |size_bytes, quota_bytes| EtcdDatabase { size_bytes, quota_bytes, ..EtcdDatabase::default() };
        assert!(!database(800, Some(1_000)).is_nearly_full());
        assert!(database(801, Some(1_000)).is_nearly_full());
        assert!(!database(801, None).is_nearly_full());
    }
}
