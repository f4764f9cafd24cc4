//! A group moves from the classic protocol to the consumer protocol (KIP-848) and back, member by member,
//! while it consumes.

use serde_json::json;

use super::member::{Member, all_consumed, all_of, produce, settled};
use super::variant::{Variant, for_each_variant};
use crate::clients::family::Family;
use crate::clients::fixture::shared;

#[test]
fn group_migrates_to_consumer_protocol_and_back_without_loss() {
    const PARTITIONS: u64 = 4;
    let both = |variant: Variant| variant.modern && variant.strategy.is_none();
    let clients = &shared();
    for_each_variant(both, |variant| {
        let topic = variant.own("migration");
        let all = all_of(&topic, PARTITIONS);
        clients.create_topic(clients.creator(), &topic, 4, &json!({}));
        // In franz-go, eager members cannot be in one group with cooperative members.
        let strategy = (variant.family == Family::ConfluentKafka).then_some("range");
        let classic = Variant { modern: false, strategy, ..variant };
        let join = |variant: Variant| Member::join(clients, variant, &variant.joining(&topic, &topic));
        let mut gone = Vec::new();
        let mut end = 0;
        let mut members = vec![join(classic), join(classic)];
        // There are always two members: a member of the next kind joins, then the oldest leaves.
        for next in [variant, variant, classic, classic] {
            settled(&mut members.iter_mut().collect::<Vec<_>>(), &all);
            produce(clients, variant, &topic, PARTITIONS, 20);
            members.push(join(next));
            produce(clients, variant, &topic, PARTITIONS, 20);
            end += 40;
            settled(&mut members.iter_mut().collect::<Vec<_>>(), &all);
            all_consumed(&mut members.iter_mut().collect::<Vec<_>>(), &gone, &all, end);
            let mut oldest = members.remove(0);
            oldest.leave();
            gone.extend(oldest.records);
        }
        settled(&mut members.iter_mut().collect::<Vec<_>>(), &all);
        produce(clients, variant, &topic, PARTITIONS, 20);
        all_consumed(&mut members.iter_mut().collect::<Vec<_>>(), &gone, &all, end + 20);
        let describe = json!({"do": "describe_group", "group": topic});
        clients.until(variant.family, &describe, |group| group["state"] == "Stable" && group["members"] == 2);
        members.iter_mut().for_each(|member| drop(member.leave()));
    });
}
