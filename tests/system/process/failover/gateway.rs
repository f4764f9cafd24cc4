//! A link between one broker and etcd that a test can stop.

use harness::cluster::SESSION_TTL;
use harness::etcd::Release;
use harness::{Cluster, Ports, Process};

/// etcd's TCP proxy. While its process is frozen or killed, the broker behind it keeps its image.
pub struct Gateway {
    pub process: Process,
    _ports: Ports,
}

impl Gateway {
    /// Restarts a broker, which then reaches etcd only through a new gateway.
    pub async fn for_broker(cluster: &mut Cluster, id: i32) -> Self {
        let ports = Ports::reserve();
        let endpoints = format!("--endpoints={}", cluster.etcd.endpoint());
        let listener = format!("--listen-addr={}", ports.address());
        let program = Release::Current.etcd().unwrap();
        let mut process = Process::new("the gateway", program, &["gateway", "start", &endpoints, &listener]);
        process.spawn();

        assert!(cluster.stop(id).success());
        cluster.at(id).add_settings(&[format!("etcd.endpoints=http://{}", ports.address())]);
        cluster.restart(id).await;
        Self { process, _ports: ports }
    }

    /// As [`Gateway::for_broker`]. The broker loses its registration soon after the gateway is frozen.
    pub async fn with_short_lease(cluster: &mut Cluster, id: i32) -> Self {
        cluster.at(id).add_settings(&[format!("etcd.session.ttl={}s", SESSION_TTL.as_secs())]);
        Self::for_broker(cluster, id).await
    }
}
