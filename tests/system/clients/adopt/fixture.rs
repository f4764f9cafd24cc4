//! A small cluster of Apache Kafka without logins, and the commands that move it to ketcd.

use std::path::PathBuf;

use harness::etcd::Release;
use harness::zookeeper::{KafkaBroker, ZooKeeper};
use harness::{Broker, Etcd, Permit, Ports, Weight, block_on, client, directory, program, skip};
use tempfile::TempDir;

use super::ends_with;
use crate::clients::family::missing_kafka_or_python;

/// Where Kafka keeps its metadata.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// Kafka 3.9.
    ZooKeeper,
    /// The newest Kafka. Broker 1 is also the controller.
    KRaft,
}

/// Kafka, and an etcd for ketcd.
pub struct Kafka {
    pub brokers: Vec<KafkaBroker>,
    pub etcd: Etcd,
    zookeeper: Option<ZooKeeper>,
    /// The address of the KRaft controller.
    pub controller: Ports,
    pub home: TempDir,
    _permit: Permit,
}

impl Kafka {
    /// A cluster that has no broker yet. `None` after a skip.
    pub fn without_brokers(mode: Mode) -> Option<Self> {
        if let Some(why) = missing_kafka_or_python() {
            skip(&why);
            return None;
        }

        let permit = Weight::Heavy.take();
        Some(Self {
            brokers: Vec::new(),
            etcd: block_on(Etcd::start(Release::Current)).inspect_err(|why| skip(why)).ok()?,
            zookeeper: (mode == Mode::ZooKeeper).then(|| ZooKeeper::start("3.9", "127.0.0.1")),
            controller: Ports::reserve(),
            home: directory(),
            _permit: permit,
        })
    }

    /// Starts a cluster whose only broker has more `settings`. `None` after a skip.
    pub fn start(mode: Mode, settings: &str) -> Option<Self> {
        let mut kafka = Self::without_brokers(mode)?;
        kafka.add_broker(&[kafka.path("old-1")], settings);
        Some(kafka)
    }

    /// Starts a broker with the next id, and with more `settings`.
    pub fn add_broker(&mut self, log_dirs: &[String], settings: &str) {
        let id = i32::try_from(self.brokers.len()).unwrap() + 1;
        let log_dirs = PathBuf::from(log_dirs.join(","));
        let settings = format!("offsets.topic.replication.factor=1\n{settings}");

        let mut broker = if let Some(zookeeper) = &self.zookeeper {
            let login = format!("java.security.auth.login.config={}", zookeeper.file("jaas.conf").display());
            zookeeper.broker(id, "PLAINTEXT", &log_dirs, &format!("{login}\n{settings}"))
        } else {
            let controller = (id == 1).then(|| self.controller.address());
            let roles = if controller.is_some() { "broker,controller" } else { "broker" };
            let settings = format!("process.roles={roles}\n{}\n{settings}", self.quorum(1));
            let file = self.home.path().join(format!("server-{id}.properties"));
            KafkaBroker::of_kraft(id, controller.as_deref(), &log_dirs, &file, &settings)
        };
        broker.start();
        self.brokers.push(broker);

        // With ZooKeeper, a broker serves before the controller has told it of any broker.
        let all_are_known = |view: &client::View| view.brokers.len() == self.brokers.len();
        block_on(client::until(&[self.address().to_owned()], "none", "all brokers are known", all_are_known));
    }

    /// The settings with which a node finds the controller that has this id.
    pub fn quorum(&self, controller: i32) -> String {
        format!(
            "controller.quorum.voters={controller}@{}\ncontroller.listener.names=CONTROLLER\n\
             listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT\n\
             broker.session.timeout.ms=60000\ninitial.broker.registration.timeout.ms=600000",
            self.controller.address()
        )
    }

    pub fn zookeeper(&self) -> &ZooKeeper {
        self.zookeeper.as_ref().expect("this cluster has a ZooKeeper")
    }

    pub fn kill_zookeeper(&mut self) {
        self.zookeeper.iter_mut().for_each(ZooKeeper::kill);
    }

    /// A path in a directory that is removed after the test.
    pub fn path(&self, name: &str) -> String {
        self.home.path().join(name).display().to_string()
    }

    /// The `server.properties` of broker 1.
    pub fn settings(&self) -> String {
        std::fs::read_to_string(&self.brokers[0].properties).unwrap()
    }

    /// Stops the controller last, because the other brokers need it to stop cleanly.
    pub fn stop(&mut self) {
        for broker in self.brokers.iter_mut().rev().filter(|broker| broker.process.is_running()) {
            broker.process.stop();
        }
    }

    /// Starts broker 1 again, and waits until it leads `topic`.
    pub fn start_again(&mut self, topic: &str) {
        self.brokers[0].start();
        block_on(client::until(&[self.address().to_owned()], topic, "it has leaders", client::View::is_led));
    }

    /// The address of broker 1. After the move, ketcd listens there.
    pub fn address(&self) -> &str {
        &self.brokers[0].address
    }

