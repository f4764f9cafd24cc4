//! The requests that create, report and change a mark, and the feature that guards them.

use futures_util::future::join_all;
use harness::client::{alter_config, connect, text, view};
use harness::{Broker, block_on, eventually, eventually_blocking};
use ketcd::broker::admin::adoption::TOPIC_ID_CONFIG;
use ketcd::client::messages::AlterConfigsRequest;
use ketcd::client::messages::alter_configs_request::AlterConfigsResource;
use ketcd::client::requests::mirrors::{self, CHANGES_KEY, MARK_SETTING, MarkChanges, RESOURCE_MIRROR};
use ketcd::protocol::error::ErrorCode;
use ketcd::types::RestoreId;
use ketcd::types::mirror::MirrorChange::{self, Promoted, Resumed, Synced};
use ketcd::types::mirror::MirrorMark;
use serde_json::{Value, json};

use super::{
    LOSS, MARK, STOP, TRUNCATED, assert_fails, broker_with_acls, change, change_by_id, create_mirror,
    create_troubled_mirror, id_of, mark_of, meta, run, try_create,
};

const RESOURCE_TOPIC: i8 = 2;

/// The key of a topic's value in etcd, with its revision and its value.
fn stored(broker: &Broker, topic: &str) -> Value {
    meta(broker, &["get", &format!("topics/id/{}", id_of(broker, topic)), "-o", "json"]).json()
}

#[test]
fn mark_is_reported_only_by_name_and_is_no_setting() {
    let broker = Broker::start_ephemeral(&["--topic", "plain"]);
    create_mirror(&broker, "copy");

    let created = MirrorMark { restore: Some(RestoreId::default()), ..serde_json::from_str(MARK).unwrap() };
    assert_eq!(mark_of(&broker, "copy"), Some(created));
    assert_eq!(mark_of(&broker, "plain"), None);
    let described = run(&broker, "topic describe copy --all-configs -o json").json();
    assert_eq!(described[0]["configs"].get(MARK_SETTING), None);
    assert!(!stored(&broker, "plain").to_string().contains("mirror"));
}

#[test]
fn bad_marks_create_no_topic() {
    let broker = Broker::start_ephemeral(&[]);
    let with = |field: &str, value: Value| {
        let mut mark: Value = serde_json::from_str(MARK).unwrap();
        mark[field] = value;
        mark.to_string()
    };

    for (mark, reason) in [
        ("true".to_owned(), "is not the mark of a mirror"),
        (with("first_offsets", json!([-1])), "negative"),
        (with("source_cluster_id", json!("x".repeat(256))), "longer than"),
        (with("stopped", json!({"2": TRUNCATED})), "no partition 2"),
    ] {
        let (code, why) = try_create(&broker, "copy", &[(MARK_SETTING, &mark)]);
        assert!(code == ErrorCode::InvalidConfig && why.contains(reason), "{code:?}: {why}");
    }

    let (_, why) = try_create(&broker, "__transaction_state", &[(MARK_SETTING, MARK)]);
    assert!(why.contains("cannot be a mirror"), "{why}");
    let adopted = [(MARK_SETTING, MARK), (TOPIC_ID_CONFIG, "ASNFZ4mrze_-3LqYdlQyEA")];
    let (_, why) = try_create(&broker, "copy", &adopted);
    assert!(why.contains("cannot become a mirror"), "{why}");
    assert_eq!(run(&broker, "topic list -o json").json(), json!([]));
}

#[test]
fn changes_of_a_topic_neither_set_nor_remove_its_mark() {
    let broker = Broker::start_ephemeral(&["--topic", "plain"]);
    let mark = create_troubled_mirror(&broker, "copy");

    block_on(async {
        let address = broker.bootstrap();
        let set = alter_config(&address, (RESOURCE_TOPIC, "plain"), MARK_SETTING, Some(MARK)).await;
        assert_eq!(set.unwrap().0, ErrorCode::InvalidConfig);
        alter_config(&address, (RESOURCE_TOPIC, "copy"), MARK_SETTING, None).await.unwrap();

        let emptied = [RESOURCE_TOPIC, RESOURCE_MIRROR].map(|kind| {
            AlterConfigsResource::default().with_resource_type(kind).with_resource_name(text("copy"))
        });
        let request = AlterConfigsRequest::default().with_resources(emptied.to_vec());
        let results = broker.peer().await.call(&request).await.unwrap().responses;
        assert_eq!([results[0].error_code, results[1].error_code], [0, ErrorCode::InvalidRequest.code()]);
    });
    run(&broker, "topic alter copy --partitions 3").ok();

    assert_eq!(mark_of(&broker, "copy"), mark);
    assert_eq!(mark_of(&broker, "plain"), None);
}

