//! Tests of the codecs: exact formats where other implementations define them, and decompression bombs.

use std::io::Write as _;
use std::sync::Arc;

use ketcd_base::types::memory::MemoryBudget;
use proptest::prelude::*;

use crate::records::compression::{
    Codec, CompressionError, Decompressed, RATIO_FREE_BYTES, UNCOUNTED_BYTES, compress, decompress,
    decompress_within,
};

const MIB: usize = 1 << 20;

fn is_too_large(outcome: Result<Decompressed<'_>, CompressionError>) -> bool {
    matches!(outcome, Err(CompressionError::TooLarge { .. }))
}

fn is_malformed(outcome: Result<Decompressed<'_>, CompressionError>) -> bool {
    matches!(outcome, Err(CompressionError::Malformed { .. }))
}

fn text(bytes: usize) -> Vec<u8> {
    b"the quick brown fox ".iter().copied().cycle().take(bytes).collect()
}

proptest! {
    #![proptest_config(support::property(32))]

    #[test]
    fn data_survives_compression_with_every_codec(
        noise in proptest::collection::vec(any::<u8>(), 0..5000),
        repeat in 1usize..40,
    ) {
        let data = noise.repeat(repeat);
        for codec in Codec::ALL {
            let compressed = compress(codec, None, &data);
            let output = decompress(codec, &compressed, data.len()).unwrap();
            prop_assert_eq!(&*output, data.as_slice(), "{:?}", codec);
        }
    }

    #[test]
    fn random_and_truncated_streams_never_panic(
        noise in proptest::collection::vec(any::<u8>(), 0..400),
        cut in any::<prop::sample::Index>(),
        flip in any::<prop::sample::Index>(),
    ) {
        for codec in Codec::ALL {
            let _ = decompress(codec, &noise, MIB);
            let mut compressed = compress(codec, None, &noise);
            if !compressed.is_empty() {
                let at = flip.index(compressed.len());
                compressed[at] ^= 0x55;
                let _ = decompress(codec, &compressed, MIB);
                compressed.truncate(cut.index(compressed.len()));
                let _ = decompress(codec, &compressed, MIB);
            }
        }
    }
}

#[test]
fn levels_are_limited_to_the_codec_range() {
    let data = text(50_000);
    for codec in Codec::ALL {
        for level in [i32::MIN, -1, 0, 1, 9, 17, 22, i32::MAX] {
            let compressed = compress(codec, Some(level), &data);
            assert_eq!(*decompress(codec, &compressed, data.len()).unwrap(), data, "{codec:?} {level}");
        }
    }
}

#[test]
fn output_may_reach_but_not_exceed_the_limit() {
    let data = text(200_000);
    for codec in Codec::ALL {
        let compressed = compress(codec, None, &data);
        assert!(decompress(codec, &compressed, data.len()).is_ok(), "{codec:?}");
        assert!(is_too_large(decompress(codec, &compressed, data.len() - 1)), "{codec:?}");
    }
}

#[test]
fn truncated_stream_is_an_error() {
    let data = text(300_000);
    for codec in [Codec::Gzip, Codec::Lz4, Codec::Zstd] {
        let compressed = compress(codec, None, &data);
        for end in [0, 1, 3, 10, compressed.len() / 2, compressed.len() - 1] {
            let outcome = decompress(codec, &compressed[..end], data.len());
            // Readers treat an empty stream as the end of the input.
            let empty = matches!(&outcome, Ok(output) if end == 0 && output.is_empty());
            assert!(empty || is_malformed(outcome), "{codec:?} {end}");
        }
    }
    let compressed = compress(Codec::Snappy, None, &data);
    assert!(is_malformed(decompress(Codec::Snappy, &compressed[..compressed.len() - 1], data.len())));
}

#[test]
fn snappy_framing_matches_the_java_client() {
    let data = text(70_000);
    let framed = compress(Codec::Snappy, None, &data);
    assert_eq!(&framed[..16], [0x82, b'S', b'N', b'A', b'P', b'P', b'Y', 0, 0, 0, 0, 1, 0, 0, 0, 1]);
    let length = u32::from_be_bytes(framed[16..20].try_into().unwrap()) as usize;
    assert_eq!(snap::raw::decompress_len(&framed[20..20 + length]).unwrap(), 32 << 10);
}