    /// Runs a command of ketcd against [`Kafka::address`], which must succeed. Returns its stdout.
    #[track_caller]
    pub fn run(&self, words: &str) -> String {
        self.run_with(words, "")
    }

    /// [`Kafka::run`] with `input` on stdin.
    #[track_caller]
    pub fn run_with(&self, words: &str, input: &str) -> String {
        let words: Vec<&str> = words.split(' ').chain(["-b", self.address()]).collect();
        program::run_with(&words, input).ok()
    }

    /// Creates a topic with the replicas of each partition, and writes 100 records to each partition.
    pub fn fill(&self, topic: &str, partitions: &[&[i32]]) {
        let brokers: Vec<String> = self.brokers.iter().map(|broker| broker.address.clone()).collect();
        block_on(client::create_on(&brokers, client::assigned_topic(topic, partitions)));
        (0..partitions.len()).for_each(|partition| self.append(topic, partition, "first"));
    }

    /// Writes 100 records whose values begin with `label`.
    pub fn append(&self, topic: &str, partition: usize, label: &str) {
        let values: Vec<String> = (0..100).map(|number| format!("{label}-{partition}-{number}")).collect();
        self.run_with(&format!("topic produce {topic} -p {partition}"), &values.join("\n"));
    }

    /// The offset, the timestamp and the value of each record in a partition.
    pub fn read(&self, topic: &str, partition: usize) -> Vec<String> {
        let text = self.run(&format!(r"topic consume {topic} -p {partition} --from start -e -f %o:%T:%s\n"));
        text.lines().map(str::to_owned).collect()
    }

    /// The move of broker 1 into a new directory and a new cluster, which are both called `name`.
    pub fn adoption(&self, name: &str) -> Adoption {
        let broker = &self.brokers[0];
        Adoption {
            old: broker.log_dir.display().to_string().replace(',', " "),
            new: self.path(name),
            kafka_config: broker.properties.display().to_string(),
            config: broker.properties.display().to_string(),
            settings: Vec::new(),
            options: String::new(),
            etcd: self.etcd.endpoint(),
            cluster: name.to_owned(),
        }
    }
}

/// The arguments that the commands of one move have in common.
#[derive(Debug, Clone)]
pub struct Adoption {
    /// Kafka's directories, separated by spaces.
    pub old: String,
    /// ketcd's directories, separated by commas.
    pub new: String,
    pub kafka_config: String,
    /// ketcd's file, which is Kafka's file at first.
    pub config: String,
    /// More settings of ketcd, which override the file and the other fields.
    pub settings: Vec<String>,
    /// More options of `ketcd adopt`, each with a space before it.
    pub options: String,
    pub etcd: String,
    pub cluster: String,
}

impl Adoption {
    pub fn with_setting(mut self, setting: &str) -> Self {
        self.settings.push(setting.to_owned());
        self
    }

    pub fn with_options(mut self, options: &str) -> Self {
        self.options = format!("{} {options}", self.options);
        self
    }

    /// The options that give a command ketcd's settings.
    pub fn settings_options(&self) -> String {
        let own = [
            format!("log.dirs={}", self.new),
            format!("etcd.endpoints={}", self.etcd),
            format!("cluster.name={}", self.cluster),
            Broker::LONG_ETCD_REQUESTS.to_owned(),
            "admin.listen=127.0.0.1:0".to_owned(),
            // The disk of the machine may be nearly full.
            "replica.replacement.disk.percent=100".to_owned(),
        ];
        format!("--config {} --set {}", self.config, [&own, &self.settings[..]].concat().join(" --set "))
    }

    /// The command `ketcd adopt`, without `--check` and `--yes`.
    pub fn command(&self) -> String {
        let Self { old, new, kafka_config, options, .. } = self;
        format!("adopt {old} --data {new} --kafka-config {kafka_config} {}{options}", self.settings_options())
    }

    /// Runs the check, which must end with this exit code. Returns its output.
    #[track_caller]
    pub fn check(&self, code: i32) -> String {
        ends_with(code, &format!("{} --check", self.command()))
    }

    /// Adopts the logs and copies the metadata to etcd. Returns the plan.
    #[track_caller]
    pub fn adopt(&self) -> String {
        let plan = ends_with(0, &format!("{} --yes", self.command()));
        ends_with(0, &self.copy_command(self.new.split(',').next().unwrap()));
        plan
    }

    /// The command that copies the metadata from the directory `data` to etcd.
    pub fn copy_command(&self, data: &str) -> String {
        format!("meta copy --data {data} --etcd {} --cluster {} --timeout 1m", self.etcd, self.cluster)
    }

    /// ketcd's broker on the new directories. It is not started yet.
    pub fn broker(&self) -> Broker {
        let command = format!("broker {}", self.settings_options());
        Broker::with_arguments(&command.split(' ').collect::<Vec<_>>()).with_long_limits()
    }
}
