//! Maintenance of etcd's database: monitors its size, alarms and members and, if the servers are dedicated to
//! ketcd, compacts its history.

use std::time::Duration;

use etcd_client::{AlarmAction, AlarmType, Client, StatusResponse};
use ketcd_base::types::Moment;
use ketcd_base::{info, warn};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::call_error::CallError;
use super::client::Connector;
use super::members::{MemberFaults, Members};
use super::protection::ProtectionChecks;
use crate::context::EtcdContext;
use crate::options::MaintenanceOptions;

/// Number of checks per interval while a member is unhealthy, the database is full, or this broker is not
/// registered.
const CHECKS_WHILE_FAILING: u32 = 15;
/// Consecutive checks after which unhealthy members are reported, so that a member that starts or restarts is
/// not.
const WEAK_CHECKS: u64 = 6;
/// A compaction at this revision removes nothing: etcd says that it is compacted already, if the user may
/// compact.
const BEFORE_ALL_REVISIONS: i64 = -1;
/// Part of etcd's message for wrong credentials.
const WRONG_PASSWORD: &str = "authentication failed";

/// The database of the etcd server that this broker uses.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct EtcdDatabase {
    /// Its newest revision.
    pub revision: i64,
    /// Size of its file in bytes.
    pub size_bytes: u64,
    /// The limit of that size in bytes; `None` if there is no limit, which the server reports as a negative
    /// number, or if the server does not report it (before etcd 3.6).
    pub quota_bytes: Option<u64>,
    /// The NOSPACE alarm is raised: etcd refuses every write until an operator disarms it.
    pub is_full: bool,
    /// The CORRUPT alarm is raised.
    pub is_corrupt: bool,
    /// A member counts as weak only when it has been so for a while.
    pub members: MemberFaults,
    /// Why etcd does not show this user its status. The size is unknown then, and so is the lead of the raft
    /// log, which shows a restore.
    pub status_refusal: Option<String>,
    /// Why etcd does not let this user compact its history, if the servers are dedicated to ketcd.
    pub compaction_refusal: Option<String>,
    /// Whether etcd serves everybody, although it must be protected or this broker has a user.
    pub is_open: bool,
}

impl EtcdDatabase {
    /// Whether less than a fifth of the quota is left.
    pub fn is_nearly_full(&self) -> bool {
        self.quota_bytes.is_some_and(|quota| self.size_bytes > quota / 5 * 4)
    }
}

/// Checks the database regularly until `stop`.
pub(crate) async fn run(
    context: EtcdContext,
    members: Members,
    options: MaintenanceOptions,
    database: watch::Sender<EtcdDatabase>,
    stop: CancellationToken,
) {
    let history = History { kept: options.history, remembered: None };
    let mut compaction = options.is_dedicated.then_some(Compaction { history, permission: None });
    let mut weak_checks = 0;
    let mut protection = ProtectionChecks::default();
    loop {
        // The session reports an unavailable etcd.
        if let Ok(mut found) = context.connector.database(context.cell.image().revision).await {
            let MemberFaults { weak, outdated_endpoints } =
                members.faults(&context.connector).await.unwrap_or_default();
            found.members.outdated_endpoints = outdated_endpoints;
            weak_checks = if weak.is_empty() { 0 } else { weak_checks + 1 };
            if weak_checks == WEAK_CHECKS {
                warn!(members = weak.join("; "), "one more failure of a member may stop etcd");
            }
            if weak_checks >= WEAK_CHECKS {
                found.members.weak = weak;
            }
            if let Some(compaction) = &mut compaction {
                found.compaction_refusal = compaction.run(&context, found.revision).await;
            }
            found.is_open = protection.is_open(&context.connector).await;
            log_changes(&database.borrow(), &found);
            database.send_replace(found);
        }

        let is_failing = weak_checks > 0 || database.borrow().is_full;
        let early_check = async {
            if !is_failing {
                until_not_registered(&context).await;
            }
            tokio::time::sleep(options.interval / CHECKS_WHILE_FAILING).await;
        };
        tokio::select! {
            () = stop.cancelled() => return,
            () = tokio::time::sleep(options.interval) => {}
            () = early_check => {}
        }
    }
}

/// Waits for an image without this broker. An alarm may be the reason why it cannot register again.
async fn until_not_registered(context: &EtcdContext) {
    let id = context.session.broker();
    let mut images = context.cell.images();
    // The context keeps the sender alive.
    let _ = images.wait_for(|image| id.is_some_and(|id| !image.brokers.contains_key(&id))).await;
}

fn log_changes(before: &EtcdDatabase, now: &EtcdDatabase) {
    if now.is_full && !before.is_full {
        warn!(size_bytes = now.size_bytes, "etcd has raised its NOSPACE alarm: it refuses changes");
    }
    if before.status_refusal.is_none()
        && let Some(why) = &now.status_refusal
    {
        warn!(
            why,
            "etcd does not show this user its status: its size is not monitored, and a restore may go \
             unnoticed"
        );
    }
    if before.compaction_refusal.is_none()
        && let Some(why) = &now.compaction_refusal
    {
        warn!(why, "history of etcd is not compacted: this user needs the role root");
    }
}

/// Why etcd does not let this user make a call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Refusal {
    why: String,
}

