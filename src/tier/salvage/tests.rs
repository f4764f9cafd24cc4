//! Tests what is saved from damaged bytes. `tests/system/tiered/store/salvage.rs` has the whole command.

use std::ops::Range;

use ketcd_base::types::checksum::crc32c;
use ketcd_base::types::{Producer, ProducerEpoch, ProducerId};
use ketcd_log::format::leader_epochs::Epochs;
use ketcd_protocol::records::batch::{ATTRIBUTE_TRANSACTIONAL, BATCH_HEADER_BYTES, BatchHeader};
use ketcd_protocol::records::marker::EndMarker;

use super::find::Batch;
use super::outcomes::Walk;
use super::place::Stretch;

/// The size of each batch. With a power of two, a flipped bit of a length can lead to a later batch.
const SIZE: usize = 128;
/// The bytes at the start of a batch that its checksum does not need.
const UNCOVERED: usize = 17;
const DENSE: [i64; 6] = [300, 310, 320, 330, 340, 350];
const COMPACTED: [i64; 6] = [300, 317, 340, 350, 385, 420];

/// A batch of ten offsets whose records begin with `value`.
fn batch_with(base_offset: i64, value: &[u8]) -> Vec<u8> {
    let mut records = value.to_vec();
    records.resize(SIZE - BATCH_HEADER_BYTES, b'x');
    let empty = BatchHeader { partition_leader_epoch: 3, ..BatchHeader::EMPTY };
    BatchHeader { base_offset, last_offset_delta: 9, record_count: 10, ..empty }.write(&records)
}

/// The batches of a block before its damage.
struct Intact {
    batches: Vec<Vec<u8>>,
    offsets: Range<i64>,
}

impl Intact {
    fn new(bases: &[i64]) -> Self {
        let batches = bases.iter().map(|base| batch_with(*base, &base.to_be_bytes())).collect();
        Self { batches, offsets: bases[0]..bases[bases.len() - 1] + 10 }
    }

    /// Returns the indexes of the batches that are given up after `damage`. Asserts that all others come back
    /// in their order and byte for byte, and nothing else.
    fn lost(&self, has_index: bool, damage: impl FnOnce(&mut Vec<u8>)) -> Vec<usize> {
        let whole = self.batches.concat();
        let mut bytes = whole.clone();
        damage(&mut bytes);
        let has_size = bytes.len() == whole.len();
        let stretch = Stretch {
            bytes: bytes.into(),
            offsets: self.offsets.clone(),
            is_first: true,
            has_exact_end: has_size,
            crc32c: (has_index && has_size).then(|| crc32c(&whole)),
        };

        let saved = stretch.batches(&Epochs::new(vec![(3, 0)]));
        let index_of = |(batch, _): &(Batch, usize)| {
            let index = self.batches.iter().position(|intact| *intact == batch.to_bytes());
            index.unwrap_or_else(|| panic!("{:?} was never written", batch.header))
        };
        let saved = Vec::from_iter(saved.iter().map(index_of));
        assert!(saved.is_sorted_by(|a, b| a < b), "{saved:?}");
        (0..self.batches.len()).filter(|index| !saved.contains(index)).collect()
    }
}

fn flip(bytes: &mut [u8], bit: usize) {
    bytes[bit / 8] ^= 1 << (bit % 8);
}

/// The batch that fails its checksum after the byte at `position` has changed, if any.
fn failing(position: usize) -> Option<usize> {
    (position % SIZE >= UNCOVERED).then_some(position / SIZE)
}

#[test]
fn any_flipped_bit_costs_at_most_the_batch_that_fails_its_checksum() {
    let mut begins_within_batch = Intact::new(&DENSE);
    begins_within_batch.offsets.start += 4;
    for intact in [Intact::new(&DENSE), Intact::new(&DENSE[..1]), begins_within_batch] {
        for bit in 0..intact.batches.len() * SIZE * 8 {
            for has_index in [true, false] {
                let lost = intact.lost(has_index, |bytes| flip(bytes, bit));
                assert_eq!(lost, Vec::from_iter(failing(bit / 8)), "bit {bit}, index {has_index}");
            }
        }
    }
}

#[test]
fn flipped_bit_among_the_gaps_of_compaction_gives_no_batch_a_wrong_offset() {
    let intact = Intact::new(&COMPACTED);
    for bit in 0..COMPACTED.len() * SIZE * 8 {
        let lost = intact.lost(true, |bytes| flip(bytes, bit));
        if bit / 8 % SIZE >= size_of::<i64>() {
            // A neighbour goes too if nothing else confirms its offset.
            let is_near = |index: &usize| failing(bit / 8).is_some_and(|it| it.abs_diff(*index) <= 2);
            assert!(lost.len() <= 3 && lost.iter().all(is_near), "bit {bit}: {lost:?}");
        }
    }
}

