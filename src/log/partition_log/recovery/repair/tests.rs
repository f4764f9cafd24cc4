//! Tests that a repair writes what its example says, and fails if the files no longer match the holes.

use std::io::ErrorKind;
use std::sync::Arc;

use ketcd_base::sys::Volume;
use ketcd_protocol::records::batch::{BATCH_HEADER_BYTES, BatchHeader};

use super::{apply, copy, holes, patches};
use crate::segment::holes::{Hole, HoleKind};
use crate::segment::scan::map_file;

const SEGMENT: &str = "t-0/00000000000000000100.log";

/// Returns the damaged segment from the example at the head of [`super`].
fn damaged_segment() -> Vec<u8> {
    let batch = |base_offset| {
        let mut header = BatchHeader {
            base_offset,
            last_offset_delta: 9,
            partition_leader_epoch: 0,
            ..BatchHeader::EMPTY
        };
        header.write(&[1; 200 - BATCH_HEADER_BYTES])
    };
    let mut file = [100, 110, 120].map(batch).concat();
    file[300] ^= 0xff;
    file
}

fn damaged_log() -> (tempfile::TempDir, Arc<Volume>) {
    let root = support::directory_in_memory();
    let volume = Volume::open(root.path()).unwrap();
    volume.create_directory("t-0").unwrap();
    volume.write_rebuildable(SEGMENT, &damaged_segment()).unwrap();
    (root, volume)
}

#[test]
fn damaged_batch_becomes_an_empty_batch_and_the_old_file_is_kept() {
    let (_root, volume) = damaged_log();
    let found = holes(&volume, "t-0", false).unwrap();
    apply(&volume, "t-0", &patches(&volume, "t-0", &found).unwrap()).unwrap();

    let old = damaged_segment();
    let new = volume.read(SEGMENT).unwrap().unwrap();
    let empty = BatchHeader::parse(&new[200..261]).unwrap();
    assert_eq!((empty.base_offset, empty.next_offset(), empty.record_count), (110, 120, 0));
    assert_eq!((&new[..200], &new[261..]), (&old[..200], &old[400..]));
    assert_eq!(volume.read(&format!("{SEGMENT}.damaged")).unwrap(), Some(old));
}

#[test]
fn copy_of_more_bytes_than_the_segment_has_fails() {
    let (_root, volume) = damaged_log();
    let map = map_file(&volume, SEGMENT).unwrap();
    let output = volume.create_file("copy").unwrap();

    assert_eq!(copy(&map, 400..601, &output, &mut 0).unwrap_err().kind(), ErrorKind::UnexpectedEof);
    copy(&map, 400..600, &output, &mut 0).unwrap();
    assert_eq!(output.size().unwrap(), 200);
}

#[test]
fn segment_that_was_cut_after_the_search_is_not_replaced() {
    // The file is cut before the hole, and within it.
    for size in [150, 350] {
        let (_root, volume) = damaged_log();
        let planned = patches(&volume, "t-0", &holes(&volume, "t-0", false).unwrap()).unwrap();
        let cut = &damaged_segment()[..size];
        volume.write_atomically(SEGMENT, cut).unwrap();

        assert_eq!(apply(&volume, "t-0", &planned).unwrap_err().kind(), ErrorKind::UnexpectedEof);
        assert_eq!(volume.read(SEGMENT).unwrap().unwrap(), cut);
    }
}

#[test]
fn wrong_epoch_beyond_the_end_of_the_file_gets_no_patch() {
    let (_root, volume) = damaged_log();
    let kind = HoleKind::LeaderEpoch;
    let hole = Hole { segment: 100, bytes: 400..800, offsets: 120..140, kind, reason: String::new() };

    assert_eq!(patches(&volume, "t-0", &[hole]).unwrap_err().kind(), ErrorKind::UnexpectedEof);
}

#[test]
fn missing_directory_is_not_a_log_without_holes() {
    let (_root, volume) = damaged_log();
    let found = holes(&volume, "t-0", false).unwrap();

    assert_eq!(holes(&volume, "t-1", false).unwrap_err().kind(), ErrorKind::NotFound);
    assert_eq!(patches(&volume, "t-1", &found).unwrap_err().kind(), ErrorKind::NotFound);
}
