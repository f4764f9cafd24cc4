//! Deletes expired strays. A *stray* is a log on the disk that no partition uses.
//!
//! A replica sets records aside as a stray, instead of deleting them, if they may have been acknowledged and
//! the leader may lack them (rule F3). Only such a stray has a note of its topic and its time, and only a
//! stray with that note expires ([`strays::expiry`]). A whole log that was renamed has none.

use std::sync::Arc;

use ketcd_base::warn;
use ketcd_replication::lifecycle::strays;
use tokio_util::sync::CancellationToken;

use crate::context::BrokerContext;

/// Deletes the expired strays at each `log.retention.check.interval.ms`, until `stop` is cancelled.
pub async fn run(cx: Arc<BrokerContext>, stop: CancellationToken) {
    let interval = cx.log_dirs.retention_check_interval();
    while stop.run_until_cancelled(tokio::time::sleep(interval)).await.is_some() {
        stop.run_until_cancelled(delete_expired(&cx)).await;
    }
}

async fn delete_expired(cx: &BrokerContext) {
    // With an outdated image, this broker would miss a longer retention or an adoption (rule S16).
    if cx.log_dirs.expiring_strays(|_| false).is_empty() || !cx.has_current_settings().await {
        return;
    }

    let image = cx.image();
    let mut deletions = Vec::new();
    for (directory, note) in cx.log_dirs.expiring_strays(|id| image.topics.contains_key(&id)) {
        // Without its topic, the retention of a stray is unknown.
        let Some(topic) = image.topic_by_id(note.topic) else { continue };
        let age_ms = cx.clock.earliest_ms().saturating_sub(note.at_ms);
        if let Some(reason) = strays::expiry(&cx.topic_config(&image, &topic.name), age_ms) {
            deletions.extend(cx.log_dirs.delete_renamed(&reason, |other, _| other == directory));
        }
    }

    for (_, deletion) in deletions {
        if let Err(error) = deletion.await {
            warn!(%error, "an expired stray cannot be deleted");
        }
    }
}
