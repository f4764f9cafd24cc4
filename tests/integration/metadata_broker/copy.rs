//! Copies of a cluster's metadata to another etcd (`ketcd meta copy` and `restore`).

use std::collections::BTreeMap;

use etcd_client::GetOptions;
use harness::store::Server;
use ketcd::metadata::ConnectionOptions;
use ketcd::metadata::copy::{self, Purpose};
use ketcd::metadata::inspect::StoredCluster;
use ketcd::metadata::keys::Keys;
use ketcd::types::Clock;

use crate::metadata_broker::server::{Broker, new_topic};

crate::on_every_server!(repeated_copy_keeps_nothing_of_an_interrupted_one);

fn side(server: &Server, cluster: &str) -> StoredCluster {
    StoredCluster::new(ConnectionOptions::new(vec![server.endpoint()]), Keys::of_cluster(cluster)).unwrap()
}

/// The keys of a cluster without those that end with the broker's process.
async fn stored(server: &Server, cluster: &str) -> BTreeMap<String, Vec<u8>> {
    let prefix = format!("/ketcd/{cluster}/");
    let read =
        server.client().await.get(prefix.clone(), Some(GetOptions::new().with_prefix())).await.unwrap();
    let keys = read.kvs().iter().map(|kv| {
        let name = kv.key_str().unwrap().strip_prefix(&prefix).unwrap();
        (name.to_owned(), kv.value().to_vec())
    });
    keys.filter(|(name, _)| !name.starts_with("brokers/intact/")).collect()
}

async fn repeated_copy_keeps_nothing_of_an_interrupted_one(server: &mut Server) {
    let broker = Broker::start(&server.endpoint(), 1).await;
    broker.metadata.create_topic(new_topic("t", 1)).await.unwrap();
    broker.metadata.close().await;
    let backup = copy::read(&side(server, "test"), Clock::system().now_ms()).await.unwrap();
    let mut client = server.client().await;
    for key in ["acls/topic/literal/secret", "config/users/gone", "copy"] {
        client.put(format!("/ketcd/target/{key}"), "{}", None).await.unwrap();
    }
    let copied = copy::write(&side(server, "target"), &backup, Purpose::Move).await.unwrap();
    assert_eq!(copied.keys, Some(backup.len()));
    let source = stored(server, "test").await;
    let target = stored(server, "target").await;
    assert_eq!(target.keys().collect::<Vec<_>>(), source.keys().collect::<Vec<_>>());
}
