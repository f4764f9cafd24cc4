//! Brokers as pods of a StatefulSet: volumes bound to pods, changing addresses, starts that wait for etcd,
//! cold starts.

use std::net::TcpListener;
use std::os::unix::fs::symlink;
use std::path::Path;

use harness::client::{self, Producer};
use harness::etcd::Release;
use harness::{Broker, Etcd, Ports, Wait, directory, eventually, eventually_blocking};
use ketcd::client::ClientError;
use ketcd::client::messages::MetadataRequest;
use ketcd::protocol::error::ErrorCode;

use crate::process::or_skip;

fn pod(data: &Path, name: &str, index: &str, settings: &[&str]) -> Broker {
    Broker::dev(data, settings).with_environment("POD_NAME", name).with_environment("POD_INDEX", index)
}

#[test]
fn volume_is_accepted_only_by_its_pod() {
    let data = directory();
    let id = |node: &Broker| node.admin("/version").1;
    for settings in [&[][..], &["--set", "node.id={ordinal}"]] {
        let data = data.path().join(settings.len().to_string());
        let mut first = pod(&data, "kafka-1", "1", settings).started();
        let before = id(&first);
        assert!(first.stop().success());
        let mut other = pod(&data, "kafka-0", "0", settings);
        other.fails_to_start(78);
        for expected in ["belongs to pod kafka-1, not kafka-0", "log.dirs.accept.moved"] {
            assert!(other.output().contains(expected), "{expected}: {}", other.output());
        }
        // The next pod with the same name, for example on another machine.
        let mut next = pod(&data, "kafka-1", "1", settings).started();
        assert_eq!(id(&next), before);
        assert_eq!(next.lines_with(0, "without matching log end offsets"), 0);
        assert!(next.stop().success());
        let renamed = [settings, &["--set", "log.dirs.accept.moved=true"]].concat();
        let mut renamed = pod(&data, "queue-1", "1", &renamed).started();
        assert_eq!(id(&renamed), before);
        assert!(renamed.stop().success());
        pod(&data, "queue-1", "1", settings).started();
    }
}

