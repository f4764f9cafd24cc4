//! Problems of etcd, of this broker's session in it, and of the metadata that it holds.

use std::collections::BTreeSet;
use std::time::Duration;

use ketcd_base::types::words::{count, count_with_first};
use ketcd_client::reports::{Message, Problem, ProblemKind};
use ketcd_config::EtcdEndpoints;
use ketcd_metadata::keys::Key;
use ketcd_metadata::{EtcdDatabase, RESTORE_HINT, SessionState};

use crate::election::after_restore::is_newer_than_etcd;
use crate::reports::Reports;

impl Reports {
    pub(super) fn of_etcd(&self) -> impl Iterator<Item = Problem> {
        let database = self.cx.metadata.etcd_database();
        let problems = [
            of_session(&self.cx.metadata.session(), &database, || self.restore_options()),
            full_database(&database),
            weak_members(&database.members.weak),
            database.is_corrupt.then(corrupt_member),
            rolled_back(self.rolled_back_replicas()),
            self.restore.held_values(),
            self.cx.broker_config().etcd.accept_rollback.then(accepted_rollback),
            unreadable_values(&self.cx.image().unreadable),
        ];
        problems.into_iter().flatten()
    }

    /// Without them, `ketcd meta restore` would write the metadata where no broker reads it.
    fn restore_options(&self) -> String {
        let etcd = &self.cx.broker_config().etcd;
        let EtcdEndpoints::Servers(endpoints) = &etcd.endpoints else {
            return format!("--data DIR --prefix {}", etcd.prefix);
        };

        let mut options = format!("--etcd {} --prefix {}", endpoints.join(","), etcd.prefix);
        if etcd.tls_ca.is_some() {
            options += " --ca FILE";
        }
        if etcd.tls_identity.is_some() {
            options += " --cert FILE --key FILE";
        }
        if etcd.credentials.is_some() {
            options += " --user NAME";
        }
        options
    }

    /// Number of replicas on this broker that have newer leader epochs than etcd, and wait until an operator
    /// accepts that.
    pub fn rolled_back_replicas(&self) -> usize {
        let image = self.cx.image();
        self.troubled().iter().filter(|partition| is_newer_than_etcd(&image, partition)).count()
    }
}

fn of_session(
    session: &SessionState,
    database: &EtcdDatabase,
    restore_options: impl FnOnce() -> String,
) -> Option<Problem> {
    match session.outage {
        _ if session.is_refused => Some(refused_state(session, &restore_options())),
        Some(outage) => Some(unreachable(session, outage)),
        None if session.fenced => Some(fenced(session, database)),
        None => None,
    }
}

/// etcd responds, but is empty or has older metadata. That lasts until an operator acts.
fn refused_state(session: &SessionState, restore_options: &str) -> Problem {
    let why = session.why.as_deref().unwrap_or_default();
    let kind = if session.outage.is_some() { ProblemKind::EtcdUnreachable } else { ProblemKind::Fenced };
    Message {
        fact: "this broker refuses the metadata in etcd",
        consequence: "fetch and produce with acks=all go on while the in-sync replicas run, unless other \
            brokers take over. Changes and failovers wait",
        repair: &format!("{why}. `ketcd meta restore` needs these options: `{restore_options}`"),
    }
    .of(kind, 1)
}

fn unreachable(session: &SessionState, outage: Duration) -> Problem {
    let why = session.why.as_deref().unwrap_or("no response");
    let mut fact = format!("etcd is unreachable for {} s ({why})", outage.as_secs());
    let mut consequence = "produce and fetch go on while the in-sync replicas run. Changes and failovers \
        wait until etcd is back";
    if session.fenced {
        fact += ", longer than this broker's lease";
        consequence = "brokers that reach etcd take over. If none does, fetch and produce go on while the \
            in-sync replicas run. With etcd.outage.acks1=reject, writes with acks=0 or 1 to replicated \
            partitions fail. Changes and failovers wait until etcd is back";
    }

    let repair = "do not restart brokers. Check etcd and this broker's link to it: `etcdctl endpoint status \
        --cluster`. If etcd refuses the login or a permission, correct etcd.password or the role of \
        etcd.user. Do that for all brokers at the same time";
    Message { fact: &fact, consequence, repair }.of(ProblemKind::EtcdUnreachable, 1)
}

