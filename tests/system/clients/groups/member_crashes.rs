//! Members that die without leaving the group.

use harness::Weight;
use serde_json::json;

use super::member::{Member, all_consumed, all_of, produce, settled};
use super::variant::for_each_variant;
use crate::clients::fixture::{Clients, SHORT_SESSION_MS, broker_with_sessions};

#[test]
fn killed_member_is_replaced_after_session_timeout() {
    const PARTITIONS: u64 = 4;
    let _permit = Weight::Heavy.take();
    let broker = broker_with_sessions(SHORT_SESSION_MS);
    let clients = &Clients::of(&broker);
    for_each_variant(
        |_| true,
        |variant| {
            let topic = variant.own("killed");
            let all = all_of(&topic, PARTITIONS);
            clients.create_topic(clients.creator(), &topic, 4, &json!({}));
            let mut joining = variant.joining(&topic, &topic);
            joining["session_ms"] = json!(SHORT_SESSION_MS);
            let mut survivor = Member::join(clients, variant, &joining);
            let mut victim = Member::join_alone(clients, variant, &joining);
            settled(&mut [&mut survivor, &mut victim], &all);
            produce(clients, variant, &topic, PARTITIONS, 20);
            all_consumed(&mut [&mut survivor, &mut victim], &[], &all, 20);
            let before = victim.kill();
            produce(clients, variant, &topic, PARTITIONS, 20);
            settled(&mut [&mut survivor], &all);
            all_consumed(&mut [&mut survivor], &before, &all, 40);
            survivor.leave();
        },
    );
}
