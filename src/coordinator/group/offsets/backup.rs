//! Offsets as a backup in a bucket. [`crate::restored`] brings them back.

use ketcd_base::types::checksum;
use ketcd_metadata::restored_offsets::SavedOffset;

const TITLE: &str = "ketcd-offsets 1";

/// The backup of a shard's offsets.
pub fn encode(offsets: &[SavedOffset]) -> Vec<u8> {
    checksum::add_to_json(TITLE, &offsets)
}

/// `None` if the backup is damaged.
pub fn decode(file: &[u8]) -> Option<Vec<SavedOffset>> {
    serde_json::from_slice(checksum::strip(TITLE, file)?).ok()
}
