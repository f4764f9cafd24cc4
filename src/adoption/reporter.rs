//! How the steps of an adoption reach the user while they run.

use std::fmt;

use ketcd_config::ConfigErrors;
use ketcd_operations::Error;

/// Takes the latest state of a long step. It may skip states that follow each other quickly.
pub type ProgressLine = Box<dyn FnMut(fmt::Arguments<'_>)>;

/// Tells the user what happens during a step. The steps never print, so the command implements this.
pub trait Reporter {
    /// Shows one line.
    fn note(&self, line: &str);

    /// Begins to show the progress of a long step.
    fn progress(&self) -> ProgressLine;

    /// Shows the errors in some settings, and returns the error with which the step then ends.
    fn refuse(&self, errors: &ConfigErrors) -> Error;
}
