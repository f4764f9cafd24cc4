//! Rolling restart with SIGTERM under load; clients see no error.

use harness::cluster::Options;
use harness::load::faults::{self, InjectedFaults};
use harness::load::{Load, TOPIC, Workload};
use harness::scenario;

use super::cluster;

#[test]
fn rolling_restart_causes_no_client_errors() {
    scenario::run(async {
        let Some(mut cluster) = cluster(Options::default()).await else { return };
        let load = Load::start(&cluster, Workload::default()).await;
        let mut count = InjectedFaults::default();
        for id in cluster.ids() {
            faults::stop(&mut cluster, &load, id, &mut count).await;
            cluster.until_in_sync(TOPIC).await;
        }
        assert!(count.leader_changes >= count.stops - 1, "INVALID: {count:?}");
        // The checker reports lost and duplicate records, and errors that clients with default retries
        // return.
        load.finish(&mut cluster).await;
    });
}
