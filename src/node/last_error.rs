//! Logs the errors of a retried operation without repeating the same one.

use ketcd_base::warn;

/// The last error, which is logged once.
#[derive(Default)]
pub struct LastError(Option<String>);

impl LastError {
    /// Logs an error with its `effect` if it is new.
    pub fn note(&mut self, result: anyhow::Result<()>, effect: &'static str) {
        let error = result.err().map(|error| format!("{error:#}"));
        if let Some(error) = error.as_ref().filter(|error| self.0.as_ref() != Some(*error)) {
            warn!(%error, "{effect}");
        }
        self.0 = error;
    }
}
