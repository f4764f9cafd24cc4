//! Producer ids: blocks from the counter in etcd (rule T11).

use std::collections::BTreeSet;
use std::ops::Range;

use ketcd_base::types::{Millis, ProducerId};
use ketcd_metadata::{first_after_rollback, next_producer_ids};

/// The first id that a simulation assigns. Those below belong to transactional ids that exist from the start.
const FIRST_PRODUCER_ID: i64 = 100;

/// The counter in etcd, and the ids of the broker that leads the transaction coordinator.
#[derive(Debug)]
pub struct ProducerIds {
    /// The counter in etcd; its backup has the first value.
    counter: i64,
    /// The lowest id that brokers take.
    first: i64,
    block: Range<i64>,
    assigned: BTreeSet<i64>,
}

impl ProducerIds {
    pub const fn new() -> Self {
        Self { counter: FIRST_PRODUCER_ID, first: 0, block: 0..0, assigned: BTreeSet::new() }
    }

    /// The next id. `None` if a block is needed while etcd is away.
    pub fn take(&mut self, has_etcd: bool) -> Option<ProducerId> {
        if self.block.is_empty() && has_etcd {
            self.block = next_producer_ids(self.counter, self.first)?;
            self.counter = self.block.end;
        }
        let id = self.block.next()?;
        assert!(self.assigned.insert(id), "producer id {id} is assigned again");
        Some(ProducerId(id))
    }

    /// Another broker leads the transaction coordinator.
    pub const fn fail_over(&mut self) {
        self.block = 0..0;
    }

    /// etcd was restored from its backup, and the operator has accepted that. All brokers have restarted.
    pub const fn restored(&mut self, now_ms: Millis) {
        self.counter = FIRST_PRODUCER_ID;
        self.block = 0..0;
        self.first = first_after_rollback(now_ms);
    }
}
