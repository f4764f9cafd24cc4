//! Clusters whose pods have only IPv6 addresses, or addresses of both families.

use std::net::{Ipv4Addr, Ipv6Addr, TcpStream};

use harness::client::{self, Producer};
use harness::process::command;
use harness::program::ketcd;
use harness::{Broker, Ports, directory, skip};
use rustix::thread::UnshareFlags;

/// Moves this thread and the processes that it starts to a network without IPv4, with a loopback and the
/// addresses of two pods.
fn without_ipv4(pods: [&str; 2]) -> Result<(), String> {
    // SAFETY: changes only the network namespace; files and memory stay shared.
    unsafe { rustix::thread::unshare_unsafe(UnshareFlags::NEWNET) }.map_err(|error| error.to_string())?;
    let add = pods.map(|pod| format!("-6 addr add {pod}/128 dev lo nodad"));
    for words in ["link set lo up", "-4 addr flush dev lo", &add[0], &add[1]] {
        let output = command("ip").args(words.split(' ')).output().map_err(|error| error.to_string())?;
        if !output.status.success() {
            return Err(format!("ip {words}: {}", String::from_utf8_lossy(&output.stderr)));
        }
    }
    Ok(())
}

fn block_on(test: impl Future<Output = ()>) {
    // Runs on this thread, because other threads are in another network namespace.
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(test);
}

#[test]
fn ipv6_only_cluster_replicates_and_serves_clients_and_probes() {
    let name = std::thread::current().name().unwrap().to_owned();
    let test = || {
        let pods = ["fd00::11", "fd00::12"];
        if let Err(why) = without_ipv4(pods) {
            return skip(&format!("cannot create a network namespace: {why}"));
        }
        assert!(TcpStream::connect((Ipv4Addr::LOCALHOST, 9)).unwrap_err().raw_os_error().is_some());
        let data = directory();
        let nodes: Vec<Broker> = [("embedded", 9092), ("http://[::1]:9300", 9093)]
            .into_iter()
            .zip(pods)
            .map(|((etcd, port), pod)| {
                let settings = [
                    format!("node.id={}", port - 9092),
                    format!("listeners=PLAINTEXT://:{port}"),
                    format!("advertised.listeners=PLAINTEXT://{{pod_ip}}:{port}"),
                    format!("admin.listen=:{}", port + 100),
                    "etcd.embedded.listen=[::1]:9300".to_owned(),
                    "default.replication.factor=2".to_owned(),
                    "min.insync.replicas=2".to_owned(),
                ];
                let settings = settings.each_ref().map(String::as_str);
                Broker::on_etcd_at(pod, port, &data.path().join(port.to_string()), etcd, &settings)
                    .with_environment("POD_IP", pod)
                    .started()
            })
            .collect();
        let bootstrap = "[fd00::11]:9092";
        block_on(async {
            client::until(&[bootstrap.to_owned()], "t", "two brokers", |view| view.brokers.len() == 2).await;
            client::create_topic(bootstrap, "t", 1, &[]).await;
            let leader = client::leader_of(&[bootstrap.to_owned()], "t", 0).await.unwrap();
            let mut producer = Producer::new(&leader, "t", 0, 100).await;
            producer.send(10).await;
            assert_eq!(client::read_all(&leader, "t", 0, 0).await.len(), 10);
        });
        for node in &nodes {
            assert_eq!(node.admin("/readyz").0, 200);
        }
        let (code, text) = ketcd(&["doctor", "-b", bootstrap]);
        assert_eq!(code, 0, "{text}");
        assert!(text.contains("[fd00::11]:9092") && text.contains("[fd00::12]:9093"), "{text}");
    };
    std::thread::Builder::new().name(name).spawn(test).unwrap().join().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn listeners_without_address_serve_ipv4_and_ipv6() {
    let data = directory();
    let ports = Ports::reserve();
    let port = ports.first();
    let settings = [
        format!("listeners=PLAINTEXT://:{port}"),
        format!("advertised.listeners=PLAINTEXT://localhost:{port}"),
        format!("admin.listen=:{}", port + 100),
    ];
    let settings = settings.each_ref().map(String::as_str);
    let _node = Broker::on_etcd_at("localhost", port, data.path(), "embedded", &settings).started();
    if TcpStream::connect((Ipv6Addr::LOCALHOST, port)).is_err()
        && !std::path::Path::new("/proc/net/if_inet6").exists()
    {
        return skip("this kernel has no IPv6");
    }
    for address in ["127.0.0.1", "[::1]"] {
        client::connect(&format!("{address}:{port}")).await;
        TcpStream::connect(format!("{address}:{}", port + 100)).unwrap();
    }
}
