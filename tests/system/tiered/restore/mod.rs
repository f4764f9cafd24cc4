//! A cluster from its bucket alone.

mod applications;
mod backups;
mod incomplete;
mod snapshots;

use harness::bucket::{Action, Kind, REGION};
use harness::client::{self, code, named, text};
use harness::cluster::PREFIX;
use harness::load::group::{self, coordinator_of};
use harness::program::{self, CommandOutput};
use harness::{Broker, eventually, eventually_blocking};
use ketcd::client::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use ketcd::client::messages::{
    EndTxnRequest, GroupId, OffsetCommitRequest, OffsetFetchRequest, TransactionalId,
};
use ketcd::protocol::error::ErrorCode;

use super::fixture::{Tiered, pause_for_rounds, run, topic_settings};
use super::partition::{END, FIRST_UNCOPIED, Partition};

const OFTEN: &str = "remote.storage.backup.interval.ms=500";
const TAKE_OVER: &str = "--cluster ketcd --take-over --yes";

/// Runs `ketcd meta restore` with the cluster's etcd.
fn restore_from(tiered: &Tiered, from: &str, flags: &str) -> CommandOutput {
    let words =
        format!("meta restore {from} --etcd {} --timeout 60s {flags}", tiered.cluster.etcd.endpoint());
    program::run(&words.split_whitespace().collect::<Vec<_>>())
}

fn restore(tiered: &Tiered, flags: &str) -> CommandOutput {
    let endpoint = tiered.bucket.endpoint();
    let keys = tiered.bucket.credentials_file();
    let flags =
        format!("--endpoint {endpoint} --region {REGION} --credentials-file {} {flags}", keys.display());
    restore_from(tiered, &tiered.bucket.url(), &flags)
}

#[track_caller]
fn assert_prints(output: &CommandOutput, code: i32, parts: &[&str]) {
    assert!(
        output.code == code && parts.iter().all(|part| output.stderr.contains(part)),
        "{}: {}",
        output.code,
        output.stderr
    );
}

/// Waits until the command without --yes prints all of `parts`.
#[track_caller]
fn until_announced(tiered: &Tiered, parts: &[&str]) {
    eventually_blocking(&format!("the restore announces {parts:?}"), || {
        let printed = restore(tiered, "--cluster other").stderr;
        parts.iter().all(|part| printed.contains(part)).then_some(()).ok_or(printed)
    });
}

async fn lose_everything(tiered: &mut Tiered) {
    for id in tiered.cluster.ids() {
        tiered.cluster.kill(id);
        std::fs::remove_dir_all(tiered.cluster.data_of(id)).unwrap();
    }
    tiered.cluster.etcd.kill();
    tiered.cluster.etcd.restart_empty().await;
}

async fn start_brokers(tiered: &mut Tiered) {
    for id in tiered.cluster.ids() {
        tiered.cluster.restart(id).await;
    }
    tiered.until_healthy();
}

async fn lose_and_restore(tiered: &mut Tiered) {
    lose_everything(tiered).await;
    restore(tiered, TAKE_OVER).ok();
    start_brokers(tiered).await;
}

/// Starts a broker of the cluster `other`, with the same bucket.
fn other_broker(tiered: &Tiered, id: i32) -> Broker {
    let data = harness::directory();
    let settings =
        [&format!("node.id={id}"), "cluster.name=other", "remote.log.manager.task.interval.ms=100", OFTEN];
    let mut broker = Broker::on_etcd(data.path(), &tiered.cluster.etcd.endpoint(), &settings).owning(data);
    broker.add_settings(&tiered.bucket.settings());
    broker.started()
}

/// Commits an offset of partition 0, with a leader epoch and the group's name as metadata.
async fn commit(tiered: &Tiered, group: &str, topic: &str, offset: i64) {
    let partition = OffsetCommitRequestPartition::default()
        .with_committed_offset(offset)
        .with_committed_leader_epoch(0)
        .with_committed_metadata(Some(text(group)));
    let topic = OffsetCommitRequestTopic::default().with_name(named(topic)).with_partitions(vec![partition]);
    let request = OffsetCommitRequest::default().with_group_id(GroupId(text(group))).with_topics(vec![topic]);
    eventually("the offset is committed", async || {
        let id = coordinator_of(&tiered.cluster, group::Kind::Group, group).await;
        let response = tiered.cluster.brokers[&id].peer().await.call_at(&request, 8).await.unwrap();
        response.topics[0].partitions[0].error_code == 0
    })
    .await;
}

