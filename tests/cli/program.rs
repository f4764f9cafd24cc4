//! Runs the program, and the broker that the commands are tested on.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc;
use std::time::{Duration, Instant};

use tempfile::TempDir;

/// The result of a run.
#[derive(Debug)]
pub struct Ended {
    pub code: i32,
    pub stdout: String,
    pub stderr: String,
}

impl Ended {
    /// stdout of a run that must succeed.
    #[track_caller]
    pub fn ok(self) -> String {
        assert_eq!(self.code, 0, "{self:?}");
        self.stdout
    }

    /// stdout of a run that must succeed, as JSON.
    #[track_caller]
    pub fn json(self) -> serde_json::Value {
        serde_json::from_str(&self.ok()).unwrap()
    }
}

/// The program without `KETCD_` variables in its environment.
pub fn ketcd() -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_ketcd"));
    for (name, _) in std::env::vars() {
        if name.starts_with("KETCD_") || name.starts_with("KAFKA_") {
            command.env_remove(name);
        }
    }
    command.env("NO_COLOR", "1").env("COLUMNS", "100");
    command
}

/// Runs the program with empty stdin.
pub fn run(args: &[&str]) -> Ended {
    run_with(args, "")
}

/// Runs the program with `input` on stdin.
pub fn run_with(args: &[&str], stdin: &str) -> Ended {
    let mut child = ketcd()
        .args(args)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    // A program that does not read stdin may have ended already.
    let _ = child.stdin.take().unwrap().write_all(stdin.as_bytes());
    let output = child.wait_with_output().unwrap();
    Ended {
        code: output.status.code().unwrap(),
        stdout: String::from_utf8(output.stdout).unwrap(),
        stderr: String::from_utf8(output.stderr).unwrap(),
    }
}

/// Waits for an event in a broker.
pub fn until(what: &str, holds: impl Fn() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(60);
    while !holds() {
        assert!(Instant::now() < deadline, "never came: {what}");
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// Compares a text with its snapshot.
#[track_caller]
pub fn assert_snapshot(name: &str, text: &str) {
    let path = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("tests/cli/snapshots").join(name);
    if std::env::var_os("KETCD_BLESS").is_some() {
        std::fs::write(&path, text).unwrap();
        return;
    }
    let expected = std::fs::read_to_string(&path).unwrap_or_default();
    assert_eq!(
        text, expected,
        "{name} has changed; if that is intended: KETCD_BLESS=1 cargo test --test cli"
    );
}

/// A broker for the commands: `ketcd dev --ephemeral`, or any Kafka broker whose address is in `KETCD_TEST_BROKER`.
pub struct Broker {
    pub address: String,
    /// The endpoint of its embedded etcd, if this test started the broker.
    pub etcd: Option<String>,
    process: Option<Child>,
    /// Its data, if this test started the broker.
    scratch: TempDir,
}

impl Broker {
    pub fn start() -> Self {
        if let Ok(address) = std::env::var("KETCD_TEST_BROKER") {
            return Self { address, etcd: None, process: None, scratch: TempDir::new().unwrap() };
        }
        Self::launch(TempDir::new().unwrap(), &["--ephemeral", "--port", "0"])
    }

    /// An ephemeral broker with more options of `ketcd dev`. `None` if `KETCD_TEST_BROKER` is set.
    pub fn start_with(args: &[&str]) -> Option<Self> {
        if std::env::var_os("KETCD_TEST_BROKER").is_some() {
            return None;
        }
        let args = [&["--ephemeral", "--port", "0"], args].concat();
        Some(Self::launch(TempDir::new().unwrap(), &args))
    }

    /// A broker with persistent data and its own port. `None` if `KETCD_TEST_BROKER` is set.
    pub fn with_data() -> Option<Self> {
        if std::env::var_os("KETCD_TEST_BROKER").is_some() {
            return None;
        }
        let port = crate::brokers::fixed_port();
        Some(Self::on(TempDir::new().unwrap(), port))
    }

    /// Kills the broker with SIGKILL and starts it again on its data.
    pub fn kill_and_restart(mut self) -> Self {
        self.stop();
        let port = self.address.rsplit_once(':').unwrap().1.parse().unwrap();
        Self::on(std::mem::replace(&mut self.scratch, TempDir::new().unwrap()), port)
    }

    fn on(scratch: TempDir, port: u16) -> Self {
        let data = scratch.path().join("data").to_str().unwrap().to_owned();
        Self::launch(scratch, &["--data", &data, "--port", &port.to_string()])
    }

    fn launch(scratch: TempDir, args: &[&str]) -> Self {
        let mut process = ketcd()
            .arg("dev")
            .args(args)
            .env("TMPDIR", scratch.path())
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        let (sender, screen) = mpsc::channel();
        let mut stdout = BufReader::new(process.stdout.take().unwrap());
        std::thread::spawn(move || {
            let mut text = String::new();
            while !text.contains("ready in") && stdout.read_line(&mut text).is_ok_and(|read| read > 0) {}
            let _ = sender.send(text);
            // Read the rest too: otherwise the broker would block on a full pipe.
            let _ = stdout.read_to_end(&mut Vec::new());
        });
        let screen = screen.recv_timeout(Duration::from_secs(30));
        let after = |word: &str| {
            let screen = screen.as_deref().unwrap_or_default();
            screen.split_whitespace().skip_while(|found| *found != word).nth(1).map(str::to_owned)
        };
        let Some(address) = after("kafka") else {
            let _ = process.kill();
            panic!("the broker printed no address within 30 s: {screen:?}");
        };
        Self { address, etcd: after("etcd"), process: Some(process), scratch }
    }

    /// The data directory, if this test started the broker.
    pub fn data(&self) -> Option<PathBuf> {
        std::fs::read_dir(self.scratch.path()).unwrap().next().map(|entry| entry.unwrap().path())
    }

    /// Runs a command against this broker.
    pub fn run(&self, args: &[&str]) -> Ended {
        self.run_with(args, "")
    }

    /// Runs a command against this broker with `input` on stdin.
    pub fn run_with(&self, args: &[&str], stdin: &str) -> Ended {
        let args: Vec<&str> = args.iter().copied().chain(["-b", &self.address]).collect();
        run_with(&args, stdin)
    }
}

impl Broker {
    fn stop(&mut self) {
        if let Some(mut process) = self.process.take() {
            let _ = process.kill();
            let _ = process.wait();
        }
    }
}

impl Drop for Broker {
    fn drop(&mut self) {
        self.stop();
    }
}