#[test]
fn raw_snappy_block_is_accepted() {
    let data = text(70_000);
    let raw = snap::raw::Encoder::new().compress_vec(&data).unwrap();
    assert_eq!(*decompress(Codec::Snappy, &raw, data.len()).unwrap(), data);
    assert!(is_too_large(decompress(Codec::Snappy, &raw, data.len() - 1)));
}

#[test]
fn declared_length_of_a_snappy_block_is_checked_before_allocation() {
    let four_gib = [0xff, 0xff, 0xff, 0xff, 0x0f, 0, 0];
    assert!(is_too_large(decompress(Codec::Snappy, &four_gib, 100 * MIB)));
    let xerial = [compress(Codec::Snappy, None, &[]), vec![0, 0, 0, 7], four_gib.to_vec()].concat();
    assert!(is_too_large(decompress(Codec::Snappy, &xerial, 100 * MIB)));
    // 1 MiB from 5 bytes: within the limit, but impossible for a snappy block.
    let one_mib = [0x80, 0x80, 0x40, 0, 0];
    assert!(is_malformed(decompress(Codec::Snappy, &one_mib, 100 * MIB)));
    for length in [-1i32, i32::MIN, i32::MAX, 8] {
        let bad = [compress(Codec::Snappy, None, &[]), length.to_be_bytes().to_vec(), vec![0; 7]].concat();
        assert!(is_malformed(decompress(Codec::Snappy, &bad, MIB)), "{length}");
    }
}

#[test]
fn bombs_stop_at_the_bound() {
    let zeros = vec![0u8; 8 * MIB];
    for codec in [Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd] {
        let bomb = compress(codec, None, &zeros);
        assert!(bomb.len() < MIB / 2, "{codec:?} {}", bomb.len());
        assert!(is_too_large(decompress(codec, &bomb, MIB)), "{codec:?}");
    }
}

#[test]
fn unrealistic_ratio_is_refused_below_the_size_limit() {
    let zeros = vec![0u8; 2 * RATIO_FREE_BYTES];
    let bomb = compress(Codec::Zstd, None, &zeros);
    assert!(bomb.len() * 1024 < zeros.len(), "{}", bomb.len());
    assert!(is_too_large(decompress(Codec::Zstd, &bomb, 100 * MIB)));
    // Performance tests often send this many zeros.
    let modest = compress(Codec::Zstd, None, &zeros[..RATIO_FREE_BYTES]);
    assert_eq!(decompress(Codec::Zstd, &modest, 100 * MIB).unwrap().len(), RATIO_FREE_BYTES);
}

#[test]
fn zstd_window_above_128_mib_is_refused() {
    let data = text(10 * MIB);
    let with_window = |log: u32| {
        let mut encoder = zstd::stream::write::Encoder::new(Vec::new(), 3).unwrap();
        encoder.window_log(log).unwrap();
        encoder.write_all(&data).unwrap();
        encoder.finish().unwrap()
    };
    assert!(decompress(Codec::Zstd, &with_window(23), data.len()).is_ok());
    assert!(decompress(Codec::Zstd, &with_window(24), data.len()).is_ok());
    // What the Java client writes at its highest level.
    assert!(decompress(Codec::Zstd, &with_window(27), data.len()).is_ok());
    let mut larger = with_window(27);
    larger[5] += 1 << 3;
    assert!(is_malformed(decompress(Codec::Zstd, &larger, data.len())));
}

#[test]
fn multiple_gzip_members_are_decompressed_as_one_stream() {
    let two = [compress(Codec::Gzip, None, b"one "), compress(Codec::Gzip, None, b"two")].concat();
    assert_eq!(*decompress(Codec::Gzip, &two, 100).unwrap(), *b"one two");
}

