//! The planner, the formats and the cache. The fence runs in `src/sim/tiering`.

use std::sync::Arc;
use std::task::Poll;

use ketcd_base::types::Offset;
use ketcd_config::{StoreConfig, TopicConfig};
use ketcd_log::SegmentSummary;
use tokio::runtime::Handle;
use tokio::sync::Notify;

use super::cache::{Cache, Key, Need, Wake};
use super::plan::{self, Local, Planner};
use super::{Manifest, RemoteSegment, RemoteSegments, Version};

fn at(offset: i64) -> Offset {
    Offset::new(offset).unwrap()
}

/// Remote segments of ten records and 100 bytes. Each was written and uploaded at the time of its first
/// offset.
fn manifest(starts: &[i64]) -> Manifest {
    let remote_segment = |start: &i64| RemoteSegment {
        start: at(*start),
        end: at(start + 10),
        size_bytes: 100,
        largest_timestamp: *start,
        uploaded_ms: *start,
        ..RemoteSegment::default()
    };
    let remote_segments: RemoteSegments = starts.iter().map(remote_segment).collect();
    Manifest {
        start: remote_segments.first().unwrap().start,
        end: remote_segments.last().unwrap().end,
        remote_segments,
        ..Manifest::default()
    }
}

/// A log from offset 0 to 40, whose last 100 bytes are not copied.
fn local() -> Local {
    let uncopied =
        vec![SegmentSummary { end: at(40), size_bytes: 100, last_written_ms: 30, is_sealed: true }];
    Local { last_stable_offset: at(40), high_watermark: at(40), uncopied, ..Local::default() }
}

#[test]
fn retention_by_time_goes_through_remote_segments_and_then_through_committed_segments() {
    let manifest = &manifest(&[0, 10, 20]);
    let config = &TopicConfig { retention_ms: Some(100), ..TopicConfig::default() };
    let start = |local: &Local, now| Planner { manifest, local, config, now }.retained_from().get();
    assert_eq!([100, 101, 121, 131].map(|now| start(&local(), now)), [0, 10, 30, 40]);
    assert_eq!(start(&Local { high_watermark: at(39), ..local() }, 131), 30);
}

#[test]
fn retention_by_size_keeps_at_least_that_many_bytes() {
    let start = |bytes| {
        let config = &TopicConfig { retention_bytes: Some(bytes), ..TopicConfig::default() };
        Planner { manifest: &manifest(&[0, 10, 20]), local: &local(), config, now: 0 }.retained_from().get()
    };
    assert_eq!([400, 301, 300, 1].map(start), [0, 0, 10, 30]);
}

#[test]
fn log_keeps_the_records_that_a_gap_in_the_bucket_lacks() {
    let manifest = &manifest(&[0, 20]);
    let config = &TopicConfig { local_retention_ms: Some(1), ..TopicConfig::default() };
    assert_eq!(Planner { manifest, local: &local(), config, now: 100 }.local_from(), at(10));
    assert_eq!(plan::first_gap(manifest, at(10)), None);
    assert_eq!(plan::first_gap(manifest, at(30)), Some(at(10)..at(20)));
}

#[test]
fn copy_lag_is_limited_by_an_hour_and_the_local_retention_but_takes_twenty_rounds() {
    let minutes = |local_retention_ms| {
        let topic = TopicConfig { local_retention_ms, ..TopicConfig::default() };
        plan::copy_lag_max(&StoreConfig::default(), &topic).as_secs() / 60
    };
    assert_eq!([None, Some(1_800_000), Some(5_000)].map(minutes), [60, 30, 10]);
}

#[test]
fn segment_with_a_trickle_of_records_rolls_by_their_arrival_and_not_by_their_timestamps() {
    for last_written_ms in [0, i64::MAX] {
        let mut local = Local::default();
        let rolls_at = |minute: &i64| {
            let now = 1_700_000_000_000 + minute * 60_000;
            local.uncopied = vec![SegmentSummary {
                end: at(minute + 1),
                size_bytes: 1,
                last_written_ms,
                is_sealed: false,
            }];
            local.arrivals.update(at(0), &local.uncopied, now);
            local.idle_since_ms = now;

            let config =
                TopicConfig { local_retention_ms: None, segment_ms: i64::MAX, ..TopicConfig::default() };
            Planner { manifest: &Manifest::default(), local: &local, config: &config, now }
                .should_roll(&StoreConfig::default())
        };
        assert_eq!((0..100).find(rolls_at), Some(59));
    }
}

#[test]
fn manifest_with_any_flipped_bit_or_missing_end_is_not_mistaken_for_another() {
    let object = manifest(&[0, 10]).encode();
    let manifest = manifest(&[0, 10]);
    assert_eq!(Manifest::decode(&object).as_ref(), Some(&manifest));
    for bit in 0..object.len() * 8 {
        let mut damaged = object.clone();
        damaged[bit / 8] ^= 1 << (bit % 8);
        assert!(Manifest::decode(&damaged).is_none_or(|read| read == manifest), "bit {bit}");
        assert_eq!(Manifest::decode(&object[..bit / 8]), None);
    }
}

#[test]
fn versions_are_ordered_as_numbers_and_foreign_names_have_none() {
    let version = |name| Version::of_manifest(name).unwrap();
    assert!(version("p/0.9.99.0-99") < version("p/0.10.1.0-0"));
    assert_eq!(
        Version::of_remote_segment("p/00000000000000000007-0.9.1.0-3.log"),
        Some(version("p/0.9.1.0-3"))
    );
    for name in ["p/.DS_Store", "p/0.9.1.0-3.bak", "p/7-0.9.1.0-3 (copy).log"] {
        assert_eq!((Version::of_manifest(name), Version::of_remote_segment(name)), (None, None), "{name}");
    }
}

#[tokio::test]
async fn more_readers_than_the_cache_holds_all_get_their_blocks_within_its_budget() {
    let cache = &Cache::new(25, Handle::current());
    let readers = (0..20).map(|number| async move {
        let key = Key { name: String::new(), position: number };
        let woken = Arc::new(Notify::new());
        let notified = Arc::clone(&woken);
        let wake: Wake = Arc::new(move || notified.notify_one());
        loop {
            match cache.get(key.clone(), 10, Need::Now, &wake, || Box::pin(async move { Ok(number) })) {
                Poll::Ready(block) => break assert_eq!(block.unwrap(), number),
                Poll::Pending => woken.notified().await,
            }
        }
        assert!(cache.used_bytes() <= 25);
        cache.finish(&key);
    });
    futures_util::future::join_all(readers).await;
}

#[test]
fn inherited_record_with_an_impossible_timestamp_has_waited_for_the_limit() {
    let arrival =
        |timestamp| super::plan::Arrivals::of_inherited(timestamp, 9_000, std::time::Duration::from_secs(2));
    assert_eq!([1, 8_000, 9_001].map(arrival), [7_000, 8_000, 7_000]);
}
