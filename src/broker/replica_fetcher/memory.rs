//! Divides the memory for fetch responses among the connections to all leaders.

use std::sync::Arc;

/// The memory that the responses of all fetchers may take together.
pub(super) struct ResponseMemory {
    /// Each [`ResponseShare`] holds a reference, so their number is known.
    bytes: Arc<usize>,
}

/// The part of [`ResponseMemory`] that one connection has, until it is dropped.
pub(super) struct ResponseShare {
    total_bytes: Arc<usize>,
}

impl ResponseMemory {
    pub fn new(bytes: usize) -> Self {
        Self { bytes: Arc::new(bytes) }
    }

    /// Adds a connection, which makes the shares of the others smaller.
    pub fn share(&self) -> ResponseShare {
        ResponseShare { total_bytes: Arc::clone(&self.bytes) }
    }
}

impl ResponseShare {
    /// Returns the size that the next response may have. A leader still sends a larger batch, as the only one
    /// of its response.
    pub fn bytes(&self) -> i32 {
        let shares = (Arc::strong_count(&self.total_bytes) - 1).max(1);
        i32::try_from(*self.total_bytes / shares).unwrap_or(i32::MAX)
    }
}
