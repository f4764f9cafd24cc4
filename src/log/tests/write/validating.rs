//! Compressed batches are validated before they are stored: an invalid one would stop every consumer that
//! reads it.

use std::io::Write as _;
use std::sync::Arc;

use bytes::Bytes;
use ketcd_base::types::{LeaderEpoch, MaybeFuture};
use ketcd_config::TopicConfig;
use ketcd_protocol::records::batch::{self, BATCH_HEADER_BYTES, BatchHeader};
use ketcd_protocol::records::compression::{Codec, compress};
use ketcd_protocol::records::{BatchBuilder, NewRecord};
use lz4_flex::frame::{BlockMode, BlockSize, FrameEncoder, FrameInfo};

use crate::testing::*;
use crate::{AppendError, AppendOptions, Log};

const COMPRESSED: [Codec; 4] = [Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd];

/// The uncompressed records of a batch.
fn plain(count: usize) -> Vec<u8> {
    batch(NOW, &vec![b"value".as_slice(); count])[BATCH_HEADER_BYTES..].to_vec()
}

/// A batch with `codec` and `count` records in its header, and `body` after it.
fn claim(codec: Codec, count: i32, body: &[u8]) -> Bytes {
    let mut header = BatchHeader::parse(&batch(NOW, &[b"v"])).unwrap();
    header.attributes = i16::from(codec.id());
    header.record_count = count;
    header.last_offset_delta = count - 1;
    header.batch_length = i32::try_from(BATCH_HEADER_BYTES - batch::LOG_OVERHEAD_BYTES + body.len()).unwrap();
    let mut bytes = [header.to_bytes().as_slice(), body].concat();
    batch::patch_crc(&mut bytes).unwrap();
    bytes.into()
}

#[test]
fn payload_that_does_not_match_its_codec_is_rejected() {
    let fixture = Fixture::new();
    let log = fixture.log(config());
    for (codec, other) in COMPRESSED.into_iter().zip(COMPRESSED.into_iter().cycle().skip(1)) {
        let good = compress(codec, None, &plain(3));
        for body in [plain(3), compress(other, None, &plain(3)), good[..good.len() - 5].to_vec()] {
            let error = append(&log, claim(codec, 3, &body)).unwrap_err();
            assert!(matches!(error, AppendError::BadCompression { .. }), "{codec:?}: {error}");
        }
        append_ok(&log, claim(codec, 3, &good));
    }
    assert_eq!(log.log_end_offset(), at(12));
}

#[test]
fn header_with_wrong_record_count_is_rejected() {
    let fixture = Fixture::new();
    let log = fixture.log(config());
    let same_offset = [plain(1), plain(1), plain(1)].concat();
    for codec in ALL_CODECS {
        for body in [plain(2), plain(4), same_offset.clone(), Vec::new(), b"no records".to_vec()] {
            let error = append(&log, claim(codec, 3, &compress(codec, None, &body))).unwrap_err();
            assert!(matches!(error, AppendError::InvalidRecord { .. }), "{codec:?}: {error}");
        }
    }
    assert_eq!(log.log_end_offset(), at(0));
}

#[test]
fn lz4_blocks_that_refer_to_earlier_ones_are_refused_for_kafkas_consumer_cannot_read_them() {
    let fixture = Fixture::new();
    let log = fixture.log(config());
    let value = vec![b'x'; 200_000];
    let body = &batch(NOW, &[&value])[BATCH_HEADER_BYTES..];
    let info = FrameInfo::new().block_size(BlockSize::Max64KB).block_mode(BlockMode::Linked);
    let mut encoder = FrameEncoder::with_frame_info(info, Vec::new());
    encoder.write_all(body).unwrap();
    let error = append(&log, claim(Codec::Lz4, 1, &encoder.finish().unwrap())).unwrap_err();
    assert!(matches!(error, AppendError::BadCompression { .. }), "{error}");
}

