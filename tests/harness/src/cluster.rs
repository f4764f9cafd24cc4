//! A cluster of broker and etcd processes that tests can start, kill, pause and query.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::ExitStatus;
use std::time::Duration;

use tempfile::TempDir;

use crate::client::{self, View};
use crate::disk::Disk;
use crate::etcd::{self, Etcd, Host};
use crate::network::{self, Network};
use crate::{Broker, Java, TIMEOUT, directory, eventually, name_servers};

/// The TTL of a broker's session in tests of its expiry. On a busy machine, the session of any broker may
/// then end.
pub const SESSION_TTL: Duration = Duration::from_secs(4);
/// The default of `etcd.session.ttl`, and of Kafka's `broker.session.timeout.ms`. It can end during a test,
/// but outlasts a busy machine.
pub const DEFAULT_SESSION_TTL: Duration = Duration::from_secs(9);
/// `replica.lag.time.max.ms` in tests of followers that lag. On a busy machine, any follower may then leave
/// an ISR.
pub const REPLICA_LAG: Duration = Duration::from_secs(4);
pub(crate) const LONG_REPLICA_LAG: Duration = Duration::from_secs(600);
/// The keys of the cluster in etcd.
pub const PREFIX: &str = "/ketcd/ketcd/";
/// Size of a broker's disk image. The file is sparse: only written blocks take space.
const DISK_SIZE: &str = "4G";
/// The number of the first etcd member in a network; brokers are numbered by their ids.
const FIRST_ETCD: u8 = 101;
/// Port of a broker with its own network namespace.
const OWN_PORT: u16 = 9092;
/// The settings of every broker, unless the options replace them.
const SETTINGS: [&str; 4] = [
    "default.replication.factor=3",
    "min.insync.replicas=2",
    "offsets.topic.num.partitions=5",
    "transaction.state.log.num.partitions=5",
];
/// Kafka's defaults, which its script lowers for a single node.
const KAFKA_SETTINGS: [&str; 3] = [
    "offsets.topic.replication.factor=3",
    "transaction.state.log.replication.factor=3",
    "transaction.state.log.min.isr=2",
];

/// Options of a test cluster.
pub struct Options {
    pub brokers: i32,
    pub etcds: usize,
    /// [`etcd::Options::production`], for measurements.
    pub production_etcd: bool,
    pub network: Option<Network>,
    /// Pairs of servers in the network: the first connects to the second through a proxy
    /// ([`Network::stall_proxies`]).
    pub proxies: Vec<(u8, u8)>,
    /// Whether every broker has its own disk ([`Cluster::disks`]).
    pub disks: bool,
    /// TTL of a broker's session. A test of its expiry asks for [`SESSION_TTL`].
    pub session_ttl: Duration,
    /// `replica.lag.time.max.ms`. A test of followers that lag asks for [`REPLICA_LAG`].
    pub replica_lag: Duration,
    /// More settings for every broker. `{id}` is replaced by the broker's id.
    pub settings: Vec<String>,
    /// Path of the program for all brokers, to test another version.
    pub program: Option<String>,
    /// The seeded bug of every broker. Needs a program with the feature `seeded-bugs`.
    pub bug: Option<&'static str>,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            brokers: 3,
            etcds: 1,
            production_etcd: false,
            network: None,
            proxies: Vec::new(),
            disks: false,
            session_ttl: Broker::LONGEST_LEASE,
            replica_lag: LONG_REPLICA_LAG,
            settings: Vec::new(),
            program: None,
            bug: None,
        }
    }
}

/// Brokers by id, and their etcd. Dropping it stops all processes.
pub struct Cluster {
    pub brokers: BTreeMap<i32, Broker>,
    pub etcd: Etcd,
    /// Takes the place of etcd after [`Cluster::start_kafka_in_network`].
    kafka_controller: Option<Broker>,
    pub network: Option<Network>,
    /// The brokers' disks, with [`Options::disks`]. Must be dropped before `data`, where they are mounted.
    pub disks: BTreeMap<i32, Disk>,
    data: TempDir,
    session_ttl: Duration,
    settings: Vec<String>,
}

