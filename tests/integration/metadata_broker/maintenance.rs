//! Maintenance of etcd's database by brokers: alarms, and compaction if no other application uses the
//! servers.

use std::time::Duration;

use etcd_client::{AlarmAction, AlarmType, Client, ConnectOptions, GetOptions, MemberAddOptions, Permission};
use harness::store::Server;
use harness::{Ports, eventually};
use ketcd::metadata::MetadataOptions;

use crate::metadata_broker::server::Broker;

crate::on_real_servers!(
    full_database_is_reported_until_its_alarm_is_disarmed,
    member_that_does_not_vote_is_reported,
    controller_compacts_history,
    refused_compaction_is_reported_until_the_user_has_the_role_root
);

fn often(options: &mut MetadataOptions) {
    options.maintenance.interval = Duration::from_millis(50);
}

async fn full_database_is_reported_until_its_alarm_is_disarmed(server: &mut Server) {
    let broker = Broker::start_with(&server.endpoint(), 1, often).await;
    broker.until("the size of the database", |metadata| metadata.etcd_database().size_bytes > 0).await;
    assert!(!broker.metadata.etcd_database().is_full);
    let mut client = server.client().await.maintenance_client();
    client.alarm(AlarmAction::Activate, AlarmType::Nospace, None).await.unwrap();
    broker.until("the alarm", |metadata| metadata.etcd_database().is_full).await;
    client.alarm(AlarmAction::Deactivate, AlarmType::Nospace, None).await.unwrap();
    broker.until("the end of the alarm", |metadata| !metadata.etcd_database().is_full).await;
    client.alarm(AlarmAction::Activate, AlarmType::Corrupt, None).await.unwrap();
    broker.until("the other alarm", |metadata| metadata.etcd_database().is_corrupt).await;
}

async fn member_that_does_not_vote_is_reported(server: &mut Server) {
    let broker = Broker::start_with(&server.endpoint(), 1, often).await;
    // It never starts: this test holds its port.
    let ports = Ports::reserve();
    let peer = format!("http://{}", ports.address());
    let learner = MemberAddOptions::new().with_is_learner();
    server.client().await.member_add([peer.clone()], Some(learner)).await.unwrap();
    broker
        .until("the member", |metadata| metadata.etcd_database().members.weak.concat().contains(&peer))
        .await;
}

async fn controller_compacts_history(server: &mut Server) {
    let mut client = server.client().await;
    let first = client.put("/other", "1", None).await.unwrap().header().unwrap().revision();
    let _broker = Broker::start_with(&server.endpoint(), 1, |options| {
        often(options);
        options.maintenance.is_dedicated = true;
        options.maintenance.history = Duration::from_millis(100);
    })
    .await;
    let error = eventually("the first revision cannot be read", async || {
        // Only a later revision makes the previous one worth compacting.
        client.put("/other", "2", None).await.unwrap();
        client.get("/other", Some(GetOptions::new().with_revision(first))).await.err()
    })
    .await;
    assert!(error.to_string().contains("compacted"), "{error}");
}

async fn refused_compaction_is_reported_until_the_user_has_the_role_root(server: &mut Server) {
    let mut client = server.client().await;
    for name in ["root", "limited"] {
        client.user_add(name, "secret", None).await.unwrap();
        client.role_add(name).await.unwrap();
        client.user_grant_role(name, name).await.unwrap();
    }
    client.role_grant_permission("limited", Permission::read_write("/").with_prefix()).await.unwrap();
    client.auth_enable().await.unwrap();
    let login =
        |user| Client::connect([server.endpoint()], Some(ConnectOptions::new().with_user(user, "secret")));
    // Old versions let every user compact.
    let is_refused = login("limited").await.unwrap().compact(1, None).await.is_err();
    let broker = Broker::start_with(&server.endpoint(), 1, |options| {
        often(options);
        options.maintenance.is_dedicated = true;
        options.connection.user = Some("limited".to_owned());
        options.connection.password = Some("secret".to_owned().into());
    })
    .await;
    broker.until("the first check", |metadata| metadata.etcd_database().revision > 0).await;
    broker
        .until("the answer", |metadata| metadata.etcd_database().compaction_refusal.is_some() == is_refused)
        .await;
    login("root").await.unwrap().user_grant_role("limited", "root").await.unwrap();
    broker.until("the permission", |metadata| metadata.etcd_database().compaction_refusal.is_none()).await;
}

mod long {
    use harness::etcd::{Options, Release};
    use harness::{Etcd, block_on, skip};

    use super::Broker;

    #[test]
    fn database_without_a_quota_is_not_nearly_full() {
        block_on(async {
            let arguments = vec!["--quota-backend-bytes=-1".to_owned()];
            let options = Options { release: Release::Current, arguments, ..Options::default() };
            let etcd = match Etcd::start_with(options).await {
                Ok(etcd) => etcd,
                Err(why) => return skip(&why),
            };
            let broker = Broker::start(&etcd.endpoint(), 1).await;
            broker
                .until("the size of the database", |metadata| metadata.etcd_database().size_bytes > 0)
                .await;

            let database = broker.metadata.etcd_database();
            assert_eq!((database.quota_bytes, database.is_nearly_full()), (None, false));
        });
    }
}