/// Sarama before 1.45.1 sends such batches.
#[test]
fn missing_largest_timestamp_of_compressed_batch_is_computed() {
    let fixture = Fixture::new();
    let log = fixture.log(config());
    for codec in COMPRESSED {
        let mut builder = BatchBuilder::new().codec(codec, None);
        for timestamp in [NOW, NOW + 7, NOW + 1] {
            builder.push(NewRecord { timestamp, value: Some(b"v"), ..NewRecord::default() }).unwrap();
        }
        let mut bytes = builder.build().to_vec();
        set_max_timestamp(&mut bytes, -1);
        let stored = append_ok(&log, bytes.into());
        let options = crate::ReadOptions {
            max_bytes: 1 << 20,
            min_one_batch: true,
            end: log.log_end_offset(),
            cursor: None,
        };
        let read = log.read(stored.first_offset, options).wait_blocking().unwrap();
        batch::verify_crc(&read.chunks[0]).unwrap();
        assert_eq!(BatchHeader::parse(&read.chunks[0]).unwrap().max_timestamp, NOW + 7, "{codec:?}");
    }
    let found = log.max_timestamp_offset(log.log_end_offset()).wait_blocking().unwrap().unwrap();
    assert_eq!((found.timestamp, found.offset), (NOW + 7, at(1)));
}

#[test]
fn records_that_are_too_large_when_decompressed_are_rejected() {
    let fixture = Fixture::new();
    let log = fixture.log(TopicConfig { max_message_bytes: 10_000, ..config() });
    for codec in [Codec::Gzip, Codec::Zstd] {
        let fits = build(BatchBuilder::new().codec(codec, None), NOW, &[&vec![0; 900_000]]);
        append_ok(&log, fits);
        let bomb = build(BatchBuilder::new().codec(codec, None), NOW, &[&vec![0; 2_000_000]]);
        let error = append(&log, bomb).unwrap_err();
        assert!(matches!(error, AppendError::TooLargeDecompressed { .. }), "{codec:?}: {error}");
    }
}

#[test]
fn max_decompressed_message_bytes_limits_each_compressed_record() {
    let fixture = Fixture::new();
    let log = fixture.log(TopicConfig {
        max_decompressed_message_bytes: 1_008,
        validation_full: false,
        ..config()
    });
    // The other fields of these records have eight bytes.
    let two_of =
        |size, codec| build(BatchBuilder::new().codec(codec, None), NOW, &[&vec![0; size], &vec![0; size]]);

    append_ok(&log, two_of(1_000, Codec::Zstd));
    append_ok(&log, two_of(1_001, Codec::None));
    assert!(matches!(append(&log, two_of(1_001, Codec::Zstd)), Err(AppendError::InvalidRecord { .. })));
}

#[test]
fn header_validation_does_not_decompress_records() {
    let fixture = Fixture::new();
    let log = fixture.log(TopicConfig { validation_full: false, ..config() });
    append_ok(&log, claim(Codec::Zstd, 3, b"not zstd"));
    assert!(
        append(&log, claim(Codec::None, 3, &plain(2))).is_err(),
        "uncompressed records are always validated"
    );
    log.update_config(Arc::new(config()));
    assert!(append(&log, claim(Codec::Zstd, 3, b"not zstd")).is_err());
}

/// Appends one record. Then the log's files are open, and no storage thread holds its writer.
fn open_writer(log: &Arc<Log>) {
    append_ok(log, batch(NOW, &[b"opens the log"]));
    wait_for_writer(log);
}

#[test]
fn large_uncompressed_batches_are_appended_on_calling_thread() {
    let fixture = Fixture::new();
    let log = fixture.log(TopicConfig { preallocate: true, ..config() });
    open_writer(&log);
    let step = log.append(batch(NOW, &[&vec![0; 50_000]]), LeaderEpoch(0), AppendOptions::default());
    assert!(matches!(step, MaybeFuture::Ready(Ok(_))));
}

#[test]
fn large_compressed_batches_are_checked_on_storage_thread_in_order() {
    let fixture = Fixture::new();
    let log = fixture.log(config());
    let noise: Vec<u8> = (0..100_000u32).flat_map(|i| i.wrapping_mul(2_654_435_761).to_be_bytes()).collect();
    let large = build(BatchBuilder::new().codec(Codec::Lz4, None), NOW, &[&noise]);
    let expands = build(BatchBuilder::new().codec(Codec::Zstd, None), NOW, &[&vec![0; 1_000_000]]);
    open_writer(&log);
    let mut steps = Vec::new();
    for bytes in [large, expands] {
        let step = log.append(bytes, LeaderEpoch(0), AppendOptions::default());
        assert!(matches!(step, MaybeFuture::Pending(_)));
        steps.push(step);
        steps.push(log.append(batch(NOW, &[b"small"]), LeaderEpoch(0), AppendOptions::default()));
    }
    let offsets: Vec<i64> =
        steps.into_iter().map(|step| step.wait_blocking().unwrap().first_offset.get()).collect();
    assert_eq!(offsets, [1, 2, 3, 4]);
}
