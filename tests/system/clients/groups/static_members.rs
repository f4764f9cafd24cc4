//! KIP-345: a static member that restarts within its session causes no rebalance.

use serde_json::json;

use super::member::{Member, all_consumed, all_of, produce, settled};
use super::variant::{Variant, for_each_variant};
use crate::clients::fixture::shared;

#[test]
fn restarted_static_member_causes_no_rebalance() {
    const PARTITIONS: u64 = 4;
    let clients = &shared();
    for_each_variant(Variant::has_static_members, |variant| {
        let topic = variant.own("static");
        let all = all_of(&topic, PARTITIONS);
        clients.create_topic(clients.creator(), &topic, 4, &json!({}));
        let joining = |instance: &str| {
            let mut joining = variant.joining(&topic, &topic);
            joining["instance"] = json!(instance);
            joining
        };
        // The other member is the leader: a leader that restarts may itself request a rebalance.
        let mut two = Member::join(clients, variant, &joining("two"));
        settled(&mut [&mut two], &all);
        let mut one = Member::join(clients, variant, &joining("one"));
        let before = settled(&mut [&mut one, &mut two], &all);
        produce(clients, variant, &topic, PARTITIONS, 20);
        all_consumed(&mut [&mut one, &mut two], &[], &all, 20);
        // Cooperative members join once more after they gave up partitions.
        let stable = json!({"do": "describe_group", "group": topic});
        let two_before = two.until("in the same generation", |_, seen| {
            seen.generation == one.look().generation
                && clients.ask(variant.family, &stable)["state"] == "Stable"
        });

        one.leave();
        produce(clients, variant, &topic, PARTITIONS, 20);
        let mut again = Member::join(clients, variant, &joining("one"));
        let back = again.until("back with its partitions", |_, seen| seen.assigned == before[0].assigned);
        all_consumed(&mut [&mut two, &mut again], &one.records, &all, 40);
        let two_after = two.look();
        assert_eq!(two_after.events, two_before.events, "the other member saw no rebalance");
        if !variant.modern {
            assert_eq!(two_after.generation, two_before.generation, "no rebalance: {back:?}");
        }
        again.leave();
        two.leave();
    });
}
