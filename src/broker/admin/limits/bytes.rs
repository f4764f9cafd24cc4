//! Measures the prefixes that have a limit of bytes, so that Produce requests need not add up any sizes.

use std::sync::Arc;
use std::time::Duration;

use ketcd_base::types::TopicName;
use ketcd_base::{info, warn};
use ketcd_config::limits::Limits;
use tokio_util::sync::CancellationToken;

use crate::context::BrokerContext;
use crate::context::image_updates::ImageUpdates;
use crate::context::prefix_sizes::PrefixSize;

/// The time between two measurements. A prefix can exceed its limit by what its producers write meanwhile.
const INTERVAL: Duration = Duration::from_millis(500);

/// Keeps [`BrokerContext::prefix_sizes`] current, until `stop`. Without such limits, it only waits for
/// images.
pub async fn measure_bytes(cx: Arc<BrokerContext>, stop: CancellationToken) {
    let mut images = ImageUpdates::new(&cx, stop);
    let mut pause = None;
    while let Some(image) = images.next(pause).await {
        let sizes = image.stored_limits().filter_map(|(prefix, stored)| {
            Limits::of(stored).bytes.map(|most_bytes| measure(&cx, prefix, most_bytes))
        });
        let sizes: Vec<_> = sizes.collect();
        pause = (!sizes.is_empty()).then_some(Duration::ZERO);

        let before = cx.prefix_sizes.all();
        cx.prefix_sizes.replace(sizes);
        log_changes(&before, &cx.prefix_sizes.all());
        if pause.is_some() {
            images.rest(INTERVAL).await;
        }
    }
}

/// Adds up the logs under `prefix`. If the prefix is full, its logs give back the space of deleted records.
fn measure(cx: &BrokerContext, prefix: &TopicName, most_bytes: u64) -> PrefixSize {
    let bytes = cx.partitions.size_bytes_under(prefix);
    let size = PrefixSize { prefix: prefix.clone(), bytes, most_bytes };
    if size.is_full() {
        cx.partitions.under(prefix).iter().for_each(|partition| partition.log().free_space());
    }
    size
}

fn log_changes(before: &[PrefixSize], after: &[PrefixSize]) {
    let is_full_in = |sizes: &[PrefixSize], prefix: &TopicName| {
        sizes.iter().any(|it| it.is_full() && it.prefix == *prefix)
    };
    for PrefixSize { prefix, bytes, most_bytes } in after {
        match (is_full_in(before, prefix), is_full_in(after, prefix)) {
            (false, true) => {
                warn!(%prefix, bytes, most_bytes, "a prefix is over its limit: writes are refused")
            }
            (true, false) => info!(%prefix, bytes, most_bytes, "a prefix is within its limit again"),
            _ => {}
        }
    }
}
