//! etcd is a part of the cluster: its members are watched, and one that has lost its data joins again.

use std::net::{Ipv4Addr, TcpStream};
use std::path::Path;
use std::time::Duration;

use etcd_client::Client;
use harness::etcd::{Options, Release};
use harness::program::{self, ketcd};
use harness::{Broker, Etcd, Ports, Process, directory, eventually, eventually_blocking};
use ketcd::metadata::etcd::member_data::MemberData;
use tokio::net::TcpSocket;

use crate::process::or_skip;

/// Three ports from `first`; a member has its peer port 100 above.
fn endpoints(first: u16) -> String {
    (first..first + 3).map(|port| format!("http://127.0.0.1:{port}")).collect::<Vec<_>>().join(",")
}

/// The arguments of `ketcd meta join` for a member, which waits for the others for `timeout`. It writes the
/// file `NUMBER.yaml`.
fn join(folder: &Path, first: u16, number: u16, timeout: &str) -> Vec<String> {
    let peer = |number| format!("http://127.0.0.1:{}", first + 100 + number);
    let client = format!("http://127.0.0.1:{}", first + number);
    let own = peer(number);
    let settings = format!(
        "name: m{number}\ndata-dir: {}/{number}\nlisten-client-urls: {client}\n\
         advertise-client-urls: {client}\nlisten-peer-urls: {own}\ninitial-advertise-peer-urls: {own}\n\
         initial-cluster: m0={},m1={},m2={}",
        folder.display(),
        peer(0),
        peer(1),
        peer(2),
    );
    let file = folder.join(format!("{number}.yaml")).display().to_string();
    let options =
        [["--settings", &settings], ["--to", &file], ["--etcd", &endpoints(first)], ["--timeout", timeout]];
    ["meta", "join"].into_iter().chain(options.concat()).map(str::to_owned).collect()
}

/// Starts a member as the manifests do. Returns what `ketcd meta join` said.
fn start(program: &Path, folder: &Path, first: u16, number: u16, timeout: &str) -> (Process, String) {
    let (code, said) =
        ketcd(&join(folder, first, number, timeout).iter().map(String::as_str).collect::<Vec<_>>());
    assert_eq!(code, 0, "{said}");
    let file = folder.join(format!("{number}.yaml")).display().to_string();
    let mut member = Process::new("etcd", program, &["--config-file", &file]);
    member.spawn();
    (member, said)
}

