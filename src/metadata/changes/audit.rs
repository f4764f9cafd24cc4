//! The audit trail: sequential keys, written in batches after the change. The newest 1,000 are kept.

use std::time::Duration;

use ketcd_base::types::shortened;
use ketcd_base::{debug, warn};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use crate::context::EtcdContext;
use crate::error::{MetadataError, Remedy};
use crate::handle::Metadata;
use crate::keys::{AuditValue, Key, Record};
use crate::txn::builders;

/// Number of entries that are kept.
pub const KEPT: u64 = 1_000;
/// Maximum number of entries that wait to be written. More are dropped and counted, e.g. in a long outage.
pub(crate) const WAITING_MAX: usize = 1_024;
/// Maximum number of entries in one Txn. This many of the longest ones fit, even if each character needs an
/// escape sequence.
const BATCH_MAX: usize = 50;
/// Maximum lengths of an entry's texts, in characters. One entry that is too long for a Txn would lose the
/// others too.
const WHO_CHARS_MAX: usize = 400;
const WHAT_CHARS_MAX: usize = 2_500;
/// Time to wait for more entries before a write.
const LINGER: Duration = Duration::from_millis(50);
/// Time between attempts while etcd does not respond.
const RETRY: Duration = Duration::from_secs(1);

/// Truncates the two texts of an entry to their maximum lengths.
pub(crate) fn texts(who: &str, what: &str) -> (String, String) {
    (shortened(who, WHO_CHARS_MAX).into_owned(), shortened(what, WHAT_CHARS_MAX).into_owned())
}

impl Metadata {
    /// Reads the audit trail from etcd, the oldest entry first.
    pub async fn audit_trail(&self) -> Result<Vec<AuditValue>, MetadataError> {
        let context = &self.0.context;
        context.session.check_reachable()?;
        let options = etcd_client::GetOptions::new().with_prefix();
        let entries = context.connector.get(context.keys.family(&Key::Audit(0)), Some(options)).await?;
        Ok(entries.kvs().iter().filter_map(|entry| Some(Record::decode(entry.value()).ok()?.value)).collect())
    }
}

/// Writes entries until shutdown.
pub(crate) async fn write_entries(
    context: EtcdContext,
    mut entries: mpsc::Receiver<Record<AuditValue>>,
    closing: CancellationToken,
) {
    let mut batch = Vec::with_capacity(BATCH_MAX);
    loop {
        let received = tokio::select! {
            biased;
            received = entries.recv_many(&mut batch, BATCH_MAX) => received,
            () = closing.cancelled() => return,
        };
        if received == 0 {
            return;
        }
        let _ = tokio::time::timeout(LINGER, closing.cancelled()).await;
        while batch.len() < BATCH_MAX
            && let Ok(entry) = entries.try_recv()
        {
            batch.push(entry);
        }
        while let Err(error) = append(&context, &batch).await {
            if error.remedy() == Remedy::OtherRequest || closing.is_cancelled() {
                context.counters.lock().audit_dropped += batch.len() as u64;
                warn!(%error, entries = batch.len(), "audit entries are lost");
                break;
            }
            debug!(%error, "cannot write audit entries, retrying");
            let _ = tokio::time::timeout(RETRY, closing.cancelled()).await;
        }
        batch.clear();
    }
}

/// Appends entries after the last one in etcd. After a lost response they are written again: a duplicate is
/// better than a missing one.
async fn append(context: &EtcdContext, entries: &[Record<AuditValue>]) -> Result<(), MetadataError> {
    context.session.check_reachable()?;
    let write = |first: u64| {
        let end = first.saturating_add(entries.len() as u64);
        builders::append_audit(&context.keys, first, entries, end.saturating_sub(KEPT))
    };
    context.connector.append(context.keys.family(&Key::Audit(0)), 0, write).await.map(drop)
}

#[cfg(test)]
mod tests {
    use ketcd_base::types::BrokerId;

    use super::*;
    use crate::keys::Keys;

    #[test]
    fn the_longest_entries_fit_into_one_transaction() {
        let long = "\u{1}".repeat(100_000);
        let (who, what) = texts(&long, &long);
        let entry = AuditValue { at_ms: i64::MAX, broker: BrokerId(i32::MAX), who, what, revision: i64::MAX };
        let entries = vec![Record::new(entry); BATCH_MAX];
        let keys = Keys::of_cluster(&"c".repeat(250));
        assert_eq!(builders::append_audit(&keys, 1_000, &entries, 50).check(), Ok(()));
    }
}
