//! When the `delete.retention.ms` of a tombstone or a marker begins.

use std::time::Duration;

use super::*;

const DELETE_HORIZON: i16 = 0x40;
const TRANSACTIONAL: i16 = 0x10;
const CONTROL: i16 = 0x20;
/// This is longer than the `delete.retention.ms` of [`compacted`].
const RETENTION_OVER: Duration = Duration::from_secs(11);

fn horizon_at(log: &Arc<Log>, offset: i64) -> Option<i64> {
    let all = batches(log);
    let (header, _) = all.iter().find(|(header, _)| header.base_offset == offset).expect("the batch is kept");
    header.delete_horizon_ms()
}

fn clean_again(fixture: &Fixture, log: &Arc<Log>) {
    put(log, &[("dirt", Some("x"))]);
    roll(log);
    clean(fixture);
}

#[test]
fn tombstone_beyond_the_map_gets_its_horizon_only_when_its_value_is_removed() {
    let fixture = with_map_of(NINE_KEYS_BYTES);
    let log = fixture.log(TopicConfig { segment_bytes: 1 << 20, ..compacted() });
    put(&log, &[("deleted", Some("1"))]);
    for key in 0..10 {
        put(&log, &[(&key.to_string(), Some("1"))]);
    }
    let tombstone = put(&log, &[("deleted", None)]);
    roll(&log);

    assert_eq!(clean(&fixture).end_offset, 9);
    assert_eq!(horizon_at(&log, tombstone), None);

    fixture.clock.advance(RETENTION_OVER);
    clean(&fixture);
    assert_eq!(survivors(&log)[0].offset, 1, "the value is removed");
    assert_eq!(horizon_at(&log, tombstone), Some(fixture.clock.now_ms() + 10_000));
}

/// Kafka and ketcd 0.6.0 leave such a batch behind, and a follower copies it from its leader.
#[test]
fn expired_horizon_of_a_tombstone_that_was_never_applied_is_set_again() {
    let fixture = Fixture::new();
    let log = fixture.log(compacted());
    put(&log, &[("deleted", Some("1"))]);
    // The base timestamp of the batch is its horizon.
    let tombstone = append_raw(&log, plain().attributes(DELETE_HORIZON), &[("deleted", None)]);
    roll(&log);
    fixture.clock.advance(RETENTION_OVER);

    clean(&fixture);
    assert_eq!(texts(&log), ["1 deleted=-"]);
    assert_eq!(horizon_at(&log, tombstone), Some(fixture.clock.now_ms() + 10_000));
    assert_eq!(survivors(&log)[0].timestamp, NOW);

    fixture.clock.advance(RETENTION_OVER);
    clean_again(&fixture, &log);
    assert_eq!(texts(&log), ["2 dirt=x"]);
}

#[test]
fn marker_with_the_horizon_of_its_leader_outlasts_its_records_on_a_follower() {
    let fixture = Fixture::new();
    let log = fixture.log(compacted());
    super::transactions::data(&log, 5, 0, &[("k", Some("aborted"))]);
    let mut abort = plain().producer(5, 0, -1).attributes(TRANSACTIONAL | CONTROL | DELETE_HORIZON);
    abort = abort.base_offset(1).leader_epoch(0);
    abort.push(NewRecord { timestamp: NOW, key: Some(&[0; 4]), value: Some(&[0; 6]), headers: &[] }).unwrap();
    log.append_as_follower(abort.build(), LeaderEpoch(0)).wait_blocking().unwrap();
    append_raw(&log, plain().producer(5, 0, 1), &[("k", Some("later"))]);
    fixture.clock.advance(RETENTION_OVER);

    clean_again(&fixture, &log);
    assert_eq!(horizon_at(&log, 1), None);
    clean_again(&fixture, &log);
    assert_eq!(horizon_at(&log, 1), Some(fixture.clock.now_ms() + 10_000));
}
