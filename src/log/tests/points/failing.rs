//! Points that cannot be written.

use std::time::Duration;

use super::*;
use crate::LogHealth;
use crate::tests::compacting::files;

#[test]
fn log_fails_until_its_indexes_and_list_can_be_written_again() {
    for name in [SegmentFile::Index.name(0), SegmentFile::TimeIndex.name(0), SEGMENT_LIST.to_owned()] {
        let mut fixture = fixture();
        let log = fixture.log(dense());
        fill(&log, 1);
        fs::remove_file(fixture.file(SEGMENT_LIST)).unwrap();
        fs::create_dir(fixture.file(&name)).unwrap();

        for _ in 0..10 {
            fill(&log, 20);
            log.update_high_watermark(log.log_end_offset());
            fixture.clock.advance(Duration::from_secs(1));
            assert!(!log.try_again(false).wait_blocking());
        }
        let failing = log.failing().expect("the log fails");
        assert!(failing.cause.contains("Is a directory"), "{name}: {failing:?}");
        assert!(files(&fixture).iter().filter(|name| name.ends_with(".snapshot")).count() <= 4);

        fs::remove_dir(fixture.file(&name)).unwrap();
        assert!(log.try_again(false).wait_blocking());
        assert_eq!(log.health(), LogHealth::Works);

        fixture.crash();
        let log = without_first_batches(&mut fixture, |fixture| recovered(fixture, dense()));
        assert_eq!(values(&log).len(), 201);
    }
}

#[test]
fn failed_point_does_not_let_a_removed_log_take_records_again() {
    let fixture = fixture();
    let log = fixture.log(dense());
    fill(&log, 1);
    fs::remove_file(fixture.file(&SegmentFile::Log.name(0))).unwrap();
    log.check_active_file().unwrap_err();
    fixture.clock.advance(Duration::from_secs(1));
    assert!(!log.try_again(false).wait_blocking());

    log.report_point(Err(std::io::ErrorKind::NotFound.into()));
    append(&log, batch(NOW, &[b"lost"])).unwrap_err();
}
