//! What applications need beside their tiered topics: schemas, and the progress of share groups.

use harness::bucket::{Action, Kind};
use harness::client::share_member::{ShareMember, lags};
use harness::client::{begin_transaction, now_ms};
use harness::eventually;
use ketcd::protocol::records::{BatchBuilder, NewRecord};

use super::{
    OFTEN, TAKE_OVER, commit, committed, lose_and_restore, lose_everything, other_broker, restore,
    until_announced,
};
use crate::tiered::fixture::{Tiered, run};
use crate::tiered::partition::{END, Partition, value};
use crate::tiered::reading::accept;

const SCHEMAS: &str = "_schemas";

async fn create_schemas(tiered: &Tiered) -> Partition {
    let compacted = [
        ("remote.storage.enable", "false"),
        ("cleanup.policy", "compact"),
        ("min.cleanable.dirty.ratio", "0"),
    ];
    tiered.create_named(SCHEMAS, &tiered.cluster.ids(), &compacted).await
}

async fn write_keyed(partition: &Partition, key: u8, offset: i64) {
    let mut batch = BatchBuilder::new();
    batch
        .push(NewRecord {
            timestamp: now_ms(),
            key: Some(&[key]),
            value: Some(value(offset).as_bytes()),
            headers: &[],
        })
        .unwrap();
    assert_eq!(partition.append(&batch.build()).await, offset);
}

#[test]
fn compacted_topic_comes_back_at_its_offsets_on_all_replicas_twice() {
    run(3, &[OFTEN, "min.insync.replicas=2", "log.cleaner.backoff.ms=100"], async |tiered| {
        let schemas = create_schemas(tiered).await;
        for (offset, key) in (0..).zip([0, 1, 0, 0, 0, 2, 3]) {
            write_keyed(&schemas, key, offset).await;
        }
        eventually("the topic is compacted", async || tiered.consume(SCHEMAS) == [1, 4, 5, 6]).await;
        commit(tiered, "readers", SCHEMAS, 5).await;

        for next in [7, 8] {
            write_keyed(&schemas, next, next.into()).await;
            let before = schemas.read(0..i64::from(next) + 1).await;
            until_announced(
                tiered,
                &[&format!("_schemas-0: its backup, up to offset {next}"), "group readers"],
            );

            lose_and_restore(tiered).await;
            tiered.cluster.until_in_sync(SCHEMAS).await;
            tiered.restart(tiered.cluster.view(SCHEMAS).await.partitions[&0].leader).await;
            assert_eq!(schemas.read(0..i64::from(next) + 1).await, before);
            assert_eq!(committed(&schemas.brokers, "readers").await, Some((5, -1)));
        }
    });
}

#[test]
fn named_topic_comes_back_without_its_aborted_and_open_transactions() {
    run(1, &["remote.storage.backup.topics=other,t"], async |tiered| {
        let partition = tiered.create(&[1], &[("remote.storage.enable", "false")]).await;
        begin_transaction(&mut partition.leader().await, "t", "writer", 600_000).await;
        partition.write(1..3).await;
        // The producer's next epoch aborts the transaction.
        begin_transaction(&mut partition.leader().await, "t", "writer", 600_000).await;
        until_announced(tiered, &["t-0: its backup, up to offset 3"]);

        lose_and_restore(tiered).await;
        partition.write(4..5).await;
        assert_eq!(tiered.consume("t"), [1, 2, 4]);
    });
}

#[test]
fn restored_topic_is_not_served_until_it_has_its_backup() {
    run(1, &[], async |tiered| {
        let schemas = create_schemas(tiered).await;
        write_keyed(&schemas, 0, 0).await;
        until_announced(tiered, &["_schemas-0: its backup"]);
        lose_everything(tiered).await;
        restore(tiered, TAKE_OVER).ok();

        tiered.bucket.treat(Action::Refuse, |call| call.kind == Kind::Get && call.name.contains("/logs/"));
        tiered.cluster.restart(1).await;
        assert!(tiered.until_problem("remote_storage_failing").contains("_schemas-0"));
        tiered.restart(1).await;
        assert!(schemas.list(END, 100).await.error.retriable());

        tiered.bucket.heal();
        write_keyed(&schemas, 1, 1).await;
        schemas.assert_has(0..2).await;
    });
}