/// The response to a call, or why etcd refuses it to this user. A wrong password is no such refusal: the
/// session reports it.
pub(super) fn or_refusal<T>(response: Result<T, CallError>) -> Result<Result<T, Refusal>, CallError> {
    match response {
        Err(CallError::Operator(why)) if !why.contains(WRONG_PASSWORD) => Ok(Err(Refusal { why })),
        response => response.map(Ok),
    }
}

/// The compaction of the history of servers that are dedicated to ketcd.
struct Compaction {
    history: History,
    /// Whether etcd lets this user compact, or why not; `None` before its first response.
    permission: Option<Result<(), Refusal>>,
}

impl Compaction {
    /// Compacts if that is due and this broker is the controller. Returns why etcd refuses compactions.
    async fn run(&mut self, context: &EtcdContext, newest: i64) -> Option<String> {
        if !matches!(self.permission, Some(Ok(()))) {
            // Every broker may become the controller, and the operator should know before the history has
            // grown.
            self.note(context.connector.compact(BEFORE_ALL_REVISIONS).await);
        }
        if context.session.state(&context.cell.image()).is_controller()
            && let Some(revision) = self.history.compact_at(context.clock.moment(), newest)
        {
            let response = context.connector.compact(revision).await;
            match &response {
                Ok(()) => info!(revision, "history of etcd is compacted"),
                Err(error) => warn!(revision, %error, "history of etcd is not compacted, tried again later"),
            }
            self.note(response);
        }
        self.permission.clone()?.err().map(|refusal| refusal.why)
    }

    fn note(&mut self, response: Result<(), CallError>) {
        match or_refusal(response) {
            Ok(permission) => self.permission = Some(permission),
            // etcd checks the permission first.
            Err(error) if error.is_compacted() => self.permission = Some(Ok(())),
            Err(_) => {}
        }
    }
}

impl EtcdDatabase {
    /// What the server has shown. Without its status, the history can still be compacted up to
    /// `seen_revision`.
    fn of(status: Result<StatusResponse, Refusal>, alarms: &[AlarmType], seen_revision: i64) -> Self {
        let database = Self {
            revision: seen_revision,
            is_full: alarms.contains(&AlarmType::Nospace),
            is_corrupt: alarms.contains(&AlarmType::Corrupt),
            ..Self::default()
        };
        match status {
            Ok(status) => Self {
                revision: status.header().map_or(0, etcd_client::ResponseHeader::revision),
                size_bytes: status.db_size().unsigned_abs(),
                quota_bytes: u64::try_from(status.db_size_quota()).ok().filter(|quota| *quota > 0),
                ..database
            },
            Err(Refusal { why }) => Self { status_refusal: Some(why), ..database },
        }
    }
}

impl Connector {
    /// The revision, size and alarms of the server's database. Some versions show a user the alarms and not
    /// the status.
    async fn database(&self, seen_revision: i64) -> Result<EtcdDatabase, CallError> {
        let status = or_refusal(self.query(|mut client: Client| async move { client.status().await }).await)?;
        let alarms = self.query(|mut client: Client| async move {
            let raised = client.alarm(AlarmAction::Get, AlarmType::None, None).await?;
            Ok(raised.alarms().iter().map(|one| one.alarm()).collect::<Vec<_>>())
        });
        Ok(EtcdDatabase::of(status, &or_refusal(alarms.await)?.unwrap_or_default(), seen_revision))
    }

    /// Removes the history before `revision`.
    pub(crate) async fn compact(&self, revision: i64) -> Result<(), CallError> {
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
    remembered: Option<(Moment, i64)>,
}

impl History {
    /// The revision to compact at, if one is due. `now` is the time since any fixed point.
    fn compact_at(&mut self, now: Moment, revision: i64) -> Option<i64> {
        match self.remembered {
            Some((since, _)) if now - since < self.kept => None,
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
        assert_eq!(history.compact_at(Moment::after_boot(minutes(0)), 100), None);
        assert_eq!(history.compact_at(Moment::after_boot(minutes(4)), 140), None);
        assert_eq!(history.compact_at(Moment::after_boot(minutes(5)), 150), Some(100));
        assert_eq!(history.compact_at(Moment::after_boot(minutes(9)), 190), None);
        assert_eq!(history.compact_at(Moment::after_boot(minutes(10)), 200), Some(150));
    }

    #[test]
    fn nothing_is_compacted_if_nothing_was_written() {
        let mut history = History { kept: minutes(5), remembered: None };
        assert_eq!(history.compact_at(Moment::after_boot(minutes(0)), 100), None);
        assert_eq!(history.compact_at(Moment::after_boot(minutes(5)), 100), None);
        assert_eq!(history.compact_at(Moment::after_boot(minutes(10)), 101), Some(100));
    }

    #[test]
    fn alarms_are_known_although_the_status_is_refused() {
        let denied = || CallError::Operator("etcdserver: permission denied".to_owned());
        let database = EtcdDatabase::of(or_refusal(Err(denied())).unwrap(), &[AlarmType::Nospace], 7);
        assert_eq!(
            (database.status_refusal, database.is_full, database.revision),
            (Some(denied().to_string()), true, 7)
        );
    }

    #[test]
    fn wrong_password_is_no_refusal() {
        let wrong =
            CallError::Operator("etcdserver: authentication failed, invalid user ID or password".to_owned());
        assert_eq!(or_refusal::<()>(Err(wrong.clone())), Err(wrong));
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