#[test]
fn lz4_frames_that_kafkas_reader_refuses_are_refused() {
    use lz4_flex::frame::{BlockMode, BlockSize, FrameEncoder, FrameInfo};
    let data = text(200_000);
    let frame = |info: FrameInfo| {
        let mut encoder = FrameEncoder::with_frame_info(info, Vec::new());
        encoder.write_all(&data).unwrap();
        encoder.finish().unwrap()
    };
    let independent = || FrameInfo::new().block_mode(BlockMode::Independent);
    for info in [
        independent().block_size(BlockSize::Max64KB),
        independent().block_size(BlockSize::Max4MB).block_checksums(true),
        independent().content_checksum(true),
        independent().content_size(Some(data.len() as u64)),
    ] {
        assert_eq!(*decompress(Codec::Lz4, &frame(info), data.len()).unwrap(), data);
    }
    let linked = frame(FrameInfo::new().block_mode(BlockMode::Linked));
    assert!(is_malformed(decompress(Codec::Lz4, &linked, data.len())));
    let legacy = [&[0x02, 0x21, 0x4c, 0x18][..], &[0; 4]].concat();
    assert!(is_malformed(decompress(Codec::Lz4, &legacy, data.len())));

    let mut wrong_size = frame(independent().content_size(Some(data.len() as u64)));
    wrong_size[6] ^= 1;
    assert!(is_malformed(decompress(Codec::Lz4, &wrong_size, data.len())));
}

#[test]
fn small_lz4_frame_is_read_at_any_ratio_and_within_its_limit() {
    for data in [text(600), vec![0; 600], vec![0; 60_000], text(60_000)] {
        let frame = compress(Codec::Lz4, None, &data);
        assert_eq!(*decompress(Codec::Lz4, &frame, 1 << 20).unwrap(), data);
        assert!(matches!(
            decompress(Codec::Lz4, &frame, data.len() - 1),
            Err(CompressionError::TooLarge { .. })
        ));
    }

    // Its block begins with a match, which has nothing to refer to.
    let frame = [0x04, 0x22, 0x4d, 0x18, 0x60, 0x40, 0x82, 5, 0, 0, 0, 0x00, 9, 0, 0x10, b'a', 0, 0, 0, 0];
    assert!(is_malformed(decompress(Codec::Lz4, &frame, 1 << 20)));
}

#[test]
fn lz4_header_matches_the_java_client() {
    // Version 1, independent blocks, 64 KiB, nothing else; then the header's checksum.
    assert_eq!(compress(Codec::Lz4, None, b"abc")[..7], [0x04, 0x22, 0x4d, 0x18, 0x60, 0x40, 0x82]);
}

#[test]
fn codec_names_and_numbers_match_kafka() {
    for codec in Codec::ALL {
        assert_eq!(Codec::from_id(codec.id()), Some(codec));
        assert_eq!(Codec::from_name(codec.name()), Some(codec));
    }
    assert_eq!(Codec::from_name("uncompressed"), Some(Codec::None));
    assert_eq!((Codec::from_id(5), Codec::from_name("brotli")), (None, None));
}

#[test]
fn decompressed_records_are_counted_until_they_are_dropped() {
    let budget = Arc::new(MemoryBudget::new(64 * MIB, 32 * MIB));
    let data = vec![7; 5 * MIB];
    for codec in [Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd] {
        let compressed = compress(codec, None, &data);
        let plain = decompress_within(&budget, codec, &compressed, 100 * MIB).unwrap();
        assert_eq!(*plain, *data, "{codec:?}");
        let used = budget.used_bytes();
        assert!((4 * MIB..=9 * MIB).contains(&used), "{codec:?}: {used}");
        drop(plain);
        assert_eq!(budget.used_bytes(), 0, "{codec:?}");
    }
    let small = compress(Codec::Gzip, None, &data[..UNCOUNTED_BYTES]);
    assert_eq!(decompress_within(&budget, Codec::Gzip, &small, MIB).unwrap().len(), UNCOUNTED_BYTES);
}

#[test]
fn concurrent_decompression_stays_within_the_budget() {
    let budget = Arc::new(MemoryBudget::new(24 * MIB, 12 * MIB));
    let compressed = compress(Codec::Zstd, None, &vec![7; 10 * MIB]);
    let too_large = compress(Codec::Zstd, None, &vec![7; 13 * MIB]);
    std::thread::scope(|scope| {
        for _ in 0..8 {
            scope.spawn(|| {
                let plain = decompress_within(&budget, Codec::Zstd, &compressed, 100 * MIB).unwrap();
                assert_eq!(plain.len(), 10 * MIB);
                assert!(budget.used_bytes() <= 24 * MIB);
                drop(plain);
                assert!(decompress_within(&budget, Codec::Zstd, &too_large, 100 * MIB).is_err());
            });
        }
    });
    assert_eq!(budget.used_bytes(), 0);
}
