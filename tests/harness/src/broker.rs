//! A broker as a process.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::ops::{Deref, DerefMut};
use std::path::{Path, PathBuf};
use std::time::Duration;

use ketcd::client::BrokerConn;
use rustix::process::{Signal, kill_process};
use tempfile::TempDir;

use crate::process::{Process, children};
use crate::program::{self, CommandOutput};
use crate::{Ports, client, directory};
use crate::{TIMEOUT, Wait};

const LOOPBACK: &str = "127.0.0.1";
/// Starts Apache Kafka with the arguments of `ketcd dev`.
const KAFKA: &str = "tests/setup/kafka-node.sh";

/// A broker process, which keeps its port and its data over restarts. Signals and output are those of its
/// [`Process`].
pub struct Broker {
    process: Process,
    host: String,
    port: u16,
    data: PathBuf,
    _ports: Option<Ports>,
    _own_data: Option<TempDir>,
}

impl Broker {
    /// The maximum of `etcd.session.ttl`. A broker renews its lease after a third, so more than [`TIMEOUT`]
    /// is always left.
    pub const LONGEST_LEASE: Duration = Duration::from_secs(300);
    /// For a store that neither hangs nor is cut off, so that only a busy machine delays its answers.
    /// Released versions lack this key.
    pub const LONG_ETCD_REQUESTS: &str = "etcd.request.timeout=60s";

    /// Starts `ketcd dev` with more arguments and with data of its own, and waits until it serves.
    ///
    /// `KETCD_TEST_BROKER` names another program to start. With `tests/setup/kafka-node.sh` Apache Kafka
    /// checks the tests themselves.
    pub fn start_dev(arguments: &[&str]) -> Self {
        let data = directory();
        let mut broker = Self::dev(data.path(), arguments).owning(data);
        if let Some(program) = std::env::var_os("KETCD_TEST_BROKER") {
            broker.set_program(program);
        }
        broker.started()
    }

    /// Starts `ketcd dev --ephemeral`, which syncs nothing and cannot be restarted, and waits until it
    /// serves.
    pub fn start_ephemeral(arguments: &[&str]) -> Self {
        let mut broker =
            Self::dev_with(&["--ephemeral", "--set", Self::LONG_ETCD_REQUESTS]).with_long_limits();
        let parent = directory();
        broker.arguments.extend(arguments.iter().map(ToString::to_string));
        broker.set_environment("TMPDIR", &parent.path().to_string_lossy());
        broker.start();
        let created = std::fs::read_dir(&parent).into_iter().flatten().flatten().next();
        broker.data = created.expect("the broker has created its directory").path();
        broker.owning(parent)
    }

    /// `ketcd dev` with more arguments. Like all constructors below, it does not start the process. Unless
    /// the arguments say otherwise, it has [`Broker::with_long_limits`] and [`Broker::LONG_ETCD_REQUESTS`].
    pub fn dev(data: &Path, arguments: &[&str]) -> Self {
        let mut broker =
            Self::dev_with_defaults(data, &["--set", Self::LONG_ETCD_REQUESTS]).with_long_limits();
        broker.arguments.extend(arguments.iter().map(ToString::to_string));
        broker
    }

    /// [`Broker::dev`] with the default lease and limits. A start waits for the end of the lease if the
    /// broker was killed before it could store it.
    pub fn dev_with_defaults(data: &Path, arguments: &[&str]) -> Self {
        let mut broker = Self::dev_with(&[&["--data", &*data.to_string_lossy()], arguments].concat());
        broker.data = data.to_owned();
        broker
    }

    fn dev_with(arguments: &[&str]) -> Self {
        let ports = Ports::reserve();
        let port = ports.first().to_string();
        let broker = Self::with_arguments(&[&["dev", "--port", &port], arguments].concat());
        Self { port: ports.first(), _ports: Some(ports), ..broker }
    }

    /// Apache Kafka, whose log directory is `log` in `data`. Its script explains the arguments.
    pub fn kafka(data: &Path, arguments: &[&str]) -> Self {
        let mut broker = Self::dev_with_defaults(data, arguments);
        // The port of its controller takes the place of the admin port, unless the arguments name another
        // one.
        let controller = ["--controller".to_owned(), (broker.port + 100).to_string()];
        broker.arguments.splice(1..1, controller);
        broker.set_program(crate::repository(KAFKA));
        broker
    }

