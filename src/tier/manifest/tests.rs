//! The packed list behaves like a vector, and takes little memory.

use ketcd_base::types::{BrokerEpoch, LeaderEpoch, Offset, checksum};

use super::{Manifest, RemoteSegment, RemoteSegments, TITLE, Term, Version};
use crate::plan;

const HOURS: i64 = 8_760;

fn at(offset: i64) -> Offset {
    Offset::new(offset).unwrap()
}

/// A fixed number that looks random.
fn noise(row: i64, column: i64) -> i64 {
    let half = |salt: i64| checksum::crc32c(&row.wrapping_mul(0x9e37_79b9).wrapping_mul(salt).to_le_bytes());
    i64::from(half(2 * column + 1)) << 32 | i64::from(half(2 * column + 101))
}

/// Each hour has up to four million records and a gigabyte. The leader changes every five hours, and some
/// hours have a gap before them.
fn busy_year() -> Vec<RemoteSegment> {
    let mut end = 1 << 50;
    let row = |hour: i64| {
        let below = |column, bound: i64| noise(hour, column).rem_euclid(bound);
        let start = end + i64::from(hour % 300 == 256);
        end = start + 1 + below(0, 4_000_000);
        let term = Term {
            restore_generation: 1,
            leader_epoch: LeaderEpoch(hour as i32 / 5),
            broker_epoch: BrokerEpoch(noise(hour / 5, 1).rem_euclid(1_000_000)),
            count: noise(hour / 5, 2).cast_unsigned() % 4_000,
        };
        let uploaded_ms = 1_800_000_000_000 + hour * 3_600_000 + below(3, 60_000);
        RemoteSegment {
            start: at(start),
            end: at(end),
            version: Version { term, number: 2 + 2 * (hour.cast_unsigned() % 5) },
            size_bytes: below(4, 1 << 30).cast_unsigned(),
            meta_bytes: below(5, 30_000) as usize,
            largest_timestamp: uploaded_ms - below(6, 3_600_000),
            uploaded_ms,
        }
    };
    (0..HOURS).map(row).collect()
}

#[test]
fn busy_year_fits_into_a_quarter_of_a_mebibyte_with_its_leader_epochs() {
    let epoch_bytes = HOURS as usize / 5 * size_of::<(i32, i64)>();
    let bytes = RemoteSegments::from_iter(busy_year()).heap_bytes() + epoch_bytes;
    assert!(bytes < 240 << 10, "{bytes}");
}

#[test]
fn manifest_with_extreme_values_is_written_as_it_was_read() {
    let row = |row: i64| {
        let any = |column| {
            let choices = [0, -1, 1, i64::MIN, i64::MAX, noise(row, column)];
            choices[noise(row, column + 20).rem_euclid(6) as usize]
        };
        let unsigned = |column| any(column).cast_unsigned();
        let offsets = format!("{},{}", any(0) & i64::MAX, any(1) & i64::MAX);
        let term = format!("{}.{}.{}", any(2) as u32, any(3) as i32 & i32::MAX, any(4) & i64::MAX);
        let version = format!("{term}.{}-{}", unsigned(5), unsigned(6));
        format!(r#"[{offsets},"{version}",{},{},{},{}]"#, unsigned(7), unsigned(8), any(9), any(10))
    };

    for count in [0, 1, 2, 127, 128, 129, 700] {
        let rows = Vec::from_iter((0..count).map(row)).join(",");
        let json =
            format!(r#"{{"start":0,"end":9,"pieces":[{rows}],"epochs":[],"last_crc":null,"base":null}}"#);
        let object = checksum::add(TITLE, format!("{json}\n").into_bytes());
        assert!(Manifest::decode(&object).unwrap().encode() == object, "{count} rows");
    }
}

#[test]
fn list_that_grows_and_is_trimmed_answers_as_a_vector_does() {
    let mut unused = busy_year().into_iter();
    let mut vector = Vec::new();
    let mut list = RemoteSegments::default();

    let steps =
        [(1, 0), (126, 3), (1, 0), (1, 125), (700, 1), (0, 127), (1, 300), (0, 999), (400, 0), (3, 2)];
    for (added, removed) in steps {
        let copy = list.clone();
        let copied = vector.clone();
        vector.extend(unused.clone().take(added));
        list.extend(unused.by_ref().take(added));
        assert!(list.take_first(removed).iter().eq(vector.drain(..removed.min(vector.len()))));

        assert!(copy.iter().eq(copied), "a change has reached a copy");
        assert!(list.iter().rev().eq(vector.iter().rev().copied()));
        assert_same_answers(&list, &vector);
    }
}

fn assert_same_answers(list: &RemoteSegments, vector: &[RemoteSegment]) {
    assert_eq!(list.iter().size_bytes(), vector.iter().map(|it| it.size_bytes).sum::<u64>());
    assert_eq!(list.iter().largest_timestamp(), vector.iter().map(|it| it.largest_timestamp).max());

    let start = vector.first().map_or(Offset::ZERO, |first| first.start);
    let manifest = Manifest { start, remote_segments: list.clone(), ..Manifest::default() };
    let gaps = vector.windows(2).map(|pair| pair[0].end..pair[1].start).filter(|gap| !gap.is_empty());
    assert!(plan::gaps(&manifest, vector.last().map_or(start, |last| last.end)).eq(gaps));

    for wanted in vector.iter().step_by(37) {
        assert_eq!(manifest.remote_segments_from(wanted.start).next(), Some(*wanted));

        let mut rest = list.iter();
        let reaching = std::iter::from_fn(|| rest.next_reaching(wanted.largest_timestamp));
        let expected = vector.iter().filter(|it| it.largest_timestamp >= wanted.largest_timestamp);
        assert!(reaching.eq(expected.copied()));
    }
}
