//! Numbered keys: each new one gets the next number.

use etcd_client::{GetOptions, SortOrder, SortTarget};
use ketcd_base::types::random;

use crate::error::MetadataError;
use crate::etcd::client::Connector;
use crate::keys::{Key, Keys, prefix_end};
use crate::txn::{GuardedTxn, TxnOutcome};

/// Maximum number of attempts while other clients keep taking the next number.
const ATTEMPTS: u32 = 1_000;

impl Connector {
    /// Applies the transaction that `write` returns for the number after the last key in the family of
    /// `from`, or for `first` if the family has no key from `from` on. The transaction must fail if the
    /// number is taken. Under contention this skips a random number of them. Returns the number.
    pub async fn append(
        &self,
        keys: &Keys,
        from: &Key,
        first: u64,
        write: impl Fn(u64) -> GuardedTxn,
    ) -> Result<u64, MetadataError> {
        let prefix = keys.family(from);
        for losses in 0..ATTEMPTS {
            let options = GetOptions::new()
                .with_range(prefix_end(&prefix))
                .with_sort(SortTarget::Key, SortOrder::Descend)
                .with_limit(1)
                .with_keys_only();
            let response = self.get(keys.bytes(from), Some(options)).await?;
            let last = response.kvs().first().and_then(|kv| kv.key().strip_prefix(prefix.as_slice()));
            let last = last.and_then(|number| std::str::from_utf8(number).ok()?.parse::<u64>().ok());
            let skipped = if losses == 0 { 0 } else { random::below(1 << losses.min(9)) };
            let number = last.map_or(first, |last| last.saturating_add(1)).saturating_add(skipped);
            let txn = write(number);
            let what = txn.what.clone();
            match self.submit(txn).await? {
                TxnOutcome::Applied { .. } => return Ok(number),
                TxnOutcome::Rejected { .. } => {}
                TxnOutcome::Unknown { why } => return Err(MetadataError::UnknownOutcome { what, why }),
            }
        }
        Err(MetadataError::Conflict { what: "a number".to_owned(), attempts: ATTEMPTS })
    }
}
