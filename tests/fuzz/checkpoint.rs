//! The small files beside the segments. The first byte selects the kind of file. Decoded content is encoded
//! and decoded again.

use ketcd::log::format::checkpoint::{
    MetaProperties, decode_clean_shutdown, decode_epochs, decode_offsets, decode_partition_metadata,
    encode_clean_shutdown, encode_epochs, encode_offsets, encode_partition_metadata,
};
use ketcd::log::format::index::{self, OffsetEntry, TimeEntry};
use ketcd::log::producer_snapshot;

/// Size of the indexed segment, in bytes and in offsets.
const SEGMENT_END: OffsetEntry = OffsetEntry { relative_offset: 1 << 20, position: 1 << 20 };

pub fn run(data: &[u8]) {
    let Some((kind, data)) = data.split_first() else { return };
    match kind % 8 {
        0 => {
            let Some(offsets) = decode_offsets(data) else { return };
            assert_eq!(
                decode_offsets(encode_offsets(offsets.iter().map(|(of, at)| (of, *at))).as_bytes()),
                Some(offsets)
            );
        }
        1 => {
            let Some(epochs) = decode_epochs(data) else { return };
            assert_eq!(decode_epochs(encode_epochs(&epochs).as_bytes()), Some(epochs));
        }
        2 => {
            let Some(id) = decode_partition_metadata(data) else { return };
            assert_eq!(decode_partition_metadata(encode_partition_metadata(id).as_bytes()), Some(id));
        }
        3 => {
            let Ok(meta) = MetaProperties::decode(data) else { return };
            assert_eq!(MetaProperties::decode(meta.encode().as_bytes()).as_ref(), Ok(&meta));
        }
        4 => {
            let Some(epoch) = decode_clean_shutdown(data) else { return };
            assert_eq!(decode_clean_shutdown(encode_clean_shutdown(epoch).as_bytes()), Some(epoch));
        }
        5 => {
            let Some(producers) = producer_snapshot::decode(data) else { return };
            let again = producer_snapshot::decode(&producer_snapshot::encode(&producers, i64::MAX))
                .expect("what was written can be read");
            assert_eq!(again.describe(), producers.describe());
        }
        6 => {
            let Some(entries) = index::decode::<OffsetEntry>(data, SEGMENT_END) else { return };
            assert!(entries.is_sorted_by_key(|entry| (entry.relative_offset, entry.position)));
        }
        _ => {
            let Some(entries) = index::decode::<TimeEntry>(data, SEGMENT_END) else { return };
            assert_eq!(index::decode(&index::encode(&entries), SEGMENT_END), Some(entries));
        }
    }
}
