//! Checks of transactional batches and of markers before they are appended.

use std::sync::Arc;

use ketcd_base::types::{LeaderEpoch, Producer, ProducerEpoch, ProducerId};
use ketcd_config::TopicConfig;
use ketcd_protocol::records::BatchBuilder;
use ketcd_protocol::records::marker::EndMarker;
use ketcd_protocol::state_id::StateId;

use crate::testing::*;
use crate::{AppendError, AppendInfo, AppendOptions, Log, Origin, VerificationGuard};

const TRANSACTIONAL: i16 = 0x10;

const fn producer(epoch: i16) -> Producer {
    Producer { id: ProducerId(7), epoch: ProducerEpoch(epoch) }
}

fn guard(log: &Arc<Log>, epoch: i16) -> Option<VerificationGuard> {
    log.verification_guard(producer(epoch), LeaderEpoch(0)).wait_blocking().unwrap()
}

fn produce(
    log: &Arc<Log>,
    epoch: i16,
    sequence: i32,
    verified: Option<VerificationGuard>,
) -> Result<AppendInfo, AppendError> {
    let builder = BatchBuilder::new().producer(7, epoch, sequence).attributes(TRANSACTIONAL);
    let options = AppendOptions { verified, ..AppendOptions::default() };
    log.append(build(builder, NOW, &[b"v"]), LeaderEpoch(0), options).wait_blocking()
}

fn end(log: &Arc<Log>, epoch: i16, coordinator_epoch: i32, has_new_epoch: bool) -> Result<(), AppendError> {
    let marker = EndMarker { commits: true, coordinator_epoch }.batch(producer(epoch), NOW);
    let options =
        AppendOptions { origin: Origin::Marker { has_new_epoch, may_end: None }, ..AppendOptions::default() };
    log.append(marker, LeaderEpoch(0), options).wait_blocking().map(drop)
}

#[test]
fn marker_ends_its_transaction_whatever_the_codec_of_the_topic() {
    use ketcd_config::CompressionType::{Gzip, Lz4, Producer as Sent, Snappy, Uncompressed, Zstd};
    for compression in [Sent, Uncompressed, Gzip, Snappy, Lz4, Zstd] {
        let fixture = Fixture::new();
        let log = fixture.log(TopicConfig { compression, ..TopicConfig::default() });
        produce(&log, 0, 0, guard(&log, 0)).unwrap();
        end(&log, 0, 0, false).unwrap();
        log.update_high_watermark(log.log_end_offset());
        assert_eq!(log.last_stable_offset(), log.log_end_offset(), "{compression:?}");
    }
}

/// Scenario N27.
#[test]
fn batch_that_arrives_after_the_end_of_its_transaction_is_refused() {
    let fixture = Fixture::new();
    let log = fixture.log(TopicConfig::default());
    assert!(matches!(produce(&log, 0, 0, None), Err(AppendError::UnverifiedTransaction)));
    let before = guard(&log, 0);
    assert!(before.is_some());
    produce(&log, 0, 0, before).unwrap();
    assert_eq!(guard(&log, 0), None, "the transaction is open");
    produce(&log, 0, 1, None).unwrap();
    end(&log, 0, 0, false).unwrap();
    assert!(matches!(produce(&log, 0, 2, None), Err(AppendError::UnverifiedTransaction)));
    let late = produce(&log, 0, 2, before);
    assert!(matches!(late, Err(AppendError::UnverifiedTransaction)), "it was confirmed before the marker");
    assert!(produce(&log, 0, 1, None).unwrap().duplicate, "a repeated batch is not appended again");
    produce(&log, 0, 2, guard(&log, 0)).unwrap();
}

/// Scenario N30.
#[test]
fn repeated_marker_is_accepted_but_does_not_end_a_later_transaction() {
    let fixture = Fixture::new();
    let log = fixture.log(TopicConfig::default());
    produce(&log, 0, 0, guard(&log, 0)).unwrap();
    end(&log, 1, 0, true).unwrap();
    end(&log, 1, 0, true).unwrap();
    let stale = produce(&log, 0, 1, guard(&log, 0));
    assert!(matches!(stale, Err(AppendError::InvalidProducerEpoch { .. })), "{stale:?}");
    produce(&log, 1, 0, guard(&log, 1)).unwrap();
    let late = end(&log, 1, 0, true);
    assert!(matches!(late, Err(AppendError::InvalidProducerEpoch { .. })), "{late:?}");
    assert_eq!(guard(&log, 1), None, "the transaction is still open");
    end(&log, 2, 0, true).unwrap();
}

/// Scenario N28.
#[test]
fn marker_of_replaced_coordinator_is_refused() {
    let fixture = Fixture::new();
    let log = fixture.log(TopicConfig::default());
    produce(&log, 0, 0, guard(&log, 0)).unwrap();
    end(&log, 0, 5, false).unwrap();
    produce(&log, 0, 1, guard(&log, 0)).unwrap();
    let replaced = end(&log, 0, 4, false);
    assert!(matches!(replaced, Err(AppendError::CoordinatorFenced { .. })), "{replaced:?}");
    end(&log, 0, 6, false).unwrap();
}

/// Rule T7.
#[test]
fn marker_without_a_new_epoch_ends_only_the_transaction_that_it_names() {
    let fixture = Fixture::new();
    let log = fixture.log(TopicConfig::default());
    let refusal = |leader_epoch, named| {
        let marker = EndMarker { commits: true, coordinator_epoch: 0 }.batch(producer(0), NOW);
        let origin = Origin::Marker { has_new_epoch: false, may_end: Some(named) };
        let options = AppendOptions { origin, ..AppendOptions::default() };
        match log.append(marker, LeaderEpoch(leader_epoch), options).wait_blocking() {
            Err(AppendError::OtherTransaction { open }) => Some(open),
            appended => appended.map(|_| None).unwrap(),
        }
    };

    produce(&log, 0, 0, guard(&log, 0)).unwrap();
    let first = refusal(0, StateId::default()).unwrap();
    assert_eq!(refusal(0, first), None);
    assert_eq!(refusal(0, first), None, "no transaction is open");

    produce(&log, 0, 1, guard(&log, 0)).unwrap();
    let second = refusal(0, first).unwrap();
    let at_next_leader = refusal(1, second).unwrap();
    assert_eq!(guard(&log, 0), None, "the second transaction is still open");
    assert_eq!(refusal(1, at_next_leader), None);
    assert!(guard(&log, 0).is_some());
}