impl Cluster {
    /// Starts all processes and waits until every broker shows all others. The error states what this machine
    /// lacks.
    pub async fn start(mut options: Options) -> Result<Self, String> {
        let mut hosts = vec![Host::default(); options.etcds];
        if let Some(network) = &mut options.network {
            for (number, host) in (FIRST_ETCD..).zip(&mut hosts) {
                *host = Host { address: network.add(number)?, under: network.inside(number) };
            }
        }
        let etcd = etcd::Options { hosts, production: options.production_etcd, ..etcd::Options::default() };
        let mut cluster = Self::without_brokers(Etcd::start_with(etcd).await?);
        cluster.network = options.network;
        cluster.session_ttl = options.session_ttl;
        cluster.settings.push(format!("replica.lag.time.max.ms={}", options.replica_lag.as_millis()));
        cluster.settings.extend(options.settings);
        for id in 1..=options.brokers {
            if options.disks {
                cluster.disks.insert(id, Disk::mount(&cluster.data_of(id), DISK_SIZE)?);
            }
            let mut broker = cluster.broker(id)?;
            if let Some(program) = &options.program {
                broker.set_program(program);
            }
            if let Some(bug) = options.bug {
                broker.set_environment("KETCD_SEEDED_BUG", bug);
            }
            cluster.brokers.insert(id, broker);
        }
        cluster.add_proxies(&options.proxies)?;
        cluster.start_all().await;
        Ok(cluster)
    }

    /// Three brokers of Apache Kafka, with an etcd of no members. Broker 1 is also the controller, which the
    /// others need to stop.
    pub async fn start_kafka() -> Self {
        let mut cluster = Self::without_servers().await;
        for id in 1..=3 {
            std::fs::create_dir(cluster.data_of(id)).expect("a new directory");
            let mut arguments = vec!["--node".to_owned(), id.to_string()];
            if let Some(first) = cluster.brokers.get(&1) {
                arguments.extend(["--controller".to_owned(), (first.port() + 100).to_string()]);
            }
            let arguments: Vec<_> = arguments.iter().map(String::as_str).collect();
            cluster.brokers.insert(id, Broker::kafka(&cluster.data_of(id), &arguments));
        }
        cluster.start_all().await;
        cluster
    }

    /// Brokers of Apache Kafka, and a controller on the host of etcd. Of the options it takes the brokers,
    /// network, proxies and settings.
    pub async fn start_kafka_in_network(options: Options) -> Result<Self, String> {
        if let Some(why) = Java::Kafka.missing() {
            return Err(why);
        }
        let mut cluster = Self::without_servers().await;
        cluster.network = options.network;
        cluster.settings = options.settings;

        cluster.kafka_controller =
            Some(cluster.kafka_node(FIRST_ETCD, "controller", "CONTROLLER")?.started());
        for id in 1..=options.brokers {
            let broker = cluster.kafka_node(u8::try_from(id).expect("few brokers"), "broker", "PLAINTEXT")?;
            cluster.brokers.insert(id, broker);
        }
        cluster.add_proxies(&options.proxies)?;
        cluster.start_all().await;
        Ok(cluster)
    }

    fn kafka_node(&mut self, number: u8, role: &str, listener: &str) -> Result<Broker, String> {
        let data = self.data_of(number.into());
        std::fs::create_dir(&data).expect("a new directory");

        let network = self.network.as_mut().expect("a cluster with a network");
        let mut node = Broker::kafka_at(listener, &network.add(number)?, OWN_PORT, &data);
        node.add_settings(&[
            format!("node.id={number}"),
            format!("process.roles={role}"),
            format!("controller.quorum.voters={FIRST_ETCD}@{}:{OWN_PORT}", network::address(FIRST_ETCD)),
        ]);
        node.add_settings(&SETTINGS);
        node.add_settings(&KAFKA_SETTINGS);
        node.add_settings(&self.settings);
        Ok(node.under(&network.inside(number)))
    }

    fn add_proxies(&mut self, pairs: &[(u8, u8)]) -> Result<(), String> {
        for &(from, to) in pairs {
            let is_etcd = to == FIRST_ETCD && self.kafka_controller.is_none();
            let port = if is_etcd { self.etcd.port() } else { OWN_PORT };
            self.network.as_mut().expect("a cluster with a network").add_proxy(from, to, port)?;
        }
        Ok(())
    }

    async fn without_servers() -> Self {
        let none = etcd::Options { hosts: Vec::new(), ..etcd::Options::default() };
        Self::without_brokers(Etcd::start_with(none).await.expect("it needs no program"))
    }

