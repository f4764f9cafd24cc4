//! The processes of a history, which all run under the scheduler.

use std::fs::File;
use std::os::unix::process::ExitStatusExt as _;
use std::process::{Command, ExitStatus, Stdio};
use std::time::Duration;

use world::{Life, ROOT};

use crate::journal::{now, pause};

/// The programs have the same paths in each run, because the length of a path moves the stack of a process.
pub const PROGRAM: &str = "/dev/shm/ketcd";
pub const SCHEDULER: &str = "/dev/shm/scheduler.so";

/// The folder with the output of all processes.
pub const LOGS: &str = "/dev/shm/logs";

/// An entry of the world's table of processes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Process(usize);

impl Process {
    /// Starts a command on a machine. It begins to run when it gets its first turn.
    pub fn start(machine: usize, command: &mut Command) -> Self {
        let (process, thread) = world::with(|world| world.add_process(machine));
        command.env_clear().current_dir(ROOT).stdin(Stdio::null());
        command.envs([("LD_PRELOAD", SCHEDULER), ("NO_COLOR", "1"), ("HOME", ROOT)]);
        let status = command.env(world::THREAD_VARIABLE, thread.to_string()).status();
        assert!(status.expect("the program starts").success(), "the program has not joined the world");
        Self(process)
    }

    pub fn id(self) -> libc::pid_t {
        world::with(|world| world.processes[self.0].id)
    }

    pub fn signal(self, signal: i32) {
        world::with(|world| world.signal(self.0, signal));
    }

    pub fn change(self, change: impl FnOnce(&mut world::Process)) {
        world::with(|world| change(&mut world.processes[self.0]));
    }

    /// How the process has ended, if it has.
    pub fn status(self) -> Option<ExitStatus> {
        let process = world::with(|world| world.processes[self.0]);
        (process.life == Life::Ended).then(|| ExitStatus::from_raw(process.status))
    }

    /// Waits for the end of the process, kills it after `limit`, and frees its entry.
    pub async fn end_within(self, limit: Duration) -> ExitStatus {
        let deadline = now() + limit;
        let mut pause_ms = 1;
        loop {
            if let Some(status) = self.status() {
                self.change(|process| process.life = Life::Free);
                return status;
            }
            if now() >= deadline {
                self.signal(libc::SIGKILL);
            }
            pause(pause_ms).await;
            pause_ms = (pause_ms * 2).min(200);
        }
    }
}

/// Opens a file of [`LOGS`] for appending.
pub fn log(name: &str) -> File {
    File::options().create(true).append(true).open(format!("{LOGS}/{name}.log")).expect("the log opens")
}
