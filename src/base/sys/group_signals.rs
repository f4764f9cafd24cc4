//! Finds out whether a signal was sent to the whole process group, or only to this process.
//!
//! The kernel does not tell. So a shell waits in the same process group, and reports the signals that reach
//! it too. The alternative is to give a child a process group of its own, but then Ctrl-Z, pipes to a pager
//! and SIGKILL for the group would no longer work as usual.

use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream as BlockingStream;
use std::process::{Command, Stdio};
use std::time::Duration;

use rustix::process::Signal;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::UnixStream;

/// The shell prints the number of each signal that it gets. It answers each line of input with an empty line,
/// and ends with its input.
const SCRIPT: &str = r#"
for signal; do trap "echo $signal; interrupted=1" "$signal"; done
while interrupted=; do
    if read -r line; then echo; elif [ -z "$interrupted" ]; then exit; fi
done"#;
/// A shell that was stopped does not answer.
const ANSWER_WITHIN: Duration = Duration::from_secs(5);

/// A shell in the process group of this process. It ends when this value is dropped.
pub struct GroupSignals {
    shell: BufReader<UnixStream>,
    /// The signals that the shell has reported, and that no caller has asked about yet.
    reported: Vec<i32>,
}

impl GroupSignals {
    /// Starts the shell, and waits until it listens for `signals`. Must be called within a tokio runtime.
    pub async fn listen(signals: &[Signal]) -> io::Result<Self> {
        let (ours, theirs) = BlockingStream::pair()?;
        Command::new("/bin/sh")
            .args(["-c", SCRIPT, "sh"])
            .args(signals.iter().map(|signal| signal.as_raw().to_string()))
            .env_clear()
            .stdin(OwnedFd::from(theirs.try_clone()?))
            .stdout(OwnedFd::from(theirs))
            .stderr(Stdio::null())
            .spawn()?;

        ours.set_nonblocking(true)?;
        let mut group = Self { shell: BufReader::new(UnixStream::from_std(ours)?), reported: Vec::new() };
        tokio::time::timeout(ANSWER_WITHIN, group.read_reports()).await??;
        Ok(group)
    }

    /// Whether the group has got `signal` since the last question about it. False if the shell does not
    /// answer.
    pub async fn has_got(&mut self, signal: Signal) -> bool {
        let _ = tokio::time::timeout(ANSWER_WITHIN, self.read_reports()).await;
        self.reported.extract_if(.., |number| *number == signal.as_raw()).count() > 0
    }

    /// The shell runs its traps before it answers, so this reads all signals that were sent before.
    async fn read_reports(&mut self) -> io::Result<()> {
        self.shell.write_all(b"\n").await?;
        loop {
            let mut line = String::new();
            if self.shell.read_line(&mut line).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            let Ok(number) = line.trim().parse() else { return Ok(()) };
            self.reported.push(number);
        }
    }
}