/// The offset and the leader epoch in the first answer of a group's coordinator.
async fn committed(brokers: &[String], group: &str) -> Option<(i64, i32)> {
    let request = OffsetFetchRequest::default().with_group_id(GroupId(text(group))).with_topics(None);
    let mut brokers = brokers.iter().cycle();
    let response = eventually("the coordinator answers", async || {
        let response = client::connect(brokers.next().unwrap()).await.call_at(&request, 7).await.unwrap();
        (response.error_code == 0).then_some(response)
    })
    .await;
    let partition = &response.topics.first()?.partitions[0];
    assert_eq!(partition.metadata.as_deref(), Some(group));
    Some((partition.committed_offset, partition.committed_leader_epoch))
}

/// Waits until ten rounds pass without a call to the store.
fn until_idle(tiered: &Tiered) {
    eventually_blocking("an idle cluster makes no calls", || {
        let before = tiered.count(|_| true);
        pause_for_rounds();
        tiered.count(|_| true) == before
    });
}

#[test]
fn three_brokers_come_back_from_the_bucket_twice() {
    let authorizer = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let settings =
        [OFTEN, "min.insync.replicas=2", authorizer, "super.users=User:ANONYMOUS", "etcd.insecure=true"];
    run(3, &settings, async |tiered| {
        let partition = tiered.create_evicted(&[1, 2, 3]).await;
        let brokers = tiered.cluster.bootstraps();
        for (topic, replicas) in [("plain", 3), ("single", 1)] {
            tiered.cluster.create_topic(topic, 1, replicas, &[("retention.ms", "123456789")]).await;
            tiered.partition(topic, 0).write(0..2).await;
        }
        for (group, topic, offset) in [("behind", "t", 3), ("ahead", "t", 7), ("local", "plain", 2)] {
            commit(tiered, group, topic, offset).await;
        }
        tiered.command("user add alice").ok();
        tiered.command("acl add --user alice --topic t --operation read").ok();
        let announced = [
            "4 topics, 1 user, 1 ACL",
            "t-0: offsets 0 to 5, until 20",
            "group behind: 1 offset, 0 moved back",
            "group ahead: 1 offset, 1 moved back",
            "group local",
            "all records of topic plain",
            "node.id run: 1,2,3",
        ];
        until_announced(tiered, &announced);
        lose_everything(tiered).await;
        let markers = tiered.bucket.list("store");
        assert_prints(&restore(tiered, "--cluster ketcd --take-over"), 0, &["Nothing was written"]);
        assert_prints(&restore(tiered, "--cluster ketcd --yes"), 2, &["--take-over", "--rehearse"]);
        assert_eq!((tiered.cluster.etcd.keys(PREFIX).await, tiered.bucket.list("store")), (vec![], markers));

        assert_prints(&restore(tiered, TAKE_OVER), 0, &announced);
        start_brokers(tiered).await;
        partition.assert_has(0..6).await;
        partition.write(6..11).await;
        for topic in ["plain", "single"] {
            tiered.partition(topic, 0).write(0..3).await;
        }
        for (group, offset) in [("behind", 3), ("ahead", 6), ("local", 0)] {
            assert_eq!(committed(&brokers, group).await, Some((offset, -1)), "{group}");
        }
        for (command, part) in
            [("user list", "alice"), ("acl list", "alice"), ("config describe --topic plain", "123456789")]
        {
            assert!(tiered.command(command).ok().contains(part), "{command}");
        }
        eventually("etcd has no offsets", async || {
            tiered.cluster.etcd.keys(&format!("{PREFIX}config/restored-offsets")).await.is_empty()
        })
        .await;

        commit(tiered, "behind", "t", 11).await;
        until_announced(tiered, &["t-0: offsets 0 to 9", "group behind: 1 offset, 1 moved back"]);
        lose_and_restore(tiered).await;
        partition.assert_has(0..10).await;
        assert_eq!(committed(&brokers, "behind").await, Some((10, -1)));
        assert_eq!(committed(&brokers, "ahead").await, Some((6, -1)));
        tiered.cluster.until_in_sync("t").await;
    });
}

