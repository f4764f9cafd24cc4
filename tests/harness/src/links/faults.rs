//! Injects the fault of a cell.

use std::time::Duration;

use super::cells::{Cell, ETCD, Fault};
use crate::network::{Network, Shape};
use crate::{Cluster, Process, client, pause};

/// A flapping link is down for longer than `broker.link.timeout.ms`, and for less than a lease.
const FLAP_DOWN: Duration = Duration::from_secs(5);
const FLAP_UP: Duration = Duration::from_secs(4);
/// Every record of the clients is larger.
const SMALL_MTU: usize = 1400;
const SLOW_BROKER_ROUND_TRIP: Duration = Duration::from_secs(1);
const SLOW_ETCD_ROUND_TRIP: Duration = Duration::from_millis(1700);
const DISTANT_ROUND_TRIP: Duration = Duration::from_millis(100);
const FULL_BYTES_PER_SECOND: u32 = 1_000_000;
const BUSY_LOOPS_PER_CORE: usize = 10;
/// The topic whose reassignment fills a link.
const MOVED: &str = "moved";

/// Writes as much to broker 1 as a full link carries in `duration`.
pub(super) async fn fill_topic_to_move(cluster: &Cluster, duration: Duration) {
    client::create_on(&cluster.bootstraps(), client::assigned_topic(MOVED, &[&[1]])).await;
    let mut leader = cluster.brokers[&1].peer().await;
    let value = "x".repeat(FULL_BYTES_PER_SECOND as usize / 10);
    for _ in 0..10 * duration.as_secs() {
        client::produce_values(&mut leader, MOVED, 0, &[&value]).await;
    }
}

/// Starts the fault and keeps it up. To end it, drop the future and heal the network.
pub(super) async fn inject(cluster: &mut Cluster, cell: Cell) -> ! {
    let network = cluster.network.as_mut().expect("a cluster with a network");
    let links = cell.place.links().into_iter();
    match cell.fault {
        Fault::Cut => cut(network, cell),
        Fault::Outbound => links.for_each(|(from, to)| network.cut(from, to)),
        Fault::Inbound => links.for_each(|(from, to)| network.cut(to, from)),
        Fault::Flapping => flap(network, cell).await,
        Fault::Mtu => shape(network, cell, Shape::Mtu(SMALL_MTU)),
        Fault::Proxy => network.stall_proxies(),
        Fault::Slow => slow_down(network, cell),
        Fault::Silent => network.silence(cell.place.first()),
        Fault::Distant => shape(network, cell, Shape::Delay(DISTANT_ROUND_TRIP / 2)),
        Fault::Full => {
            shape(network, cell, Shape::BytesPerSecond(FULL_BYTES_PER_SECOND));
            cluster.brokers[&1].run(&["topic", "reassign", MOVED, "0=1,2,3"]).ok();
        }
        Fault::Busy => keep_busy().await,
    }
    std::future::pending().await
}

fn cut(network: &mut Network, cell: Cell) {
    cell.place.links().into_iter().for_each(|(one, other)| network.cut_both(one, other));
}

fn shape(network: &mut Network, cell: Cell, shape: Shape) {
    cell.place.both_directions().into_iter().for_each(|(from, to)| network.shape(from, to, shape));
}

fn slow_down(network: &mut Network, cell: Cell) {
    for (from, to) in cell.place.both_directions() {
        let round_trip =
            if from == ETCD || to == ETCD { SLOW_ETCD_ROUND_TRIP } else { SLOW_BROKER_ROUND_TRIP };
        network.shape(from, to, Shape::Delay(round_trip / 2));
    }
}

async fn flap(network: &mut Network, cell: Cell) -> ! {
    loop {
        cut(network, cell);
        pause(FLAP_DOWN).await;
        network.heal();
        pause(FLAP_UP).await;
    }
}

async fn keep_busy() -> ! {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let busy_loop = |_| Process::new("a busy loop", "sh", &["-c", "while :; do :; done"]);
    let mut loops: Vec<_> = (0..BUSY_LOOPS_PER_CORE * cores).map(busy_loop).collect();
    loops.iter_mut().for_each(Process::spawn);
    std::future::pending().await
}