/// Waits until the member with this port for clients answers a read, for which it needs a leader.
async fn until_it_answers(port: u16) {
    eventually("the member answers", async || {
        let mut client = Client::connect([format!("http://127.0.0.1:{port}")], None).await.unwrap();
        tokio::time::timeout(Duration::from_secs(2), client.get("key", None))
            .await
            .is_ok_and(|read| read.is_ok())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn member_that_started_as_new_by_mistake_joins_at_its_next_start() {
    let Some(program) = or_skip(Release::Current.etcd()) else { return };
    let folder = directory();
    let ports = Ports::reserve();
    let first = ports.first();
    let data = folder.path().join("2");
    let start = |number, timeout| start(&program, folder.path(), first, number, timeout);
    let mut members = [0, 1, 2].map(|number| start(number, "500ms").0);
    for port in first..first + 3 {
        until_it_answers(port).await;
    }
    members.iter_mut().for_each(Process::kill);
    assert_eq!(MemberData::of(&data), MemberData::Used);

    std::fs::remove_dir_all(&data).unwrap();
    let (alone, said) = start(2, "500ms");
    assert!(said.contains("joins a new cluster"), "{said}");
    alone.wait_for_line(0, "is starting a new election");
    drop(alone);
    members[..2].iter_mut().for_each(Process::spawn);
    for port in first..first + 2 {
        until_it_answers(port).await;
    }
    let (_member, said) = start(2, "1m");
    assert!(said.contains("has started before") && said.contains("joins the running cluster"), "{said}");
    until_it_answers(first + 2).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn member_that_cannot_reach_the_other_hosts_waits_for_them() {
    let folder = directory();
    let ports = Ports::reserve();
    // A port whose queue of connections is full drops packets, as a firewall does.
    let dropping = [101, 102].map(|above| {
        let socket = TcpSocket::new_v4().unwrap();
        let address = (Ipv4Addr::LOCALHOST, ports.first() + above).into();
        socket.set_reuseaddr(true).and_then(|()| socket.bind(address)).unwrap();
        let listener = socket.listen(0).unwrap();
        let connect = || TcpStream::connect_timeout(&address, Duration::from_millis(100)).ok();
        (listener, std::iter::from_fn(connect).collect::<Vec<_>>())
    });
    let mut command = Process::new("join", program::path(), &join(folder.path(), ports.first(), 0, "200ms"));
    command.spawn();
    command.wait_for_line(0, "waiting for the hosts of the other members");
    assert!(!folder.path().join("0.yaml").exists());
    let [one, _other] = dropping;
    drop(one);
    assert!(command.wait().success());
    command.wait_for_line(0, "joins a new cluster");
}

#[test]
fn member_that_lost_its_data_is_reported_and_joins_again() {
    let Some(program) = or_skip(Release::Current.etcd()) else { return };
    let folder = directory();
    let ports = Ports::reserve();
    let first = ports.first();
    let mut members = Vec::new();
    for number in 0..3 {
        // The end of the timeout shows that no cluster runs.
        let (member, said) = start(&program, folder.path(), first, number, "2s");
        assert!(said.contains("joins a new cluster"), "{said}");
        members.push(member);
    }
    let node = Broker::on_etcd(&folder.path().join("log"), &endpoints(first), &["node.id=1"]).started();
    let health = |node: &Broker| ketcd(&["cluster", "health", "-b", &node.bootstrap()]).1;
    let last = format!("http://127.0.0.1:{}", first + 2);
    eventually_blocking("the last member runs", || {
        ketcd(&["meta", "get", "--etcd", &last, "--cluster", "ketcd"]).0 == 0
    });

    members.pop();
    std::fs::remove_dir_all(folder.path().join("2")).unwrap();
    node.wait_for_line(0, "one more failure of a member may stop etcd");
    eventually_blocking("the member is reported", || {
        health(&node).contains(&format!("{last} does not respond"))
    });
    let (_member, said) = start(&program, folder.path(), first, 2, "1m");
    assert!(said.contains("joins the running cluster"), "{said}");
    eventually_blocking("the member is back", || health(&node).contains("  healthy"));
}

async fn three_members() -> Option<Etcd> {
    or_skip(Etcd::start_with(Options { hosts: vec![Default::default(); 3], ..Options::default() }).await)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn broker_waits_for_its_old_lease_although_new_leaders_of_etcd_renew_it() {
    const RENEWED_FOR: Duration = Duration::from_secs(9);

    let Some(etcd) = three_members().await else { return };
    let data = directory();
    let mut broker =
        Broker::on_etcd(data.path(), &etcd.endpoint(), &["node.id=1", "etcd.session.ttl=5s"]).started();
    broker.kill();
    // As after a reboot, nothing proves that the lease was this broker's.
    std::fs::remove_file(data.path().join("etcd-session.json")).unwrap();

    let from = broker.line_count();
    broker.spawn();
    let begun = std::time::Instant::now();
    eventually("elections have renewed the lease beyond its time", async || {
        let leader = etcd.leader().await;
        let next =
            etcd.client_of((leader + 1) % 3).await.status().await.unwrap().header().unwrap().member_id();
        etcd.client_of(leader).await.move_leader(next).await.is_ok() && begun.elapsed() > RENEWED_FOR
    })
    .await;
    broker.wait_until_it_serves(from);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn endpoint_of_a_replaced_member_is_a_warning_that_names_the_setting() {
    let Some(etcd) = three_members().await else { return };
    let data = directory();
    let old = Ports::reserve();
    let endpoints = format!("{},http://{}", etcd.endpoint().rsplit_once(',').unwrap().0, old.address());
    let broker = Broker::on_etcd(data.path(), &endpoints, &[]).started();

    eventually("the warning", async || {
        let health = broker.run(&["cluster", "health"]);
        health.code == 0 && health.stdout.contains(&format!("etcd.endpoints has http://{}", old.address()))
    })
    .await;
}
