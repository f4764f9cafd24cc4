//! The login for etcd: a broker creates it, and it changes while a broker runs.

use etcd_client::{Client, ConnectOptions, Permission};
use harness::etcd::Release;
use harness::{Broker, Etcd, client, directory, eventually};
use ketcd::protocol::error::ErrorCode;

use crate::process::or_skip;
use crate::process::outage::created_now;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn changed_password_is_read_from_its_file_without_a_restart() {
    for release in [Release::Debian, Release::Current] {
        let Some(etcd) = or_skip(Etcd::start(release).await) else { return };
        let mut client = etcd.client().await;
        client.user_add("root", "old", None).await.unwrap();
        client.role_add("root").await.ok();
        client.user_grant_role("root", "root").await.unwrap();
        client.auth_enable().await.unwrap();

        let data = directory();
        let file = data.path().join("password");
        std::fs::write(&file, "old\n").unwrap();
        let settings = ["node.id=1", "etcd.user=root", "etcd.insecure=true"];
        let node = Broker::on_etcd(&data.path().join("log"), &etcd.endpoint(), &settings)
            .with_environment("KETCD_ETCD_PASSWORD_FILE", &file.display().to_string())
            .started();
        client::create_topic(&node.bootstrap(), "before", 1, &[]).await;

        let login = ConnectOptions::new().with_user("root", "old");
        let mut client = Client::connect([etcd.endpoint()], Some(login)).await.unwrap();
        client.user_change_password("root", "new").await.unwrap();
        let (code, message) = client::try_create_topic(&node.bootstrap(), "after", 1, &[]).await.unwrap();
        assert!(code != ErrorCode::None && code.retriable(), "{code:?} {message}");
        assert!(message.contains("invalid user ID or password"), "{message}");
        std::fs::write(&file, "new\n").unwrap();
        created_now(&node.bootstrap(), "after").await;
        assert_eq!(node.lines_with(0, "registration is gone"), 0, "the session went on:\n{}", node.output());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn health_warns_if_the_user_may_not_compact_a_dedicated_etcd() {
    let Some(etcd) = or_skip(Etcd::start(Release::Current).await) else { return };
    let mut client = etcd.client().await;
    for name in ["root", "limited"] {
        client.user_add(name, "secret", None).await.unwrap();
        client.role_add(name).await.unwrap();
        client.user_grant_role(name, name).await.unwrap();
    }
    client.role_grant_permission("limited", Permission::read_write("/ketcd/").with_prefix()).await.unwrap();
    client.auth_enable().await.unwrap();

    let data = directory();
    let [root, _limited] = [("1", "root"), ("2", "limited")].map(|(id, user)| {
        let node = format!("node.id={id}");
        let user = format!("etcd.user={user}");
        let settings = [&node, &user, "etcd.password=secret", "etcd.insecure=true", "etcd.dedicated=true"];
        Broker::on_etcd(&data.path().join(id), &etcd.endpoint(), &settings).started()
    });
    eventually("a healthy cluster with one warning", async || {
        let health = root.run(&["cluster", "health"]);
        let is_warned =
            health.stdout.contains("  warning: broker 2: etcd.dedicated is set, but etcd does not let");
        (health.code == 0 && is_warned && health.stdout.matches("warning:").count() == 1)
            .then_some(())
            .ok_or(health.stdout)
    })
    .await;
}

const CREATES_LOGIN: [&str; 3] = ["etcd.login.create=true", "etcd.user=root", "etcd.password=secret"];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn first_brokers_enable_authentication() {
    let Some(etcd) = or_skip(Etcd::start(Release::Current).await) else { return };
    let data = directory();
    let mut nodes = ["node.id=1", "node.id=2", "node.id=3"].map(|id| {
        Broker::on_etcd(&data.path().join(id), &etcd.endpoint(), &[&CREATES_LOGIN[..], &[id]].concat())
    });
    nodes.iter_mut().for_each(|broker| broker.spawn());
    for (node, topic) in nodes.iter_mut().zip(["a", "b", "c"]) {
        node.wait_until_it_serves(0);
        client::create_topic(&node.bootstrap(), topic, 1, &[]).await;
    }
    let refused = etcd.client().await.get("/ketcd/ketcd/cluster", None).await.unwrap_err();
    assert!(refused.to_string().contains("user name is empty"), "{refused}");
}

/// After a change of the password as in docs/etcd.md, the user is not root when etcd is lost.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn first_broker_creates_its_user_beside_root() {
    let Some(etcd) = or_skip(Etcd::start(Release::Current).await) else { return };
    let data = directory();
    let settings = ["etcd.login.create=true", "etcd.user=ketcd-2", "etcd.password=secret"];
    let broker = Broker::on_etcd(data.path(), &etcd.endpoint(), &settings).started();
    client::create_topic(&broker.bootstrap(), "a", 1, &[]).await;
    let refused = etcd.client().await.get("/ketcd/ketcd/cluster", None).await.unwrap_err();
    assert!(refused.to_string().contains("user name is empty"), "{refused}");
}

/// The steps of docs/disaster-recovery.md: one broker runs through the loss of etcd, and one starts before
/// the restore.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn brokers_wait_for_the_restore_of_a_lost_etcd_and_enable_authentication_again() {
    let Some(mut etcd) = or_skip(Etcd::start(Release::Current).await) else { return };
    let data = directory();
    let [running, mut starting] = ["node.id=1", "node.id=2"].map(|id| {
        let settings = [&CREATES_LOGIN[..], &[id, "initial.broker.registration.timeout.ms=-1"]].concat();
        Broker::on_etcd(&data.path().join(id), &etcd.endpoint(), &settings).started()
    });
    client::create_topic(&running.bootstrap(), "before", 1, &[]).await;
    starting.stop();
    etcd.restart_empty().await;
    let from = starting.line_count();
    starting.spawn();
    starting.wait_for_line(from, "the start waits for an operator");
    running.wait_for_line(0, "refused the state of etcd");
    let options = format!("--etcd {} --prefix /ketcd/ketcd", etcd.endpoint());
    eventually("health names the options of the restore", async || {
        let health = running.run(&["cluster", "health"]).stdout;
        health.contains(&options).then_some(()).ok_or(health)
    })
    .await;

    starting.freeze();
    let copy = starting.data().display().to_string();
    let endpoint = etcd.endpoint();
    harness::program::run(&["meta", "restore", &copy, "--yes", "--etcd", &endpoint, "--cluster", "ketcd"])
        .ok();
    harness::eventually("etcd needs a login", async || {
        let read = etcd.client().await.get("/ketcd/ketcd/cluster", None).await;
        read.is_err_and(|refused| refused.to_string().contains("user name is empty"))
    })
    .await;
    starting.thaw();
    starting.wait_until_it_serves(from);
    client::elected(&[running.bootstrap()], "before", 0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn running_cluster_stays_open_until_an_operator_enables_authentication() {
    let Some(etcd) = or_skip(Etcd::start(Release::Current).await) else { return };
    let data = directory();
    let mut old = Broker::on_etcd(&data.path().join("1"), &etcd.endpoint(), &["node.id=1"]).started();
    let settings = [&CREATES_LOGIN[..], &["node.id=2"]].concat();
    let new = Broker::on_etcd(&data.path().join("2"), &etcd.endpoint(), &settings).started();
    client::create_topic(&old.bootstrap(), "before", 1, &[]).await;
    assert!(old.stop().success());
    let is_warned = || new.run(&["cluster", "health"]).stdout.contains("etcd has authentication off");
    eventually("health warns of the open etcd", async || is_warned()).await;

    let mut client = etcd.client().await;
    client.user_add("root", "secret", None).await.unwrap();
    client.role_add("root").await.unwrap();
    client.user_grant_role("root", "root").await.unwrap();
    client.auth_enable().await.unwrap();
    client::create_topic(&new.bootstrap(), "after", 1, &[]).await;
    assert_eq!(new.lines_with(0, "registration is gone"), 0, "the session went on:\n{}", new.output());
    eventually("the warning ends", async || !is_warned()).await;
}