#[test]
fn creating_and_changing_a_mirror_need_alter_on_the_topic() {
    let broker = broker_with_acls();
    create_mirror(&broker, "copy");
    create_mirror(&broker, "own");
    for topic in ["copy", "new"] {
        run(&broker, &format!("acl add --user ANONYMOUS --topic {topic} --operation all")).ok();
        run(&broker, &format!("acl add --user ANONYMOUS --topic {topic} --operation alter --deny")).ok();
    }

    assert_eq!(try_create(&broker, "new", &[(MARK_SETTING, MARK)]).0, ErrorCode::TopicAuthorizationFailed);
    assert_eq!(try_create(&broker, "new", &[]).0, ErrorCode::None);
    assert!(change(&broker, "copy", &[Promoted]).unwrap_err().is(ErrorCode::TopicAuthorizationFailed));

    // The permission is for the name, so the id must belong to that name.
    let refused = change_by_id(&broker, "own", id_of(&broker, "copy"), &[Promoted]).unwrap_err();
    assert!(refused.is(ErrorCode::UnknownTopicId), "{refused}");
    assert!(mark_of(&broker, "copy").is_some());
}

#[test]
fn change_is_written_only_if_it_is_new_and_valid() {
    let broker = Broker::start_ephemeral(&[]);
    let mark = create_troubled_mirror(&broker, "copy").unwrap();
    assert_eq!(json!(mark.lost), json!({"0": [{"start": 5, "end": 9}]}));
    assert_eq!(mark.stopped, [(1, TRUNCATED)].into());
    let before = stored(&broker, "copy");
    assert!(before.to_string().contains(r#""cause":"truncated""#), "{before}");

    change(
        &broker,
        "copy",
        &[LOSS, STOP, Synced { at_ms: 999, tombstone_retention_ms: None }, Resumed { partition: 0 }],
    )
    .unwrap();
    for bad in [
        MirrorChange::Lost { partition: 2, offsets: 0..1 },
        MirrorChange::Lost { partition: 0, offsets: -4..1 },
        MirrorChange::Stopped { partition: -1, stop: TRUNCATED },
    ] {
        let refused = change(&broker, "copy", &[Synced { at_ms: 2000, tombstone_retention_ms: None }, bad])
            .unwrap_err();
        assert!(refused.is(ErrorCode::InvalidRequest), "{refused}");
    }
    let address = broker.bootstrap();
    let unreadable = alter_config(&address, (RESOURCE_MIRROR, "copy"), CHANGES_KEY, Some("{"));
    assert_eq!(block_on(unreadable).unwrap().0, ErrorCode::InvalidRequest);

    assert_eq!(stored(&broker, "copy"), before);
}

#[test]
fn mark_grows_beyond_the_size_of_one_request_until_its_limit_and_can_still_be_promoted() {
    let broker = Broker::start_ephemeral(&[]);
    run(&broker, &format!("topic create copy -p 1200 -c {MARK_SETTING}={MARK}")).ok();
    let id = id_of(&broker, "copy");
    let losses = (0..1200).flat_map(|partition| {
        (1..=4).map(move |loss| MirrorChange::Lost { partition, offsets: loss << 60..(loss << 60) + 1 })
    });

    let requests = Vec::from_iter(losses);
    let refused = requests.chunks(300).try_for_each(|losses| change_by_id(&broker, "copy", id, losses));
    let refused = refused.unwrap_err();

    assert!(refused.is(ErrorCode::InvalidRequest) && refused.to_string().contains("the limit"), "{refused}");
    assert!(mark_of(&broker, "copy").unwrap().lost.len() > 1000);
    change(&broker, "copy", &[Promoted]).unwrap();
}

#[test]
fn promotion_can_be_repeated_and_ends_all_other_changes() {
    let broker = Broker::start_ephemeral(&[]);
    create_troubled_mirror(&broker, "copy");

    for _ in 0..2 {
        change(&broker, "copy", &[Promoted]).unwrap();
        assert_eq!(mark_of(&broker, "copy"), None);
    }

    assert!(
        change(&broker, "copy", &[Synced { at_ms: 2000, tombstone_retention_ms: None }])
            .unwrap_err()
            .is(ErrorCode::PolicyViolation)
    );
    assert!(!stored(&broker, "copy").to_string().contains("\"mirror\""));
    broker.run_with(&["topic", "produce", "copy"], "own\n").ok();
}

#[test]
fn change_for_a_deleted_mirror_does_not_reach_its_successor() {
    let broker = Broker::start_ephemeral(&[]);
    create_mirror(&broker, "copy");
    let deleted = id_of(&broker, "copy");
    run(&broker, "topic delete copy --yes").ok();
    create_mirror(&broker, "copy");

    assert!(change_by_id(&broker, "copy", deleted, &[Promoted]).unwrap_err().is(ErrorCode::UnknownTopicId));
    assert!(mark_of(&broker, "copy").is_some());
}

#[test]
fn loss_stop_and_promotion_are_audited_once_and_syncs_never() {
    let broker = Broker::start_ephemeral(&[]);
    create_mirror(&broker, "copy");
    for change_of_mark in
        [Synced { at_ms: 2000, tombstone_retention_ms: None }, LOSS, LOSS, STOP, STOP, Promoted, Promoted]
    {
        change(&broker, "copy", &[change_of_mark]).unwrap();
    }

    // The trail is written in order, so it is complete once it has this later entry.
    run(&broker, "topic create last").ok();
    let trail = eventually_blocking("the last entry", || {
        Some(meta(&broker, &["get", "audit/"]).ok()).filter(|trail| trail.contains("created topic last"))
    });
    for event in ["offsets 5 to 8 of partition 0", "partition 1 is stopped", "it is promoted"] {
        assert_eq!(trail.matches(event).count(), 1, "{trail}");
        broker.wait_for_line(0, event);
    }
    assert_eq!(trail.matches("changed mirror copy").count(), 3, "{trail}");
}

#[test]
fn changes_through_several_brokers_are_all_kept_and_health_reports_them_once() {
    let broker = Broker::start_dev(&["--nodes", "3"]);
    run(&broker, &format!("topic create copy -p 12 -c {MARK_SETTING}={MARK}")).ok();
    let topic_id = id_of(&broker, "copy");

    block_on(async {
        let addresses = eventually("three brokers", async || {
            let brokers = view(&[broker.bootstrap()], "copy").await.brokers;
            (brokers.len() == 3).then(|| Vec::from_iter(brokers.into_values()))
        });
        let addresses = addresses.await;
        let stops = (0..12).zip(addresses.iter().cycle()).map(|(partition, address)| async move {
            let changes = vec![MirrorChange::Stopped { partition, stop: TRUNCATED }];
            let mut peer = connect(address).await;
            mirrors::change_mark(&mut peer, "copy", &MarkChanges::new(topic_id, changes)).await.unwrap();

            let mut marks = mirrors::marks(&mut peer, ["copy".to_owned()]).await.unwrap();
            assert!(marks.remove("copy").unwrap().unwrap().unwrap().stopped.contains_key(&partition));
        });
        join_all(stops).await;
    });

    let health = eventually_blocking("health knows all stops", || {
        Some(run(&broker, "cluster health").stdout).filter(|health| health.contains("in 12 partitions of"))
    });
    assert_eq!(health.matches("the copy has stopped").count(), 1, "{health}");
}

#[test]
fn mirrors_need_their_feature_level_and_keep_it_from_being_lowered() {
    let broker = Broker::start_ephemeral(&["--set", "delete.undo.ms=3600000"]);
    run(&broker, "cluster features mirror.version=0").ok();
    let (code, why) = try_create(&broker, "copy", &[(MARK_SETTING, MARK)]);
    assert!(
        code == ErrorCode::InvalidConfig && why.contains("ketcd cluster features mirror.version=1"),
        "{why}"
    );

    run(&broker, "cluster features mirror.version=1").ok();
    create_mirror(&broker, "copy");
    for lower in ["mirror.version=0", "mirror.version=0 --unsafe"] {
        assert_fails(run(&broker, &format!("cluster features {lower}")), "Topic copy is a mirror");
    }

    run(&broker, "topic delete copy --yes").ok();
    assert_fails(run(&broker, "cluster features mirror.version=0"), "can still come back");
    run(&broker, "topic delete copy --now --yes").ok();
    run(&broker, "cluster features mirror.version=0").ok();
}
