//! Subscriptions by regular expression.

use serde_json::{Value, json};

use super::member::{Member, all_consumed, all_of, produce, settled};
use super::variant::{Variant, for_each_variant};
use crate::clients::fixture::shared;

fn joining(variant: Variant, group: &str) -> Value {
    let mut joining = variant.joining(group, "");
    joining["topics"] = Value::Null;
    joining["pattern"] = json!(format!("^{group}-(one|two|three)$"));
    joining
}

#[test]
fn pattern_subscription_finds_existing_topics() {
    let clients = &shared();
    for_each_variant(
        |_| true,
        |variant| {
            let group = variant.own("pattern");
            let topics = ["one", "two", "unrelated"].map(|topic| format!("{group}-{topic}"));
            for topic in &topics {
                clients.create_topic(clients.creator(), topic, 2, &json!({}));
                produce(clients, variant, topic, 2, 5);
            }
            let wanted = &all_of(&topics[0], 2) | &all_of(&topics[1], 2);
            let mut member = Member::join(clients, variant, &joining(variant, &group));
            settled(&mut [&mut member], &wanted);
            all_consumed(&mut [&mut member], &[], &wanted, 5);
            if variant.modern {
                // The broker resolves the pattern, so the client finds a new topic without requesting all
                // topics.
                let late = format!("{group}-three");
                clients.create_topic(clients.creator(), &late, 1, &json!({}));
                produce(clients, variant, &late, 1, 5);
                let more = &wanted | &all_of(&late, 1);
                settled(&mut [&mut member], &more);
                all_consumed(&mut [&mut member], &[], &all_of(&late, 1), 5);
            }
            member.leave();
        },
    );
}
