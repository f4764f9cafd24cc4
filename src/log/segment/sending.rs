//! Keeps what a read needs to send the records of a segment with `sendfile`.

use std::sync::atomic::AtomicI64;
use std::sync::{Arc, Weak};

use ketcd_base::sys::SendableFile;
use parking_lot::Mutex;

/// The file from which a segment's records can be sent, and the offset up to which they may be.
#[derive(Debug, Default)]
pub(crate) struct Sending {
    /// The handle for `sendfile`, which is open while a reader that is behind reads the segment. The log
    /// directory owns the handle and decides when to close it.
    file: Mutex<Weak<SendableFile>>,
    /// The high watermark that the checkpoint file had for the log when the segment was last read ahead.
    /// Only records below it may be sent with `sendfile`.
    pub stored_high_watermark: AtomicI64,
}

impl Sending {
    /// Returns the handle for `sendfile`, if it is open.
    pub fn file(&self) -> Option<Arc<SendableFile>> {
        self.file.lock().upgrade()
    }

    /// Remembers the handle for `sendfile`, without keeping it open.
    pub fn set_file(&self, file: &Arc<SendableFile>) {
        *self.file.lock() = Arc::downgrade(file);
    }
}
