//! Three brokers of ketcd or of Apache Kafka as processes, and what they use of the machine.

use std::fs::{self, File};
use std::net::TcpListener;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use etcd_client::Client;
use ketcd::protocol::peer::Peer;
use ketcd::protocol::peer::messages::MetadataRequest;
use tempfile::TempDir;

use crate::etcd::Release;

/// How long anything may take.
pub const PATIENCE: Duration = Duration::from_secs(600);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Product {
    Ketcd,
    /// Broker 1 is also its controller.
    Kafka,
}

/// The brokers 1 to 3.
pub struct Cluster {
    /// With its URL; `None` for Apache Kafka.
    etcd: Option<(Child, String)>,
    data: TempDir,
    /// Of each broker for clients, and its admin port. Kafka's controller has the admin port of broker 1.
    ports: [(u16, u16); 3],
    brokers: [Option<Child>; 3],
}

impl Cluster {
    pub async fn start(product: Product) -> Self {
        let free = || TcpListener::bind("127.0.0.1:0").unwrap();
        let sockets = [(); 4].map(|()| (free(), free()));
        let port = |socket: TcpListener| socket.local_addr().unwrap().port();
        let [etcd, ports @ ..] = sockets.map(|(clients, admin)| (port(clients), port(admin)));
        let data = TempDir::new().unwrap();
        let etcd = (product == Product::Ketcd).then(|| start_etcd(data.path(), etcd));
        let mut cluster = Self { etcd, data, ports, brokers: [None, None, None] };
        for id in 1..=3 {
            cluster.start_broker(id).await;
        }
        // Apache Kafka answers before it knows the other brokers.
        let (mut first, begun) = (cluster.peer(1).await, Instant::now());
        while first.call(&MetadataRequest::default()).await.unwrap().brokers.len() < 3 {
            assert!(begun.elapsed() < PATIENCE, "the brokers do not register");
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        cluster
    }

    /// Returns when the broker answers a client.
    pub async fn start_broker(&mut self, id: usize) {
        let data = self.data.path().join(id.to_string());
        fs::create_dir_all(&data).unwrap();
        let mut command = match &self.etcd {
            Some((_, etcd)) => {
                let program = std::env::var("KETCD_BENCH_BROKER");
                let mut command = Command::new(program.as_deref().unwrap_or(env!("CARGO_BIN_EXE_ketcd")));
                let settings = [
                    format!("node.id={id}"),
                    format!("listeners=PLAINTEXT://{}", self.address(id)),
                    format!("admin.listen={}", self.admin_address(id)),
                    format!("log.dirs={}/log", data.display()),
                    format!("etcd.endpoints={}", etcd),
                    "etcd.dedicated=true".to_owned(),
                ];
                command.arg("broker").args(settings.iter().flat_map(|setting| ["--set", setting]));
                command
            }
            None => {
                let mut command = Command::new("tests/setup/kafka-node.sh");
                let numbers = [id.to_string(), self.ports[id - 1].0.to_string(), self.ports[0].1.to_string()];
                command.args([
                    "dev",
                    "--node",
                    &numbers[0],
                    "--port",
                    &numbers[1],
                    "--controller",
                    &numbers[2],
                ]);
                command.arg("--data").arg(&data);
                command
            }
        };
        let output = File::options().create(true).append(true).open(data.join("output")).unwrap();
        let child = command.stdout(output.try_clone().unwrap()).stderr(output).spawn().unwrap();
        self.brokers[id - 1] = Some(child);
        let begun = Instant::now();
        while Peer::connect(&self.address(id), "bench", PATIENCE).await.is_err() {
            let ended = self.child(id).try_wait().unwrap();
            assert!(ended.is_none() && begun.elapsed() < PATIENCE, "broker {id} does not start");
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    fn child(&mut self, id: usize) -> &mut Child {
        self.brokers[id - 1].as_mut().expect("the broker runs")
    }

    /// Sends SIGKILL, and does not wait.
    pub fn kill(&mut self, id: usize) {
        self.child(id).kill().unwrap();
    }

    /// Sends SIGTERM, and waits for the end of the process.
    pub fn stop(&mut self, id: usize) {
        let child = self.child(id);
        Command::new("kill").arg(child.id().to_string()).status().unwrap();
        child.wait().unwrap();
    }

    pub fn address(&self, id: usize) -> String {
        format!("127.0.0.1:{}", self.ports[id - 1].0)
    }

    pub fn admin_address(&self, id: usize) -> String {
        format!("127.0.0.1:{}", self.ports[id - 1].1)
    }

    pub async fn peer(&self, id: usize) -> Peer {
        Peer::connect(&self.address(id), "bench", PATIENCE).await.expect("the broker answers")
    }

    fn processes(&self) -> impl Iterator<Item = String> {
        self.brokers.iter().flatten().map(|child| format!("/proc/{}", child.id()))
    }

    /// CPU time that each broker has used, with that of its threads that have ended, to 10 ms.
    pub fn cpu(&self) -> Vec<Duration> {
        let of = |process| {
            let stat = fs::read_to_string(format!("{process}/stat")).unwrap();
            let ticks = stat.rsplit_once(')').unwrap().1.split_whitespace().skip(11).take(2);
            Duration::from_millis(ticks.map(|ticks| ticks.parse::<u64>().unwrap() * 10).sum())
        };
        self.processes().map(of).collect()
    }

    /// The largest resident memory of a broker, in MB.
    pub fn memory_mb(&self) -> u64 {
        let of = |process| {
            let status = fs::read_to_string(format!("{process}/status")).unwrap();
            let line = status.lines().find(|line| line.starts_with("VmRSS:"))?;
            Some(line.split_whitespace().nth(1).unwrap().parse::<u64>().unwrap() * 1024 / 1_000_000)
        };
        self.processes().filter_map(of).max().unwrap()
    }

    /// The size of etcd's database in MB.
    pub async fn database_mb(&self) -> Option<i64> {
        let mut client = Client::connect([&self.etcd.as_ref()?.1], None).await.unwrap();
        Some(client.status().await.unwrap().db_size() / 1_000_000)
    }
}

/// With its defaults, so with syncs, unlike the etcd of tests.
fn start_etcd(data: &Path, (client, peer): (u16, u16)) -> (Child, String) {
    let [client, peer] = [client, peer].map(|port| format!("http://127.0.0.1:{port}"));
    let mut etcd = Command::new(Release::Current.etcd().unwrap());
    etcd.arg("--data-dir").arg(data.join("etcd")).args(["--initial-cluster", &format!("default={peer}")]);
    etcd.args(["--listen-client-urls", &client, "--advertise-client-urls", &client]);
    etcd.args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer]);
    (etcd.stderr(Stdio::null()).spawn().unwrap(), client)
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for child in self.brokers.iter_mut().flatten().chain(self.etcd.as_mut().map(|(child, _)| child)) {
            let _ = (child.kill(), child.wait());
        }
    }
}