    /// Apache Kafka with one listener of this name, at an address that the caller has reserved.
    pub(crate) fn kafka_at(listener: &str, host: &str, port: u16, data: &Path) -> Self {
        let mut broker = Self { host: host.to_owned(), port, ..Self::kafka(data, &["--quick-start"]) };
        broker.add_settings(
            &["listeners", "advertised.listeners"].map(|key| format!("{key}={listener}://{host}:{port}")),
        );
        broker
    }

    /// `ketcd broker` with an etcd and more settings. Unless they say otherwise, its lease and its wait for
    /// etcd are longer than [`TIMEOUT`]; [`crate::Etcd::revoke_lease_of`] ends a lease.
    pub fn on_etcd(data: &Path, etcd: &str, settings: &[&str]) -> Self {
        let ports = Ports::reserve();
        let broker = Self::on_etcd_at(LOOPBACK, ports.first(), data, etcd, settings);
        Self { _ports: Some(ports), ..broker }
    }

    /// [`Broker::on_etcd`] at an address that the caller has reserved.
    pub fn on_etcd_at(host: &str, port: u16, data: &Path, etcd: &str, settings: &[&str]) -> Self {
        let mut broker =
            Self { host: host.to_owned(), port, data: data.to_owned(), ..Self::with_arguments(&["broker"]) };
        broker.add_settings(&[
            format!("listeners=PLAINTEXT://{host}:{port}"),
            format!("admin.listen={host}:{}", port + 100),
            format!("log.dirs={}", data.display()),
            format!("etcd.endpoints={etcd}"),
        ]);
        // The disk of the machine may be nearly full. The first two releases refuse this key.
        if std::env::var_os("KETCD_EARLIER").is_none() {
            broker.add_settings(&["replica.replacement.disk.percent=100"]);
        }

        let mut broker = broker.with_long_limits();
        broker.add_settings(settings);
        broker
    }

    /// `ketcd` with exactly these arguments. The caller knows its address and its data.
    pub fn with_arguments(arguments: &[&str]) -> Self {
        let process = Process::new("the broker", program::path(), arguments);
        Self {
            process,
            host: LOOPBACK.to_owned(),
            port: 0,
            data: PathBuf::new(),
            _ports: None,
            _own_data: None,
        }
    }

    /// Gives the lease and the start more time than any wait of a test has.
    pub fn with_long_limits(mut self) -> Self {
        let lease = format!("etcd.session.ttl={}s", Self::LONGEST_LEASE.as_secs());
        self.add_settings(&[&lease, "initial.broker.registration.timeout.ms=600000"]);
        self
    }

    /// Removes `data` after the broker has ended.
    pub fn owning(self, data: TempDir) -> Self {
        Self { _own_data: Some(data), ..self }
    }

    pub fn with_environment(mut self, name: &str, value: &str) -> Self {
        self.set_environment(name, value);
        self
    }

    /// Runs the broker under another program, for example `strace`.
    pub fn under(mut self, program: &[impl ToString]) -> Self {
        self.process.under.splice(0..0, program.iter().map(ToString::to_string));
        self
    }

    /// Adds `key=value` settings from the next start on. They replace earlier ones.
    pub fn add_settings(&mut self, settings: &[impl ToString]) {
        self.arguments.extend(settings.iter().flat_map(|setting| ["--set".to_owned(), setting.to_string()]));
    }

    /// Starts the process and waits until it serves.
    pub fn started(mut self) -> Self {
        self.start();
        self
    }

    /// Starts the process, also after its end, and waits until it serves.
    #[track_caller]
    pub fn start(&mut self) {
        assert!(self.serves_or_ends(), "the broker ended with {}", self.wait());
    }

    /// Waits until a process serves that was spawned when the output had `from` lines.
    #[track_caller]
    pub fn wait_until_it_serves(&mut self, from: usize) {
        assert!(self.serves_after(from), "the broker ended with {}", self.wait());
    }

    /// Starts the process, which must end with this exit code. Returns all output.
    #[track_caller]
    pub fn fails_to_start(&mut self, code: i32) -> String {
        self.spawn();
        assert_eq!(self.wait().code(), Some(code), "{}", self.output());
        self.output()
    }

