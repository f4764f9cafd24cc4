//! The problems that the tasks of a broker have found. [`crate::reports`] adds those that it finds on
//! request.

use std::time::Duration;

use ketcd_base::warn;
use ketcd_client::reports::{Problem, ProblemKind, Severity};
use parking_lot::Mutex;

/// A failure of replication is a problem when it has lasted this long. A change of leaders takes less.
pub(crate) const LASTING: Duration = Duration::from_secs(10);

/// What tasks have found. It stays until they report its end.
#[derive(Default)]
pub struct Health {
    problems: Mutex<Vec<Problem>>,
}

impl Health {
    /// Replaces the problem of this kind, and logs it if it is new. `None`: it has ended.
    pub fn set(&self, kind: ProblemKind, found: Option<Problem>) {
        let mut problems = self.problems.lock();
        let known = problems.extract_if(.., |problem| problem.kind == kind).next();
        let Some(found) = found else { return };
        debug_assert_eq!(found.kind, kind);

        if known.is_none_or(|known| known != found && is_change_logged(kind)) {
            match kind.severity() {
                Severity::Failure => warn!(problem = kind.name(), "{}", found.text),
                Severity::Warning => warn!(warning = kind.name(), "{}", found.text),
            }
        }
        problems.push(found);
    }

    pub fn found(&self, severity: Severity) -> Vec<Problem> {
        self.problems.lock().iter().filter(|problem| problem.kind.severity() == severity).cloned().collect()
    }
}

/// Failures and measurements have times and counts in their text, which change all the time.
fn is_change_logged(kind: ProblemKind) -> bool {
    let is_measurement = matches!(
        kind,
        ProblemKind::ClockDiffers
            | ProblemKind::ClockJumped
            | ProblemKind::RemoteCopyBehind
            | ProblemKind::RemoteSegmentsMany
    );
    kind.severity() == Severity::Warning && !is_measurement
}
