use proptest::prelude::*;
use uuid::Uuid;

use super::*;
use crate::placement::{Candidate, place};

fn topic(number: u128) -> TopicId {
    TopicId::new(Uuid::from_u128(number + 1)).unwrap()
}

fn members(brokers: &[(i32, Option<&str>, BrokerPolicy)]) -> Vec<Member> {
    brokers
        .iter()
        .map(|(id, rack, part)| Member {
            id: BrokerId(*id),
            location: Location::of(rack.unwrap_or(""), ""),
            part: *part,
            room_bytes: u64::MAX,
            room_replicas: usize::MAX,
            capacity_bytes: 0,
            other_bytes: 0,
        })
        .collect()
}

fn taking(ids: std::ops::RangeInclusive<i32>) -> Vec<Member> {
    members(&ids.map(|id| (id, None, BrokerPolicy::Takes)).collect::<Vec<_>>())
}

fn placed_on(brokers: &[Member], topics: u128, partitions: i32, replicas: i32) -> Vec<PartitionAssignment> {
    let candidates: Vec<Candidate> =
        brokers.iter().map(|member| Candidate { id: member.id, location: member.location.clone() }).collect();
    let mut all = Vec::new();
    for number in 0..topics {
        let start = usize::try_from(number).unwrap();
        let placed = place(&candidates, partitions, replicas, start).unwrap();
        all.extend((0..).zip(placed).map(|(partition, replicas)| PartitionAssignment {
            topic: topic(number),
            partition,
            replicas,
            substitutes: Vec::new(),
            is_moving: false,
            size_bytes: 0,
        }));
    }
    all
}

#[test]
fn replicas_go_only_to_brokers_with_room_for_them() {
    let mut brokers = taking(1..=3);
    let mut partitions = placed_on(&brokers[..1], 1, 4, 1);
    (brokers[0].part, brokers[1].room_bytes, brokers[2].room_bytes) = (BrokerPolicy::Leaves, 50, 250);
    partitions.iter_mut().for_each(|placed| placed.size_bytes = 100);
    partitions[3].size_bytes = 10;
    let plan = plan(&brokers, &partitions, Goal::Leave, 10);
    let targets: Vec<_> = plan.moves.iter().map(|one| (one.partition, one.replicas[0].get())).collect();
    assert_eq!(targets, [(0, 3), (1, 3), (3, 2)]);
    assert_eq!(plan.stuck, [(topic(0), 2)]);
}

#[test]
fn only_substitutes_move_back_and_only_where_there_is_room() {
    let racks = [(1, "a"), (2, "a"), (3, "b"), (4, "b")];
    let mut brokers = members(&racks.map(|(id, rack)| (id, Some(rack), BrokerPolicy::Takes)));
    let mut partitions = placed_on(&brokers[..2], 1, 3, 2);
    for placed in &mut partitions[..2] {
        placed.substitutes.push(Substitute { id: BrokerId(2), replaces: BrokerId(4) });
        placed.size_bytes = 100;
    }
    (brokers[2].room_bytes, brokers[3].room_bytes) = (150, 150);
    let moves = plan(&brokers, &partitions, Goal::Back, 10).moves;
    let targets: Vec<_> = moves.into_iter().map(|one| one.replicas).collect();
    assert_eq!(targets, [[1, 4].map(BrokerId), [3, 1].map(BrokerId)]);
}

/// One topic for each entry: its replicas, its number of partitions, and their size.
fn sized(topics: &[(&[i32], i32, u64)]) -> Vec<PartitionAssignment> {
    let mut all = Vec::new();
    for (number, (replicas, partitions, size_bytes)) in (0..).zip(topics) {
        all.extend((0..*partitions).map(|partition| PartitionAssignment {
            topic: topic(number),
            partition,
            replicas: replicas.iter().copied().map(BrokerId).collect(),
            substitutes: Vec::new(),
            is_moving: false,
            size_bytes: *size_bytes,
        }));
    }
    all
}

/// Like [`sized`], but each partition is a topic of its own, so that no replica moves to spread a topic.
fn unrelated(partitions: &[(&[i32], i32, u64)]) -> Vec<PartitionAssignment> {
    let alone = |(number, placed)| PartitionAssignment { topic: topic(number), partition: 0, ..placed };
    (0..).zip(sized(partitions)).map(alone).collect()
}

