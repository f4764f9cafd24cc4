//! Real client libraries: processes that write their history to standard output ([`super::history`]).

use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

use super::history::{Entry, History};
use crate::process::command;
use crate::{Java, peers};

/// The client libraries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Family {
    /// librdkafka, under Python: `librdkafka.py`.
    Librdkafka,
    /// Apache Kafka's own client: `Load.java`.
    Java,
    /// franz-go: `tests/system/clients/go/load.go`.
    FranzGo,
}

impl Family {
    /// Java comes first, so that no other client loads the machine during its long start.
    pub const ALL: [Self; 3] = [Self::Java, Self::Librdkafka, Self::FranzGo];

    /// The number of the first producer of this library.
    pub const fn first_producer(self) -> i64 {
        match self {
            Self::Librdkafka => 1_000,
            Self::Java => 2_000,
            Self::FranzGo => 3_000,
        }
    }

    /// The command that starts the program, or why it cannot start.
    fn command(self) -> Result<Command, String> {
        match self {
            Self::Librdkafka => {
                let python = peers().join("python/bin/python");
                if !python.is_file() {
                    return Err(format!("{} is not there: run tests/setup/python.sh", python.display()));
                }
                let mut command = command(python);
                command.arg(crate::repository("tests/system/cluster/librdkafka.py"));
                Ok(command)
            }
            Self::Java => Java::Client.missing().map_or_else(|| Ok(Java::Client.command(&["Load"])), Err),
            Self::FranzGo => {
                let program = peers().join("go/agent");
                if !program.is_file() {
                    return Err(format!("{} is not there: run tests/setup/go.sh", program.display()));
                }
                let mut command = command(program);
                command.arg("load");
                Ok(command)
            }
        }
    }
}

/// A running client program; it exits when its standard input is closed.
pub struct Agent {
    pub family: Family,
    child: Child,
    stdin: Option<ChildStdin>,
    done: Receiver<String>,
}

impl Agent {
    /// Starts a client with the arguments that its program documents, or returns why it cannot start.
    pub fn start(family: Family, arguments: &[&str], history: &Arc<History>) -> Result<Self, String> {
        let mut child = family
            .command()?
            .args(arguments)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .map_err(|error| error.to_string())?;
        let stdin = child.stdin.take();
        let stdout = child.stdout.take().expect("piped");
        let (sender, done) = mpsc::channel();
        let history = Arc::clone(history);
        std::thread::spawn(move || {
            for line in BufReader::new(stdout).lines().map_while(Result::ok) {
                match serde_json::from_str::<Entry>(&line) {
                    Ok(entry) => history.add(entry),
                    Err(_) if line.starts_with("{\"done\"") => drop(sender.send(line)),
                    Err(error) => panic!("the client wrote {line:?}: {error}"),
                }
            }
        });
        Ok(Self { family, child, stdin, done })
    }

    /// Sends a command.
    pub fn tell(&mut self, command: &str) {
        let stdin = self.stdin.as_mut().expect("open until it is dropped");
        writeln!(stdin, "{command}").expect("the client reads its input");
    }

    /// Waits until the client reports that `what` is done. The runtime's threads keep running.
    pub async fn done(&mut self, what: &str, limit: Duration) -> bool {
        let expected = format!("{{\"done\": \"{what}\"}}");
        let deadline = Instant::now() + limit;
        while Instant::now() < deadline {
            match self.done.try_recv() {
                Ok(line) if line == expected => return true,
                Ok(_) => {}
                Err(mpsc::TryRecvError::Empty) => tokio::time::sleep(Duration::from_millis(20)).await,
                Err(mpsc::TryRecvError::Disconnected) => return false,
            }
        }
        false
    }
}

impl Drop for Agent {
    fn drop(&mut self) {
        self.stdin.take();
        // The client writes its last lines before it exits; a stopped client writes nothing.
        if self.done.recv_timeout(Duration::from_secs(5)) == Err(RecvTimeoutError::Timeout) {
            self.child.kill().ok();
        }
        self.child.wait().ok();
    }
}