    fn without_brokers(etcd: Etcd) -> Self {
        let brokers = BTreeMap::new();
        let disks = BTreeMap::new();
        Self {
            brokers,
            etcd,
            kafka_controller: None,
            network: None,
            disks,
            data: directory(),
            session_ttl: Broker::LONGEST_LEASE,
            settings: Vec::new(),
        }
    }

    async fn start_all(&mut self) {
        self.brokers.values_mut().for_each(|broker| broker.spawn());
        for (id, broker) in &mut self.brokers {
            assert!(broker.serves_after(0), "broker {id} ended with {}", broker.wait());
        }
        let ids = self.ids();
        let is_complete = |view: &View| view.brokers.keys().eq(&ids) && ids.contains(&view.controller);
        client::until_all(
            &self.bootstraps(),
            "none",
            "every broker shows the others and a controller",
            is_complete,
        )
        .await;
    }

    /// Starts one more broker, as [`Cluster::restart`] does.
    pub async fn add(&mut self, id: i32) {
        let broker = self.broker(id).expect("a network has room for it");
        self.brokers.insert(id, broker);
        self.restart(id).await;
    }

    fn broker(&mut self, id: i32) -> Result<Broker, String> {
        let mut settings =
            vec![format!("node.id={id}"), format!("etcd.session.ttl={}s", self.session_ttl.as_secs())];
        settings.extend(SETTINGS.map(str::to_owned));
        settings.extend(self.settings.iter().map(|setting| setting.replace("{id}", &id.to_string())));
        let settings: Vec<&str> = settings.iter().map(String::as_str).collect();
        let data = self.data_of(id);
        let endpoint = self.etcd.endpoint();
        let mut broker = match &mut self.network {
            None => Broker::on_etcd(&data, &endpoint, &settings),
            Some(network) => {
                let number = u8::try_from(id).expect("few brokers");
                let mut broker =
                    Broker::on_etcd_at(&network.add(number)?, OWN_PORT, &data, &endpoint, &settings);
                if network.name_servers.is_some() {
                    broker.add_settings(&name_servers::broker_settings(number, OWN_PORT, &endpoint));
                }
                broker.under(&network.inside(number))
            }
        };
        if let Ok(level) = std::env::var("KETCD_TEST_LOG_LEVEL") {
            broker.set_environment("KETCD_LOG_LEVEL", &level);
        }
        Ok(broker)
    }

    /// A broker's data directory.
    pub fn data_of(&self, id: i32) -> PathBuf {
        self.data.path().join(format!("broker-{id}"))
    }

    pub fn ids(&self) -> Vec<i32> {
        self.brokers.keys().copied().collect()
    }

    pub fn running(&self) -> Vec<i32> {
        self.brokers.iter().filter(|(_, broker)| broker.is_running()).map(|(&id, _)| id).collect()
    }

    pub fn bootstraps(&self) -> Vec<String> {
        self.brokers.values().map(Broker::bootstrap).collect()
    }

    pub fn at(&mut self, id: i32) -> &mut Broker {
        self.brokers.get_mut(&id).expect("a broker of this cluster")
    }

    /// kill -9.
    pub fn kill(&mut self, id: i32) {
        self.at(id).kill();
    }

    /// Sends SIGTERM and waits for the exit.
    pub fn stop(&mut self, id: i32) -> ExitStatus {
        self.at(id).stop()
    }

    /// Starts a killed or stopped broker, and waits until the brokers show it. While packets are dropped, it
    /// only has to serve.
    pub async fn restart(&mut self, id: i32) {
        self.at(id).start();
        if !self.network.as_ref().is_some_and(Network::has_cuts) {
            let what = format!("every broker shows broker {id}");
            client::until_all(&self.answering(), "none", &what, |view| view.brokers.contains_key(&id)).await;
        }
    }

    /// SIGSTOP.
    pub fn freeze(&mut self, id: i32) {
        self.at(id).freeze();
    }

    /// SIGCONT.
    pub fn thaw(&mut self, id: i32) {
        self.at(id).thaw();
    }

    /// Whether a test can wait for a session to expire.
    pub fn has_short_sessions(&self) -> bool {
        self.session_ttl < TIMEOUT
    }

