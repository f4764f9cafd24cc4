//! `ketcd history`.

use harness::program::CommandOutput;
use harness::{Broker, eventually_blocking};

use super::{Secured, assert_refused, run};

/// Waits until the history that `read` prints has `count` entries, and returns their texts.
fn changes(count: usize, read: impl Fn() -> CommandOutput) -> Vec<String> {
    let texts = || -> Vec<String> {
        read().json().as_array().unwrap().iter().map(|it| it["what"].as_str().unwrap().to_owned()).collect()
    };
    eventually_blocking("the entries are written", || texts().len() >= count);
    texts()
}

#[test]
fn history_of_a_topic_has_old_and_new_values_and_why_names_who_deleted_it() {
    let secured = Secured::start(&["delete.undo.ms=1h"]);
    for command in [
        "topic create shop.orders -p 1 -c retention.ms=5000000",
        "topic create shop.other",
        "topic alter shop.orders -p 2 -c retention.ms=6000000",
        "topic delete shop.orders --yes",
    ] {
        secured.as_shop(command).ok();
    }

    let mut found = changes(5, || secured.as_admin("history --topic shop.orders -o json"));
    found[2..4].sort();
    assert_eq!(
        found,
        [
            "created ACLs of Topic shop. (Prefixed): Allow All to User:shop from *",
            "created topic shop.orders with 1 partition, retention.ms=5000000",
            "changed configuration of topic shop.orders: retention.ms 5000000 -> 6000000",
            "raised topic shop.orders from 1 to 2 partitions",
            "deleted topic shop.orders",
        ]
    );
    assert_eq!(
        changes(1, || secured.as_admin("history --user shop -n 1 -o json")),
        ["deleted topic shop.orders"]
    );
    for partition in ["shop.orders", "shop.orders-0"] {
        let why = secured.as_admin(&format!("why {partition}"));
        assert_refused(&why, &["was deleted by User:shop", "ketcd topic undelete shop.orders"]);
    }
}

#[test]
fn history_needs_both_permissions_and_the_admin_token_does_not_open_it() {
    let secured = Secured::start(&["admin.token=token-of-the-admin-port"]);
    secured.as_shop("topic create shop.orders").ok();
    changes(2, || secured.as_admin("history --topic shop.orders -o json"));
    let (status, why) =
        secured.broker.admin_with_token("/api/why?topic=shop.orders&partition=0", "token-of-the-admin-port");
    assert!(status == 200 && !why.contains("User:shop"), "{why}");

    secured.as_admin("acl add --user shop --cluster --operation DescribeConfigs").ok();
    assert_refused(&secured.as_shop("history"), &["Describe and DescribeConfigs"]);
    assert!(!secured.as_shop("why shop.orders-0").ok().contains("User:"));
    secured.as_admin("acl add --user shop --cluster --operation Describe").ok();
    assert!(secured.as_shop("history").ok().contains("created topic shop.orders"));
}

#[test]
fn resets_and_deletions_of_a_group_are_in_the_history_but_its_commits_are_not() {
    let broker = Broker::start_ephemeral(&[]);
    run(&broker, "topic create t -p 1").ok();
    broker.run_with(&["topic", "produce", "t"], "a\nb\nc\n").ok();
    for command in [
        "topic consume t --group g --from start -n 2",
        "group seek g --topic t --to-earliest --yes",
        "group seek g --topic t --to-latest --yes",
        "group delete g --yes",
    ] {
        run(&broker, command).ok();
    }
    assert_eq!(
        changes(3, || run(&broker, "history --group g -o json")),
        ["reset offsets of group g: t-0 2 -> 0", "reset offsets of group g: t-0 0 -> 3", "deleted group g"]
    );
}
