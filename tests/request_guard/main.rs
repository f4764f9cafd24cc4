//! Tests the guard against the codec (rule X1): bodies that the guard accepts decode completely, bodies that
//! it refuses never reach the codec, and no allocation size depends on an unchecked number from a client.
//!
//! Frames are generated from the guard's own table, at random from `harness::seed`. The codec decodes them
//! all and encodes them to the same bytes, so the table matches the codec.
#![allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss
)]

mod allocations;

use std::fmt::Arguments;

use bytes::Bytes;
use harness::Random;
use harness::bodies::codec;
use harness::bodies::sample::{self, Mark, Sample, Tags};
use ketcd::protocol::apis::{APIS, Api, api};
use ketcd::protocol::guard::{self, DecodeError};
use ketcd::protocol::messages::fetch_request::FetchRequest;
use ketcd::protocol::messages::produce::ProduceRequest;

/// Decoding may allocate this many bytes per byte of the body, plus [`ALLOCATED_FLOOR`].
const ALLOCATED_PER_BYTE: usize = 128;
const ALLOCATED_FLOOR: usize = 16 << 10;
const TAGS: [Tags; 3] = [Tags::None, Tags::Known, Tags::Unknown];

fn each_version() -> impl Iterator<Item = (&'static Api, i16)> {
    APIS.iter().flat_map(|api| (api.version_min..=api.version_max).map(move |version| (api, version)))
}

/// The seeds of `count` samples.
fn seeds(count: usize) -> Vec<u64> {
    let mut random = Random::new(harness::seed());
    (0..count).map(|_| random.next()).collect()
}

#[test]
fn every_api_and_version_round_trips_through_guard_and_codec() {
    let seeds = seeds(24);
    for (api, version) in each_version() {
        for (&seed, tags) in seeds.iter().zip(TAGS.into_iter().cycle()) {
            let sample = Sample::random(api, version, seed, tags);
            let context = format_args!("{} v{version} seed {seed} {tags:?}: {:02x?}", api.name, sample.bytes);
            let checked = guard::check(api.key, version, &sample.bytes)
                .unwrap_or_else(|error| panic!("guard refuses: {error}; {context}"));
            assert_eq!(checked.trailing_bytes, 0, "{context}");
            let trip = codec::round_trip(api.key, version, &sample.bytes)
                .unwrap_or_else(|error| panic!("codec refuses: {error}; {context}"));
            assert_eq!(trip.left, 0, "codec leaves bytes; {context}");
            assert_eq!(trip.encoded, sample.bytes, "codec encodes different bytes; {context}");
        }
    }
}

#[test]
fn every_truncation_of_a_valid_body_is_refused() {
    let seeds = seeds(4);
    let mut cases = 0;
    for (api, version) in each_version() {
        for &seed in &seeds {
            let body = Bytes::from(Sample::random(api, version, seed, Tags::Known).bytes);
            for end in 0..body.len() {
                let cut = body.slice(..end);
                let refused = guard::check(api.key, version, &cut);
                assert!(refused.is_err(), "{} v{version} seed {seed} cut at {end}: {refused:?}", api.name);
                assert!(own_decoder_refuses(api.key, version, &cut), "{} v{version} cut at {end}", api.name);
                cases += 1;
            }
        }
    }
    assert!(cases >= 40_000, "{cases} cases");
}

/// Whether ketcd's own decoder, if the API has one, refuses the body like the guard.
fn own_decoder_refuses(key: i16, version: i16, body: &Bytes) -> bool {
    match key {
        0 => ProduceRequest::decode(body, version).is_err(),
        1 => FetchRequest::decode(body, version).is_err(),
        2 | 8 | 9 | 11..=15 | 22 | 24..=28 | 35 | 47 | 65 | 68 | 69 => !codec::decode(key, version, body),
        _ => true,
    }
}

#[test]
fn bytes_after_the_last_field_are_counted_not_refused() {
    let seed = harness::seed();
    for (api, version) in each_version() {
        let mut body = Sample::random(api, version, seed, Tags::None).bytes;
        body.extend_from_slice(&[1, 2, 3]);
        assert_eq!(guard::check(api.key, version, &body).map(|it| it.trailing_bytes), Ok(3), "{}", api.name);
    }
}

