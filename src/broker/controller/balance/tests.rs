use ketcd_base::types::{BrokerEpoch, TopicId, TopicName};
use ketcd_client::reports::PlannedMove;
use ketcd_controller::balance::{self, Goal, Plan};
use ketcd_metadata::image::{BrokerImage, ReplicaEntry, TopicImage};
use ketcd_metadata::keys::BrokerMetaValue;
use uuid::Uuid;

use super::*;
use crate::admin::leaving::check_leaving;
use crate::controller::rebalance_preview::preview;
use crate::controller::space::Space;

fn ids(ids: &[i32]) -> Vec<BrokerId> {
    ids.iter().copied().map(BrokerId).collect()
}

/// Registered brokers, absent brokers, and one partition of a topic `t` with these replicas.
fn image(live: &[i32], offline: &[i32], leaving: &[i32], replicas: &[i32]) -> ClusterImage {
    let mut image = ClusterImage::default();
    for id in ids(live) {
        image.brokers.insert(id, Arc::new(BrokerImage::of(id, BrokerEpoch(1))));
    }
    for id in ids(live).into_iter().chain(ids(offline)) {
        image.broker_meta.insert(id, Arc::new(BrokerMetaValue::default()));
    }
    for id in ids(leaving) {
        let marks = BTreeMap::from([(LEAVING.to_owned(), "true".to_owned())]);
        image.configs.insert(ConfigEntity::Broker(id), Arc::new(marks));
    }
    put(&mut image, PartitionImage { replicas: ids(replicas), ..PartitionImage::assigned(Vec::new()) });
    image
}

fn placed(image: &ClusterImage) -> Vec<PartitionAssignment> {
    super::placed(image, &|id| is_leaving(image, id))
}

fn unreachable_additions(image: &ClusterImage) -> Vec<Reassign> {
    super::unreachable_additions(image, &|id| is_leaving(image, id))
}

fn put(image: &mut ClusterImage, partition: PartitionImage) {
    let id = TopicId::new(Uuid::from_u128(1)).unwrap();
    let name = TopicName::new("t").unwrap();
    let topic = TopicImage {
        id,
        name: name.clone(),
        mod_revision: 1,
        deleting: false,
        partitions: vec![Arc::new(partition)],
    };
    image.topic_names.insert(name, id);
    image.topics.insert(id, Arc::new(topic));
}

#[test]
fn broker_cannot_leave_if_too_few_brokers_remain_for_its_partitions() {
    assert_eq!(check_leaving(&image(&[1, 2, 3, 4], &[], &[], &[1, 2, 3]), BrokerId(1)), Ok(()));
    let refused = check_leaving(&image(&[1, 2, 3], &[], &[], &[1, 2, 3]), BrokerId(1)).unwrap_err();
    assert_eq!(
        refused.to_string(),
        "broker 1 cannot leave: 1 topic needs 3 brokers, such as t, and only 2 others would stay: start \
         another broker first, or give those topics fewer replicas while this one drains (ketcd cluster \
         drain 1)"
    );
    let others_leave = image(&[1, 2, 3, 4], &[], &[4], &[1, 2, 3]);
    assert!(check_leaving(&others_leave, BrokerId(1)).is_err(), "a leaving broker accepts no replicas");
    assert_eq!(check_leaving(&others_leave, BrokerId(4)), Ok(()), "it has no replicas");
}

#[test]
fn next_broker_with_the_id_of_one_that_left_takes_leaderships_and_replicas() {
    let entry = |key: &str, value: &str| (key.to_owned(), value.to_owned());
    let throttle = entry("follower.replication.throttled.rate", "1000");
    let marks = [entry(LEAVING, "true"), entry(DRAINING, "true"), entry(CORDONED_LOG_DIRS, "*")];
    let mut entries = marks.into_iter().chain([throttle.clone()]).collect();
    clear_marks(&mut entries);
    assert_eq!(entries, BTreeMap::from([throttle]));
}

