//! The servers of a history: brokers and etcd, each on a machine with its own address and disk.

pub mod disk;
pub mod process;
mod relay;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::os::unix::process::ExitStatusExt as _;
use std::process::{Command, ExitStatus};
use std::time::Duration;

pub use disk::Disk;
use process::{LOGS, PROGRAM, Process};
use relay::Relay;
use world::{BUCKET, CLIENTS, ETCD, ROOT, Volume};

use crate::checker::Rule;
use crate::history::{Accident, Broker, History, Setup};
use crate::journal::{fail, note, now};

/// How long a server may take to stop before it is killed, as in Kubernetes.
const GRACE_PERIOD: Duration = Duration::from_secs(30);

/// The line with which each process begins in the log of its machine.
const START: &str = "--- a new process starts";

/// A command that takes longer is killed.
const COMMAND_LIMIT: Duration = Duration::from_secs(60);

/// Internal topics have few partitions, and the background work is frequent. Leases and timeouts keep their
/// defaults.
const SETTINGS: &[&str] = &[
    "default.replication.factor=3",
    "min.insync.replicas=2",
    "auto.create.topics.enable=false",
    "delete.undo.ms=86400000",
    "offsets.topic.num.partitions=2",
    "transaction.state.log.num.partitions=2",
    "share.coordinator.state.topic.num.partitions=1",
    "log.cleaner.backoff.ms=5000",
    "remote.log.manager.task.interval.ms=5000",
];

/// With these settings, a copy of a log takes seconds, and needs many fetches.
const THROTTLE: &[&str] = &["follower.replication.throttled.rate=15000", "replica.fetch.max.bytes=4000"];

pub struct Cluster {
    pub setup: Setup,
    pub relay: Relay,
    pub has_bucket: bool,
    log_level: String,
    running: RefCell<BTreeMap<usize, Process>>,
    commands: Cell<usize>,
}

/// What a command has done.
pub struct Output {
    pub succeeded: bool,
    pub printed: String,
    pub errors: String,
}

/// The address at which a machine serves.
pub fn address(machine: usize) -> SocketAddr {
    (world::address(machine), if machine == ETCD { 2379 } else { 9092 }).into()
}

impl Cluster {
    pub fn new(history: &History, log_level: String) -> Self {
        Self {
            setup: history.setup,
            relay: Relay::default(),
            has_bucket: history.has_tiered_topic(),
            log_level,
            running: RefCell::default(),
            commands: Cell::new(0),
        }
    }

    /// Prepares the machines for the accidents of a history, and starts all servers.
    pub async fn boot(&'static self, history: &History) -> io::Result<()> {
        let loses_power =
            |accident| matches!(accident, &Accident::PowerFails(_) | &Accident::PowerFailsEverywhere);
        world::with(|world| world.saves_synced = history.accidents().any(loses_power));
        // The relay doubles the turns that a request takes.
        if history.accidents().any(|accident| matches!(accident, Accident::Links { .. })) {
            self.relay.start().await?;
        }
        fs::create_dir(BUCKET)?;
        for machine in [ETCD].into_iter().chain(self.brokers()) {
            Disk(machine).mount()?;
            self.start(machine);
        }
        Ok(())
    }

    pub const fn brokers(&self) -> RangeInclusive<Broker> {
        1..=self.setup.brokers
    }

    /// The process of a server that was started, and was not stopped since.
    pub fn process(&self, machine: usize) -> Option<Process> {
        self.running.borrow().get(&machine).copied()
    }

    /// Starts a server, unless it runs.
    pub fn start(&self, machine: usize) {
        if self.process(machine).is_some() {
            return;
        }
        note(format_args!("{} starts", name(machine)));
        writeln!(process::log(&name(machine)), "{START}").expect("the log has room");
        let mut command = Command::new(PROGRAM);
        command.arg("broker").stdout(process::log(&name(machine))).stderr(process::log(&name(machine)));
        for setting in self.settings(machine) {
            command.args(["--set", &setting]);
        }
        self.running.borrow_mut().insert(machine, Process::start(machine, &mut command));
    }

    /// Starts all servers that do not run.
    pub async fn start_all(&self) {
        for machine in [ETCD].into_iter().chain(self.brokers()) {
            // A broker gives up its start if it lacks etcd or its disk for a while.
            if self.process(machine).is_some_and(|process| process.status().is_some()) {
                self.stop([machine], libc::SIGKILL).await;
            }
            self.start(machine);
        }
    }

    /// Gives a server no turns until this monotonic time, if it runs.
    pub fn pause_until(&self, machine: usize, time: i64) {
        if let Some(process) = self.process(machine) {
            process.change(|process| process.paused_until = time);
        }
    }

