//! Normal load on logs that are larger than the broker's memory.

use harness::{TIMEOUT, Weight};

use crate::hostile::shared::LimitedBroker;

/// Mapped segments count as memory of the pod: the system must be able to reclaim their pages.
#[test]
fn log_larger_than_memory_is_written_and_read() {
    let _permit = Weight::Heavy.take();
    let mut broker = LimitedBroker::start();
    let before = broker.memory_bytes();
    let timeout = format!("{}s", TIMEOUT.as_secs());
    for command in ["produce", "consume"] {
        broker
            .node
            .run(&["perf", command, "--records", "600000", "--warmup", "0s", "--timeout", &timeout])
            .ok();
    }
    broker.is_well_after("large log", before);
}
