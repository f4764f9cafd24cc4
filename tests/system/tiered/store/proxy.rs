//! The proxy has the faults on which the other tests rely.

use harness::bucket::{Action, Kind};
use harness::{Bucket, block_on, scenario, skip};
use object_store::{ObjectStore as _, ObjectStoreExt as _};

#[test]
fn call_is_applied_when_its_action_says_so_also_after_its_client_has_gone() {
    let Ok(bucket) = Bucket::start().inspect_err(|why| skip(why)) else { return };
    let cases = [
        (Action::Refuse, false, [0, 0]),
        (Action::LoseResponse, false, [1, 1]),
        (Action::Hang, true, [0, 0]),
        (Action::Hold, true, [0, 1]),
        (Action::HoldResponse, true, [1, 1]),
    ];
    for (action, waits, objects) in cases {
        bucket.set_rule(move |_| action);
        block_on(async {
            let client = bucket.client();
            let path = bucket.path("a/b");
            let put = tokio::spawn(async move { client.put(&path, "x".into()).await });
            if waits {
                assert_eq!(bucket.until_held().name, "a/b");
            } else {
                put.await.unwrap().unwrap_err();
            }
        });
        let before = bucket.list("").len();
        bucket.heal();
        assert_eq!([before, bucket.list("a").len()], objects, "{action:?}");
        bucket.delete("a/b");
    }
}

#[test]
fn calls_are_recorded_with_kind_and_name_also_in_a_network() {
    scenario::run_in_network(|network| async move {
        let Ok(bucket) = Bucket::start_in(&network).inspect_err(|why| skip(why)) else { return };
        let client = bucket.client();
        let path = bucket.path("a/b");
        let mut upload = client.put_multipart(&path).await.unwrap();
        upload.put_part("xyz".into()).await.unwrap();
        upload.complete().await.unwrap();
        assert_eq!(client.get_range(&path, 1..2).await.unwrap(), "y");
        client.delete(&path).await.unwrap();
        client.list_with_delimiter(Some(&path)).await.unwrap();
        let calls = bucket.calls();
        let kinds: Vec<_> = calls.iter().map(|call| call.kind).collect();
        assert_eq!(kinds, [Kind::Begin, Kind::Part, Kind::Put, Kind::Get, Kind::Delete, Kind::List]);
        assert!(calls.iter().all(|call| call.name.starts_with("a/b")), "{calls:?}");
    });
}
