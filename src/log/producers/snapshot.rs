//! Producer snapshots, in Kafka's file format `<offset>.snapshot` (`ProducerStateManager`, schema
//! `ProducerSnapshot` version 1).
//!
//! Big-endian: version i16 = 1, CRC-32C u32 of all that follows, count i32, and per producer: id i64, epoch
//! i16, last sequence i32, last offset i64, offset delta i32, timestamp i64, coordinator epoch i32, first
//! offset of the open transaction i64.
//!
//! Kafka stores only the last batch of each producer. When all brokers of a cluster restart together, a
//! client repeats all its batches in flight, and only the last one would be recognised as a duplicate; the
//! others would fail an idempotent producer. So a recently active producer has one entry per batch here,
//! oldest first. Kafka accepts such files and uses the last entry.

use bytes::{Buf as _, BufMut as _};
use ketcd_base::types::Millis;
use ketcd_base::types::checksum::crc32c;

use super::{Batch, ProducerState, Producers};

const VERSION: i16 = 1;
/// The time within which a client may repeat a batch. `delivery.timeout.ms` is two minutes by default.
const REPEATS_MS: Millis = 600_000;
const ENTRY_BYTES: usize = 46;

/// Encodes a snapshot at the time `now`. Producers are sorted, so that equal states give equal files.
pub fn encode(producers: &Producers, now: Millis) -> Vec<u8> {
    let mut all: Vec<_> = producers.iter().collect();
    all.sort_unstable_by_key(|(id, _)| *id);
    // If the clock was ahead for a while, producers of that time must not make all others look old.
    let past = all.iter().map(|(_, state)| state.seen_ms).filter(|seen_ms| *seen_ms <= now);
    let newest = past.max().unwrap_or_default();

    let mut entries = Vec::with_capacity(all.len() * ENTRY_BYTES);
    for (id, state) in all {
        let known = state.batches();
        let kept = if state.seen_ms < newest.saturating_sub(REPEATS_MS) { 1 } else { known.len().max(1) };
        for place in (0..kept).rev() {
            let batch = known.len().checked_sub(place + 1).and_then(|at| known.get(at));
            entries.put_i64(id);
            entries.put_i16(state.epoch);
            entries.put_i32(batch.map_or(-1, |batch| batch.last_sequence));
            entries.put_i64(batch.map_or(-1, |batch| batch.last_offset));
            entries.put_i32(batch.map_or(0, |batch| batch.offset_delta));
            // Kafka and this broker expire producers by this time: the later value prevents an early expiry.
            entries.put_i64(state.last_timestamp.max(state.seen_ms));
            entries.put_i32(state.coordinator_epoch);
            entries.put_i64(state.transaction_start.unwrap_or(-1));
        }
    }

    let count = i32::try_from(entries.len() / ENTRY_BYTES).unwrap_or(i32::MAX).to_be_bytes();
    let covered = [&count[..], &entries].concat();
    [&VERSION.to_be_bytes()[..], &crc32c(&covered).to_be_bytes(), &covered].concat()
}

/// Decodes a snapshot; `None` if it is damaged or has another version: it is then treated as absent.
pub fn decode(bytes: &[u8]) -> Option<Producers> {
    let mut rest = bytes;
    let version = rest.try_get_i16().ok()?;
    let crc = rest.try_get_u32().ok()?;
    if version != VERSION || crc != crc32c(rest) {
        return None;
    }

    let count = usize::try_from(rest.try_get_i32().ok()?).ok()?;
    let entries = rest.as_chunks::<ENTRY_BYTES>().0.get(..count)?;
    let mut producers = Producers::default();
    for entry in entries {
        let mut entry = entry.as_slice();
        let id = entry.get_i64();
        let epoch = entry.get_i16();
        let last_sequence = entry.get_i32();
        let last_offset = entry.get_i64();
        let offset_delta = entry.get_i32();
        let timestamp = entry.get_i64();

        // The answer to a retried batch has the batch's first offset, which must not be negative.
        if last_offset >= 0 && i64::from(offset_delta) > last_offset {
            return None;
        }

        let last = Batch { last_sequence, last_offset, offset_delta, timestamp };
        let last = (last_offset >= 0).then_some(last);
        let mut state = ProducerState::new(epoch, entry.get_i32(), timestamp, last);
        let transaction_start = entry.get_i64();
        state.transaction_start = (transaction_start >= 0).then_some(transaction_start);
        producers.insert(id, state);
    }

    Some(producers)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Millis = 2 * REPEATS_MS;

    fn producers() -> Producers {
        let mut producers = Producers::default();
        let batch = Batch { last_sequence: 11, last_offset: 99, offset_delta: 2, timestamp: 1234 };
        producers.insert(5, ProducerState::new(2, -1, 1234, Some(batch)));
        producers.insert(4, ProducerState::new(0, 3, 77, None));
        producers
    }

    #[test]
    fn snapshot_has_kafkas_format() {
        let bytes = encode(&producers(), NOW);
        assert_eq!(bytes.len(), 10 + 2 * ENTRY_BYTES);
        assert_eq!(bytes[..2], [0, 1]);
        assert_eq!(bytes[6..10], [0, 0, 0, 2]);
        assert_eq!(bytes[10..18], [0, 0, 0, 0, 0, 0, 0, 4]);
        let back = decode(&bytes).unwrap();
        assert_eq!(back.describe(), producers().describe());
        assert_eq!(encode(&back, NOW), bytes);
    }

    #[test]
    fn snapshot_keeps_all_batches_of_recent_producers_and_one_of_others() {
        let mut producers = Producers::default();
        let at = |sequence: i32| Batch {
            last_sequence: sequence,
            last_offset: i64::from(sequence),
            ..Batch::default()
        };
        for (id, seen) in [(1, REPEATS_MS + 1), (2, 0), (3, NOW + 2 * REPEATS_MS)] {
            for sequence in 0..4 {
                producers.insert(id, ProducerState::new(0, -1, seen, Some(at(sequence))));
            }
        }
        let back = decode(&encode(&producers, NOW)).unwrap();
        let sequences = |id: i64| -> Vec<i32> {
            let state = back.iter().find(|(known, _)| *known == id).unwrap().1;
            state.batches().iter().map(|batch| batch.last_sequence).collect()
        };
        assert_eq!((sequences(1), sequences(2)), (vec![0, 1, 2, 3], vec![3]));
        assert_eq!(sequences(3), [0, 1, 2, 3], "seen while the clock was ahead");
    }

    #[test]
    fn damaged_snapshot_is_rejected() {
        let bytes = encode(&producers(), NOW);
        for at in 0..bytes.len() {
            let mut damaged = bytes.clone();
            damaged[at] ^= 0x10;
            assert!(decode(&damaged).is_none(), "byte {at}");
            assert!(decode(&bytes[..at]).is_none(), "cut at {at}");
        }
    }

    #[test]
    fn snapshot_with_a_batch_before_offset_zero_is_rejected() {
        let snapshot_with = |offset_delta| {
            let batch = Batch { last_offset: 2, offset_delta, ..Batch::default() };
            let mut producers = Producers::default();
            producers.insert(5, ProducerState::new(0, -1, NOW, Some(batch)));
            encode(&producers, NOW)
        };

        assert!(decode(&snapshot_with(2)).is_some());
        assert!(decode(&snapshot_with(3)).is_none());
    }
}
