//! The problems and warnings that the tasks of a broker have found. [`crate::broker::reports`] adds those that it finds on request.

use std::time::Duration;

use ketcd_base::warn;
use parking_lot::Mutex;

use crate::client::reports::{Problem, ProblemKind, Warning, WarningKind};

/// A failure of replication is a problem when it has lasted this long. A change of leaders takes less.
pub(in crate::broker) const LASTING: Duration = Duration::from_secs(10);

/// What tasks have found. It stays until they report its end.
#[derive(Default)]
pub struct Health {
    pub(in crate::broker) problems: Mutex<Vec<Problem>>,
    pub(in crate::broker) warnings: Mutex<Vec<Warning>>,
}

impl Health {
    /// Keeps a problem that a task has found, with its count and text, and logs it when it begins. `None`: it has ended.
    pub fn set_problem(&self, kind: ProblemKind, found: Option<(usize, String)>) {
        let mut problems = self.problems.lock();
        let is_new = problems.iter().all(|problem| problem.kind != kind);
        problems.retain(|problem| problem.kind != kind);
        if let Some((count, text)) = found {
            if is_new {
                warn!(problem = kind.name(), "{text}");
            }
            problems.push(Problem::new(kind, count, text));
        }
    }

    /// As [`Health::set_warning`], for a text that changes all the time: only its beginning is logged.
    pub fn set_lasting_warning(&self, kind: WarningKind, found: Option<(usize, String)>) {
        if let Some((count, text)) = &found
            && let Some(known) = self.warnings.lock().iter_mut().find(|warning| warning.kind == kind)
        {
            (known.count, known.text) = (*count, text.clone());
        }
        self.set_warning(kind, found);
    }

    /// Keeps a warning that a task has found, with its count and text, and logs it when it begins or changes. `None`: it has ended.
    pub fn set_warning(&self, kind: WarningKind, found: Option<(usize, String)>) {
        let found = found.map(|(count, text)| Warning { kind, count, text });
        let mut warnings = self.warnings.lock();
        if let Some(new) = found.as_ref().filter(|found| !warnings.contains(found)) {
            warn!(warning = kind.name(), "{}", new.text);
        }
        warnings.retain(|warning| warning.kind != kind);
        warnings.extend(found);
    }
}