#[test]
fn restored_offsets_load_once_and_stay_capped_while_their_backup_fails() {
    run(1, &[OFTEN, "offsets.topic.num.partitions=1"], async |tiered| {
        let partition = tiered.create_evicted(&[1]).await;
        let brokers = tiered.cluster.bootstraps();
        // Together, these need several values in etcd and several batches.
        let long: Vec<_> = (0..40).map(|number| format!("{number:x<4000}")).collect();
        for group in long.iter().map(String::as_str).chain(["moved", "deleted", "kept"]) {
            commit(tiered, group, "t", 7).await;
        }
        until_announced(tiered, &["group kept"]);
        tiered.bucket.treat(Action::Refuse, |call| call.kind == Kind::Put && call.name.contains("/offsets/"));
        lose_everything(tiered).await;
        restore(tiered, TAKE_OVER).ok();
        tiered.cluster.restart(1).await;
        for group in &long {
            assert_eq!(committed(&brokers, group).await, Some((6, -1)));
        }
        commit(tiered, "moved", "t", 2).await;
        tiered.command("group delete deleted --yes").ok();
        tiered.restart(1).await;
        assert_eq!(committed(&brokers, "moved").await, Some((2, 0)));
        assert_eq!(committed(&brokers, "deleted").await, None);

        partition.write(6..11).await;
        partition.until_local_start(10).await;
        assert!(tiered.until_problem("remote_backup_failing").contains("ketcd doctor"));
        lose_everything(tiered).await;
        tiered.bucket.heal();
        restore(tiered, TAKE_OVER).ok();
        start_brokers(tiered).await;
        assert_eq!(committed(&brokers, "kept").await, Some((6, -1)));
    });
}

#[test]
fn restore_with_open_transaction() {
    run(1, &[], async |tiered| {
        let partition = tiered.create(&[1], &[]).await;
        let mut peer = partition.leader().await;
        let aborted = client::begin_transaction(&mut peer, "t", "aborted", 600_000).await;
        let committed = client::begin_transaction(&mut peer, "t", "committed", 600_000).await;
        partition.write(2..6).await;
        // The markers are in the active segment, which is lost.
        for (id, producer) in [("aborted", &aborted), ("committed", &committed)] {
            let end = EndTxnRequest::default()
                .with_transactional_id(TransactionalId(text(id)))
                .with_producer_id(producer.producer_id)
                .with_producer_epoch(producer.producer_epoch)
                .with_committed(id == "committed");
            assert_eq!(code(peer.call_at(&end, 5).await.unwrap().error_code), ErrorCode::None);
        }
        let open = client::begin_transaction(&mut peer, "t", "open", 600_000).await;
        until_announced(tiered, &["t-0: offsets 0 to 4", "2 topics, "]);
        lose_and_restore(tiered).await;

        partition.write(5..6).await;
        let read = tiered.command("topic consume t --from start --read-committed --exit-at-end").ok();
        assert_eq!(read.split_whitespace().collect::<Vec<_>>(), ["committed", "2", "3", "4", "5"]);
        let again = client::begin_transaction(&mut partition.leader().await, "t", "open", 600_000).await;
        assert!(again.producer_id > open.producer_id);
    });
}