fn bytes_on(member: &Member, partitions: &[PartitionAssignment]) -> u64 {
    partitions
        .iter()
        .filter(|placed| placed.replicas.contains(&member.id))
        .map(|placed| placed.size_bytes)
        .sum()
}

/// Gives each broker a disk of 1,000 bytes, of which it may use 900.
fn measure(members: &mut [Member], partitions: &[PartitionAssignment]) {
    for member in members {
        member.capacity_bytes = 1_000;
        member.room_bytes = 900_u64.saturating_sub(bytes_on(member, partitions));
    }
}

/// Rebalances as the controller does, and checks the room at each step. Returns the bytes of each broker, and
/// the number of copies.
fn rebalance(
    mut members: Vec<Member>,
    mut partitions: Vec<PartitionAssignment>,
    most: usize,
) -> (Vec<u64>, usize) {
    let mut copies = 0;
    for _ in 0..500 {
        measure(&mut members, &partitions);
        let next = plan(&members, &partitions, Goal::Spread, most);
        if next.is_empty() {
            return (members.iter().map(|member| bytes_on(member, &partitions)).collect(), copies);
        }

        assert!(next.moves.len() <= most + 1);
        let after = applied(&partitions, &next);
        for member in &members {
            let others =
                partitions.iter().zip(&after).filter(|(before, _)| !before.replicas.contains(&member.id));
            let others: Vec<_> = others.map(|(_, after)| after.clone()).collect();
            assert!(bytes_on(member, &others) <= member.room_bytes, "{member:?}: {next:?}");
        }
        copies += next.copies();
        partitions = after;
    }
    panic!("the plans do not terminate");
}

#[test]
fn rebalance_leaves_out_and_names_what_does_not_fit() {
    let partitions = unrelated(&[(&[1], 2, 400), (&[2], 20, 40)]);
    let mut brokers = taking(1..=2);
    measure(&mut brokers, &partitions);

    let plan = plan(&brokers, &partitions, Goal::Spread, usize::MAX);
    assert_eq!(plan.copies(), 2);
    assert_eq!(without_limits(&brokers, &applied(&partitions, &plan), Goal::Spread).len(), 7);
}

#[test]
fn only_a_replacement_gives_up_a_rack_for_lack_of_room() {
    let racks = [(1, "a"), (2, "b"), (3, "a"), (4, "b")];
    let mut brokers = members(&racks.map(|(id, rack)| (id, Some(rack), BrokerPolicy::Takes)));
    brokers[0].part = BrokerPolicy::Leaves;
    brokers[2].room_bytes = 150;

    let targets = |goal| -> Vec<_> {
        plan(&brokers, &sized(&[(&[1, 2], 2, 100)]), goal, 10)
            .moves
            .iter()
            .map(|one| one.replicas[0].get())
            .collect()
    };
    assert_eq!(targets(Goal::Leave), [3]);
    assert_eq!(targets(Goal::Replace), [3, 4]);

    brokers[2].part = BrokerPolicy::Keeps;
    assert!(plan(&brokers, &sized(&[(&[1, 2], 2, 100)]), Goal::Leave, 10).is_empty());
}

#[test]
fn drain_places_large_partitions_first() {
    let mut brokers = taking(1..=3);
    brokers.iter_mut().for_each(|member| member.room_bytes = 88);
    brokers[0].part = BrokerPolicy::Leaves;
    assert_eq!(plan(&brokers, &sized(&[(&[1], 6, 8), (&[1], 1, 70)]), Goal::Leave, 10).copies(), 7);
}

#[test]
fn disks_that_are_even_with_their_other_files_exchange_nothing() {
    let mut brokers = taking(1..=2);
    brokers[1].other_bytes = 500;
    assert_eq!(rebalance(brokers, unrelated(&[(&[1], 8, 70), (&[2], 8, 10)]), 10).1, 0);
}

