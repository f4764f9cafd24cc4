//! Child processes that end with this process.

use std::ffi::OsStr;
use std::fs::OpenOptions;
use std::io;
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::path::Path;
use std::process::{Command, Stdio};

use rustix::process::{Pid, Signal, getpgid, getpgrp, kill_process};

use super::os::ParentDeathSignal;

/// A child process. It gets SIGTERM when this process ends, for any reason. On Linux it already gets the
/// signal when the thread that started it ends.
#[derive(Debug)]
pub struct Child {
    process: std::process::Child,
    death_signal: ParentDeathSignal,
}

/// How a process ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ended {
    /// With this exit code.
    Code(i32),
    Signal(i32),
}

impl Ended {
    /// Ends this process as the child has ended. SIGINT is raised again, because a shell script stops at
    /// Ctrl-C only if its command has died of that signal. Any other signal becomes the exit code 128 +
    /// signal.
    pub fn end_this_process(self) -> ! {
        if self == Self::Signal(Signal::INT.as_raw()) {
            super::signals::raise_without_handler(Signal::INT);
        }
        std::process::exit(match self {
            Self::Code(code) => code,
            Self::Signal(signal) => 128 + signal,
        })
    }
}

impl From<std::process::ExitStatus> for Ended {
    fn from(status: std::process::ExitStatus) -> Self {
        match (status.code(), status.signal()) {
            (Some(code), _) => Self::Code(code),
            (None, signal) => Self::Signal(signal.unwrap_or(0)),
        }
    }
}

impl std::fmt::Display for Ended {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Code(code) => write!(f, "exit code {code}"),
            Self::Signal(signal) => write!(f, "signal {signal}"),
        }
    }
}

impl Child {
    /// Starts `program`. Its output is appended to the file `output`; `without` are environment variables
    /// that it does not inherit.
    pub fn start(
        program: &Path,
        arguments: &[impl AsRef<OsStr>],
        without: impl IntoIterator<Item = impl AsRef<OsStr>>,
        output: &Path,
    ) -> io::Result<Self> {
        let log = OpenOptions::new().create(true).append(true).open(output)?;
        let mut command = Command::new(program);
        command.args(arguments).stdout(log.try_clone()?).stderr(log);
        for name in without {
            command.env_remove(name);
        }
        Self::spawn(command)
    }

    /// Starts a command without input. It has its own process group, so that Ctrl-C in a terminal reaches
    /// only its parent.
    pub fn spawn(mut command: Command) -> io::Result<Self> {
        command.stdin(Stdio::null()).process_group(0);
        Self::spawn_in_foreground(command)
    }

    /// Starts a command that shares the input and the terminal of this process.
    pub fn spawn_in_foreground(command: Command) -> io::Result<Self> {
        let (process, death_signal) = ParentDeathSignal::spawn(command)?;
        Ok(Self { process, death_signal })
    }

    /// Its process id.
    pub fn pid(&self) -> u32 {
        self.process.id()
    }

    /// Whether a signal to the process group of this process reaches the child too.
    pub fn shares_process_group(&self) -> bool {
        getpgid(Some(Pid::from_child(&self.process))) == Ok(getpgrp())
    }

    /// How it ended; `None` while it runs.
    pub fn ended(&mut self) -> io::Result<Option<Ended>> {
        let status = self.process.try_wait()?;
        if status.is_some() {
            self.death_signal.cancel();
        }
        Ok(status.map(Ended::from))
    }

    /// Sends SIGTERM, if it runs.
    pub fn terminate(&mut self) {
        self.signal(Signal::TERM);
    }

    /// Sends SIGKILL, if it runs.
    pub fn kill(&mut self) {
        self.signal(Signal::KILL);
    }

    pub fn signal(&mut self, signal: Signal) {
        // The process was not reaped yet, so the process id is still valid.
        if matches!(self.ended(), Ok(None)) {
            let _ = kill_process(Pid::from_child(&self.process), signal);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wait(child: &mut Child) -> Ended {
        child.process.wait().unwrap();
        child.ended().unwrap().unwrap()
    }

    #[test]
    fn child_appends_output_to_file_and_returns_how_it_ended() {
        let directory = support::directory();
        let output = directory.path().join("out");
        for _ in 0..2 {
            let mut child =
                Child::start(Path::new("/bin/sh"), &["-c", "echo \"[$HOME]\"; exit 3"], ["HOME"], &output)
                    .unwrap();
            assert_eq!(wait(&mut child), Ended::Code(3));
        }
        assert_eq!(std::fs::read_to_string(&output).unwrap(), "[]\n[]\n", "appended, without the variable");
        let mut child = Child::start(Path::new("/bin/sleep"), &["1000"], [""; 0], &output).unwrap();
        assert_eq!(child.ended().unwrap(), None);
        child.terminate();
        assert_eq!(wait(&mut child), Ended::Signal(15));
        child.kill();
    }

    #[test]
    fn child_ends_with_thread_that_started_it() {
        let directory = support::directory();
        let output = directory.path().join("out");
        let started = std::thread::spawn(move || {
            Child::start(Path::new("/bin/sleep"), &["1000"], [""; 0], &output).unwrap().process
        });
        let mut process = started.join().unwrap();
        assert_eq!(Ended::from(process.wait().unwrap()), Ended::Signal(15));
    }
}
