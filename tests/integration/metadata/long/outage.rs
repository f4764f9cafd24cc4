//! Tests what the harness does to real servers: kill, freeze, thaw and restart.

use std::time::Duration;

use etcd_client::Client;
use harness::etcd::Release;
use harness::{Etcd, block_on, skip};

/// How long a server must stay silent.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

async fn answers(client: &mut Client) -> bool {
    matches!(tokio::time::timeout(REQUEST_TIMEOUT, client.get("k", None)).await, Ok(Ok(_)))
}

#[test]
fn real_server_can_be_frozen_thawed_killed_and_restarted_with_its_data() {
    block_on(async {
        let mut server = match Etcd::start(Release::Current).await {
            Ok(server) => server,
            Err(why) => return skip(&why),
        };
        let endpoint = server.endpoint();
        let mut client = server.client().await;
        client.put("k", "v", None).await.unwrap();
        server.freeze();
        assert!(!answers(&mut client).await, "a frozen server does not answer");
        server.thaw();
        assert!(client.get("k", None).await.is_ok(), "a thawed server answers");
        server.kill();
        assert!(!answers(&mut client).await, "a killed server does not answer");
        server.restart().await;
        assert_eq!(server.endpoint(), endpoint);
        let found = server.client().await.get("k", None).await.unwrap();
        assert_eq!(found.kvs()[0].value(), b"v");
    });
}