#[test]
fn broker_has_left_if_marked_as_leaving_without_replicas_and_offline() {
    let has_left = |live: &[i32], offline: &[i32], leaving: &[i32], replicas: &[i32]| {
        super::has_left(&image(live, offline, leaving, replicas), BrokerId(3))
    };
    assert!(has_left(&[1, 2], &[3], &[3], &[1, 2]));
    assert!(!has_left(&[1, 2, 3], &[], &[3], &[1, 2]), "it is registered");
    assert!(!has_left(&[1, 2], &[3], &[], &[1, 2]), "it is not marked as leaving");
    assert!(!has_left(&[1, 2], &[3], &[3], &[1, 3]), "it has a replica");
}

#[test]
fn moving_replicas_count_at_their_target_and_absent_brokers_get_none() {
    let mut image = image(&[1, 2], &[3], &[2], &[]);
    let leader = ReplicaEntry { id: BrokerId(1), epoch: BrokerEpoch(1) };
    let moving = PartitionImage {
        leader: Some(leader),
        replicas: ids(&[1, 3, 2]),
        adding: ids(&[3]),
        removing: ids(&[2]),
        ..PartitionImage::assigned(Vec::new())
    };
    put(&mut image, moving.clone());
    assert_eq!(placed(&image)[0].replicas, ids(&[1, 3]));
    assert!(placed(&image)[0].is_moving);
    assert_eq!(under_way(&image), 0, "broker 3 is offline");
    let given_up = unreachable_additions(&image);
    assert_eq!((given_up.len(), &given_up[0].target), (1, &None));
    let parts: Vec<BrokerPolicy> = members(&image, &BTreeSet::new(), &|id| is_leaving(&image, id))
        .iter()
        .map(|member| member.part)
        .collect();
    assert_eq!(parts, [BrokerPolicy::Takes, BrokerPolicy::Leaves, BrokerPolicy::Keeps]);
    let returned = BrokerImage::of(BrokerId(3), BrokerEpoch(9));
    image.brokers.insert(BrokerId(3), Arc::new(returned));
    assert_eq!((under_way(&image), unreachable_additions(&image).len()), (1, 0));
    let mut full = BrokerImage::of(BrokerId(3), BrokerEpoch(9));
    full.directories = vec![Uuid::from_u128(1)];
    full.offline_directories = full.directories.clone();
    let returned = image.brokers.insert(BrokerId(3), Arc::new(full)).unwrap();
    assert_eq!(
        (under_way(&image), unreachable_additions(&image).len()),
        (0, 0),
        "no other broker can take it"
    );
    let other = BrokerImage::of(BrokerId(4), BrokerEpoch(9));
    image.brokers.insert(BrokerId(4), Arc::new(other));
    assert_eq!((under_way(&image), unreachable_additions(&image).len()), (0, 1), "its disk is full");
    image.brokers.insert(BrokerId(3), returned);
    put(&mut image, PartitionImage { leader: None, ..moving });
    assert_eq!(under_way(&image), 0, "no live broker has the records");
}

#[test]
fn move_that_waits_for_a_broker_that_leaves_too_gets_another_target() {
    let entry = |id| ReplicaEntry { id: BrokerId(id), epoch: BrokerEpoch(1) };
    let stuck = PartitionImage {
        leader: Some(entry(1)),
        replicas: ids(&[2, 3, 1]),
        isr: vec![entry(1), entry(3)],
        adding: ids(&[3]),
        removing: ids(&[1]),
        ..PartitionImage::assigned(Vec::new())
    };
    for (leaving, is_moving) in [(&[1][..], true), (&[1, 2], false)] {
        let mut image = image(&[1, 3, 4], &[2], leaving, &[]);
        put(&mut image, stuck.clone());
        assert_eq!((under_way(&image), placed(&image)[0].is_moving), (0, is_moving));
        let members = super::members(&image, &BTreeSet::new(), &|id| is_leaving(&image, id));
        let plan = balance::plan(&members, &placed(&image), Goal::Leave, 10);
        let targets: Vec<_> = plan.moves.iter().map(|one| one.replicas.clone()).collect();
        assert_eq!(targets, if is_moving { vec![] } else { vec![ids(&[4, 3])] });
    }
}

