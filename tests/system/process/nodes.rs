//! `ketcd dev --nodes 3`: a parent with the metadata store, and three broker processes that can be killed.

use std::path::Path;

use harness::process::is_gone;
use harness::program::ketcd;
use harness::{Broker, client, directory, eventually_blocking, program};
use rustix::process::{Pid, Signal, kill_process};

const THREE_NODES: &[&str] = &["--nodes", "3"];

struct Cluster {
    parent: Broker,
}

impl Cluster {
    fn start(data: &Path) -> Self {
        // A node whose disk was replaced waits for the end of its old lease.
        Self { parent: Broker::dev_with_defaults(data, THREE_NODES).started() }
    }

    /// The address of node `id`.
    fn node(&self, id: u16) -> String {
        format!("127.0.0.1:{}", self.parent.port() + id - 1)
    }

    /// The process id of node `id`, from the start screen.
    fn pid(&self, id: u16) -> Pid {
        let line = eventually_blocking("the start screen names the node", || {
            let is_wanted = |line: &&str| line.contains(&format!("node {id} ")) && line.contains("pid");
            self.parent.output().lines().find(is_wanted).map(str::to_owned)
        });
        let pid = line.split("pid ").nth(1).unwrap().split(' ').next().unwrap();
        Pid::from_raw(pid.parse().unwrap()).unwrap()
    }

    /// The arguments of the command that restarts the last node, from the start screen.
    fn restart_command(&self) -> Vec<String> {
        let line = self.parent.wait_for_line(0, "ketcd broker --config");
        line.split_whitespace().skip(1).take(3).map(str::to_owned).collect()
    }

    fn brokers(&self) -> usize {
        let (_, text) = ketcd(&["cluster", "-b", &self.node(1)]);
        (1..=3)
            .filter(|id| text.lines().any(|line| line.contains(&self.node(*id)) && line.ends_with("ok")))
            .count()
    }

    fn until(&self, what: &str, holds: impl Fn(&Self) -> bool) {
        eventually_blocking(what, || holds(self));
    }
}

#[tokio::test]
async fn every_node_serves_and_shows_the_others_when_the_start_screen_appears() {
    // Which node listens last is a matter of chance.
    for _ in 0..5 {
        let cluster = Cluster { parent: Broker::start_ephemeral(THREE_NODES) };
        for id in 1..=3 {
            assert_eq!(client::ask(&cluster.node(id), "none").await.unwrap().brokers.len(), 3, "node {id}");
        }
    }
}

#[test]
fn cluster_of_three_nodes_serves_after_one_is_killed() {
    let data = directory();
    let mut cluster = Cluster::start(data.path());
    assert_eq!(cluster.brokers(), 3);
    let first = cluster.node(1);
    let second = cluster.node(2);
    let (code, text) = ketcd(&["topic", "create", "t", "-p", "3", "-b", &second]);
    assert_eq!(code, 0, "{text}");
    assert!(text.contains("replication factor 3"), "the nodes' default: {text}");
    produce(&first, "before");

    let third = cluster.pid(3);
    kill_process(third, Signal::KILL).unwrap();
    cluster.until("the parent logs the end of the node", |cluster| {
        cluster.parent.output().contains("node ended with signal 9")
    });
    produce(&first, "while one is offline");
    cluster.until("two nodes", |cluster| cluster.brokers() == 2);
    assert!(is_gone(third), "it is not restarted automatically");

    let command = cluster.restart_command();
    let command: Vec<&str> = command.iter().map(String::as_str).collect();
    let mut again = Broker::with_arguments(&command);
    again.start();
    cluster.until("three nodes", |cluster| cluster.brokers() == 3);
    let (code, text) = ketcd(&["topic", "consume", "t", "--from", "start", "--exit-at-end", "-b", &second]);
    assert_eq!(code, 0, "{text}");
    for value in ["before", "while one is offline"] {
        assert!(text.contains(value), "{value} is lost: {text}");
    }
    assert_eq!(again.stop().code(), Some(0), "{}", again.output());

    let others = [cluster.pid(1), cluster.pid(2)];
    cluster.parent.signal(Signal::INT);
    assert_eq!(cluster.parent.wait().code(), Some(0), "{}", cluster.parent.output());
    assert!(others.into_iter().all(is_gone), "children end before their parent");
}

#[test]
fn commands_do_not_take_the_partitions_with_a_leader_for_the_whole_topic() {
    let data = directory();
    let cluster = Cluster::start(data.path());
    let broker = &cluster.parent;
    broker.run(&["topic", "create", "t", "-p", "3", "-r", "1"]).ok();
    for partition in ["0", "1", "2"] {
        broker.run_with(&["topic", "produce", "t", "--partition", partition], "record").ok();
    }
    kill_process(cluster.pid(3), Signal::KILL).unwrap();
    cluster.until("a partition has no leader", |_| {
        broker.run(&["cluster", "-o", "json"]).json()["leaderless_partitions"] == 1
    });
    let trimmed = broker.run(&["topic", "trim", "t", "--before", "end", "--yes"]);
    assert!(trimmed.code == 1 && trimmed.stderr.contains("has no leader now"), "{trimmed:?}");
    let read = broker.run(&["topic", "consume", "t", "--from", "start", "-e"]);
    assert_eq!((read.code, read.stdout.as_str()), (75, "record\nrecord\n"), "{read:?}");
    assert!(read.stderr.contains("has no leader now"), "{read:?}");
    assert_eq!(broker.run(&["topic", "consume", "t", "--from", "start", "-e", "-n", "1"]).ok(), "record\n");
}

