//! Kafka Streams with `group.protocol=streams` and `processing.guarantee=exactly_once_v2`.

use harness::cluster::{Cluster, DEFAULT_SESSION_TTL, Options};
use harness::{Broker, Weight, eventually_blocking, skip};
use serde_json::Value;

use super::streams::{Instance, Numbers};
use crate::clients::family::Family::Java;

/// Waits until the group `digits` is stable with this many members, or empty without any. Returns its
/// description.
pub fn until_settled(broker: &Broker, kind: &str, members: usize) -> Value {
    let state = if members == 0 { "Empty" } else { "Stable" };
    eventually_blocking(&format!("the {kind} group is {state} with {members} members"), || {
        let printed = broker.run(&["group", "describe", "digits", "-o", "json"]).stdout;
        let group = serde_json::from_str::<Value>(&printed).unwrap_or_default()[0].take();
        let count = group["members"].as_array().map(Vec::len);
        if group["type"] == kind && group["state"] == state && count == Some(members) {
            Ok(group)
        } else {
            Err(printed)
        }
    })
}

#[test]
fn application_with_standbys_counts_exactly_once_while_an_instance_and_the_coordinator_are_killed() {
    if let Some(why) = Java.missing() {
        return skip(&why);
    }
    let _permit = Weight::Heavy.take();
    let settings = ["min.session.timeout.ms=20000", "session.timeout.ms=20000", "num.standby.replicas=1"];
    let settings = Vec::from(settings.map(|setting| format!("group.streams.{setting}")));
    let options = Options { settings, session_ttl: DEFAULT_SESSION_TTL, ..Options::default() };
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let mut cluster = match runtime.block_on(Cluster::start(options)) {
        Ok(cluster) => cluster,
        Err(why) => return skip(&why),
    };
    let bootstrap = cluster.bootstraps().join(",");
    let mut numbers = Numbers::create(bootstrap.clone());
    let [doomed, survivor] = [(); 2].map(|()| Instance::start(bootstrap.clone(), "streams"));

    let group = until_settled(cluster.at(1), "streams", 4);
    let standbys = group["members"]
        .as_array()
        .unwrap()
        .iter()
        .flat_map(|it| it["standby"].as_object().unwrap().values());
    assert_eq!(standbys.flat_map(|it| it.as_array().unwrap()).count(), 3, "{group}");
    let coordinator = i32::try_from(group["coordinator"].as_i64().unwrap()).unwrap();
    numbers.count(1_200, || {
        drop(doomed);
        cluster.kill(coordinator);
    });

    // The group must also take a new instance while that broker is down.
    let newcomer = Instance::start(bootstrap, "streams");
    numbers.count(1_200, || drop(until_settled(cluster.at(coordinator % 3 + 1), "streams", 4)));
    newcomer.stop();
    survivor.stop();
}

#[test]
fn stopped_application_moves_from_the_classic_protocol_to_streams_and_back() {
    if let Some(why) = Java.missing() {
        return skip(&why);
    }
    let _permit = Weight::Heavy.take();
    let broker = Broker::start_dev(&[]);
    let mut numbers = Numbers::create(broker.bootstrap());
    for protocol in ["classic", "streams", "classic"] {
        let instance = Instance::start(broker.bootstrap(), protocol);
        numbers.count(200, || drop(until_settled(&broker, protocol, 2)));
        instance.stop();
        until_settled(&broker, protocol, 0);
    }
}