#[test]
fn rehearsal_changes_no_object_of_the_running_cluster() {
    run(1, &[OFTEN], async |tiered| {
        let original = tiered.create_evicted(&[1]).await;
        commit(tiered, "readers", "t", 3).await;
        until_announced(tiered, &["group readers"]);
        assert_prints(
            &restore(tiered, "--cluster ketcd --rehearse --replace --yes"),
            1,
            &["has the original cluster"],
        );
        until_idle(tiered);
        let changes =
            |tiered: &Tiered| tiered.count(|call| ![Kind::Get, Kind::Head, Kind::List].contains(&call.kind));
        let before = changes(tiered);
        // Consumers repeat their commits.
        commit(tiered, "readers", "t", 3).await;

        restore(tiered, "--cluster other --rehearse --yes").ok();
        let broker = other_broker(tiered, 1);
        let rehearsed = Partition::at(&broker);
        rehearsed.assert_has(0..6).await;
        assert_eq!(committed(&rehearsed.brokers, "readers").await, Some((3, -1)));
        rehearsed.write(6..11).await;

        assert_prints(
            &restore(tiered, "--cluster other --take-over --replace --yes"),
            1,
            &["a rehearsal cannot"],
        );
        let file = broker.data().join("original.backup");
        std::fs::write(&file, tiered.bucket.get(&tiered.backups("/metadata/").pop().unwrap())).unwrap();
        restore_from(tiered, file.to_str().unwrap(), "--cluster other --replace --yes").ok();
        eventually_blocking("the topic is deleted", || {
            broker.run(&["topic", "delete", "t", "--now", "--yes"]).code == 0
        });
        pause_for_rounds();
        assert!(broker.run(&["cluster", "health", "-o", "json"]).stdout.contains("remote_storage_read_only"));
        assert_eq!(changes(tiered), before);

        original.write(7..9).await;
        original.until_local_start(8).await;
        original.assert_has(0..9).await;
    });
}

#[test]
fn rehearsal_does_not_connect_to_the_addresses_of_the_original_brokers() {
    run(2, &[], async |tiered| {
        tiered.create_evicted(&[1, 2]).await;
        until_announced(tiered, &["t-0: offsets 0 to 5"]);
        lose_everything(tiered).await;
        let listeners: Vec<_> =
            tiered.cluster.bootstraps().iter().map(|at| std::net::TcpListener::bind(at).unwrap()).collect();
        restore(tiered, "--cluster other --rehearse --yes").ok();
        let first = other_broker(tiered, 1);
        eventually_blocking("health names the missing broker", || {
            first.run(&["cluster", "health"]).stdout.contains("Start the missing brokers (2)")
        });
        let _second = other_broker(tiered, 2);
        Partition::at(&first).assert_has(0..6).await;
        client::until_in_sync(&[first.bootstrap()], "t").await;
        for listener in listeners {
            listener.set_nonblocking(true).unwrap();
            assert!(listener.accept().is_err());
        }
    });
}

#[test]
fn take_over_fences_the_old_cluster_also_after_an_interruption() {
    run(1, &[OFTEN], async |tiered| {
        let old = tiered.create_evicted(&[1]).await;
        until_announced(tiered, &["t-0: offsets 0 to 5"]);
        let markers = tiered.bucket.list("store");
        assert_prints(&restore(tiered, TAKE_OVER), 1, &["has the cluster already"]);
        assert_eq!(tiered.bucket.list("store"), markers);

        for kind in [Kind::Put, Kind::Delete] {
            tiered.bucket.treat(Action::LoseResponse, move |call| {
                call.kind == kind && call.name.starts_with("store/")
            });
            assert_prints(&restore(tiered, "--cluster other --take-over --yes"), 1, &["repeat the command"]);
            assert_eq!(tiered.cluster.etcd.keys("/ketcd/other/").await, []);
        }
        tiered.bucket.heal();
        restore(tiered, "--cluster other --take-over --yes").ok();
        assert!(matches!(&tiered.bucket.list("store")[..], [new] if !markers.contains(new)));

        let objects = tiered.bucket.list("");
        old.write(7..11).await;
        pause_for_rounds();
        assert_eq!(old.offset(FIRST_UNCOPIED).await, 6);
        tiered.command("topic delete t --now --yes").ok();
        assert!(tiered.until_problem("remote_backup_failing").contains("taken it over"));
        assert_eq!(tiered.bucket.list(""), objects);

        let broker = other_broker(tiered, 1);
        let new = Partition::at(&broker);
        new.write(6..9).await;
        new.until_local_start(8).await;
        new.assert_has(0..9).await;
    });
}