#[test]
fn hostile_counts_and_lengths_never_allocate_more_than_body_size_allows() {
    let seeds = seeds(TAGS.len());
    let mut cases = 0;
    let mut refused = 0;
    for (api, version) in each_version() {
        for (&seed, tags) in seeds.iter().zip(TAGS) {
            let sample = Sample::random(api, version, seed, tags);
            for mark in &sample.marks {
                for hostile in mark.hostile(sample.bytes.len()) {
                    let body = Bytes::from(sample.with(mark, &hostile));
                    let context =
                        format_args!("{} v{version} seed {seed} {mark:?} -> {hostile:02x?}", api.name);
                    refused += usize::from(attack(api, version, &body, context));
                    cases += 1;
                }
            }
        }
    }
    println!("{cases} cases, {refused} refused by the guard");
    assert!(cases >= 60_000, "{cases} cases");
    assert!(refused * 2 > cases, "only {refused} of {cases} refused");
}

#[test]
fn noise_never_allocates_more_than_its_size_allows() {
    let mut random = Random::new(harness::seed());
    for (api, version) in each_version() {
        let mut sample = Sample::random(api, version, random.next(), Tags::Unknown).bytes;
        for round in 0..150 {
            let noise = sample::noise(random.next(), 1 + round % 90);
            let context = format_args!("{} v{version} noise {round}", api.name);
            attack(api, version, &noise.clone().into(), context);
            // A valid body with noise in the middle, more in every round.
            if !sample.is_empty() {
                let at = (noise[0] as usize * 257) % sample.len();
                sample[at] = noise[noise.len() - 1];
                attack(api, version, &sample.clone().into(), context);
            }
        }
    }
}

/// Passes the body to the guard, and if accepted, to the codec and to ketcd's decoders. Returns whether the
/// guard refused it.
fn attack(api: &Api, version: i16, body: &Bytes, context: Arguments<'_>) -> bool {
    let mut verdict = Ok(());
    let allocated = allocations::during(|| verdict = guard::check(api.key, version, body).map(|_| ()));
    assert_eq!(allocated, 0, "the guard allocates; {context}");

    let limit = body.len() * ALLOCATED_PER_BYTE + ALLOCATED_FLOOR;
    let allocated = allocations::during(|| match api.key {
        0 => drop(ProduceRequest::decode(body, version)),
        1 => drop(FetchRequest::decode(body, version)),
        _ => (),
    });
    assert!(allocated <= limit, "our decoder allocates {allocated} > {limit} bytes; {context}");

    if verdict.is_ok() {
        let allocated = allocations::during(|| {
            codec::decode(api.key, version, body);
        });
        assert!(allocated <= limit, "codec allocates {allocated} > {limit} bytes; {context}");
    }
    verdict.is_err()
}

#[test]
fn five_byte_body_that_makes_codec_allocate_gigabytes_is_refused() {
    let body = [0x03, 0x3c, 0x0c, 0x00, 0xb6];
    let error = guard::check(3, 0, &body).unwrap_err();
    assert_eq!(error, DecodeError::Length { field: "topics", length: 0x033c_0c00, remaining: 1 });
}

#[test]
fn arrays_within_arrays_share_one_limit_of_elements() {
    // Fetch v4 with 1,100 topics of 1,000 partitions each has 1,101,100 elements.
    let partition = [0u8; 16];
    let topic = [&[0, 1, b'a'][..], &1000i32.to_be_bytes(), &partition.repeat(1000)].concat();
    let head = [0u8; 17];
    let body = |topics: i32| [&head[..], &topics.to_be_bytes(), &topic.repeat(topics as usize)].concat();
    assert_eq!(guard::check(1, 4, &body(900)).map(|it| (it.trailing_bytes, it.elements)), Ok((0, 900_900)));
    assert_eq!(guard::check(1, 4, &body(1100)), Err(DecodeError::TooManyElements { field: "partitions" }));
}

#[test]
fn name_of_a_topic_counts_again_for_each_of_its_partitions() {
    // Fetch v4 with two topics, whose names have 5 bytes, of 100 partitions each.
    let topic = [&[0, 5][..], b"topic", &100i32.to_be_bytes(), &[0u8; 16].repeat(100)].concat();
    let body = [&[0u8; 17][..], &2i32.to_be_bytes(), &topic.repeat(2)].concat();

    assert_eq!(guard::check(1, 4, &body).unwrap().text_bytes, 2 * (5 + 100 * 5));
}

