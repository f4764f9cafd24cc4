//! Appends the offsets that a restore from a bucket has left in etcd to a coordinator's topic, before the
//! coordinator loads it.
//!
//! The n-th offset becomes the n-th record of the log. So a new leader continues where the last one stopped,
//! and no offset is appended twice. A log that was not lost has had a record for each of them, and gets none.

use std::time::Duration;

use bytes::Bytes;
use ketcd_base::types::{LeaderEpoch, Millis};
use ketcd_coordinator::restored;
use ketcd_coordinator::runtime::{CoordinatorLog as _, ShardLogError};
use ketcd_metadata::restored_offsets::{RestoredOffsets, RestoredRecord};
use ketcd_protocol::records::{BatchBuilder, NewRecord};

use super::{LeaderLog, refused, unusable};

/// A batch takes no more records when it has this size.
const BATCH_BYTES: usize = 256 << 10;
/// Pause while too few replicas are in sync.
const PACE: Duration = Duration::from_millis(100);

/// What a leader has to append.
#[derive(Clone)]
pub(super) struct Pending {
    pub offsets: RestoredOffsets,
    pub epoch: LeaderEpoch,
    pub now: Millis,
}

impl Pending {
    /// Appends the offsets that the log lacks.
    pub async fn append_to(self, log: LeaderLog) -> Result<(), ShardLogError> {
        log.ready().await?;
        let offsets: Vec<_> = self.offsets.records().collect();
        let missing = || offsets.get(usize::try_from(log.end_offset().get()).ok()?..);
        while let Some(missing) = missing().filter(|missing| !missing.is_empty()) {
            log.partition.check_leader(Some(self.epoch)).map_err(|error| refused(&error, self.epoch))?;
            if log.accepts_records() {
                let batch = first_batch(missing, self.now, BATCH_BYTES.min(log.batch_bytes_max() / 2))?;
                log.append(batch, self.epoch).await?;
            } else {
                tokio::time::sleep(PACE).await;
            }
        }
        Ok(())
    }
}

fn first_batch(offsets: &[&RestoredRecord], now: Millis, size_bytes: usize) -> Result<Bytes, ShardLogError> {
    let mut builder = BatchBuilder::new();
    for &offset in offsets {
        let (key, value) = restored::encode(offset.clone(), now);
        let record = NewRecord { timestamp: now, key: Some(&key), value: value.as_deref(), headers: &[] };
        builder.push(record).map_err(unusable)?;
        if builder.size_bytes() >= size_bytes {
            break;
        }
    }
    Ok(builder.build())
}
