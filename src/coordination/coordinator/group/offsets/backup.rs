//! Offsets as a backup in a bucket. [`crate::coordinator::restored`] brings them back.

use crate::metadata::restored_offsets::SavedOffset;
use crate::types::checksum;

const TITLE: &str = "ketcd-offsets 1";

/// The backup of a shard's offsets.
pub fn encode(offsets: &[SavedOffset]) -> Vec<u8> {
    checksum::add_to_json(TITLE, &offsets)
}

/// `None` if the backup is damaged.
pub fn decode(file: &[u8]) -> Option<Vec<SavedOffset>> {
    serde_json::from_slice(checksum::strip(TITLE, file)?).ok()
}