#[test]
fn take_over_leaves_the_bucket_alone_if_etcd_refuses_changes() {
    run(1, &[], async |tiered| {
        until_announced(tiered, &["Comes back"]);
        let markers = tiered.bucket.list("store");
        let mut etcd = tiered.cluster.etcd.client().await;
        etcd.alarm(etcd_client::AlarmAction::Activate, etcd_client::AlarmType::Nospace, None).await.unwrap();
        assert_ne!(restore(tiered, "--cluster other --take-over --yes").code, 0);
        assert_eq!(tiered.bucket.list("store"), markers);
    });
}

#[test]
fn brokers_that_kept_their_disks_lose_nothing_in_a_restore() {
    run(1, &[OFTEN], async |tiered| {
        let partition = tiered.create_evicted(&[1]).await;
        commit(tiered, "readers", "t", 7).await;
        until_announced(tiered, &["group readers"]);
        restore(tiered, &format!("{TAKE_OVER} --replace")).ok();
        partition.write(7..9).await;
        partition.until_local_start(8).await;
        assert_eq!(committed(&partition.brokers, "readers").await, Some((7, 0)));

        assert!(tiered.cluster.stop(1).success());
        let data = tiered.cluster.data_of(1).display().to_string();
        let preview = restore_from(tiered, &data, "--cluster ketcd --replace");
        assert_prints(
            &preview,
            0,
            &["While a broker is offline", "until the object store responds", "add --yes."],
        );

        tiered.cluster.etcd.kill();
        tiered.cluster.etcd.restart_empty().await;
        assert_prints(&restore_from(tiered, &data, "--cluster ketcd"), 0, &["add --yes, and --take-over"]);
        assert_prints(
            &restore_from(tiered, &data, "--cluster ketcd --yes"),
            2,
            &["--take-over", "--rehearse"],
        );
        restore_from(tiered, &data, TAKE_OVER).ok();
        start_brokers(tiered).await;
        partition.write(9..11).await;
        partition.until_local_start(10).await;
        partition.assert_has(0..11).await;
    });
}

#[test]
fn damaged_backups_are_named_and_earlier_ones_restore() {
    run(1, &[OFTEN], async |tiered| {
        let partition = tiered.create_evicted(&[1]).await;
        for offset in 0..7 {
            let before = tiered.backups("/offsets/").pop();
            commit(tiered, "readers", "t", offset).await;
            eventually_blocking("the offset has a backup", || tiered.backups("/offsets/").pop() > before);
        }
        eventually_blocking("the oldest backups are deleted", || tiered.backups("/offsets/").len() == 5);
        until_announced(tiered, &["group readers"]);
        tiered.command("user add alice").ok();
        until_announced(tiered, &["1 user"]);
        lose_everything(tiered).await;
        let mut metadata = tiered.backups("/metadata/");
        let offsets = tiered.backups("/offsets/").pop().unwrap();
        let newest = metadata.pop().unwrap();
        let earlier = format!("--backup {}", metadata.pop().unwrap());
        let manifest = tiered.manifests().pop().unwrap();
        let intact = tiered.bucket.get(&manifest);
        for name in [&newest, &offsets, &manifest] {
            tiered.bucket.put(name, tiered.bucket.get(name).slice(..40));
        }
        assert_prints(&restore(tiered, TAKE_OVER), 1, &["not a whole backup", &newest, &earlier]);
        assert_prints(
            &restore(tiered, &earlier),
            0,
            &[&offsets, &format!("t-0: the object {manifest} is damaged")],
        );

        tiered.bucket.put(&manifest, intact);
        restore(tiered, &format!("{TAKE_OVER} {earlier}")).ok();
        start_brokers(tiered).await;
        partition.assert_has(0..6).await;
        assert_eq!(committed(&partition.brokers, "readers").await, Some((5, -1)));
    });
}