#[test]
fn new_broker_gets_its_share_of_the_bytes_without_additional_copies() {
    for most in [1, 3, 100] {
        let topics = [[(&[1][..], 1, 100); 6], [(&[1][..], 1, 1); 6]].concat();
        assert_eq!(rebalance(taking(1..=2), sized(&topics), most), (vec![303, 303], 6));
    }
}

#[test]
fn brokers_with_even_counts_exchange_replicas_only_if_their_disks_differ_much() {
    for most in [1, 100] {
        let with_large = |size| rebalance(taking(1..=2), unrelated(&[(&[1], 8, size), (&[2], 8, 10)]), most);
        assert_eq!(with_large(100), (vec![440, 440], 8));
        assert_eq!(with_large(15), (vec![120, 80], 0));
    }
}

#[test]
fn broker_without_room_is_relieved_before_it_takes_a_replica_in_exchange() {
    for most in [1, 100] {
        let partitions = sized(&[(&[1], 8, 120), (&[2], 8, 10)]);
        assert_eq!(rebalance(taking(1..=2), partitions, most), (vec![520, 520], 8));
    }
}

fn applied(partitions: &[PartitionAssignment], plan: &Plan) -> Vec<PartitionAssignment> {
    let mut after = partitions.to_vec();
    for one in plan.moves.iter().chain(&plan.leaders) {
        let place = after.iter_mut().find(|it| (it.topic, it.partition) == (one.topic, one.partition));
        place.unwrap().replicas.clone_from(&one.replicas);
    }
    after
}

/// The number of replicas and of preferred leaders of each broker.
fn shares(members: &[Member], partitions: &[PartitionAssignment]) -> Vec<(usize, usize)> {
    let share = |member: &Member| {
        let holds = partitions.iter().filter(|placed| placed.replicas.contains(&member.id)).count();
        (holds, partitions.iter().filter(|placed| placed.replicas.first() == Some(&member.id)).count())
    };
    members.iter().map(share).collect()
}

#[test]
fn new_brokers_get_their_share_with_minimal_copies() {
    let partitions = placed_on(&taking(1..=3), 2, 30, 3);
    let all = taking(1..=5);
    let plan = plan(&all, &partitions, Goal::Even, usize::MAX);
    assert_eq!(plan.copies(), 72, "180 replicas on five brokers are 36 each");
    let after = applied(&partitions, &plan);
    assert_eq!(shares(&all, &after), [(36, 12); 5]);
}

#[test]
fn leaving_broker_loses_all_replicas_and_no_others_move() {
    let mut all = taking(1..=5);
    let partitions = placed_on(&all, 1, 50, 3);
    all[4].part = BrokerPolicy::Leaves;
    let plan = plan(&all, &partitions, Goal::Leave, usize::MAX);
    assert_eq!((plan.copies(), plan.stuck.len()), (30, 0));
    let after = applied(&partitions, &plan);
    let held: Vec<usize> = shares(&all, &after).iter().map(|(replicas, _)| *replicas).collect();
    assert_eq!(held.iter().sum::<usize>(), 150);
    assert_eq!(held[4], 0);
    assert!(held[..4].iter().all(|count| (36..=39).contains(count)), "{held:?}");
}

#[test]
fn plan_reports_replicas_that_no_other_broker_can_take() {
    let mut all = taking(1..=3);
    let partitions = placed_on(&all, 1, 1, 3);
    all[0].part = BrokerPolicy::Leaves;
    let plan = plan(&all, &partitions, Goal::Even, usize::MAX);
    assert_eq!((plan.moves.len(), plan.stuck), (0, vec![(topic(0), 0)]));
}

#[test]
fn replicas_spread_when_new_racks_appear() {
    let first = members(&[
        (1, Some("a"), BrokerPolicy::Takes),
        (2, Some("a"), BrokerPolicy::Takes),
        (3, Some("a"), BrokerPolicy::Takes),
    ]);
    let partitions = placed_on(&first, 1, 12, 3);
    let mut all = first;
    all.extend(members(&[(4, Some("b"), BrokerPolicy::Takes), (5, Some("c"), BrokerPolicy::Takes)]));
    let plan = plan(&all, &partitions, Goal::Even, usize::MAX);
    for placed in applied(&partitions, &plan) {
        assert!(
            placed.replicas.contains(&BrokerId(4)) && placed.replicas.contains(&BrokerId(5)),
            "{placed:?}"
        );
    }
}

