//! Tests of a [`SegmentList`] in a directory without a log.

use super::*;
use crate::format::file_names::SegmentFile;
use crate::format::index::IndexSums;
use crate::segment::end::SegmentEnd;

/// Returns a row of the first segment whose position and end offset are both `end`.
fn row(end: u32) -> Row {
    let end = SegmentEnd { position: end, offset: end.into(), ..SegmentEnd::of_empty(0) };
    Row { end, indexes: IndexSums::default(), epochs: Vec::new(), aborted: None }
}

fn list_with_rows(location: &Location, ends: impl IntoIterator<Item = u32>) -> SegmentList {
    let list = SegmentList::default();
    ends.into_iter().for_each(|end| list.append_row(location, &row(end)).unwrap());
    list
}

/// Returns the ends of the rows in the file, and its `removed_end`.
fn stored(location: &Location) -> (Vec<u32>, Option<i64>) {
    let rows = SegmentList::read(location).unwrap();
    (rows.iter().map(|row| row.end.position).collect(), rows.notes.removed_end)
}

#[test]
fn rows_are_appended_without_a_sync_and_removed_only_with_one() {
    let (_root, location) = Location::temporary();
    location.volume.faults().set_fail_syncs(true);
    let list = list_with_rows(&location, [10, 20]);
    list.retain(&location, 0, |_| true).unwrap();
    list.retain(&location, 0, |row| row.end.position == 10).unwrap_err();

    location.volume.faults().set_fail_syncs(false);
    list.retain(&location, 0, |row| row.end.position == 10).unwrap();
    assert_eq!(stored(&location), (vec![10], None));
}

#[test]
fn bad_line_is_removed_so_that_later_rows_count() {
    let (_root, location) = Location::temporary();
    let list = list_with_rows(&location, [10]);
    list.lock().append(&location, b"half a li".to_vec()).unwrap();

    list.retain(&location, 0, |_| true).unwrap();
    list.append_row(&location, &row(20)).unwrap();
    assert_eq!(stored(&location), (vec![10, 20], None));
}

#[test]
fn rewrite_on_a_full_disk_drops_the_rows_and_keeps_the_removed_end() {
    let (_root, location) = Location::temporary();
    let list = list_with_rows(&location, [10, 20]);
    list.store_removed_end(&location, 7, |_| {}).unwrap();
    location.volume.faults().set_full_after(Some(0));

    list.retain(&location, 0, |row| row.end.position == 10).unwrap();
    assert_eq!(stored(&location), (vec![], Some(7)));
}

#[test]
fn removed_end_on_a_full_disk_is_stored_in_the_old_file_or_refused() {
    let (_root, location) = Location::temporary();
    let list = list_with_rows(&location, [10]);
    location.volume.faults().set_full_after(Some(0));
    list.store_removed_end(&location, 7, |_| {}).unwrap();
    list.store_removed_end(&location, 5, |_| {}).unwrap();
    assert_eq!(stored(&location), (vec![], Some(7)));

    std::fs::remove_file(location.volume.root().join(path(&location))).unwrap();
    assert!(is_full(&list.store_removed_end(&location, 9, |_| {}).unwrap_err()));
}

#[test]
fn copy_with_a_removed_end_is_synced() {
    let (_root, copy) = Location::temporary();
    copy.volume.faults().set_fail_syncs(true);
    let mut rows = Rows::default();
    SegmentList::write_copy(&copy, &rows).unwrap();

    rows.notes.removed_end = Some(7);
    SegmentList::write_copy(&copy, &rows).unwrap_err();
}

#[test]
fn long_list_is_shortened_to_the_last_row_and_the_rows_of_points() {
    let (_root, location) = Location::temporary();
    let segments = [Arc::new(Segment::sealed(0, 100, 100))];
    let list = list_with_rows(&location, 1..=10);
    list.set_points([5].into(), 0, Moment::BOOT);
    list.shorten(&location, &segments).unwrap();
    assert_eq!(stored(&location).0.len(), 10);

    (11..=100).for_each(|end| list.append_row(&location, &row(end)).unwrap());
    list.shorten(&location, &segments).unwrap();
    assert_eq!(stored(&location).0, [5, 100]);
}

#[test]
fn old_point_loses_its_snapshot_unless_a_segment_begins_there() {
    let (_root, location) = Location::temporary();
    let list = SegmentList::default();
    let snapshot = |offset| location.path(SegmentFile::Snapshot, offset);
    let offsets = [10, 20, 30, 40];
    for offset in offsets {
        location.volume.write_rebuildable(&snapshot(offset), b"producers").unwrap();
        list.add_point(&location, offset, None, Moment::BOOT).unwrap();
    }

    let segments = [Segment::sealed(0, 30, 30), Segment::sealed(30, 10, 40)].map(Arc::new);
    list.remove_old_points(&location, &segments, 40).unwrap();

    // The first point stays because the log is not synced up to it yet.
    assert_eq!(offsets.map(|offset| list.has_point(offset)), [true, false, false, true]);
    let has_snapshot = |offset| location.volume.file_size(&snapshot(offset)).unwrap().is_some();
    assert_eq!(offsets.map(has_snapshot), [true, false, true, true]);
}
