//! Brokers in three zones, and consumers that read from the replica in their own zone (KIP-392).

use std::time::{Duration, Instant};

use harness::cluster::Options;
use harness::load::agent::Family;
use harness::load::faults::{self, InjectedFaults};
use harness::load::{Load, TOPIC, Workload};
use harness::{Cluster, eventually, scenario};

use super::cluster;

/// The metric of bytes that consumers fetched from partitions that the broker follows.
const FOLLOWER_FETCHED_BYTES: &str = "ketcd_broker_follower_fetched_bytes_total";
/// More bytes than one or two fetches return.
const FETCHED_BYTES_MIN: f64 = 20_000.0;

/// The zone of a family's consumer, and the only broker in it. No two families share a zone, because a broker
/// counts all its readers together.
const fn zone_of(family: Family) -> Option<(i32, &'static str)> {
    match family {
        Family::Librdkafka => Some((2, "zone-2")),
        Family::Java => Some((3, "zone-3")),
        Family::FranzGo => None,
    }
}

#[test]
fn consumers_read_from_replica_in_their_zone_after_failovers() {
    scenario::run(async {
        let settings = ["broker.rack=zone-{id}", "replica.selector.class=RackAwareReplicaSelector"];
        let settings = settings.map(str::to_owned).to_vec();
        let Some(mut cluster) = cluster(Options { settings, ..Options::default() }).await else { return };
        let work =
            Workload { rack_of: |family| zone_of(family).map_or("", |zone| zone.1), ..Workload::default() };
        let load = Load::start(&cluster, work).await;
        let readers = || load.families().into_iter().filter_map(|family| Some((family, zone_of(family)?.0)));
        for (family, broker) in readers() {
            let took = reads_nearby(&cluster, family, broker).await;
            eprintln!("{family:?} reads in its own zone after {took:?}");
        }
        assert!(cluster.brokers[&1].metric(FOLLOWER_FETCHED_BYTES) < 1.0, "no consumer is in its zone");
        // The broker in a consumer's zone dies and restarts; then the leaders of the other partitions do.
        let mut count = InjectedFaults::default();
        for victim in [2, 1, 3] {
            faults::kill(&mut cluster, &load, victim, &mut count).await;
            cluster.until_in_sync(TOPIC).await;
            for (family, broker) in readers() {
                let took = reads_nearby(&cluster, family, broker).await;
                eprintln!(
                    "after the kill of {victim} {family:?} reads in its own zone again, seen after {took:?}"
                );
            }
        }
        load.finish(&mut cluster).await;
    });
}

/// Waits until a family's consumer has read more from the follower in its zone.
async fn reads_nearby(cluster: &Cluster, family: Family, broker: i32) -> Duration {
    let begun = Instant::now();
    let read = || cluster.brokers[&broker].metric(FOLLOWER_FETCHED_BYTES);
    let before = read();
    eventually(&format!("{family:?} reads from broker {broker}"), async || {
        read() >= before + FETCHED_BYTES_MIN
    })
    .await;
    begun.elapsed()
}
