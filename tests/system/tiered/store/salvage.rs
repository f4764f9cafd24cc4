//! `ketcd topic trim --unreadable` gives up only the batches that are damaged, and keeps what is left of
//! them.

use harness::client::{self, code, now_ms, text};
use harness::{eventually, eventually_blocking};
use ketcd::client::BrokerConn;
use ketcd::client::messages::{EndTxnRequest, InitProducerIdResponse, TransactionalId};
use ketcd::protocol::error::ErrorCode;
use ketcd::protocol::records::BatchBuilder;
use ketcd::protocol::records::batch::{self, ATTRIBUTE_TRANSACTIONAL};

use crate::tiered::fixture::{KEEP_LOCAL, Tiered, run};
use crate::tiered::partition::{END, Partition, value};

/// The positions of the batches in the first remote segment.
fn positions(tiered: &Tiered) -> Vec<usize> {
    let object = tiered.bucket.get(&tiered.remote_segment(0, ".log"));
    let sizes = batch::split(&object).map(|batch| batch.unwrap().1.len());
    sizes.scan(0, |position: &mut usize, size| Some(std::mem::replace(position, *position + size))).collect()
}

/// Gives up what the read of `offset` finds unreadable, and returns what a consumer gets afterwards.
async fn give_up(tiered: &Tiered, partition: &Partition, offset: i64) -> Vec<i64> {
    partition.until_unreadable(offset).await;
    tiered.follow_advice("remote_records_unreadable");
    tiered.consume("t")
}

fn damaged_copies(tiered: &Tiered) -> Vec<String> {
    tiered.objects().into_iter().filter(|name| name.ends_with(".damaged")).collect()
}

#[test]
fn advice_for_a_damaged_remote_segment_gives_up_only_the_batches_that_fail_their_checksums() {
    run(1, &[], async |tiered| {
        let partition = tiered.create_large(10).await;
        partition.until_local_start(10).await;
        let name = tiered.remote_segment(0, ".log");
        let at = positions(tiered);
        // An offset, a length, two values, and a leader epoch, in three blocks.
        for position in [at[1] + 7, at[3] + 9, at[5] + 500_000, at[8] + 100, at[9] + 15] {
            tiered.flip(&name, position);
        }

        assert_eq!(give_up(tiered, &partition, 5).await, [0, 1, 2, 3, 4, 6, 7, 9, 10]);
        partition.assert_reads(0..5).await;
        tiered.until_healthy();
    });
}

#[test]
fn advice_for_a_cut_object_keeps_its_whole_batches_also_without_an_index() {
    run(1, &[], async |tiered| {
        let partition = tiered.create_large(10).await;
        partition.until_local_start(10).await;
        let name = tiered.remote_segment(0, ".log");
        tiered.flip(&name, 2_500_000);
        tiered.bucket.put(&name, tiered.bucket.get(&name).slice(..9_500_000));
        tiered.bucket.delete(&tiered.remote_segment(0, ".meta"));

        assert_eq!(give_up(tiered, &partition, 0).await, [0, 1, 3, 4, 5, 6, 7, 8, 10]);
    });
}

#[test]
fn damaged_object_stays_until_retention_removes_its_offsets() {
    run(1, &[], async |tiered| {
        let partition = tiered.create_evicted(&[1]).await;
        let name = tiered.remote_segment(2, ".log");
        tiered.flip(&name, 200);
        let damaged = tiered.bucket.get(&name);
        assert_eq!(give_up(tiered, &partition, 2).await, [0, 1, 3, 4, 5, 6]);
        eventually_blocking("the replaced object is deleted", || !tiered.objects().contains(&name));

        // The next leader deletes orphans, and finds the copy by itself.
        let orphan = name.replace(".log", ".meta");
        tiered.bucket.put(&orphan, "orphan");
        partition.trim(3).await.unwrap();
        tiered.restart(1).await;
        eventually_blocking("the orphan is deleted", || !tiered.objects().contains(&orphan));
        assert_eq!(damaged_copies(tiered), [format!("{name}.damaged")]);
        assert_eq!(tiered.bucket.get(&damaged_copies(tiered)[0]), damaged);

        partition.trim(4).await.unwrap();
        tiered.until_only(&[4]);
    });
}