#[test]
fn plan_ignores_partitions_in_reassignment_and_unregistered_brokers() {
    let mut all = taking(1..=4);
    let mut partitions = placed_on(&all[..2], 1, 8, 1);
    partitions[0].is_moving = true;
    all[3].part = BrokerPolicy::Keeps;
    let plan = plan(&all, &partitions, Goal::Even, usize::MAX);
    let after = applied(&partitions, &plan);
    assert_eq!(after[0], partitions[0]);
    assert_eq!(shares(&all, &after)[3], (0, 0));
    assert!(!plan.is_empty());
}

#[test]
fn replicas_that_share_a_node_move_only_if_that_is_the_goal() {
    let mut brokers = taking(1..=5);
    let partitions = placed_on(&brokers, 1, 20, 3);
    for (member, node) in brokers.iter_mut().zip(["a", "b", "c", "a", "b"]) {
        member.location = Location::of("", node);
    }
    assert!(plan(&brokers, &partitions, Goal::Even, usize::MAX).is_empty());
    let shares = |placed: &PartitionAssignment| {
        placed.replicas.iter().any(|id| placed.replicas.contains(&BrokerId(id.get() + 3)))
    };
    assert!(partitions.iter().any(shares));
    assert!(!applied(&partitions, &plan(&brokers, &partitions, Goal::Spread, usize::MAX)).iter().any(shares));
}

/// A random cluster: brokers in racks and on nodes (0: none), some leaving or keeping their replicas, and
/// randomly placed topics.
fn cluster() -> impl Strategy<Value = (Vec<Member>, Vec<PartitionAssignment>)> {
    (2..8_usize, 0..4_usize, 0..5_usize).prop_flat_map(|(brokers, racks, nodes)| {
        let parts = prop::collection::vec(
            prop_oneof![
                8 => Just(BrokerPolicy::Takes),
                1 => Just(BrokerPolicy::Keeps),
                1 => Just(BrokerPolicy::Leaves),
            ],
            brokers,
        );
        let partition =
            (0..3_u128, Just((1..=brokers as i32).collect::<Vec<_>>()).prop_shuffle(), 1..4_usize);
        let partitions = prop::collection::vec(partition, 0..40);
        (parts, partitions).prop_map(move |(parts, partitions)| {
            let members = (1..).zip(parts).map(|(id, part)| Member {
                id: BrokerId(id),
                location: Location {
                    rack: (racks > 0).then(|| format!("rack-{}", id as usize % racks)),
                    node: (nodes > 0).then(|| format!("node-{}", id as usize % nodes)),
                },
                part,
                room_bytes: u64::MAX,
                room_replicas: usize::MAX,
                capacity_bytes: 0,
                other_bytes: 0,
            });
            let placed =
                (0..).zip(partitions).map(|(partition, (number, order, factor))| PartitionAssignment {
                    topic: topic(number),
                    partition,
                    replicas: order.into_iter().take(factor).map(BrokerId).collect(),
                    substitutes: Vec::new(),
                    is_moving: false,
                    size_bytes: 0,
                });
            (members.collect(), placed.collect())
        })
    })
}

fn racks_of(members: &[Member], placed: &PartitionAssignment) -> usize {
    let rack = |id: &BrokerId| members.iter().find(|member| member.id == *id).unwrap().location.rack.clone();
    placed.replicas.iter().map(rack).collect::<BTreeSet<_>>().len()
}