fn produce(bootstrap: &str, value: &str) {
    eventually_blocking("the record is produced", || {
        let ended = program::run_with(&["topic", "produce", "t", "-b", bootstrap], value);
        (ended.code == 0).then_some(()).ok_or(ended.stderr)
    });
}

#[test]
fn nodes_end_when_parent_is_killed() {
    let data = directory();
    let cluster = Cluster::start(data.path());
    let children = [1, 2, 3].map(|id| cluster.pid(id));
    cluster.parent.signal(Signal::KILL);
    cluster.until("the end of the children", |_| children.into_iter().all(is_gone));
}

#[test]
fn ephemeral_cluster_deletes_its_data() {
    let mut node = Broker::start_ephemeral(THREE_NODES);
    let output = node.wait_for_line(0, "(removed at the end)");
    let place =
        output.split("data   ").nth(1).unwrap().split(" (removed at the end)").next().unwrap().to_owned();
    assert!(Path::new(&place).join("node-2").exists(), "{output}");
    node.signal(Signal::INT);
    assert_eq!(node.wait().code(), Some(0), "{}", node.output());
    assert!(!Path::new(&place).exists());
}

#[test]
fn directories_of_single_node_and_cluster_are_not_interchangeable() {
    let data = directory();
    let mut single = Broker::dev(data.path(), &[]).started();
    single.stop();
    let text = Broker::dev(data.path(), THREE_NODES).fails_to_start(78);
    assert!(text.contains("single node") && text.contains("--data"), "{text}");

    let other = directory();
    std::fs::write(other.path().join("node-1.properties"), "").unwrap();
    let text = Broker::dev(other.path(), &[]).fails_to_start(78);
    assert!(text.contains("several nodes"), "{text}");
}

#[test]
fn node_that_fails_to_start_stops_the_others_and_prints_the_reason() {
    let data = directory();
    let mut node = Broker::dev(data.path(), THREE_NODES);
    let _taken = std::net::TcpListener::bind(("127.0.0.1", node.port() + 1)).unwrap();
    node.fails_to_start(78);
    assert!(node.output().contains("node 2 ended with exit code 78"), "{}", node.output());
    assert!(node.output().contains(&format!("port {}", node.port() + 1)), "{}", node.output());
}

#[test]
fn second_start_reports_that_cluster_already_runs() {
    let data = directory();
    let cluster = Cluster::start(data.path());
    let other = directory();
    let start = |nodes: &str, port: u16, data: &Path| {
        ketcd(&["dev", "--nodes", nodes, "--port", &port.to_string(), "--data", data.to_str().unwrap()])
    };
    let port = cluster.parent.port();
    for data in [data.path(), other.path()] {
        let (code, text) = start("3", port, data);
        assert_eq!(code, 78, "{text}");
        assert!(text.contains("is taken") && text.contains("show it: ketcd cluster"), "{text}");
    }
    // The ports of the nodes overlap, so the brokers on them belong to the first cluster.
    // A third node would leave the reserved ports.
    let (code, text) = start("2", port + 2, directory().path());
    assert_eq!(code, 78, "{text}");
    assert!(text.contains("node 1 ended with exit code 78"), "{text}");
}

#[test]
fn first_start_prints_screen_without_log_lines() {
    let data = directory();
    let node = Broker::dev(&data.path().join("new"), &[]).started();
    let output = node.output();
    assert!(output.contains("ready in") && !output.contains("INFO"), "{output}");
    let etcd = node.embedded_etcd();
    let (code, text) = ketcd(&["meta", "get", "--etcd", &etcd, "--cluster", "nope"]);
    assert_eq!(code, 1, "{text}");
    assert!(
        text.contains("no cluster under /ketcd/nope/") && text.contains("clusters there: dev;"),
        "{text}"
    );
}

/// Removes what an intact start needs to know: that the machine did not restart.
fn forget_boot(data: &Path) {
    for id in 1..=3 {
        let path = data.join(format!("node-{id}/ketcd-run"));
        let proof = std::fs::read_to_string(&path).unwrap();
        std::fs::write(&path, proof.replace("\"boot_id\":\"", "\"boot_id\":\"0")).unwrap();
    }
}

#[test]
fn replica_with_records_leads_after_power_failure_if_disk_of_last_leader_was_replaced() {
    let data = directory();
    let mut cluster = Cluster::start(data.path());
    let address = cluster.node(1);
    let run = |arguments: &[&str]| {
        let (code, text) = ketcd(&[arguments, &["-b", &address]].concat());
        assert_eq!(code, 0, "{text}");
        text
    };
    run(&["topic", "create", "t", "-p", "3", "-r", "3"]);
    let values = data.path().join("values");
    std::fs::write(&values, "value\n".repeat(100)).unwrap();
    let values = values.display().to_string();
    for partition in ["0", "1", "2"] {
        run(&["topic", "produce", "t", "--file", &values, "--partition", partition]);
    }
    let pids: Vec<Pid> = (1..=3).map(|id| cluster.pid(id)).collect();
    cluster.parent.kill();
    for pid in &pids {
        let _ = kill_process(*pid, Signal::KILL);
    }
    cluster.until("the end of the brokers", |_| pids.iter().all(|pid| is_gone(*pid)));
    forget_boot(data.path());
    let replaced = data.path().join("node-1");
    std::fs::remove_dir_all(&replaced).unwrap();
    std::fs::create_dir(&replaced).unwrap();
    cluster.parent.start();
    cluster.until("a leader for each partition", |_| {
        let (code, text) = ketcd(&["cluster", "health", "-b", &address]);
        code == 0 && text.contains("3 brokers")
    });
    let found = run(&["topic", "consume", "t", "--from", "start", "--exit-at-end"]);
    assert_eq!(found.lines().filter(|line| *line == "value").count(), 300, "{found}");
}
