//! Behaviour of the embedded etcd alone: its file, its limits, its address.

use etcd_client::{Client, ConnectOptions, GetOptions, WatchOptions};
use ketcd::embedded_etcd::{EmbeddedEtcd, EmbeddedOptions, FileError, Retention, StartError};

use crate::metadata::backend::{block_on, connect, next_change};

#[test]
fn embedded_store_refuses_non_loopback_address_unless_allowed() {
    block_on(async {
        let listen = "0.0.0.0:0".parse().unwrap();
        let refused = EmbeddedEtcd::start(EmbeddedOptions { listen, ..Default::default() }).await;
        assert!(matches!(refused, Err(StartError::NotLoopback { .. })));
    });
}

#[test]
fn a_second_store_on_the_same_file_is_refused() {
    block_on(async {
        let folder = harness::directory();
        let options = || EmbeddedOptions { path: Some(folder.path().join("store")), ..Default::default() };
        let first = EmbeddedEtcd::start(options()).await.unwrap();
        let refused = EmbeddedEtcd::start(options()).await;
        assert!(matches!(refused, Err(StartError::File(FileError::InUse { .. }))));
        first.shutdown().await;
        EmbeddedEtcd::start(options()).await.unwrap().shutdown().await;
    });
}

#[test]
fn store_without_file_works_like_one_with_file() {
    block_on(async {
        let store = EmbeddedEtcd::start(EmbeddedOptions::default()).await.unwrap();
        let mut client = connect(&store.endpoint()).await;
        client.put("k", "v", None).await.unwrap();
        assert_eq!(client.get("k", None).await.unwrap().kvs()[0].value(), b"v");
        store.shutdown().await;
    });
}

#[test]
fn history_is_compacted_automatically() {
    block_on(async {
        let folder = harness::directory();
        let path = folder.path().join("store");
        let retention = Retention { revisions: 100, ..Default::default() };
        let options =
            || EmbeddedOptions { path: Some(path.clone()), fsync: false, retention, ..Default::default() };
        let store = EmbeddedEtcd::start(options()).await.unwrap();
        let mut client = connect(&store.endpoint()).await;
        client.put("old", "still here", None).await.unwrap();
        let mut newest = 0;
        for number in 0..500 {
            newest = client.put("k", number.to_string(), None).await.unwrap().header().unwrap().revision();
        }
        let at = |revision| Some(GetOptions::new().with_revision(revision));
        assert!(client.get("k", at(newest - 99)).await.is_ok(), "the last 100 revisions can be read");
        assert!(client.get("k", at(newest - 120)).await.is_err(), "older ones are gone");
        store.shutdown().await;

        let store = EmbeddedEtcd::start(options()).await.unwrap();
        let mut client = connect(&store.endpoint()).await;
        assert!(client.get("k", at(newest - 120)).await.is_err());
        assert_eq!(client.get("k", None).await.unwrap().kvs()[0].value(), b"499");
        assert_eq!(client.get("old", None).await.unwrap().kvs()[0].value(), b"still here");
        let options = WatchOptions::new().with_start_revision(newest - 90);
        let mut stream = client.watch("k", Some(options)).await.unwrap();
        assert!(next_change(&mut stream).await.created());
        assert!(!next_change(&mut stream).await.events().is_empty());
        drop(stream);
        store.shutdown().await;
    });
}

#[test]
fn store_that_syncs_is_opened_again_with_its_keys() {
    block_on(async {
        let folder = harness::directory();
        let options = || EmbeddedOptions { path: Some(folder.path().join("store")), ..Default::default() };
        let store = EmbeddedEtcd::start(options()).await.unwrap();
        let mut client = connect(&store.endpoint()).await;
        for number in 0..200 {
            client.put(format!("k{number}"), "v".repeat(200), None).await.unwrap();
        }
        store.shutdown().await;
        let store = EmbeddedEtcd::start(options()).await.unwrap();
        let mut client = connect(&store.endpoint()).await;
        let found = client.get("k", Some(GetOptions::new().with_prefix().with_count_only())).await.unwrap();
        assert_eq!(found.count(), 200);
        store.shutdown().await;
    });
}

#[test]
fn store_with_password_serves_only_clients_that_log_in() {
    block_on(async {
        let options = EmbeddedOptions { password: Some("open-sesame".into()), ..Default::default() };
        let store = EmbeddedEtcd::start(options).await.unwrap();
        let endpoint = store.endpoint();
        let mut anonymous = connect(&endpoint).await;
        let refused = anonymous.put("k", "v", None).await.unwrap_err().to_string();
        assert!(refused.contains("user name is empty"), "{refused}");
        assert!(anonymous.lease_grant(5, None).await.is_err());
        assert!(anonymous.status().await.is_err());
        let log_in = async |password: &str| {
            let options = ConnectOptions::new().with_user("root", password);
            Client::connect([&*endpoint], Some(options)).await
        };
        let refused = log_in("open").await.err().expect("a wrong password").to_string();
        assert!(refused.contains("invalid user ID or password"), "{refused}");
        let mut client = log_in("open-sesame").await.unwrap();
        client.put("k", "v", None).await.unwrap();
        assert_eq!(client.get("k", None).await.unwrap().kvs()[0].value(), b"v");
        store.shutdown().await;
    });
}