/// Updates files like a ConfigMap volume: Kubernetes mounts links to a directory that it replaces as a whole.
fn mount(volume: &Path, version: &str, address: &str) {
    let folder = volume.join(version);
    std::fs::create_dir_all(&folder).unwrap();
    std::fs::write(folder.join("kafka-0"), address).unwrap();
    symlink(version, volume.join("..data_tmp")).unwrap();
    std::fs::rename(volume.join("..data_tmp"), volume.join("..data")).unwrap();
    if !volume.join("kafka-0").exists() {
        symlink("..data/kafka-0", volume.join("kafka-0")).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn running_broker_advertises_new_address_of_load_balancer() {
    let data = directory();
    let volume = directory();
    let ports = Ports::reserve();
    let port = ports.first();
    let set = |setting: String| ["--set".to_owned(), setting];
    let settings = [
        set(format!("listeners=PLAINTEXT://127.0.0.1:{port},EXTERNAL://127.0.0.1:{}", port + 200)),
        set("listener.security.protocol.map=PLAINTEXT:PLAINTEXT,EXTERNAL:PLAINTEXT".to_owned()),
        set("etcd.embedded.listen=127.0.0.1:0".to_owned()),
        set(format!(
            "advertised.listeners=PLAINTEXT://127.0.0.1:{port},EXTERNAL://${{file:{}/{{pod}}}}",
            volume.path().display()
        )),
    ];
    let settings = settings.concat();
    let settings: Vec<&str> = settings.iter().map(String::as_str).collect();
    let node = pod(data.path(), "kafka-0", "0", &settings).started();
    node.wait_for_line(0, "is not advertised yet");
    assert_eq!(node.lines_with(0, "is not advertised yet"), 1, "{}", node.output());
    let external = format!("127.0.0.1:{}", port + 200);
    let advertised = async || {
        let mut peer = client::connect(&external).await;
        let response = peer.call(&MetadataRequest::default().with_topics(Some(Vec::new()))).await.unwrap();
        let hosts = response.brokers.iter().map(|broker| format!("{}:{}", broker.host.as_str(), broker.port));
        hosts.collect::<Vec<_>>()
    };
    assert!(advertised().await.is_empty());
    for (version, address) in [("..1", "lb-0.example:9094"), ("..2", "[2001:db8::7]:9095\n")] {
        let lines = node.line_count();
        mount(volume.path(), version, address);
        node.wait_for_line(lines, "advertised.listeners changed");
        let expected = [address.trim().replace(['[', ']'], "")];
        eventually("the address is advertised", async || advertised().await == expected).await;
    }
    let lines = node.line_count();
    mount(volume.path(), "..3", "no port");
    node.wait_for_line(lines, "advertised.listeners are unchanged");
    assert_eq!(advertised().await, ["2001:db8::7:9095"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn probes_get_responses_while_start_waits_for_etcd_without_limit() {
    let Some(mut etcd) = or_skip(Etcd::start(Release::Current).await) else { return };
    etcd.kill();
    // With an automatic id the broker needs etcd before it opens the log directories, otherwise after that.
    for settings in [
        &["initial.broker.registration.timeout.ms=-1"][..],
        &["initial.broker.registration.timeout.ms=-1", "node.id=1"],
    ] {
        let data = directory();
        let mut node = Broker::on_etcd(data.path(), &etcd.endpoint(), settings);
        node.spawn();
        node.wait_for_line(0, "etcd is unreachable: the start waits for it");
        assert_eq!(node.admin("/livez").0, 200);
        let error = client::try_connect(&node.bootstrap()).await.unwrap_err();
        assert!(matches!(error, ClientError::Refused { .. }), "clients try another broker: {error}");
        for path in ["/readyz", "/startupz"] {
            let (status, text) = node.admin(path);
            assert!(status == 503 && text.contains("[-]start failed: waits for etcd: "), "{status} {text}");
        }
        assert_eq!(node.admin("/metrics").0, 200);
        etcd.restart().await;
        node.wait_until_it_serves(0);
        for path in ["/livez", "/readyz", "/startupz"] {
            assert_eq!(node.admin(path).0, 200, "{path}");
        }
        assert!(node.stop().success());
        etcd.kill();
    }
}

/// Three running brokers of a StatefulSet, which show each other.
async fn three(data: &Path, etcd: &Etcd) -> Vec<Broker> {
    let settings = [
        "node.id={ordinal}",
        "default.replication.factor=3",
        "min.insync.replicas=2",
        "initial.broker.registration.timeout.ms=-1",
    ];
    let node = |id: i32| {
        Broker::on_etcd(&data.join(id.to_string()), &etcd.endpoint(), &settings)
            .with_environment("POD_NAME", &format!("kafka-{id}"))
            .with_environment("POD_INDEX", &id.to_string())
    };
    let mut nodes: Vec<Broker> = (0..3).map(node).collect();
    nodes.iter_mut().for_each(|broker| broker.spawn());
    nodes.iter_mut().for_each(|node| node.wait_until_it_serves(0));
    let all: Vec<String> = nodes.iter().map(Broker::bootstrap).collect();
    client::until_all(&all, "none", "three brokers", |view| view.brokers.len() == 3).await;
    nodes
}

fn is_ready(node: &Broker) {
    eventually_blocking("readiness", || node.admin("/readyz").0 == 200);
}

/// A rolling update stops the next broker once this one is ready.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restarted_broker_is_ready_once_its_replicas_are_in_sync() {
    let Some(etcd) = or_skip(Etcd::start(Release::Current).await) else { return };
    let data = directory();
    let mut nodes = three(data.path(), &etcd).await;
    let all: Vec<String> = nodes.iter().map(Broker::bootstrap).collect();
    client::create_topic(&all[0], "t", 1, &[]).await;
    for round in 0..3 {
        assert!(nodes[round].stop().success());
        let others: Vec<String> = all.iter().filter(|one| **one != all[round]).cloned().collect();
        let leader = send(&others, 1).await;
        // 18 MB for the broker to fetch.
        let mut producer = Producer::new(&leader, "t", 0, 10_000).await;
        for _ in 0..20 {
            producer.send(90).await;
        }
        nodes[round].start();
        is_ready(&nodes[round]);
        assert_eq!(client::in_sync(&all[round], "t", 0).await.len(), 3, "{}", nodes[round].output());
    }
}

/// OrderedReady starts a pod when the previous one is ready; Parallel starts all at once. If readiness
/// depended on other brokers, the first pod would never be ready; if pods had no DNS names before they are
/// ready, the second one would not be either.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stopped_cluster_restarts_one_by_one_and_all_at_once() {
    let Some(mut etcd) = or_skip(Etcd::start(Release::Current).await) else { return };
    let data = directory();
    let mut nodes = three(data.path(), &etcd).await;
    let all: Vec<String> = nodes.iter().map(Broker::bootstrap).collect();
    client::create_topic(&all[0], "t", 1, &[]).await;
    let mut sent = 0;
    for ordered in [true, false] {
        send(&all, 100).await;
        sent += 100;
        nodes.iter_mut().for_each(|broker| broker.kill());
        etcd.kill();
        let lines: Vec<usize> = nodes.iter().map(|broker| broker.line_count()).collect();
        if ordered {
            etcd.restart().await;
            for id in 0..3 {
                etcd.revoke_lease_of(&format!("/ketcd/ketcd/brokers/live/{id}")).await;
            }
            for node in &mut nodes {
                node.start();
                is_ready(node);
            }
        } else {
            nodes.iter_mut().for_each(|broker| broker.spawn());
            for (node, from) in nodes.iter().zip(&lines) {
                node.wait_for_line(*from, "the start waits for it");
            }
            etcd.restart().await;
            for (node, from) in nodes.iter_mut().zip(&lines) {
                node.wait_until_it_serves(*from);
                is_ready(node);
            }
        }
        let leader = send(&all, 1).await;
        sent += 1;
        assert_eq!(client::read_all(&leader, "t", 0, 0).await.len(), sent);
    }
}

/// Sends records to the leader of `t-0`, which may still have to be elected. Returns its address.
async fn send(all: &[String], records: i32) -> String {
    let mut producer = Producer::new(&all[0], "t", 0, 100).await;
    let wait = Wait::until("a broker accepts records");
    loop {
        let leader = client::elected(all, "t", 0).await;
        producer.move_to(&leader);
        if matches!(producer.try_send(records).await, Ok(ErrorCode::None)) {
            return leader;
        }
        wait.again(leader).await;
    }
}

#[test]
fn start_with_taken_admin_port_fails_and_names_the_key() {
    let data = directory();
    let mut node = Broker::dev(data.path(), &[]);
    let _taken = TcpListener::bind(("127.0.0.1", node.port() + 100)).unwrap();
    node.fails_to_start(78);
    assert!(node.output().contains("admin.listen"), "{}", node.output());
}
