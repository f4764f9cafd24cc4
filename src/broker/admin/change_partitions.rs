//! Partition changes that a client requested. They are decided and sent, and decided again if another change
//! was written first.

use std::collections::btree_map::{BTreeMap, Entry};
use std::time::Duration;

use ketcd_base::types::PartitionEpoch;
use ketcd_metadata::image::ClusterImage;
use ketcd_metadata::txn::partitions::PartitionChange;
use ketcd_metadata::{MetadataError, PartitionOutcome};

use super::Admin;
use crate::errors::ApiError;

/// The most attempts for one partition while its record stays the same. Attempts that lose against a
/// concurrent change do not count.
const ATTEMPTS_MAX: u32 = 8;
/// How long an attempt waits for a newer image before the next one.
const NEWER_IMAGE: Duration = Duration::from_millis(200);

impl Admin {
    /// Makes one change for each element of `requests`. `decide` returns the change to write under an image,
    /// or `Ok(None)` for none; it is called again while the change is rejected. Returns when this broker has
    /// applied what was written, or after `timeout`. The outcomes are in the order of `requests`: whether
    /// something was written.
    pub(super) async fn change_partitions<A>(
        &self,
        requests: &[A],
        timeout: Duration,
        decide: impl Fn(&ClusterImage, &A) -> Result<Option<PartitionChange>, ApiError>,
    ) -> Vec<Result<bool, ApiError>> {
        let mut done: BTreeMap<usize, Result<bool, ApiError>> = BTreeMap::new();
        let mut revision = 0;
        // The partition epoch of each one's last attempt, and the number of attempts with it.
        let mut tried: BTreeMap<usize, (PartitionEpoch, u32)> = BTreeMap::new();
        loop {
            let image = self.cx.image();
            let mut sent = Vec::new();
            let mut changes = Vec::new();
            for (index, request) in requests.iter().enumerate() {
                let Entry::Vacant(outcome) = done.entry(index) else { continue };
                match decide(&image, request) {
                    Ok(Some(change)) => {
                        let same = tried.get(&index).filter(|(read, _)| *read == change.read);
                        let round = same.map_or(1, |(_, rounds)| rounds + 1);
                        tried.insert(index, (change.read, round));
                        sent.push((index, round));
                        changes.push(change);
                    }
                    unchanged => drop(outcome.insert(unchanged.map(|_| false))),
                }
            }
            let outcomes = self.cx.metadata.change_partitions(changes).await;
            for ((index, round), outcome) in sent.into_iter().zip(outcomes) {
                let what = "change of a partition".to_owned();
                let outcome = match outcome {
                    PartitionOutcome::Written(at) => {
                        revision = revision.max(at.get());
                        Ok(true)
                    }
                    PartitionOutcome::Rejected if round < ATTEMPTS_MAX => continue,
                    PartitionOutcome::Rejected => {
                        Err(MetadataError::Conflict { what, attempts: ATTEMPTS_MAX })
                    }
                    PartitionOutcome::Unknown { why } => Err(MetadataError::UnknownOutcome { what, why }),
                    PartitionOutcome::NotSent(cause) => Err(cause),
                };
                done.insert(index, outcome.map_err(ApiError::from));
            }
            if done.len() == requests.len() {
                break;
            }
            let _ = self.cx.metadata.wait_for(image.revision + 1, NEWER_IMAGE).await;
        }
        if revision > 0 {
            // The changes are already written, so it is no error if the image arrives late.
            let _ = self.cx.wait_until_applied(revision, timeout).await;
        }
        done.into_values().collect()
    }
}
