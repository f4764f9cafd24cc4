//! Uploads that are damaged on their way, throttled or slow.

use std::time::Duration;

use harness::bucket::{Action, Call, Kind};

use crate::tiered::fixture::run;

fn writes_records(call: &Call) -> bool {
    call.kind == Kind::Put && call.name.ends_with(".log")
}

#[test]
fn upload_with_a_flipped_bit_is_refused_by_the_store_and_repeated() {
    for (records, kind) in [(1, Kind::Put), (10, Kind::Part)] {
        run(1, &[], async |tiered| {
            let mut is_first = true;
            tiered.bucket.treat(Action::FlipBit, move |call| {
                call.kind == kind && call.name.ends_with(".log") && std::mem::take(&mut is_first)
            });

            let partition = tiered.create_large(records).await;
            partition.until_local_start(records).await;
            partition.assert_has(0..records + 1).await;
            assert_eq!(tiered.count(|call| call.kind == kind && !call.has_checksum), 0);
        });
    }
}

#[test]
fn store_that_refuses_checksums_gets_uploads_without_them_and_health_warns() {
    for (refusal, kind) in [
        (Action::Answer(501, "NotImplemented"), Kind::Put),
        (Action::Answer(400, "InvalidArgument"), Kind::Part),
    ] {
        run(1, &[], async |tiered| {
            tiered.bucket.treat(refusal, move |call| call.has_checksum && call.kind == kind);
            tiered.create_large(10).await.until_local_start(10).await;
            assert!(tiered.until_warning("remote_storage_setup").ok().contains("no checksum"));
        });
    }
}

#[test]
fn throttled_upload_continues_with_the_parts_that_the_store_lacks() {
    run(1, &[], async |tiered| {
        let mut parts = 0;
        tiered.bucket.treat(Action::Answer(503, "SlowDown"), move |call| {
            parts += usize::from(call.kind == Kind::Part);
            call.kind == Kind::Part && parts % 10 != 1
        });

        let partition = tiered.create_large(20).await;
        partition.until_local_start(20).await;
        assert_eq!([Kind::Begin, Kind::Part].map(|kind| tiered.count(|call| call.kind == kind)), [1, 21]);
        partition.assert_has(0..21).await;
    });
}

#[test]
fn completion_may_take_longer_than_a_call_or_lose_its_response() {
    const TIMEOUT: Duration = Duration::from_secs(5);

    for action in [Action::Hold, Action::LoseResponse] {
        run(1, &[&format!("remote.storage.request.timeout.ms={}", TIMEOUT.as_millis())], async |tiered| {
            tiered.bucket.treat(action, writes_records);
            let partition = tiered.create_large(10).await;
            if action == Action::Hold {
                tiered.bucket.until_held();
                harness::pause(2 * TIMEOUT).await;
                assert_eq!(tiered.count(writes_records), 1);
                tiered.bucket.release();
            }

            partition.until_local_start(10).await;
            assert_eq!(tiered.count(|call| call.kind == Kind::Abort), 0);
        });
    }
}

#[test]
fn health_advises_no_deletion_after_a_failed_upload() {
    run(1, &[], async |tiered| {
        let partition = tiered.create_evicted(&[1]).await;
        tiered.bucket.treat(Action::Answer(404, "NoSuchUpload"), writes_records);
        partition.write(7..9).await;

        let text = tiered.until_problem("remote_storage_failing");
        assert!(text.contains("ketcd doctor") && !text.contains("trim"), "{text}");
    });
}
