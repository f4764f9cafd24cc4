//! Administration of groups, and offsets committed without joining a group.

use serde_json::json;

use super::member::{Member, all_of, committed, produce, settled};
use super::variant::{Variant, for_each_variant};
use crate::clients::family::Family;
use crate::clients::fixture::shared;

/// One variant per client: administration does not depend on the variant.
fn each_client(variant: Variant) -> bool {
    !variant.modern && variant.strategy.is_none_or(|strategy| strategy == "range")
}

const NON_EMPTY_GROUP: i64 = 68;
const GROUP_ID_NOT_FOUND: i64 = 69;

#[test]
fn clients_list_describe_and_delete_groups() {
    let clients = &shared();
    for_each_variant(each_client, |variant| {
        let family = variant.family;
        let group = variant.own("administered-group");
        clients.create_topic(clients.creator(), &group, 2, &json!({}));
        produce(clients, variant, &group, 2, 5);
        let mut member = Member::join(clients, variant, &variant.joining(&group, &group));
        settled(&mut [&mut member], &all_of(&group, 2));
        let about = |what: &str| json!({"do": what, "group": group});
        let listed = clients.ask(family, &about("list_groups"));
        assert!(listed["groups"].as_array().expect("groups").contains(&json!(group)), "{listed}");
        clients.until(family, &about("describe_group"), |response| {
            response["state"] == "Stable" && response["members"] == 1
        });
        member.until("all records", |member, _| member.records.len() == 10);
        let deletes = family != Family::Aiokafka;
        if deletes {
            assert_eq!(clients.refused(family, &about("delete_group")), NON_EMPTY_GROUP);
        }
        member.leave();
        clients.until(family, &about("describe_group"), |response| {
            response["state"] == "Empty" && response["members"] == 0
        });
        assert!(committed(clients, variant, &group, &group).into_values().eq([5; 2]));
        if deletes {
            clients.ask(family, &about("delete_group"));
            let listed = clients.ask(family, &about("list_groups"));
            assert!(!listed["groups"].as_array().expect("groups").contains(&json!(group)), "{listed}");
            assert_eq!(clients.refused(family, &about("delete_group")), GROUP_ID_NOT_FOUND);
        }
    });
}

#[test]
fn offsets_are_committed_without_joining() {
    let clients = &shared();
    for_each_variant(each_client, |variant| {
        let topic = variant.own("standalone");
        clients.create_topic(clients.creator(), &topic, 2, &json!({}));
        produce(clients, variant, &topic, 2, 10);
        for (partition, offset) in [(0, 3), (1, 7), (0, 4)] {
            let commit = json!({
                "do": "commit_standalone", "group": topic, "topic": topic, "partition": partition,
                "offset": offset,
            });
            clients.ask(variant.family, &commit);
        }
        assert_eq!(committed(clients, variant, &topic, &topic), [(0, 4), (1, 7)].into());
        // A member of that group starts at the committed offset.
        let mut member = Member::join(clients, variant, &variant.joining(&topic, &topic));
        member.until("the rest", |member, _| member.records.len() >= 9);
        assert_eq!(member.offsets(&(topic.clone(), 0)), (4..10).collect::<Vec<u64>>());
        assert_eq!(member.offsets(&(topic.clone(), 1)), (7..10).collect::<Vec<u64>>());
        member.leave();
    });
}