    /// Revokes the lease of a broker, as etcd does when it expires.
    pub async fn end_session(&self, id: i32) {
        self.etcd.revoke_lease_of(&format!("{PREFIX}brokers/live/{id}")).await;
    }

    /// Waits until each running broker has a connection to all others. The session of a broker that is killed
    /// earlier has to expire.
    pub async fn until_watching(&self) {
        let running = self.running();
        let watches =
            |id| self.brokers[id].metric("ketcd_replication_watched_brokers") as usize + 1 >= running.len();
        eventually("each broker watches the others", async || running.iter().all(watches)).await;
    }

    /// Drops packets from one server to another. Servers are brokers by id, and etcd members by
    /// [`Self::etcd_host`].
    pub fn cut(&mut self, from: u8, to: u8) {
        self.network.as_mut().expect("a cluster with a network").cut(from, to);
    }

    /// Drops all packets between two servers.
    pub fn cut_both(&mut self, one: u8, other: u8) {
        self.network.as_mut().expect("a cluster with a network").cut_both(one, other);
    }

    /// Ends all faults of the network.
    pub fn heal(&mut self) {
        if let Some(network) = &mut self.network {
            network.heal();
        }
    }

    /// The number of an etcd member in the network.
    pub const fn etcd_host(number: usize) -> u8 {
        FIRST_ETCD + number as u8
    }

    /// The addresses of the brokers that run and are not frozen.
    pub fn answering(&self) -> Vec<String> {
        let brokers = self.brokers.values().filter(|broker| broker.is_running() && !broker.is_frozen());
        brokers.map(Broker::bootstrap).collect()
    }

    /// Creates a topic, and waits until every broker shows its leaders.
    pub async fn create_topic(&self, name: &str, partitions: i32, replicas: i16, configs: &[(&str, &str)]) {
        client::create_on(&self.answering(), client::new_topic(name, partitions, replicas, configs)).await;
    }

    /// One broker's metadata of a topic, if it runs.
    pub async fn view_of(&self, id: i32, topic: &str) -> Option<View> {
        client::ask(&self.brokers[&id].bootstrap(), topic).await.ok()
    }

    /// [`client::view`] of these brokers.
    pub async fn view(&self, topic: &str) -> View {
        client::view(&self.answering(), topic).await
    }

    /// [`client::until`] of these brokers.
    pub async fn until(&self, topic: &str, what: &str, holds: impl FnMut(&View) -> bool) -> View {
        client::until(&self.answering(), topic, what, holds).await
    }

    /// [`client::until_in_sync`] of these brokers.
    pub async fn until_in_sync(&self, topic: &str) {
        client::until_in_sync(&self.answering(), topic).await;
    }

    /// Waits until the brokers report a controller, and returns its id.
    pub async fn controller(&self) -> i32 {
        let running = self.running();
        self.until("none", "a controller", |view| running.contains(&view.controller)).await.controller
    }

    /// Asserts that no broker exited by itself, panicked or found a broken invariant.
    pub fn assert_all_well(&mut self) {
        for (id, broker) in &mut self.brokers {
            assert!(broker.is_running(), "broker {id} is not running");
            let ended = broker.ended();
            assert!(ended.is_none(), "broker {id} ended with {ended:?}:\n{}", broker.output());
            assert_eq!(broker.lines_with(0, "panicked at"), 0, "broker {id} panicked:\n{}", broker.output());
        }
    }

    /// Asserts that etcd contains no leftover keys: one registration and one candidate for each broker, each
    /// with a lease, and no other key with a lease.
    pub async fn assert_etcd_is_tidy(&self) {
        eventually("etcd has no leftover keys", async || {
            let keys = self.etcd.keys(PREFIX).await;
            let family = |name: &str| {
                let prefix = format!("{PREFIX}{name}/");
                keys.iter().filter(|(key, _)| key.starts_with(&prefix)).collect::<Vec<_>>()
            };
            let live = family("brokers/live");
            let candidates = family("controller");
            let leased = keys.iter().filter(|(_, lease)| *lease != 0).count();
            let immortal = live.iter().chain(&candidates).filter(|(_, lease)| *lease == 0).count();
            let brokers = self.brokers.len();
            let is_tidy = live.len() == brokers
                && candidates.len() == brokers
                && leased == 2 * brokers
                && immortal == 0;
            is_tidy.then_some(()).ok_or_else(|| format!("{keys:#?}"))
        })
        .await;
    }
}