proptest! {
    #![proptest_config(support::property(256))]

    #[test]
    fn plan_keeps_replication_factor_and_uses_only_brokers_that_take_replicas(
        (members, partitions) in cluster(),
    ) {
        let plan = plan(&members, &partitions, Goal::Spread, usize::MAX);
        for (before, after) in partitions.iter().zip(applied(&partitions, &plan)) {
            prop_assert_eq!(before.replicas.len(), after.replicas.len());
            prop_assert_eq!(after.replicas.iter().collect::<BTreeSet<_>>().len(), after.replicas.len());
            for id in after.replicas.iter().filter(|id| !before.replicas.contains(id)) {
                let part = members.iter().find(|member| member.id == *id).unwrap().part;
                prop_assert_eq!(part, BrokerPolicy::Takes);
            }
            let leaves = |id: &BrokerId| {
                members.iter().any(|it| it.id == *id && it.part == BrokerPolicy::Leaves)
            };
            let is_stuck = plan.stuck.contains(&(after.topic, after.partition));
            prop_assert_eq!(after.replicas.iter().any(leaves), is_stuck);
        }
    }

    #[test]
    fn partitions_spread_over_no_fewer_racks_than_before((mut members, partitions) in cluster()) {
        members.iter_mut().for_each(|member| member.part = BrokerPolicy::Takes);
        let plan = plan(&members, &partitions, Goal::Spread, usize::MAX);
        let racks = members.iter().map(|member| &member.location.rack).collect::<BTreeSet<_>>().len();
        for placed in applied(&partitions, &plan) {
            prop_assert_eq!(racks_of(&members, &placed), placed.replicas.len().min(racks));
        }
    }

    #[test]
    fn without_racks_partitions_spread_over_as_many_nodes_as_possible(
        (mut members, partitions) in cluster(),
    ) {
        for member in &mut members {
            (member.location.rack, member.part) = (None, BrokerPolicy::Takes);
        }
        let nodes = |ids: &[BrokerId]| {
            let holders = members.iter().filter(|it| ids.contains(&it.id));
            holders.map(|it| &it.location.node).collect::<BTreeSet<_>>().len()
        };
        let all = nodes(&members.iter().map(|member| member.id).collect::<Vec<_>>());
        for placed in applied(&partitions, &plan(&members, &partitions, Goal::Spread, usize::MAX)) {
            prop_assert_eq!(nodes(&placed.replicas), placed.replicas.len().min(all));
        }
        let even = plan(&members, &partitions, Goal::Even, usize::MAX);
        for (before, after) in partitions.iter().zip(applied(&partitions, &even)) {
            prop_assert!(nodes(&after.replicas) >= nodes(&before.replicas));
        }
    }

    #[test]
    fn without_racks_replicas_are_even_after_the_fewest_moves((mut members, partitions) in cluster()) {
        for member in &mut members {
            (member.location, member.part) = (Location::default(), BrokerPolicy::Takes);
        }
        let plan = plan(&members, &partitions, Goal::Even, usize::MAX);
        let held = |partitions: &[PartitionAssignment]| -> Vec<usize> {
            shares(&members, partitions).into_iter().map(|(replicas, _)| replicas).collect()
        };
        let before = held(&partitions);
        let after = held(&applied(&partitions, &plan));
        prop_assert!(after.iter().max().unwrap() - after.iter().min().unwrap() <= 1, "{:?}", after);
        let all = before.iter().sum::<usize>();
        let brokers = members.len();
        let over: usize = before.iter().map(|count| count.saturating_sub(all.div_ceil(brokers))).sum();
        let under: usize = before.iter().map(|count| (all / brokers).saturating_sub(*count)).sum();
        prop_assert!(plan.copies() <= over.max(under), "{} copies for {:?}", plan.copies(), before);
    }

    #[test]
    fn plans_with_sizes_terminate_and_fill_no_disk(
        (members, mut partitions) in cluster(),
        sizes in prop::collection::vec(prop_oneof![0..10_u64, 0..300_u64], 40),
        most in 1..50_usize,
    ) {
        partitions.iter_mut().zip(sizes).for_each(|(placed, size)| placed.size_bytes = size);
        let bytes: u64 = members.iter().map(|member| bytes_on(member, &partitions)).sum();
        prop_assert_eq!(rebalance(members, partitions, most).0.iter().sum::<u64>(), bytes);
    }

    #[test]
    fn limited_plans_terminate((members, mut partitions) in cluster(), most in 1..5_usize) {
        let before: usize = shares(&members, &partitions).iter().map(|(replicas, _)| replicas).sum();
        let mut rounds = 0;
        loop {
            let next = plan(&members, &partitions, Goal::Spread, most);
            // The last move may be the first half of an exchange.
            prop_assert!(next.moves.len() <= most + 1);
            if next.is_empty() {
                break;
            }
            partitions = applied(&partitions, &next);
            rounds += 1;
            prop_assert!(rounds < 500, "the plans do not terminate");
        }
        let held: Vec<usize> = shares(&members, &partitions).iter().map(|(replicas, _)| *replicas).collect();
        prop_assert_eq!(held.iter().sum::<usize>(), before);
        let is_simple = members
            .iter()
            .all(|member| member.location == Location::default() && member.part == BrokerPolicy::Takes);
        if is_simple {
            prop_assert!(held.iter().max().unwrap() - held.iter().min().unwrap() <= 1, "{:?}", held);
        }
    }
}

