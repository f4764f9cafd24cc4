//! Measures the prefixes that have a limit of bytes, so that Produce requests need not add up any sizes.
//!
//! A follower takes whatever its leader has accepted. So a broker names its full prefixes in its
//! registration, and the leaders refuse writes to the partitions that it follows.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use ketcd_base::types::TopicName;
use ketcd_base::{debug, info, warn};
use ketcd_config::limits::Limits;
use ketcd_metadata::image::ClusterImage;
use ketcd_replication::Partition;
use tokio_util::sync::CancellationToken;

use crate::context::BrokerContext;
use crate::context::image_updates::ImageUpdates;
use crate::context::prefix_sizes::PrefixSize;

/// The time between two measurements. A prefix can exceed its limit by what its producers write meanwhile.
const INTERVAL: Duration = Duration::from_millis(500);
/// The active segments of a prefix hold at most one of this many parts of its limit.
const ACTIVE_PART: u64 = 4;
/// No limit seals a smaller segment, because its files would take more space than its records.
const SEGMENT_BYTES_MIN: u64 = 16 << 10;

/// Keeps [`BrokerContext::prefix_sizes`] and the registration current, until `stop`. Without such limits, it
/// only waits for images.
pub async fn measure_bytes(cx: Arc<BrokerContext>, stop: CancellationToken) {
    let mut images = ImageUpdates::new(&cx, stop.clone());
    let mut pause = None;
    while let Some(image) = images.next(pause).await {
        let sizes = image.stored_limits().filter_map(|(prefix, stored)| {
            Limits::of(stored).bytes.map(|most_bytes| measure(&cx, &image, prefix, most_bytes))
        });
        let before = cx.prefix_sizes.all();
        cx.prefix_sizes.replace(sizes.collect());
        let sizes = cx.prefix_sizes.all();
        log_changes(&before, &sizes);

        let is_registered = stop.run_until_cancelled(register(&cx, &image, &sizes)).await == Some(true);
        pause = (!sizes.is_empty() || !is_registered).then_some(Duration::ZERO);
        if pause.is_some() {
            images.rest(INTERVAL).await;
        }
    }
}

/// Adds up the logs under `prefix`, and frees what they no longer need.
fn measure(cx: &BrokerContext, image: &ClusterImage, prefix: &TopicName, most_bytes: u64) -> PrefixSize {
    let others = image.brokers.values().filter(|live| live.id != cx.id());
    let size = PrefixSize {
        prefix: prefix.clone(),
        bytes: cx.partitions.size_bytes_under(prefix),
        most_bytes,
        other_full_brokers: others.filter(|it| it.full_prefixes.contains(prefix)).map(|it| it.id).collect(),
    };
    free_space(&cx.partitions.under(prefix), &size);
    size
}

/// Lets the `replicas` of a prefix give back the space of their old records. Retention, trims and compaction
/// free only sealed segments, so all active segments together get only a part of the limit.
fn free_space(replicas: &[Arc<Partition>], size: &PrefixSize) {
    let share = size.most_bytes / ACTIVE_PART / replicas.len().max(1) as u64;
    replicas.iter().for_each(|replica| replica.log().free_space(share.max(SEGMENT_BYTES_MIN)));
}

/// Writes the full prefixes to this broker's registration, unless it has them. Returns false after a failure.
async fn register(cx: &BrokerContext, image: &ClusterImage, sizes: &[PrefixSize]) -> bool {
    let full: BTreeSet<_> = sizes.iter().filter(|it| it.is_full()).map(|it| it.prefix.clone()).collect();
    if image.brokers.get(&cx.id()).is_none_or(|own| own.full_prefixes == full) {
        return true;
    }
    let written = cx.metadata.set_full_prefixes(full).await;
    written.inspect_err(|error| debug!(%error, "cannot tell other brokers which prefixes are full")).is_ok()
}

fn log_changes(before: &[PrefixSize], after: &[PrefixSize]) {
    let is_full_in = |sizes: &[PrefixSize], prefix: &TopicName| {
        sizes.iter().any(|it| it.is_full() && it.prefix == *prefix)
    };
    for PrefixSize { prefix, bytes, most_bytes, .. } in after {
        match (is_full_in(before, prefix), is_full_in(after, prefix)) {
            (false, true) => {
                warn!(%prefix, bytes, most_bytes, "a prefix is over its limit: writes are refused")
            }
            (true, false) => info!(%prefix, bytes, most_bytes, "a prefix is within its limit again"),
            _ => {}
        }
    }
}
