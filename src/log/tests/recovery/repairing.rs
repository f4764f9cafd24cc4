//! Which batches a repair keeps.

use std::fs;
use std::ops::Range;

use ketcd_base::sys::Volume;
use ketcd_protocol::records::batch::{self, BATCH_HEADER_BYTES};
use ketcd_protocol::records::compression::Codec;
use ketcd_protocol::records::{BatchBuilder, NewRecord};

use crate::partition_log::recovery::repair;

const BATCHES: usize = 8;
/// The position of the leader epoch in a batch.
const EPOCH: Range<usize> = 12..16;

type Batches = Vec<Vec<u8>>;

fn batch_of(offset: usize, value: &[u8], codec: Codec) -> Vec<u8> {
    let key = offset.to_string();
    let mut builder = BatchBuilder::new().codec(codec, None).base_offset(offset as i64).leader_epoch(3);
    builder
        .push(NewRecord { timestamp: 1000, key: Some(key.as_bytes()), value: Some(value), headers: &[] })
        .unwrap();
    builder.build().to_vec()
}

fn log_of(value: &[u8], codec: Codec) -> Batches {
    (0..BATCHES).map(|offset| batch_of(offset, value, codec)).collect()
}

/// A log whose values are a segment with these offsets.
fn log_of_segments(offsets: Range<usize>) -> Batches {
    let segment: Vec<u8> = offsets.flat_map(|offset| batch_of(offset, b"inner", Codec::None)).collect();
    log_of(&segment, Codec::None)
}

/// The files of a log whose records are all committed.
struct Files {
    directory: tempfile::TempDir,
    intact: Batches,
    bases: Vec<usize>,
}

impl Files {
    fn new(intact: Batches, bases: &[usize], recovery_point: usize) -> Self {
        let directory = support::directory_in_memory();
        fs::create_dir(directory.path().join("t-0")).unwrap();
        for (name, offset) in [("recovery-point", recovery_point), ("replication", BATCHES)] {
            let path = directory.path().join(format!("{name}-offset-checkpoint"));
            fs::write(path, format!("0\n1\nt 0 {offset}\n")).unwrap();
        }
        fs::write(directory.path().join("t-0/leader-epoch-checkpoint"), "0\n1\n3 0\n").unwrap();
        Self { directory, intact, bases: bases.to_vec() }
    }

    /// The offsets whose records are lost after [`Files::repaired`].
    fn lost_after(&self, damage: impl FnOnce(&mut Batches)) -> Vec<usize> {
        self.missing_in(self.repaired(damage))
    }

    /// Damages and repairs the log, and returns its batches. The old files must be kept, and a second repair
    /// must find nothing.
    fn repaired(&self, damage: impl FnOnce(&mut Batches)) -> Vec<u8> {
        let path = |base: &usize| self.directory.path().join(format!("t-0/{base:020}.log"));
        let mut batches = self.intact.clone();
        damage(&mut batches);
        let damaged = batches.concat();
        for base in self.bases.iter().rev() {
            fs::write(path(base), batches.split_off(*base).concat()).unwrap();
        }

        let volume = Volume::open(self.directory.path()).unwrap();
        let holes = repair::holes(&volume, "t-0", false).unwrap();
        super::repair_holes(&volume, &holes).unwrap();
        assert_eq!(repair::holes(&volume, "t-0", false).unwrap(), []);

        let mut repaired = Vec::new();
        let mut old = Vec::new();
        for path in self.bases.iter().map(path) {
            repaired.extend(fs::read(&path).unwrap());
            old.extend(fs::read(path.with_extension("log.damaged")).or_else(|_| fs::read(&path)).unwrap());
            let _ = fs::remove_file(path.with_extension("log.damaged"));
        }
        assert_eq!(old, damaged);
        repaired
    }

    /// Panics if a batch is out of order, or has records that were not at its offset.
    fn missing_in(&self, log: Vec<u8>) -> Vec<usize> {
        let mut missing = Vec::from_iter(0..BATCHES);
        let mut next = 0;
        let mut epoch = -1;
        for (header, bytes) in batch::split(&log.into()).map(Result::unwrap) {
            assert!(header.base_offset == next && header.partition_leader_epoch >= epoch, "{header:?}");
            next = header.next_offset();
            epoch = header.partition_leader_epoch;

            if header.record_count > 0 {
                let offset = header.base_offset as usize;
                assert_eq!(bytes[EPOCH.end..], self.intact[offset][EPOCH.end..]);
                missing.retain(|other| *other != offset);
            }
        }
        assert_eq!(next, BATCHES as i64);
        missing
    }
}

#[test]
fn flipped_bit_costs_at_most_its_batch() {
    for intact in [log_of(b"value", Codec::Snappy), log_of(b"value", Codec::None)] {
        let files = Files::new(intact, &[0, 4], BATCHES);
        for damaged in [0, 3, 6, 7] {
            // These are the header and the lengths in the record.
            for byte in 0..BATCH_HEADER_BYTES + 10 {
                let expected = if EPOCH.contains(&byte) { vec![] } else { vec![damaged] };
                for bit in [1, 2, 128] {
                    let lost = files.lost_after(|batches| batches[damaged][byte] ^= bit);
                    assert_eq!(lost, expected, "batch {damaged}, byte {byte}, bit {bit}");
                }
            }
        }
    }
}

#[test]
fn repair_of_adjacent_damaged_batches_keeps_the_old_file() {
    // These bytes are in the offset, the length, the magic and the value.
    let places = [3, 7, 10, 16, 70];
    for intact in [log_of(b"value", Codec::None), log_of_segments(3..30)] {
        let files = Files::new(intact, &[0], 0);
        for first in places {
            for second in places {
                files.repaired(|batches| {
                    batches[2][first] ^= 16;
                    batches[3][second] ^= 16;
                });
            }
        }
    }
}

#[test]
fn intact_batch_between_a_wrong_offset_and_a_wrong_checksum_is_kept() {
    let files = Files::new(log_of(b"value", Codec::None), &[0], BATCHES);
    let lost = files.lost_after(|batches| {
        batches[2][7] ^= 1;
        batches[4][70] ^= 1;
    });
    assert_eq!(lost, [2, 4]);
}

#[test]
fn missing_batch_between_intact_ones_is_covered() {
    let files = Files::new(log_of(b"value", Codec::None), &[0], BATCHES);
    assert_eq!(files.lost_after(|batches| batches[3].clear()), [3]);
}

#[test]
fn repair_of_a_destroyed_record_that_contains_batches_keeps_the_old_file() {
    for inner in [0..30, 4..30, 100..130] {
        let files = Files::new(log_of_segments(inner), &[0], BATCHES);
        for zeros in [BATCH_HEADER_BYTES, 100] {
            files.repaired(|batches| batches[5][..zeros].fill(0));
        }
    }
}

#[test]
fn unsynced_last_batch_that_the_broker_does_not_truncate_is_removed() {
    // The last three change the offset, the length and the checksum.
    let damages: [fn(&mut Vec<u8>); 4] = [
        |bytes| bytes.truncate(bytes.len() - 120),
        |bytes| bytes[6] ^= 1,
        |bytes| bytes[9] ^= 64,
        |bytes| bytes[18] ^= 1,
    ];
    let files = Files::new(log_of_segments(7..30), &[0], 0);
    for damage in damages {
        let lost = files.lost_after(|batches| {
            batches[7].extend([0; 100]);
            damage(&mut batches[7]);
        });
        assert_eq!(lost, [7]);
    }
}