proptest! {
    // One move makes way for another in about one cluster of a thousand.
    #![proptest_config(support::property(2_500))]

    #[test]
    fn second_plan_is_empty_after_first_is_applied((members, partitions) in cluster()) {
        let first = plan(&members, &partitions, Goal::Spread, usize::MAX);
        let after = applied(&partitions, &first);
        let second = plan(&members, &after, Goal::Spread, usize::MAX);
        prop_assert!(second.is_empty(), "{:?}", second);
    }
}

/// Carries out the plans of a rebalance, a few moves at a time, until one is empty.
fn rebalanced(brokers: &[Member], mut partitions: Vec<PartitionAssignment>) -> Vec<PartitionAssignment> {
    for _ in 0..1_000 {
        let plan = plan(brokers, &partitions, Goal::Spread, 4);
        if plan.is_empty() {
            return partitions;
        }
        for Move { topic, partition, replicas, .. } in plan.moves.into_iter().chain(plan.leaders) {
            let moved = partitions.iter_mut().find(|it| (it.topic, it.partition) == (topic, partition));
            moved.unwrap().replicas = replicas;
        }
    }
    panic!("the rebalance does not end");
}

/// Returns the most replicas of a topic that one broker has, of the first `places` replicas of each
/// partition.
fn most_on_a_broker(partitions: &[PartitionAssignment], of: TopicId, places: usize) -> usize {
    let mut counts = BTreeMap::<_, usize>::new();
    let replicas =
        partitions.iter().filter(|it| it.topic == of).flat_map(|it| it.replicas.iter().take(places));
    replicas.for_each(|id| *counts.entry(id).or_default() += 1);
    counts.into_values().max().unwrap()
}

#[test]
fn new_broker_gets_its_part_of_the_leaders_of_each_topic() {
    let brokers = taking(1..=4);
    let sizes = [3, 6, 12];
    let of_size = sizes.map(|size| placed_on(&brokers[..3], 20, size, 3));
    let of_topic =
        |number: usize| of_size[number % 3].iter().filter(move |it| it.topic == topic(number as u128));

    let after = rebalanced(&brokers, (0..20).flat_map(of_topic).cloned().collect());
    for number in 0..20 {
        let share = sizes[number % 3].unsigned_abs().div_ceil(4) as usize;
        assert_eq!(most_on_a_broker(&after, topic(number as u128), 1), share, "topic {number}");
    }
}

#[test]
fn new_broker_does_not_get_all_partitions_of_the_only_large_topic() {
    let mut brokers = taking(1..=4);
    brokers.iter_mut().for_each(|member| member.capacity_bytes = 10_000);
    let mut partitions = placed_on(&brokers[..3], 8, 6, 1);
    partitions.iter_mut().for_each(|it| it.size_bytes = if it.topic == topic(0) { 500 } else { 1 });
    assert_eq!(most_on_a_broker(&rebalanced(&brokers, partitions), topic(0), 1), 2);
}

#[test]
fn topics_that_each_have_a_broker_of_their_own_are_spread_although_the_totals_are_even() {
    let brokers = taking(1..=3);
    let mut partitions = placed_on(&brokers, 3, 6, 1);
    for (placed, id) in partitions.iter_mut().zip([1, 2, 3].into_iter().flat_map(|id| [id; 6])) {
        placed.replicas = vec![BrokerId(id)];
    }
    let after = rebalanced(&brokers, partitions);
    assert_eq!([0, 1, 2].map(|number| most_on_a_broker(&after, topic(number), 1)), [2; 3]);
}