#[test]
fn move_to_a_broker_that_has_left_is_cancelled() {
    let mut image = image(&[1, 2], &[3], &[3], &[]);
    let moving = PartitionImage {
        replicas: ids(&[3, 1, 2]),
        adding: ids(&[3]),
        removing: ids(&[2]),
        ..PartitionImage::assigned(Vec::new())
    };
    put(&mut image, moving);
    assert_eq!(unreachable_additions(&image).len(), 1);
}

#[test]
fn move_to_more_replicas_gets_another_target_in_place_of_a_broker_that_has_left() {
    let entry = |id| ReplicaEntry { id: BrokerId(id), epoch: BrokerEpoch(1) };
    let mut image = image(&[1, 2, 3], &[4], &[4], &[]);
    let growing = PartitionImage {
        leader: Some(entry(3)),
        replicas: ids(&[1, 4, 3]),
        isr: vec![entry(3), entry(1)],
        adding: ids(&[1, 4]),
        ..PartitionImage::assigned(Vec::new())
    };
    put(&mut image, growing);
    assert_eq!(unreachable_additions(&image).len(), 0);

    let members = super::members(&image, &BTreeSet::new(), &|id| is_leaving(&image, id));
    let plan = balance::plan(&members, &placed(&image), Goal::Leave, 10);
    assert_eq!(plan.moves[0].replicas, ids(&[1, 2, 3]));
}

#[test]
fn move_to_a_leaving_broker_is_cancelled_if_one_of_its_disks_is_full() {
    let moving = PartitionImage {
        replicas: ids(&[3, 1, 2]),
        adding: ids(&[3]),
        removing: ids(&[2]),
        ..PartitionImage::assigned(Vec::new())
    };
    for (full_disks, cancelled) in [(0, 0), (1, 1), (2, 1)] {
        let mut image = image(&[1, 2, 3], &[], &[3], &[]);
        put(&mut image, moving.clone());
        let target = Arc::make_mut(&mut image.brokers[&BrokerId(3)]);
        target.directories = vec![Uuid::from_u128(1), Uuid::from_u128(2)];
        target.offline_directories = target.directories[..full_disks].to_vec();

        assert_eq!(unreachable_additions(&image).len(), cancelled, "{full_disks} full disks");
    }
}

#[test]
fn long_outlook_lists_as_many_moves_as_fit_in_a_string() {
    let image = image(&[1, 2], &[], &[], &[1]);
    let one = Move {
        topic: TopicId::new(Uuid::from_u128(1)).unwrap(),
        partition: 0,
        replicas: ids(&[2]),
        copies: 1,
    };
    let plan = Plan { moves: vec![one; 5_000], ..Plan::default() };
    let space = Space::new(&image, &Vec::new(), 90);
    let summary = preview(&image, &space, &space, &plan, &plan.moves);
    assert_eq!((summary.partitions_left_out, summary.partitions, summary.copies), (5_000, 5_000, 5_000));
    assert_eq!(
        summary.moves[0],
        PlannedMove { topic: "t".into(), partition: 0, from: vec![1], to: vec![2], bytes: 0 }
    );
    let length = serde_json::to_string(&summary).unwrap().len();
    assert!((20_000..32_767).contains(&length), "{length}");
}

#[test]
fn cancelled_move_that_waits_for_a_gone_broker_is_planned_again_and_not_cancelled_again() {
    let mut image = image(&[1, 5], &[3, 4], &[3, 4], &[]);
    let leader = ReplicaEntry { id: BrokerId(1), epoch: BrokerEpoch(1) };
    let state = PartitionImage {
        adding: ids(&[4]),
        removing: ids(&[4]),
        replicas: ids(&[1, 3, 4]),
        ..PartitionImage::assigned(vec![leader])
    };
    put(&mut image, state);

    assert_eq!(unreachable_additions(&image), []);
    assert!(!placed(&image)[0].is_moving);
}