fn fenced(session: &SessionState, database: &EtcdDatabase) -> Problem {
    let repair = if database.is_full {
        "it cannot register while etcd is full, so make room there first"
    } else if let Some(error) = &session.registration_error {
        &format!("it cannot register: {error}")
    } else {
        "it registers again by itself"
    };
    let consequence = if database.is_full {
        "its partitions get no new leader. Writes with acks=all stop where it is an in-sync replica"
    } else {
        "other brokers may take over its partitions"
    };

    Message { fact: "this broker's lease in etcd has ended", consequence, repair }.of(ProblemKind::Fenced, 1)
}

fn full_database(database: &EtcdDatabase) -> Option<Problem> {
    let size = database.size_bytes;
    let repair = format!(
        "raise --quota-backend-bytes. Or run `etcdctl compact {} --physical`, and `etcdctl defrag` for each \
         member. Take the leader last, after etcdctl move-leader",
        database.revision
    );

    if database.is_full {
        let problem = Message {
            fact: &format!("etcd's database is full ({size} bytes)"),
            consequence: "it takes no changes",
            repair: &format!("{repair}. Then run `etcdctl alarm disarm`"),
        }
        .of(ProblemKind::EtcdFull, 1);
        Some(problem)
    } else if database.is_nearly_full() {
        let quota = database.quota_bytes.unwrap_or_default();
        let problem = Message {
            fact: &format!("etcd's database has {size} of at most {quota} bytes"),
            consequence: "when it is full, it takes no changes",
            repair: &repair,
        }
        .of(ProblemKind::EtcdNearlyFull, 1);
        Some(problem)
    } else {
        None
    }
}

fn weak_members(members: &[String]) -> Option<Problem> {
    if members.is_empty() {
        return None;
    }

    let problem = Message {
        fact: &members.join("; "),
        consequence: "one more failure of a member may stop etcd",
        repair: "start or replace the member. `etcdctl endpoint status --cluster` shows all members. \
                 If it was replaced or removed, correct etcd.endpoints",
    }
    .of(ProblemKind::EtcdMembers, members.len());
    Some(problem)
}

pub(super) fn outdated_endpoints(endpoints: &[String]) -> Option<Problem> {
    if endpoints.is_empty() {
        return None;
    }

    let warning = Message {
        fact: &format!("etcd.endpoints has {}, where etcd no longer has a member", endpoints.join(" and ")),
        consequence: "this broker neither uses nor checks the new member",
        repair: "put the addresses of `etcdctl member list` into etcd.endpoints, and restart the brokers \
            one by one",
    }
    .of(ProblemKind::EtcdEndpointsOutdated, endpoints.len());
    Some(warning)
}

fn corrupt_member() -> Problem {
    Message {
        fact: "etcd has raised its CORRUPT alarm",
        consequence: "it takes no changes",
        repair: "replace the member that `etcdctl alarm list` names. Then run `etcdctl alarm disarm`",
    }
    .of(ProblemKind::EtcdCorrupt, 1)
}

fn rolled_back(replicas: usize) -> Option<Problem> {
    if replicas == 0 {
        return None;
    }

    let problem = Message {
        fact: &format!(
            "this broker has {} with newer leader epochs than etcd, which was restored from a backup",
            count(replicas, "replica")
        ),
        consequence: "such a replica is not served",
        repair: RESTORE_HINT,
    }
    .of(ProblemKind::EtcdRolledBack, replicas);
    Some(problem)
}

fn accepted_rollback() -> Problem {
    Message {
        fact: "etcd.accept.rollback is set",
        consequence: "this broker would even accept an etcd that has lost all metadata",
        repair: "when all brokers have started with it, remove it and restart them",
    }
    .of(ProblemKind::RollbackAccepted, 1)
}

fn unreadable_values(keys: &BTreeSet<Key>) -> Option<Problem> {
    let values = count_with_first(keys.len(), "value", keys.first()?);
    let problem = Message {
        fact: &format!("{values} in etcd cannot be read"),
        consequence: "the broker does not apply changes of these keys",
        repair: "correct the value. This broker's log has the reason",
    }
    .of(ProblemKind::EtcdUnreadable, keys.len());
    Some(problem)
}

pub(super) fn without_authentication(database: &EtcdDatabase) -> Option<Problem> {
    if !database.is_open {
        return None;
    }

    let warning = Message {
        fact: "etcd has authentication off, and needs no client certificate",
        consequence: "any client that can connect to etcd can change the cluster",
        repair: "start etcd with --client-cert-auth if all brokers have etcd.tls.cert. Or create etcd.user \
            in etcd, and when all brokers have its password, run `etcdctl auth enable`",
    }
    .of(ProblemKind::EtcdAuthenticationOff, 1);
    Some(warning)
}