#[test]
fn partition_whose_folder_is_gone_is_named_and_begins_again() {
    run(1, &[], async |tiered| {
        let partition = tiered.create_evicted(&[1]).await;
        tiered.until_backup_has("manifest_in");
        lose_everything(tiered).await;
        let objects = tiered.remove_folder();
        assert_prints(&restore(tiered, TAKE_OVER), 0, &["t-0: the manifest of", "is missing"]);
        start_brokers(tiered).await;
        partition.write(0..3).await;
        partition.until_local_start(2).await;

        // Objects that come back too late are not taken for garbage.
        tiered.put_back(&objects);
        tiered.restart(1).await;
        partition.write(3..5).await;
        partition.until_local_start(4).await;
        pause_for_rounds();
        assert!(objects.iter().all(|(_, name)| tiered.objects().contains(name)));
    });
}

#[tokio::test]
async fn broker_with_an_embedded_store_comes_back_from_a_folder() {
    let folder = harness::directory();
    let parent = harness::directory();
    let url = format!("file://{}", folder.path().display());
    let data = parent.path().join("data");
    let restore = |flags: &[&str]| {
        program::run(
            &[&["meta", "restore", &url, "--timeout", "60s", "--data", data.to_str().unwrap()], flags]
                .concat(),
        )
    };
    assert_prints(&restore(&[]), 1, &["the bucket has no backup"]);
    assert_prints(&restore(&["a.backup"]), 2, &["either one bucket"]);
    let mut broker = Broker::dev(&data, &["--set", &format!("remote.storage.url={url}")]);
    broker.add_settings(&["remote.log.manager.task.interval.ms=100"]);
    broker.start();
    client::create_topic(&broker.bootstrap(), "t", 1, &topic_settings(&[])).await;
    let partition = Partition::at(&broker);
    partition.write(0..7).await;
    eventually_blocking("the folder has the topic", || restore(&[]).stderr.contains("t-0: offsets 0 to 5"));
    assert_prints(&restore(&["--take-over", "--yes"]), 1, &["stop the broker first"]);
    broker.kill();
    std::fs::remove_dir_all(&data).unwrap();

    restore(&[]).ok();
    assert!(!data.exists());
    restore(&["--take-over", "--yes"]).ok();
    broker.start();
    assert_eq!(partition.offset(END).await, 6);
    partition.write(6..9).await;
    partition.until_local_start(8).await;
    partition.assert_has(0..9).await;
    eventually_blocking("health is good", || broker.run(&["cluster", "health"]).code == 0);
}

#[test]
fn empty_broker_beside_the_bucket_of_a_lost_cluster_waits_for_the_restore() {
    run(1, &[], async |tiered| {
        let partition = tiered.create_evicted(&[1]).await;
        until_announced(tiered, &["t-0: offsets 0 to 5"]);
        lose_everything(tiered).await;

        let first = tiered.bucket.calls().len();
        tiered.bucket.treat(Action::Answer(503, "SlowDown"), move |call| call.number < first + 4);
        let broker = tiered.cluster.at(1);
        let from = broker.line_count();
        broker.spawn();
        broker.wait_for_line(from, "brings it back; to begin a new cluster");
        assert_eq!(tiered.cluster.etcd.keys(PREFIX).await, []);

        // A job has the variables of a broker, but is not in its pod.
        restore(
            tiered,
            &format!(
                "{TAKE_OVER} --set node.id={{ordinal}} --set admin.metrics.token=${{file:/no/such/file}}"
            ),
        )
        .ok();
        tiered.cluster.at(1).wait_until_it_serves(from);
        partition.assert_has(0..6).await;
    });
}

#[test]
fn empty_broker_creates_no_cluster_until_it_can_read_its_bucket() {
    run(1, &[], async |tiered| {
        lose_everything(tiered).await;
        tiered.bucket.refuse();
        let broker = tiered.cluster.at(1);
        let from = broker.line_count();
        broker.spawn();
        broker.wait_for_line(from, "to begin a new cluster without the bucket, remove remote.storage.url");
        assert_eq!(tiered.cluster.etcd.keys(PREFIX).await, []);

        tiered.bucket.list("").iter().for_each(|name| tiered.bucket.delete(name));
        tiered.bucket.heal();
        tiered.cluster.at(1).wait_until_it_serves(from);
    });
}
