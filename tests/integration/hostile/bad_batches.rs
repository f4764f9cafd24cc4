//! Record batches with one changed byte and a corrected checksum: they are refused or stored, and everything
//! stored can be read.

use bytes::{Bytes, BytesMut};
use harness::client::{build, fetch, list_offset, now_ms, produce, produce_values, records_of, values_of};
use ketcd::client::BrokerConn;
use ketcd::protocol::records::compression::Codec;
use ketcd::protocol::records::{BatchBuilder, batch};

use crate::broker::fixture::{Topic, topic, topic_with};
use crate::hostile::shared::peer;

/// Error codes that Kafka may return for a batch: CORRUPT_MESSAGE, MESSAGE_TOO_LARGE, INVALID_TIMESTAMP,
/// UNSUPPORTED_FOR_MESSAGE_FORMAT, OUT_OF_ORDER_SEQUENCE_NUMBER, INVALID_PRODUCER_EPOCH,
/// TRANSACTIONAL_ID_AUTHORIZATION_FAILED, INVALID_RECORD.
const REFUSALS: [i16; 8] = [2, 10, 32, 43, 45, 47, 53, 87];

fn changed(good: &Bytes, at: usize, to: &[u8]) -> Bytes {
    let mut batch = BytesMut::from(&good[..]);
    let end = (at + to.len()).min(batch.len());
    batch[at..end].copy_from_slice(&to[..end - at]);
    // A changed length makes the batch unreadable; the checksum then stays wrong.
    let _ = batch::patch_crc(&mut batch);
    batch.freeze()
}

/// Reads the log batch by batch and checks that offsets have no gap. Returns the end offset.
async fn read_everything(peer: &mut BrokerConn, topic: &Topic) -> i64 {
    let (_, _, end, _) = list_offset(peer, &topic.name, 0, -1).await;
    let mut next = 0;
    while next < end {
        let fetched = fetch(peer, &topic.name, 0, next).await;
        assert_eq!(fetched.error_code, 0, "at {next}");
        let records = records_of(fetched.records.as_ref());
        assert!(!records.is_empty(), "nothing at {next} of {end}");
        for record in records {
            assert_eq!(record.offset, next);
            next += 1;
        }
    }
    assert_eq!(next, end);
    end
}

/// Produces each batch; returns the number of stored batches.
async fn produce_all(peer: &mut BrokerConn, topic: &Topic, batches: &[Bytes]) -> usize {
    let mut stored = 0;
    for (index, batch) in batches.iter().enumerate() {
        let response = produce(peer, &topic.name, 0, batch.clone()).await;
        if response.error_code == 0 {
            stored += 1;
        } else {
            assert!(REFUSALS.contains(&response.error_code), "batch {index}: {response:?}");
        }
    }
    stored
}

/// Variants of the batch with each byte changed.
fn variants(good: &Bytes) -> Vec<Bytes> {
    let changes: [&[u8]; 6] = [&[0], &[1], &[0x80], &[0xff], &[0xff; 4], &[0x7f, 0xff, 0xff, 0xff]];
    (0..good.len()).flat_map(|at| changes.map(|to| changed(good, at, to))).collect()
}

#[tokio::test]
async fn stored_batches_can_be_read() {
    let mut peer = peer().await;
    let now = now_ms();
    let good = [
        build(BatchBuilder::new(), &[(now, "one"), (now + 1, "two")]),
        build(BatchBuilder::new().producer(77, 0, 0), &[(now, "one"), (now + 1, "two")]),
    ];
    let mut sent = 0;
    let mut stored = 0;
    for good in good {
        let topic = topic(&mut peer, "mutants").await;
        let batches = variants(&good);
        sent += batches.len();
        stored += produce_all(&mut peer, &topic, &batches).await;
        assert_eq!(
            produce_values(&mut peer, &topic.name, 0, &["end"]).await,
            read_everything(&mut peer, &topic).await - 1
        );
    }
    assert!(sent > 900 && stored > 50 && stored < sent / 2, "{stored} of {sent} were stored");
}

#[tokio::test]
async fn stored_compressed_batches_can_be_read() {
    let mut peer = peer().await;
    let now = now_ms();
    let codecs = [Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd];
    for (codec, stored_as) in
        codecs.into_iter().flat_map(|codec| ["producer", "uncompressed"].map(|to| (codec, to)))
    {
        let topic = topic_with(&mut peer, "mutants", 1, &[("compression.type", stored_as)]).await;
        let records: Vec<_> = (0..20).map(|n| (now + n, "some words, some words")).collect();
        let good = build(BatchBuilder::new().codec(codec, None), &records);
        let body = batch::BATCH_HEADER_BYTES..good.len();
        let batches: Vec<_> =
            body.flat_map(|at| [0u8, 0x7f, 0xff].map(|to| changed(&good, at, &[to]))).collect();
        produce_all(&mut peer, &topic, &batches).await;
        assert_eq!(
            produce_values(&mut peer, &topic.name, 0, &["end"]).await,
            read_everything(&mut peer, &topic).await - 1
        );
    }
}

#[tokio::test]
async fn decompression_bomb_does_not_exhaust_memory() {
    let mut peer = peer().await;
    let zeros = "\0".repeat(32 << 20);
    for codec in [Codec::Gzip, Codec::Lz4, Codec::Zstd] {
        let topic = topic_with(&mut peer, "bomb", 1, &[("compression.type", "uncompressed")]).await;
        let bomb = build(BatchBuilder::new().codec(codec, None), &[(now_ms(), &zeros)]);
        assert!(bomb.len() < 1 << 20, "{codec:?}: {} bytes", bomb.len());
        let response = produce(&mut peer, &topic.name, 0, bomb).await;
        assert!([2, 10].contains(&response.error_code), "{codec:?}: {}", response.error_code);
        assert_eq!(produce_values(&mut peer, &topic.name, 0, &["after"]).await, 0);
    }
}

#[tokio::test]
async fn undecompressible_records_fail_only_requests_that_need_them() {
    let mut peer = peer().await;
    let topic = topic_with(&mut peer, "opaque", 1, &[("log.validation", "header")]).await;
    let now = now_ms();
    for codec in [Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd] {
        let attributes = [0, codec.id()];
        let noise = changed(&build(BatchBuilder::new(), &[(now, "no such codec")]), 21, &attributes);
        assert_eq!(produce(&mut peer, &topic.name, 0, noise).await.error_code, 0, "{codec:?}");
    }
    let (_, _, end, _) = list_offset(&mut peer, &topic.name, 0, -1).await;
    for timestamp in [0, now, -3] {
        list_offset(&mut peer, &topic.name, 0, timestamp).await;
    }
    assert_eq!(produce_values(&mut peer, &topic.name, 0, &["after"]).await, end);
    let fetched = fetch(&mut peer, &topic.name, 0, end).await;
    assert_eq!(values_of(fetched.records.as_ref()), ["after"]);
    assert_eq!(list_offset(&mut peer, &topic.name, 0, -1).await, (0, -1, end + 1, 0));
}
