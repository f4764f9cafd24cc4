//! Decides when a replica whose disk or log fails goes offline, and when it comes back (rule B5).
//!
//! A replica goes offline as soon as other replicas can serve its partition. A log that is full, hangs or
//! cannot be written may still be readable, so it stays online if no other replica can take over.

use ketcd_log::LogHealth;

use super::{Action, Condition};
use crate::offline::{self, Decision, OfflineReason, Stage};

/// Returns whether the log fails, so that the replica must be observed again. By then other replicas may be
/// able to take over, or the log may work.
pub(super) fn fails(condition: &Condition<'_>) -> bool {
    condition.health != LogHealth::Works || condition.has_failed_operation
}

pub(super) fn decide(condition: &Condition<'_>) -> Vec<Action> {
    let mut actions = Vec::new();
    if condition.at.found().is_none() {
        return actions;
    }

    // A log directory that has failed stays offline until the broker restarts.
    if condition.has_failed_operation && condition.health != LogHealth::Offline {
        let is_replaceable = matches!(condition.offline, Some((_, Stage::Replaceable)));
        actions.push(Action::RepeatOperation { is_replaceable });
    }
    match (reason_to_be_offline(condition), condition.offline) {
        (Some(reason), None) => actions.push(Action::GoOffline(reason)),
        (None, Some((reason, _))) if reason.is_temporary() => actions.push(Action::Rejoin),
        _ => {}
    }
    actions
}

/// Returns why only other replicas should serve the partition, or `None` if this one should serve it too.
fn reason_to_be_offline(condition: &Condition<'_>) -> Option<OfflineReason> {
    let Condition { at, me, rules, role_epoch, reaches_etcd, .. } = *condition;
    let (_, state) = at.found()?;

    // Without etcd no other replica can take over, so going offline would only stop clients from reading.
    let is_dispensable =
        |reason| reaches_etcd && offline::is_served_by_another(at.image, state, me.id, reason);
    let is_last_copy =
        |reason| offline::decide(at, me, reason, role_epoch, rules) == Decision::Reached(Stage::LastCopy);
    match condition.health {
        LogHealth::Works => None,
        LogHealth::NotWritten => Some(OfflineReason::NotWritten).filter(|reason| is_dispensable(*reason)),
        LogHealth::Hangs => Some(OfflineReason::Hangs).filter(|reason| is_dispensable(*reason)),
        LogHealth::NotOpened => Some(OfflineReason::NotOpened).filter(|reason| !is_last_copy(*reason)),
        LogHealth::Offline => Some(OfflineReason::Offline).filter(|reason| !is_last_copy(*reason)),
    }
}
