//! One broker; tests mainly the clients and the checker.

use harness::cluster::Options;
use harness::load::{Load, Workload, faults};
use harness::scenario;

use super::cluster;

#[test]
fn clients_see_no_errors_when_their_only_broker_is_killed_and_restarted() {
    scenario::run(async {
        let settings = vec!["min.insync.replicas=1".to_owned()];
        let Some(mut cluster) = cluster(Options { brokers: 1, settings, ..Options::default() }).await else {
            return;
        };
        let load =
            Load::start(&cluster, Workload { replicas: 1, partitions: 3, ..Workload::default() }).await;
        for kill in 0..2 {
            faults::kill_only(&mut cluster, &load, 1).await;
            cluster.restart(1).await;
            load.progress(&load.window(&format!("after kill {kill}"))).await;
        }
        while load.history.acked().1 <= 1_000 {
            load.progress(&load.window("until the records are there")).await;
        }
        let report = load.finish(&mut cluster).await;
        assert!(report.acked_records > 1_000, "{report}");
    });
}
