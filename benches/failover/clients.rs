//! How long a client library with default settings gets no acknowledgement when a broker is killed.

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader};
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use harness::measure::rounds;
use harness::{Cluster, peers};

const TOPIC: &str = "clients";
const PARTITIONS: usize = 12;
/// `reconnect.backoff.max.ms` of librdkafka: after a failed connection, the client does not connect to that
/// broker again for up to this time. A restarted broker gets this time before the next broker is killed,
/// whose partitions it may then lead.
const RECONNECT: Duration = Duration::from_secs(10);
/// How long acknowledgements are recorded after a kill: twice the longest gap measured with librdkafka.
const RECORDED_AFTER_KILL: Duration = Duration::from_secs(4);
const FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/benches/failover");

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Client {
    Librdkafka,
    Java,
    KafkaPython,
}

impl Client {
    pub const ALL: [Self; 3] = [Self::Librdkafka, Self::Java, Self::KafkaPython];

    /// The command-line argument that selects this client.
    pub const fn mark(self) -> &'static str {
        match self {
            Self::Librdkafka => "librdkafka",
            Self::Java => "java",
            Self::KafkaPython => "kafka-python",
        }
    }

    pub const fn name(self) -> &'static str {
        match self {
            Self::Librdkafka => "longest gap per kill -9, librdkafka with its defaults",
            Self::Java => "longest gap per kill -9, Java client with its defaults",
            Self::KafkaPython => "longest gap per kill -9, kafka-python with its defaults",
        }
    }

    fn command(self) -> Command {
        let mut command = match self {
            Self::Java => {
                let mut command = Command::new("java");
                let classes = format!("{}/lib/*", peers().join("java").display());
                command.args(["-Xmx192m", "-XX:+UseSerialGC", "-cp", &classes]);
                command.arg(format!("{FOLDER}/Acks.java"));
                command
            }
            Self::Librdkafka | Self::KafkaPython => {
                let mut command = Command::new(peers().join("python/bin/python"));
                command.args([&format!("{FOLDER}/acks.py"), self.mark()]);
                command
            }
        };
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        command
    }
}

/// The times of the acknowledgements of each partition, in ms.
type Acks = Arc<Mutex<BTreeMap<usize, Vec<f64>>>>;

/// A client that sends until it is dropped.
struct RunningClient {
    child: Child,
    acks: Acks,
}

impl RunningClient {
    fn start(client: Client, bootstrap: &str) -> Self {
        let arguments = [bootstrap, TOPIC, &PARTITIONS.to_string()];
        let mut child = client.command().args(arguments).spawn().expect("run `make peers` first");
        let stdout = BufReader::new(child.stdout.take().expect("piped"));
        let acks = Acks::default();
        let into = Arc::clone(&acks);
        std::thread::spawn(move || {
            for line in stdout.lines().map_while(Result::ok) {
                let (partition, at) = line.split_once(' ').expect("a partition and a time");
                let partition = partition.parse().expect("a number");
                into.lock().unwrap().entry(partition).or_default().push(at.parse().expect("a time"));
            }
        });
        Self { child, acks }
    }

    /// Waits until every partition has got an acknowledgement after `begun`.
    async fn until_all_flow(&self) {
        self.acks.lock().unwrap().clear();
        while self.acks.lock().unwrap().len() < PARTITIONS {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// The longest time between two acknowledgements of one partition since the last
    /// [`Self::until_all_flow`].
    fn longest_gap(&self) -> f64 {
        let acks = self.acks.lock().unwrap();
        assert_eq!(acks.len(), PARTITIONS);
        let gaps = acks.values().flat_map(|times| times.windows(2).map(|pair| pair[1] - pair[0]));
        gaps.fold(0.0, f64::max)
    }
}

impl Drop for RunningClient {
    fn drop(&mut self) {
        self.child.stdin.take();
        self.child.wait().ok();
    }
}

/// The longest gap after each kill, in ms. Brokers are killed in turn, at times that do not depend on the
/// client.
pub async fn longest(client: Client) -> Vec<f64> {
    let options = crate::options();
    let mut cluster = Cluster::start(options).await.expect("a cluster");
    cluster.create_topic(TOPIC, PARTITIONS as i32, 3, &[]).await;
    let sending = RunningClient::start(client, &cluster.bootstraps().join(","));
    let mut gaps = Vec::new();
    let ids = cluster.ids();
    for kill in 0..rounds() {
        cluster.until_in_sync(TOPIC).await;
        if kill > 0 {
            tokio::time::sleep(RECONNECT).await;
        }
        sending.until_all_flow().await;
        tokio::time::sleep(Duration::from_millis(1_000 + ketcd::types::random::below(1_000))).await;
        let victim = ids[kill % ids.len()];
        cluster.kill(victim);
        tokio::time::sleep(RECORDED_AFTER_KILL).await;
        gaps.push(sending.longest_gap());
        cluster.restart(victim).await;
    }
    gaps
}
