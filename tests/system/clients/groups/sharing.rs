//! Members share partitions, and later members continue at the committed offsets.

use std::collections::BTreeSet;

use serde_json::json;

use super::member::{Member, all_consumed, all_of, committed, in_events, produce, settled, times_consumed};
use super::variant::{ALL, Variant, for_each_variant};
use crate::clients::fixture::shared;

#[test]
fn single_consumer_reads_all_records_and_continues_after_restart() {
    let clients = &shared();
    for_each_variant(
        |_| true,
        |variant| {
            let topic = variant.own("lone");
            clients.create_topic(clients.creator(), &topic, 3, &json!({}));
            produce(clients, variant, &topic, 3, 50);
            let all = all_of(&topic, 3);
            let mut joining = variant.joining(&topic, &topic);
            joining["commit"] = json!("none");
            let mut first = Member::join(clients, variant, &joining);
            settled(&mut [&mut first], &all);
            all_consumed(&mut [&mut first], &[], &all, 50);
            let commits = first.commit();
            assert_eq!(
                commits,
                json!({format!("{topic}-0"): 50, format!("{topic}-1"): 50, format!("{topic}-2"): 50})
            );
            assert!(committed(clients, variant, &topic, &topic).into_values().eq([50; 3]));
            first.leave();

            produce(clients, variant, &topic, 3, 30);
            let mut second = Member::join(clients, variant, &joining);
            all_consumed(&mut [&mut second], &first.records, &all, 80);
            let again = times_consumed([&*first.records, &*second.records].into_iter(), &all, 80);
            assert!(again.values().all(|times| *times == 1), "exactly once: {again:?}");
            second.leave();
            // With auto commit off, the second member committed nothing.
            assert!(committed(clients, variant, &topic, &topic).into_values().eq([50; 3]));
        },
    );
}

/// One group is consumed by one client after another: each begins exactly where the previous one committed.
#[test]
fn clients_resume_from_offsets_committed_by_other_clients() {
    let clients = &shared();
    let variants: Vec<Variant> =
        ALL.into_iter().filter(|variant| variant.family.missing().is_none()).collect();
    let Some(first) = variants.first() else { return };
    let topic = &*first.own("handed-on");
    clients.create_topic(clients.creator(), topic, 2, &json!({}));
    let mut end = 0;
    for variant in variants {
        produce(clients, variant, topic, 2, 10);
        let mut joining = variant.joining(topic, topic);
        joining["commit"] = json!("none");
        let mut member = Member::join(clients, variant, &joining);
        member.until("all new records", |member, _| member.records.len() >= 20);
        for partition in all_of(topic, 2) {
            let seen = member.offsets(&partition);
            assert_eq!(seen, (end..end + 10).collect::<Vec<u64>>(), "{} of {partition:?}", variant.name());
        }
        end += 10;
        member.commit();
        member.leave();
        assert!(committed(clients, variant, topic, topic).into_values().eq([end; 2]), "{}", variant.name());
    }
}

#[test]
fn two_then_three_then_one_member_consume_each_record_once() {
    const PARTITIONS: u64 = 6;
    let clients = &shared();
    for_each_variant(
        |_| true,
        |variant| {
            let topic = variant.own("shared");
            let all = all_of(&topic, PARTITIONS);
            clients.create_topic(
                clients.creator(),
                &topic,
                u32::try_from(PARTITIONS).expect("few"),
                &json!({}),
            );
            let mut end = 0;
            let mut more = || {
                produce(clients, variant, &topic, PARTITIONS, 40);
                end += 40;
                end
            };
            let joining = variant.joining(&topic, &topic);
            let mut a = Member::join(clients, variant, &joining);
            let mut b = Member::join(clients, variant, &joining);
            // A join takes partitions from running members, so a client that would repeat records gets none
            // until the group has settled.
            let repeats = variant.repeats_records_that_arrive_in_a_rebalance();
            if !repeats {
                more();
            }
            settled(&mut [&mut a, &mut b], &all);
            let end_of_two = more();
            all_consumed(&mut [&mut a, &mut b], &[], &all, end_of_two);

            let mut c = Member::join(clients, variant, &joining);
            if repeats {
                // The other two may give up their partitions in different rebalances, and the group looks
                // settled between those.
                c.until("a third of the partitions", |_, seen| seen.assigned.len() == all.len() / 3);
            } else {
                more();
            }
            settled(&mut [&mut a, &mut b, &mut c], &all);
            let end_of_three = more();
            all_consumed(&mut [&mut a, &mut b, &mut c], &[], &all, end_of_three);

            a.leave();
            more();
            if variant.cooperative() && !variant.modern {
                // Such a member consumes during a rebalance, but cannot commit until that ends. If it left
                // now, records would be repeated.
                settled(&mut [&mut b, &mut c], &all);
            }
            b.leave();
            settled(&mut [&mut c], &all);
            let last = more();
            let before = [&*a.records, &*b.records].concat();
            all_consumed(&mut [&mut c], &before, &all, last);
            c.leave();
            let times = times_consumed([&*a.records, &*b.records, &*c.records].into_iter(), &all, last);
            let wrong: Vec<_> = times.iter().filter(|(_, times)| **times != 1).collect();
            if variant.commits_before_it_gives_away() {
                assert!(wrong.is_empty(), "not exactly once: {wrong:?}");
            }
            let ends = committed(clients, variant, &topic, &topic);
            assert!(ends.values().eq([last; 6].iter()), "everything is committed at the end: {ends:?}");
        },
    );
}

#[test]
fn rebalance_revokes_only_partitions_that_move() {
    const PARTITIONS: u64 = 6;
    let clients = &shared();
    for_each_variant(Variant::cooperative, |variant| {
        let topic = variant.own("stay");
        let all = all_of(&topic, PARTITIONS);
        clients.create_topic(clients.creator(), &topic, u32::try_from(PARTITIONS).expect("few"), &json!({}));
        let joining = variant.joining(&topic, &topic);
        let mut a = Member::join(clients, variant, &joining);
        settled(&mut [&mut a], &all);
        let mut b = Member::join(clients, variant, &joining);
        produce(clients, variant, &topic, PARTITIONS, 20);
        let seen = settled(&mut [&mut a, &mut b], &all);
        let kept: &BTreeSet<_> = &seen[0].assigned;
        let taken: BTreeSet<_> = &in_events(&seen[0], "revoked") | &in_events(&seen[0], "lost");
        assert!(kept.is_disjoint(&taken), "kept {kept:?}, but {:?}", seen[0].events);
        assert_eq!(taken, seen[1].assigned, "only the moved partitions were revoked");
        all_consumed(&mut [&mut a, &mut b], &[], &all, 20);
        a.leave();
        b.leave();
    });
}
