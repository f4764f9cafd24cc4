//! Confirms that the settings of this broker are current, before they remove records (rule S16).

use std::sync::Arc;
use std::time::Duration;

use ketcd_base::debug;
use ketcd_client::reports::{Message, Problem, ProblemKind};
use ketcd_metadata::MetadataError;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::BrokerContext;

/// Pause between two checks whether a broker that seems offline refuses etcd.
const PACE: Duration = Duration::from_secs(5);
/// How long a check waits until the logs have the settings of the image.
const APPLY_MAX: Duration = Duration::from_secs(30);

/// Responds to the requests of the logs, until `stop`.
pub async fn run(cx: Arc<BrokerContext>, stop: CancellationToken) {
    let Some(checks) = cx.log_dirs.settings_checks() else { return };
    while let Some(requests) = stop.run_until_cancelled(timeout(PACE, checks.next())).await {
        let requests = requests.unwrap_or_default();
        if requests.is_empty() && cx.are_all_registered() {
            cx.health.set(ProblemKind::EtcdRefusedByOther, None);
        } else if stop.run_until_cancelled(cx.has_current_settings()).await == Some(true) {
            for request in requests {
                let _ = request.send(());
            }
        }
    }
}

fn refused_by_other() -> Problem {
    Message {
        fact: "another broker refuses this etcd, which lacks changes that it has seen",
        consequence: "retention and compaction wait",
        repair: "`ketcd meta restore DIR --replace` with the directories of all brokers brings the newer \
            metadata back. `ketcd meta restore --accept` goes on without it",
    }
    .of(ProblemKind::EtcdRefusedByOther, 1)
}

impl BrokerContext {
    /// Waits until the image and the logs have all settings that etcd has now. Returns false if that fails,
    /// or if etcd has lost settings.
    pub(crate) async fn has_current_settings(&self) -> bool {
        if self.metadata.refuses_etcd() {
            return false;
        }
        if !self.is_etcd_reachable() {
            return self.is_outage_for_all();
        }

        self.check_settings()
            .await
            .inspect_err(|error| debug!(%error, "the settings cannot be confirmed"))
            .unwrap_or(false)
    }

    async fn check_settings(&self) -> Result<bool, MetadataError> {
        self.metadata.catch_up().await?;
        let is_refused = self.metadata.is_etcd_refused_by_other().await?;
        self.health.set(ProblemKind::EtcdRefusedByOther, is_refused.then(refused_by_other));

        self.wait_until_applied(self.image().revision, APPLY_MAX).await?;
        Ok(!is_refused)
    }

    /// Whether all other brokers say that they lack etcd too, and know no later change. Then no setting can
    /// have changed.
    fn is_outage_for_all(&self) -> bool {
        let image = self.image();
        image.broker_meta.keys().chain(image.brokers.keys()).filter(|id| **id != self.id()).all(|id| {
            // Records are removed on this evidence, so a slow link gets no extra time.
            self.links
                .recent_report_of(*id, Duration::ZERO)
                .is_some_and(|report| !report.has_etcd && report.revision <= image.revision)
        })
    }

    fn are_all_registered(&self) -> bool {
        let image = self.image();
        image.broker_meta.keys().all(|id| image.brokers.contains_key(id))
    }
}