/// Warnings about calls that this broker's etcd user may not make.
pub(super) fn refusals(database: &EtcdDatabase) -> impl Iterator<Item = Problem> {
    const GRANT: &str = "give its user the role root: `etcdctl user grant-role USER root`";

    let compaction = database.compaction_refusal.as_ref().map(|why| {
        Message {
            fact: &format!(
                "etcd.dedicated is set, but etcd does not let the broker compact its history ({why})"
            ),
            consequence: "the history grows until etcd takes no changes",
            repair: &format!(
                "{GRANT}. Or start etcd with --auto-compaction-retention=1h, and remove etcd.dedicated"
            ),
        }
        .of(ProblemKind::EtcdCompactionRefused, 1)
    });
    let status = database.status_refusal.as_ref().map(|why| {
        Message {
            fact: &format!("etcd does not show the broker its status ({why})"),
            consequence: "a restore of etcd from its snapshot may go unnoticed. No warning shows a database \
                that is nearly full, or a member that is behind",
            repair: &format!("{GRANT}. Or upgrade etcd to 3.7"),
        }
        .of(ProblemKind::EtcdStatusRefused, 1)
    });
    compaction.into_iter().chain(status)
}

#[cfg(test)]
mod tests {
    use ketcd_base::types::{BrokerEpoch, BrokerId};
    use ketcd_metadata::MetadataError;

    use super::*;

    fn session(outage: Option<u64>, fenced: bool) -> SessionState {
        SessionState {
            broker_id: BrokerId(1),
            broker_epoch: BrokerEpoch(7),
            lease: 1,
            reachable: outage.is_none(),
            outage: outage.map(Duration::from_secs),
            why: outage.map(|_| "connection refused".to_owned()),
            is_refused: false,
            fenced,
            registration_error: None,
            remaining: Duration::ZERO,
            controller: None,
        }
    }

    #[test]
    fn etcd_outage_is_one_problem_before_and_after_session_ends() {
        let kind = |outage, fenced| {
            of_session(&session(outage, fenced), &EtcdDatabase::default(), String::new)
                .map(|problem| problem.kind)
        };
        assert_eq!(kind(None, false), None);
        assert_eq!(kind(Some(1), false), Some(ProblemKind::EtcdUnreachable));
        assert_eq!(kind(Some(30), true), Some(ProblemKind::EtcdUnreachable));
        assert_eq!(kind(None, true), Some(ProblemKind::Fenced));
    }

    #[test]
    fn refused_etcd_is_not_called_unreachable_and_its_restore_names_the_cluster() {
        for (outage, kind) in [(Some(30), ProblemKind::EtcdUnreachable), (None, ProblemKind::Fenced)] {
            let why = Some("etcd has no cluster of this name. Run `ketcd meta restore DIR`".to_owned());
            let session = SessionState { why, is_refused: true, ..session(outage, true) };

            let options = || "--prefix /ketcd/prod".to_owned();
            let problem = of_session(&session, &EtcdDatabase::default(), options).unwrap();
            assert_eq!(problem.kind, kind);
            assert!(
                problem.text.ends_with("`--prefix /ketcd/prod`.") && !problem.text.contains("unreachable"),
                "{}",
                problem.text
            );
        }
    }

    #[test]
    fn broker_that_cannot_register_again_says_why() {
        let error = MetadataError::DuplicateNodeId { id: BrokerId(1), host: "other".to_owned() };
        let session = SessionState { registration_error: Some(error), ..session(None, true) };

        let problem = of_session(&session, &EtcdDatabase::default(), String::new).unwrap();
        assert!(problem.text.contains("node.id 1 is in use by other"), "{}", problem.text);
    }

    #[test]
    fn full_etcd_promises_no_failover() {
        let database = EtcdDatabase { is_full: true, ..EtcdDatabase::default() };

        let problem = of_session(&session(None, true), &database, String::new).unwrap();
        assert!(problem.text.contains("get no new leader"), "{}", problem.text);
    }

    #[test]
    fn each_refusal_of_etcd_is_a_warning_with_its_reason() {
        assert_eq!(refusals(&EtcdDatabase::default()).count(), 0);

        let why = Some("permission denied".to_owned());
        let database =
            EtcdDatabase { compaction_refusal: why.clone(), status_refusal: why, ..EtcdDatabase::default() };
        let warnings: Vec<_> = refusals(&database).collect();
        assert_eq!(
            [warnings[0].kind, warnings[1].kind],
            [ProblemKind::EtcdCompactionRefused, ProblemKind::EtcdStatusRefused]
        );
        assert!(warnings.iter().all(|warning| warning.text.contains("(permission denied)")), "{warnings:?}");
    }
}
