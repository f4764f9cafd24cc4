//! Lets the logs ask the broker whether their settings are current, before these remove records (rule S16).

use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};

use super::LogDir;

/// Receives a value when the logs have all settings that etcd had at the request. It is closed if the broker
/// cannot tell.
pub type Confirmation = oneshot::Receiver<()>;

/// The requests that wait for the broker.
#[derive(Debug, Default)]
pub struct SettingsChecks {
    waiting: Mutex<Vec<oneshot::Sender<()>>>,
    added: Notify,
}

impl SettingsChecks {
    /// Waits for requests, and takes all of them. Cancel safe.
    pub async fn next(&self) -> Vec<oneshot::Sender<()>> {
        self.added.notified().await;
        std::mem::take(&mut *self.waiting.lock())
    }
}

impl LogDir {
    pub fn confirm_settings(&self) -> Confirmation {
        let (sender, confirmation) = oneshot::channel();
        match &self.options.settings_checks {
            Some(checks) => {
                checks.waiting.lock().push(sender);
                checks.added.notify_one();
            }
            None => {
                let _ = sender.send(());
            }
        }
        confirmation
    }
}
