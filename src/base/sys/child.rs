//! Child processes that end with this process.
#![allow(unsafe_code)]

use std::ffi::OsStr;
use std::fs::OpenOptions;
use std::io;
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::path::Path;
use std::process::{Command, Stdio};

use rustix::process::{Pid, Signal, getpid, getppid, kill_process, set_parent_process_death_signal};

/// A child process. The kernel sends it SIGTERM when the thread that started it ends, for any reason. It has its own process group,
/// so that Ctrl-C in a terminal reaches only its parent.
#[derive(Debug)]
pub struct Child {
    process: std::process::Child,
    pid: Pid,
}

/// How a process ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ended {
    /// With this exit code.
    Code(i32),
    Signal(i32),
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
    /// Starts `program`. Its output is appended to the file `output`; `without` are environment variables that it does not inherit.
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

    /// Starts a command, without input.
    pub fn spawn(mut command: Command) -> io::Result<Self> {
        command.stdin(Stdio::null()).process_group(0);
        let parent = getpid();
        let before_exec = move || {
            set_parent_process_death_signal(Some(Signal::TERM))?;
            // The parent may have ended before the line above.
            if getppid() == Some(parent) { Ok(()) } else { Err(io::ErrorKind::BrokenPipe.into()) }
        };
        // SAFETY: between fork and exec only two system calls are made; nothing is allocated and no lock is taken.
        unsafe {
            command.pre_exec(before_exec);
        }
        let process = command.spawn()?;
        let pid = Pid::from_child(&process);
        Ok(Self { process, pid })
    }

    /// Its process id.
    pub fn pid(&self) -> u32 {
        self.process.id()
    }

    /// How it ended; `None` while it runs.
    pub fn ended(&mut self) -> io::Result<Option<Ended>> {
        Ok(self.process.try_wait()?.map(Ended::from))
    }

    /// Sends SIGTERM, if it runs.
    pub fn terminate(&mut self) {
        self.signal(Signal::TERM);
    }

    /// Sends SIGKILL, if it runs.
    pub fn kill(&mut self) {
        self.signal(Signal::KILL);
    }

    fn signal(&mut self, signal: Signal) {
        // The process was not reaped yet, so the process id is still valid.
        if matches!(self.process.try_wait(), Ok(None)) {
            let _ = kill_process(self.pid, signal);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wait(child: &mut Child) -> Ended {
        child.process.wait().unwrap().into()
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
            Child::start(Path::new("/bin/sleep"), &["1000"], [""; 0], &output).unwrap()
        });
        let mut child = started.join().unwrap();
        assert_eq!(wait(&mut child), Ended::Signal(15));
    }
}