#[test]
fn element_size_in_guard_is_close_to_allocation_of_codec() {
    // Metadata v0 (empty names of 2 bytes each) is the worst case: the fewest bytes for the largest struct.
    let count = 100_000usize;
    let body = [&(count as i32).to_be_bytes()[..], &vec![0; 2 * count]].concat();
    let body = Bytes::from(body);
    let checked = guard::check(3, 0, &body).unwrap();
    assert_eq!(checked.elements, count);
    let allocated = allocations::during(|| assert!(codec::decode(3, 0, &body)));
    assert!(allocated <= checked.memory_bytes(), "{} bytes each", allocated / count);
}

#[test]
fn unordered_tags_and_too_many_unknown_tags_are_refused() {
    // ApiVersions v3: two empty texts, then tagged fields.
    let body = |tags: &[u8]| [&[1, 1][..], tags].concat();
    assert!(guard::check(18, 3, &body(&[2, 5, 0, 6, 1, 9])).is_ok());
    let order = DecodeError::TagOrder { tag: 5, previous: 5 };
    assert_eq!(guard::check(18, 3, &body(&[2, 5, 0, 5, 0])), Err(order));
    let order = DecodeError::TagOrder { tag: 4, previous: 5 };
    assert_eq!(guard::check(18, 3, &body(&[2, 5, 0, 4, 0])), Err(order));

    let mut many = Vec::new();
    ketcd::protocol::codec::varint::put_u32(&mut many, 10_001);
    for tag in 0..10_001 {
        ketcd::protocol::codec::varint::put_u32(&mut many, tag);
        many.push(0);
    }
    assert_eq!(guard::check(18, 3, &body(&many)), Err(DecodeError::TooManyTaggedFields));
}

#[test]
fn a_known_tagged_field_must_fill_its_size() {
    // Fetch v12 with the cluster id "ab" as tag 0.
    let body = |field: &[u8]| [&[0u8; 25][..], &[1, 1, 1, 1, 0], field].concat();
    assert_eq!(guard::check(1, 12, &body(&[3, 3, b'a', b'b'])).map(|it| it.trailing_bytes), Ok(0));
    let error = Err(DecodeError::TagSize { field: "cluster_id" });
    assert_eq!(guard::check(1, 12, &body(&[4, 3, b'a', b'b', 0])), error);
    assert!(guard::check(1, 12, &body(&[2, 3, b'a', b'b'])).is_err());
}

#[test]
fn only_versions_that_decode_are_known() {
    for key in -1..130 {
        for version in -1..32 {
            let decodes = APIS
                .iter()
                .any(|api| api.key == key && (api.version_min..=api.version_max).contains(&version));
            assert_eq!(api(key).is_some_and(|api| api.decodes(version)), decodes, "{key} v{version}");
            let unknown = guard::check(key, version, &[]) == Err(DecodeError::Unknown { key, version });
            assert_eq!(unknown, !decodes, "{key} v{version}");
        }
    }
    assert!(!api(22).unwrap().decodes(6), "Kafka has InitProducerId v6, but the codec lacks its fields");
}

#[test]
fn every_known_api_has_its_codec_in_this_test() {
    assert_eq!(codec::keys(), APIS.iter().map(|api| api.key).collect::<Vec<_>>());
}

#[test]
fn own_decoders_match_codec() {
    let seeds = seeds(40);
    for (api, version) in each_version().filter(|(api, _)| api.key <= 1) {
        for (&seed, tags) in seeds.iter().zip([Tags::Known, Tags::Unknown].into_iter().cycle()) {
            let body = Bytes::from(Sample::random(api, version, seed, tags).bytes);
            codec::compare_with_ours(api.key, version, &body);
        }
    }
}

#[test]
fn marks_are_at_positions_of_counts_and_lengths() {
    let api = APIS.iter().find(|api| api.key == 3).unwrap();
    let sample = Sample::random(api, 12, 1, Tags::None);
    let same: &Mark = &sample.marks[0];
    assert_eq!(sample.with(same, &same.original(&sample)), sample.bytes);
}