#[test]
fn topic_that_has_grown_too_large_is_a_warning_and_a_rehearsal_gets_its_last_backup() {
    run(1, &["remote.storage.backup.max.bytes=600"], async |tiered| {
        let schemas = create_schemas(tiered).await;
        write_keyed(&schemas, 0, 0).await;
        until_announced(tiered, &["_schemas-0: its backup"]);
        write_keyed(&schemas, 1, 1).await;
        tiered.until_warning("remote_backup_incomplete");

        restore(tiered, "--cluster other --rehearse --yes").ok();
        let broker = other_broker(tiered, 1);
        Partition { brokers: vec![broker.bootstrap()], ..schemas }.assert_has(0..1).await;
    });
}

#[test]
fn share_group_goes_on_at_its_start_offset() {
    run(1, &[OFTEN], async |tiered| {
        let partition = tiered.create(&[1], &[]).await;
        let address = &partition.brokers[0];
        let mut member = ShareMember::join(address, "g", "before", "t").await;
        // By default, a group begins at the end.
        member.fetch_loaded(|request| request.max_wait_ms = 100).await;
        partition.write(0..7).await;
        accept(&mut member, 0..2).await;

        eventually("the backup has the start offset", async || {
            let has_it =
                |name: &String| String::from_utf8_lossy(&tiered.bucket.get(name)).contains(r#""offset":2"#);
            tiered.backups("/offsets/").iter().any(has_it)
        })
        .await;
        until_announced(tiered, &["t-0: offsets 0 to 5", "group g: 1 offset"]);
        lose_and_restore(tiered).await;

        let mut member = ShareMember::join(address, "g", "after", "t").await;
        eventually("the group has its backlog", async || {
            lags(&mut member.coordinator, "g").await == [(2, 4)]
        })
        .await;
        accept(&mut member, 2..6).await;
    });
}

#[test]
fn log_that_was_lost_with_its_disk_gets_its_backup_without_a_restore() {
    run(1, &[], async |tiered| {
        let schemas = create_schemas(tiered).await;
        write_keyed(&schemas, 0, 0).await;
        until_announced(tiered, &["_schemas-0: its backup"]);

        tiered.cluster.kill(1);
        tiered.cluster.end_session(1).await;
        std::fs::remove_dir_all(tiered.cluster.data_of(1)).unwrap();
        tiered.cluster.restart(1).await;
        write_keyed(&schemas, 1, 1).await;
        schemas.assert_has(0..2).await;
    });
}

/// Afterwards no broker runs. Broker 1 has the first of three records, and the backup has all.
async fn lose_later_schemas(tiered: &mut Tiered) -> Partition {
    let schemas = create_schemas(tiered).await;
    schemas.configure(&[("unclean.leader.election.enable", "true")]).await;
    write_keyed(&schemas, 0, 0).await;
    tiered.cluster.stop(1);
    write_keyed(&schemas, 1, 1).await;
    write_keyed(&schemas, 2, 2).await;
    until_announced(tiered, &["_schemas-0: its backup, up to offset 2"]);

    tiered.cluster.stop(2);
    std::fs::remove_dir_all(tiered.cluster.data_of(2)).unwrap();
    schemas
}

#[test]
fn log_that_has_lost_its_end_gets_it_from_its_backup_before_it_serves() {
    run(2, &[], async |tiered| {
        let schemas = lose_later_schemas(tiered).await;
        tiered.cluster.restart(1).await;

        write_keyed(&schemas, 3, 3).await;
        schemas.assert_has(0..4).await;
    });
}

#[test]
fn log_that_has_lost_the_end_of_a_transaction_is_replaced_by_its_backup_on_all_replicas() {
    let settings = [
        "remote.storage.backup.topics=t",
        "transaction.state.log.replication.factor=1",
        "transaction.state.log.num.partitions=1",
    ];
    run(2, &settings, async |tiered| {
        let own = [("remote.storage.enable", "false"), ("unclean.leader.election.enable", "true")];
        let partition = tiered.create(&[2, 1], &own).await;
        // This puts the transaction coordinator on the leader.
        tiered.cluster.stop(1);
        begin_transaction(&mut partition.leader().await, "t", "writer", 600_000).await;
        tiered.cluster.restart(1).await;
        tiered.cluster.until_in_sync("t").await;

        tiered.cluster.stop(1);
        partition.write(1..3).await;
        begin_transaction(&mut partition.leader().await, "t", "writer", 600_000).await;
        until_announced(tiered, &["t-0: its backup, up to offset 3"]);

        tiered.cluster.stop(2);
        tiered.cluster.restart(1).await;
        partition.write(4..5).await;
        tiered.cluster.restart(2).await;
        tiered.cluster.until_in_sync("t").await;
        assert_eq!(tiered.consume("t"), [1, 2, 4]);

        tiered.cluster.stop(1);
        partition.write(5..6).await;
        assert_eq!(tiered.consume("t"), [1, 2, 4, 5]);
    });
}

#[test]
fn single_replica_gets_its_backup_in_the_place_of_the_offsets_that_it_would_skip() {
    run(1, &[], async |tiered| {
        let schemas = create_schemas(tiered).await;
        write_keyed(&schemas, 0, 0).await;
        until_announced(tiered, &["_schemas-0: its backup, up to offset 0"]);
        tiered.bucket.refuse();
        write_keyed(&schemas, 1, 1).await;

        tiered.cluster.stop(1);
        tiered.bucket.heal();
        std::fs::remove_dir_all(tiered.cluster.data_of(1).join("_schemas-0")).unwrap();
        tiered.cluster.restart(1).await;

        write_keyed(&schemas, 2, 2).await;
        assert_eq!(tiered.consume(SCHEMAS), [0, 2]);
    });
}

#[test]
fn backup_does_not_replace_records_that_were_acknowledged_while_the_store_was_away() {
    run(2, &[], async |tiered| {
        let schemas = lose_later_schemas(tiered).await;
        tiered.bucket.refuse();
        tiered.cluster.restart(1).await;
        write_keyed(&schemas, 9, 1).await;
        tiered.cluster.restart(2).await;
        tiered.cluster.until_in_sync(SCHEMAS).await;

        // The broker that stops first comes back first, so the election is unclean.
        tiered.cluster.stop(1);
        tiered.cluster.stop(2);
        tiered.bucket.heal();
        tiered.cluster.restart(1).await;
        tiered.until_warning("remote_backup_incomplete");
        assert_eq!(tiered.consume(SCHEMAS), [0, 1]);
    });
}

#[test]
fn pause_after_a_large_backup_does_not_hold_back_another_partition() {
    run(1, &["remote.storage.backup.topics=t,_schemas"], async |tiered| {
        let large = tiered
            .create(&[1], &[("remote.storage.enable", "false"), ("internal.segment.bytes", "20000000")])
            .await;
        tiered.bucket.refuse();
        for _ in 0..15 {
            large.append(&harness::client::batch(&[&"x".repeat(1_000_000)])).await;
        }
        tiered.bucket.heal();
        until_announced(tiered, &["t-0: its backup, up to offset 14"]);

        write_keyed(&create_schemas(tiered).await, 0, 0).await;
        until_announced(tiered, &["_schemas-0: its backup, up to offset 0"]);
    });
}

#[test]
fn log_that_has_lost_its_end_does_not_replace_its_backup() {
    run(2, &[], async |tiered| {
        let schemas = lose_later_schemas(tiered).await;
        tiered.bucket.refuse();
        tiered.cluster.restart(1).await;
        schemas.until_offset(END, 1).await;
        tiered.bucket.heal();
        tiered.until_warning("remote_backup_incomplete");

        tiered.cluster.stop(1);
        restore(tiered, &format!("{TAKE_OVER} --replace")).ok();
        for id in [1, 2] {
            tiered.cluster.restart(id).await;
        }
        schemas.assert_has(0..3).await;
    });
}

#[test]
fn deleted_records_of_the_first_batch_do_not_come_back() {
    run(1, &["remote.storage.backup.topics=t"], async |tiered| {
        let partition = tiered.create(&[1], &[("remote.storage.enable", "false")]).await;
        partition.append(&harness::client::batch(&["0", "1", "2"])).await;
        partition.trim(2).await.unwrap();
        partition.write(3..4).await;
        until_announced(tiered, &["t-0: its backup, up to offset 3"]);

        lose_and_restore(tiered).await;
        partition.until_offset(END, 4).await;
        assert_eq!(tiered.consume("t"), [2, 3]);
    });
}