/// A transactional producer whose records have their offsets as values.
struct Transactions {
    peer: BrokerConn,
    producer: InitProducerIdResponse,
    sequence: i32,
}

impl Transactions {
    /// Aborts a transaction at the offsets 0 and 1.
    async fn begin(partition: &Partition) -> Self {
        let mut peer = partition.leader().await;
        let producer = client::begin_transaction(&mut peer, "t", "0", 600_000).await;
        let mut this = Self { peer, producer, sequence: 1 };
        this.end(partition, 1, false).await;
        this
    }

    async fn write(&mut self, offset: i64) {
        let InitProducerIdResponse { producer_id, producer_epoch, .. } = self.producer;
        let builder = BatchBuilder::new().producer(producer_id.0, producer_epoch, self.sequence);
        let records =
            client::build(builder.attributes(ATTRIBUTE_TRANSACTIONAL), &[(now_ms(), &value(offset))]);
        let request = client::produce_request("t", 0, -1, Some(records))
            .with_transactional_id(Some(TransactionalId(text("0"))));
        let written = eventually("the record is written", async || {
            let mut response = self.peer.call_at(&request, 12).await.unwrap();
            let written = response.responses.remove(0).partition_responses.remove(0);
            if written.error_code == 0 { Ok(written) } else { Err(format!("{written:?}")) }
        })
        .await;
        assert_eq!(written.base_offset, offset);
        self.sequence += 1;
    }

    /// Ends the transaction with a marker at `offset`.
    async fn end(&mut self, partition: &Partition, offset: i64, commits: bool) {
        let request = EndTxnRequest::default()
            .with_transactional_id(TransactionalId(text("0")))
            .with_producer_id(self.producer.producer_id)
            .with_producer_epoch(self.producer.producer_epoch)
            .with_committed(commits);
        let response = self.peer.call_at(&request, 5).await.unwrap();
        assert_eq!(code(response.error_code), ErrorCode::None);
        self.producer.producer_epoch = response.producer_epoch;
        self.sequence = 0;
        partition.until_offset(END, offset + 1).await;
    }
}

#[test]
fn lost_abort_marker_neither_shows_its_records_nor_hides_the_next_transaction() {
    run(1, &[], async |tiered| {
        let partition = tiered.create(&[1], &[]).await;
        let mut transactions = Transactions::begin(&partition).await;
        transactions.write(2).await;
        transactions.end(&partition, 3, true).await;
        partition.write(4..5).await;
        partition.until_local_start(4).await;

        tiered.flip(&tiered.remote_segment(0, ".log"), positions(tiered)[1] + 65);
        assert_eq!(give_up(tiered, &partition, 0).await, [2, 4]);
    });
}

#[test]
fn advice_for_a_lost_index_decides_the_transactions_by_their_markers() {
    // The last marker is in a later remote segment, or on the disk.
    for (commits, end) in [(true, 10), (false, 10), (true, 8), (false, 8)] {
        run(1, &[], async |tiered| {
            let partition = tiered.create(&[1], &[KEEP_LOCAL]).await;
            let mut transactions = Transactions::begin(&partition).await;
            transactions.write(2).await;
            partition.write(3..7).await;
            transactions.end(&partition, 7, commits).await;
            partition.write(8..end).await;
            let last_segment = *tiered.segments(1).last().unwrap();
            assert_eq!(last_segment > 7, end > 8, "{:?}", tiered.segments(1));
            partition.configure(&[("local.retention.bytes", "1")]).await;
            partition.until_local_start(last_segment).await;

            let index = tiered.remote_segment(0, ".meta");
            tiered.flip(&index, 40);
            let committed = commits.then_some(2).into_iter().chain(3..7).chain(8..end);
            assert_eq!(give_up(tiered, &partition, 0).await, Vec::from_iter(committed));
            assert!(damaged_copies(tiered).contains(&format!("{index}.damaged")));
        });
    }
}