    /// Sends a signal to those of these servers that run, and waits for their end.
    pub async fn stop(&self, machines: impl IntoIterator<Item = usize>, signal: i32) {
        self.check_exits();
        let running = |machine| Some((machine, self.running.borrow_mut().remove(&machine)?));
        let stopping: Vec<(usize, Process)> = machines.into_iter().filter_map(running).collect();
        stopping.iter().for_each(|(_, process)| process.signal(signal));
        for (machine, process) in stopping {
            let status = process.end_within(GRACE_PERIOD).await;
            note(format_args!("{} has ended with {status}", name(machine)));
            let hangs =
                matches!(world::with(|world| world.machines[machine].disk), Volume::Hangs | Volume::Slow);
            let is_as_asked = status.success() || status.signal() == Some(signal) || hangs;
            if !is_as_asked && has_served(machine) {
                crashed(machine, status);
            }
        }
    }

    /// Fails the history if a server has ended although nothing has killed it. Only a start may give up, as
    /// it does without etcd or without a disk.
    pub fn check_exits(&self) {
        for (&machine, process) in self.running.borrow().iter() {
            match process.status() {
                Some(status) if status.signal() == Some(libc::SIGKILL) => {}
                Some(status) if status.signal().is_some() || has_served(machine) => crashed(machine, status),
                _ => {}
            }
        }
    }

    /// Fails the history if a broker's log shows a panic, which ends only a task.
    pub fn check_panics(&self) {
        for broker in self.brokers() {
            if let Some(line) = log_of(broker).lines().find(|line| line.contains("panicked")) {
                fail(Rule::Crash.broken(format!("{}: {line}", name(broker))));
            }
        }
    }

    /// Runs a command of the program on the clients' machine. Words are separated by spaces.
    pub async fn run(&self, words: &str) -> Output {
        let number = self.commands.replace(self.commands.get() + 1);
        let [printed, errors] = ["out", "err"].map(|stream| format!("{ROOT}/command-{number}.{stream}"));
        let create = |path| File::create(path).expect("a file for the output");
        let mut command = Command::new(PROGRAM);
        command.args(words.split_whitespace()).stdout(create(&printed)).stderr(create(&errors));

        let began = now();
        let status = Process::start(CLIENTS, &mut command).end_within(COMMAND_LIMIT).await;
        let [printed, errors] = [printed, errors].map(|path| fs::read_to_string(path).expect("the output"));
        if errors.contains("panicked") {
            fail(Rule::Crash.broken(format!("ketcd {words}: {errors}")));
        }
        let shown = if words.contains("-o json") { "" } else { &printed };
        let lines: String = shown.lines().chain(errors.lines()).map(|line| format!("\n    {line}")).collect();
        note(format_args!("ketcd {words}: {status} after {:.1?}{lines}", now() - began));
        Output { succeeded: status.success(), printed, errors }
    }

    /// Runs a command that connects to the brokers.
    pub async fn ask(&self, words: &str) -> Output {
        let brokers: Vec<String> = self.brokers().map(|broker| address(broker).to_string()).collect();
        self.run(&format!("{words} -b {}", brokers.join(","))).await
    }

    fn settings(&self, machine: usize) -> Vec<String> {
        let ip = world::address(machine);
        let mut settings = vec![
            format!("log.dirs={}", Disk(machine).data().display()),
            format!("listeners=PLAINTEXT://{ip}:9092"),
            "admin.listen=".to_owned(),
        ];
        if machine == ETCD {
            // The embedded etcd always belongs to a broker, which forms a cluster of its own here.
            let listen = format!("etcd.embedded.listen={}", address(ETCD));
            settings.extend([listen, "etcd.endpoints=embedded".into(), "cluster.name=store".into()]);
            settings.push("data.threads=1".into());
            return settings;
        }
        settings.extend(SETTINGS.iter().map(|setting| (*setting).to_owned()));
        settings.push(format!("node.id={machine}"));
        settings.push(format!("etcd.endpoints=http://{}", address(ETCD)));
        settings.push(format!("log.level={}", self.log_level));
        settings.extend(self.has_bucket.then(|| format!("remote.storage.url=file://{BUCKET}")));
        settings.extend(self.setup.syncs.then(|| "log.flush.interval.messages=1".to_owned()));
        if self.setup.throttles {
            settings.extend(THROTTLE.iter().map(|setting| (*setting).to_owned()));
        }
        settings
    }
}

fn name(machine: usize) -> String {
    if machine == ETCD { "etcd".to_owned() } else { format!("broker-{machine}") }
}

fn log_of(machine: usize) -> String {
    fs::read_to_string(format!("{LOGS}/{}.log", name(machine))).expect("the log is there")
}

/// Whether the last process of a machine has finished its start.
fn has_served(machine: usize) -> bool {
    log_of(machine).rsplit(START).next().is_some_and(|last| last.contains("broker serves"))
}

fn crashed(machine: usize, status: ExitStatus) -> ! {
    let last = log_of(machine).lines().last().unwrap_or_default().to_owned();
    fail(Rule::Crash.broken(format!("{} has ended with {status}: {last}", name(machine))))
}
