//! The offsets of consumer groups, and the progress of a share group.

use harness::Broker;
use harness::client::share_member::{ACCEPT, RELEASE, ShareMember, from_earliest};
use ketcd::protocol::error::ErrorCode;
use serde_json::json;

use super::release::{Feature, Release, run, run_with};

/// One group had a member. The other one got its offsets from an administrator, and the first of them was
/// replaced.
pub fn write_offsets(broker: &Broker) {
    run(broker, "topic create events -p 1 -c retention.ms=-1").ok();
    run_with(broker, "topic produce events", "a\nb\nc\nd\n").ok();
    assert_eq!(run(broker, "topic consume events --group readers --from start -n 1").ok(), "a\n");
    for offset in [2, 3] {
        run(broker, &format!("group seek moved --topic events --to-offset {offset} --yes")).ok();
    }
}

#[test]
fn groups_continue_at_their_offsets() {
    for release in Release::all() {
        let broker = release.open();
        let committed = |group: &str| {
            run(&broker, &format!("group lag {group} -o json")).json()[0]["partitions"][0]["committed"].take()
        };
        assert_eq!([committed("readers"), committed("moved")], [1, 3]);
        assert_eq!(run(&broker, "topic consume events --group readers --from start -e").ok(), "b\nc\nd\n");
        assert_eq!(committed("readers"), 4);
    }
}

/// Of ten records, 4, 5, 8 and 9 were released after one delivery, and the others accepted.
pub async fn write_share_group(broker: &Broker) {
    run(broker, "topic create jobs -p 1 -c retention.ms=-1").ok();
    run_with(broker, "topic produce jobs", &"job\n".repeat(10)).ok();
    from_earliest(&broker.bootstrap(), "workers").await;
    let mut member = ShareMember::join(&broker.bootstrap(), "workers", "before", "jobs").await;
    assert_eq!(member.wait().await, [(0..10, 1)]);
    for (offsets, kind) in [(0..4, ACCEPT), (4..6, RELEASE), (6..8, ACCEPT), (8..10, RELEASE)] {
        assert_eq!(member.acknowledge(offsets, kind).await, ErrorCode::None);
    }
    member.close().await;
}

#[tokio::test]
async fn share_group_gets_only_the_records_that_it_has_not_accepted() {
    for release in Release::all_with(Feature::ShareGroups) {
        let broker = release.open();
        let settings = run(&broker, "config describe --group workers -o json").json();
        assert_eq!(
            (&settings[0]["key"], &settings[0]["value"]),
            (&json!("share.auto.offset.reset"), &json!("earliest"))
        );
        let mut member = ShareMember::join(&broker.bootstrap(), "workers", "after", "jobs").await;
        assert_eq!(member.wait().await, [(4..6, 2), (8..10, 2)]);
    }
}