    /// Starts the process and returns whether it serves; `false`: it ended before.
    pub fn serves_or_ends(&mut self) -> bool {
        let from = self.line_count();
        self.spawn();
        self.serves_after(from)
    }

    /// Waits for the word "ready" in a line after the first `from`; `false`: the process ended before.
    pub(crate) fn serves_after(&mut self, from: usize) -> bool {
        // A message of `strace` has "already", and libraries have the word in their detailed lines.
        let is_ready = |line: &str| {
            let has = |wanted| line.split_whitespace().any(|word| word == wanted);
            has("ready") && !has("TRACE") && !has("DEBUG")
        };
        let wait = Wait::until("the broker serves").times(3);
        while self.find_line(from, is_ready, wait.interval("")).is_none() {
            if self.ended().is_some() {
                return false;
            }
        }
        true
    }

    /// Sends SIGTERM to the broker below another program ([`Broker::under`]), and returns whether it stops
    /// cleanly.
    pub fn stops_below(&mut self) -> bool {
        for broker in children(self.pid()) {
            kill_process(broker, Signal::TERM).ok();
        }
        self.wait().success()
    }

    /// The address for clients.
    pub fn bootstrap(&self) -> String {
        format!("{}:{}", self.host, self.port)
    }

    /// The port for clients.
    pub const fn port(&self) -> u16 {
        self.port
    }

    pub fn admin_address(&self) -> String {
        format!("{}:{}", self.host, self.port + 100)
    }

    /// The endpoint of the store that `ketcd dev` embeds.
    pub fn embedded_etcd(&self) -> String {
        format!("http://{}:{}", self.host, self.port + 200)
    }

    pub fn data(&self) -> &Path {
        &self.data
    }

    /// A new connection for requests.
    pub async fn peer(&self) -> BrokerConn {
        client::connect(&self.bootstrap()).await
    }

    /// Runs a command of `ketcd` against this broker.
    pub fn run(&self, arguments: &[&str]) -> CommandOutput {
        self.run_with(arguments, "")
    }

    /// [`Broker::run`] with `input` on stdin.
    pub fn run_with(&self, arguments: &[&str], input: &str) -> CommandOutput {
        program::run_with(&[arguments, &["-b", &self.bootstrap()]].concat(), input)
    }

    /// Sends a GET request to the admin port; returns status code and body.
    pub fn admin(&self, path: &str) -> (u16, String) {
        self.admin_with_headers(path, "")
    }

    /// [`Broker::admin`] for a closed admin port.
    pub fn admin_with_token(&self, path: &str, token: &str) -> (u16, String) {
        self.admin_with_headers(path, &format!("Authorization: Bearer {token}\r\n"))
    }

    fn admin_with_headers(&self, path: &str, headers: &str) -> (u16, String) {
        let get = || -> std::io::Result<String> {
            let mut socket = TcpStream::connect(self.admin_address())?;
            socket.set_read_timeout(Some(TIMEOUT))?;
            socket.write_all(
                format!("GET {path} HTTP/1.1\r\nHost: localhost\r\n{headers}Connection: close\r\n\r\n")
                    .as_bytes(),
            )?;
            let mut response = String::new();
            socket.read_to_string(&mut response)?;
            Ok(response)
        };
        let response = get().unwrap_or_else(|error| panic!("{path}: {error}"));
        let (head, body) = response.split_once("\r\n\r\n").expect("an HTTP response");
        assert!(!head.to_ascii_lowercase().contains("chunked"), "{head}");
        (head.split(' ').nth(1).and_then(|status| status.parse().ok()).expect("a status"), body.to_owned())
    }

    /// The value of a metric. `name` includes its labels.
    pub fn metric(&self, name: &str) -> f64 {
        let (_, text) = self.admin("/metrics");
        let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok());
        value.unwrap_or_else(|| panic!("no metric {name} in\n{text}"))
    }
}

impl Deref for Broker {
    type Target = Process;

    fn deref(&self) -> &Process {
        &self.process
    }
}

impl DerefMut for Broker {
    fn deref_mut(&mut self) -> &mut Process {
        &mut self.process
    }
}