#[test]
fn overwritten_range_costs_only_the_batches_that_it_touches() {
    let intact = Intact::new(&DENSE);
    for (length, filler) in [(5, 0), (40, 0xff), (150, 0), (300, 2)] {
        for start in 0..DENSE.len() * SIZE - length {
            let lost = intact.lost(true, |bytes| bytes[start..start + length].fill(filler));
            let touched = start / SIZE..=(start + length - 1) / SIZE;
            assert!(lost.iter().all(|index| touched.contains(index)), "{length} at {start}: {lost:?}");
        }
    }
}

#[test]
fn several_damages_cost_only_their_batches() {
    let intact = Intact::new(&DENSE);
    let lost =
        |positions: &[usize]| intact.lost(true, |bytes| positions.iter().for_each(|at| bytes[*at] ^= 1));
    let at = |batch: usize, byte: usize| batch * SIZE + byte;

    assert_eq!(lost(&[at(1, 100), at(3, 100)]), [1, 3]);
    assert_eq!(lost(&[at(1, 100), at(2, 100)]), [1, 2]);
    assert_eq!(lost(&[at(1, 9), at(1, 100)]), [1]);
    assert_eq!(lost(&[at(1, 7), at(2, 10), at(5, 100)]), [5]);
    assert_eq!(lost(&[at(1, 100), at(2, 3)]), [1]);
    for byte in [7, 10, 15] {
        assert_eq!(lost(&Vec::from_iter((0..DENSE.len()).map(|batch| at(batch, byte)))), [0; 0]);
    }
}

#[test]
fn object_with_another_size_keeps_its_whole_batches() {
    let intact = Intact::new(&DENSE);
    for size in 0..DENSE.len() * SIZE {
        assert_eq!(intact.lost(true, |bytes| bytes.truncate(size)), Vec::from_iter(size / SIZE..DENSE.len()));
    }
    assert_eq!(intact.lost(true, |bytes| bytes.extend(b"trailer")), [0; 0]);
    assert_eq!(intact.lost(true, |bytes| drop(bytes.drain(SIZE + 70..SIZE + 90))), [1]);
    assert_eq!(intact.lost(true, |bytes| drop(bytes.drain(..70))), [0]);
}

#[test]
fn batch_inside_a_record_or_of_another_object_is_not_saved() {
    let mut intact = Intact::new(&DENSE);
    let inner = BatchHeader { base_offset: 322, last_offset_delta: 0, ..BatchHeader::EMPTY }.write(&[]);
    intact.batches[2] = batch_with(320, &inner);

    assert_eq!(intact.lost(true, |bytes| bytes[3 * SIZE - 1] ^= 1), [2]);
    assert_eq!(intact.lost(true, |bytes| bytes[2 * SIZE + 10] ^= 1), [0; 0]);
    assert_eq!(intact.lost(true, |bytes| bytes.truncate(3 * SIZE - 1)), [2, 3, 4, 5]);

    let other = Intact::new(&DENSE.map(|base| base + 60)).batches.concat();
    assert_eq!(intact.lost(true, |bytes| *bytes = other).len(), DENSE.len());
}

#[test]
fn transaction_is_undecided_if_offsets_are_lost_before_its_marker() {
    let data = |base_offset, producer_id| {
        let empty = BatchHeader { attributes: ATTRIBUTE_TRANSACTIONAL, ..BatchHeader::EMPTY };
        let header = BatchHeader { base_offset, producer_id, last_offset_delta: 0, record_count: 1, ..empty };
        Batch { header, records: Default::default() }
    };
    let marker = |base_offset, id, commits| {
        let producer = Producer { id: ProducerId(id), epoch: ProducerEpoch(0) };
        let bytes = EndMarker { commits, coordinator_epoch: 0 }.batch(producer, 0);
        let header = BatchHeader { base_offset, ..BatchHeader::parse(&bytes).unwrap() };
        Batch { header, records: bytes.slice(BATCH_HEADER_BYTES..) }
    };
    // Offset 3 is lost, offset 7 was given up before, and producer 8 has no marker.
    let batches = [
        data(0, 7),
        marker(1, 7, false),
        data(2, 7),
        data(4, 7),
        marker(5, 7, true),
        data(6, 7),
        marker(7, -1, true),
        data(8, 7),
        data(9, 8),
        marker(10, 7, true),
    ];

    let mut walk = Walk::new(0..10);
    batches.iter().for_each(|batch| walk.add(batch));
    let outcomes = walk.finish();

    let aborted = Vec::from_iter(outcomes.aborted.iter().map(|it| (it.first_offset, it.last_offset)));
    let undecided = batches.iter().filter(|batch| outcomes.is_undecided(&batch.header));
    assert_eq!(aborted, [(0, 1)]);
    assert_eq!(Vec::from_iter(undecided.map(|batch| batch.header.base_offset)), [2, 6, 9]);
}
