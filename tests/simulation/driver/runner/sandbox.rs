//! The namespaces in which one history runs, and their process 1.

use std::fs;
use std::io::{self, Write as _};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::OnceLock;
use std::time::Duration;

use world::{CLIENTS, ROOT, kernel};

use crate::checker::Rule;
use crate::cluster::disk::{copy_tree, mount_tmpfs};
use crate::cluster::process::{self, LOGS, PROGRAM, Process, SCHEDULER};
use crate::history::History;
use crate::journal::Outcome;

const DRIVER: &str = "/dev/shm/simulation";
pub const HISTORY: &str = "/dev/shm/history";

/// The watchdog ends a history whose turn has not passed on for this long in real time.
const TURN_MAX: Duration = Duration::from_secs(60);

/// With these settings, TCP on loopback never waits for a timer of the kernel.
const TCP: &[(&str, &str)] = &[
    ("tcp_congestion_control", "reno"),
    ("tcp_rmem", "8000000 8000000 8000000"),
    ("tcp_wmem", "8000000 8000000 8000000"),
    ("tcp_autocorking", "0"),
    ("tcp_slow_start_after_idle", "0"),
    ("tcp_max_tw_buckets", "0"),
];
const ROUTE: &str = "route replace local 127.0.0.0/8 dev lo table local quickack 1 initcwnd 200 initrwnd 200";

/// How a history is run.
#[derive(Debug, Clone, clap::Args)]
pub struct Sandbox {
    /// The program of the brokers and the commands [default: ketcd beside this program]
    #[arg(long)]
    pub program: Option<PathBuf>,
    /// The brokers' log.level. Another level may change the schedule
    #[arg(long, default_value = "info", value_parser = ["info", "debug", "trace"])]
    pub log_level: String,
}

impl Sandbox {
    /// The options with which this sandbox differs from the default one, each after a space.
    pub fn options(&self) -> String {
        let program = self.program.iter().map(|program| format!(" --program {}", program.display()));
        program
            .chain((self.log_level != "info").then(|| format!(" --log-level {}", self.log_level)))
            .collect()
    }

    /// Runs a history in new namespaces on one core, and copies the logs to a folder if one is given.
    pub fn run(&self, history: &History, core: usize, logs: Option<&Path>) -> io::Result<Outcome> {
        let mut command = Command::new("unshare");
        command.args("--map-root-user --net --mount --uts --pid --kill-child --mount-proc".split(' '));
        // Hash tables take their seeds from addresses, which also depend on the limit of the stack.
        command.args("setarch --addr-no-randomize prlimit --stack=8388608 --nofile=4096 --core=0".split(' '));
        // A turn passes fastest on the same core, and if the woken thread does not preempt the other one.
        command.args(["taskset", "--cpu-list", &core.to_string(), "chrt", "--batch", "0"]);
        command.arg(std::env::current_exe()?).args(["keep", "--log-level", &self.log_level]);
        command
            .arg("--program")
            .arg(self.program()?)
            .args(logs.map(|logs| format!("--logs={}", logs.display())));

        let mut child =
            command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
        // If the namespaces cannot be made, nothing reads the history, and the output says why.
        let _ = child.stdin.take().expect("it is piped").write_all(history.to_string().as_bytes());
        let output = child.wait_with_output()?;
        if output.stderr.starts_with(b"unshare:") {
            let reason = String::from_utf8_lossy(&output.stderr);
            return Err(io::Error::other(format!("the simulation needs root or user namespaces: {reason}")));
        }
        Ok(serde_json::from_slice(&output.stdout).unwrap_or_else(|_| {
            let violation = Rule::SimulationFails.broken(String::from_utf8_lossy(&output.stderr).trim());
            Outcome { violation: Some(violation), ..Outcome::default() }
        }))
    }

    /// Is process 1 of the namespaces: starts the driver, and passes the turn on whenever a process ends.
    pub fn keep(&self, logs: Option<PathBuf>) -> io::Result<()> {
        let text = io::read_to_string(io::stdin())?;
        let history: History = text.parse().map_err(io::Error::other)?;
        self.prepare()?;
        fs::write(HISTORY, text)?;
        world::create(history.setup.seed)?;

        let mut command = Command::new(DRIVER);
        command.args(["drive", "--log-level", &self.log_level]).stderr(process::log("history"));
        let driver = Process::start(CLIENTS, &mut command).id();
        let stuck_machine = &*Box::leak(Box::new(OnceLock::new()));
        std::thread::spawn(|| kill_all_if_stuck(stuck_machine));
        world::pass_turn();

        let status = bury_until_end_of(driver);
        if let Some(logs) = logs {
            copy_tree(Path::new(LOGS), &logs)?;
            copy_disks(&history, &logs)?;
        }
        if status == 0 {
            return Ok(());
        }
        let log = fs::read_to_string(format!("{LOGS}/history.log"))?;
        let last: Vec<&str> = log.lines().rev().take(3).collect();
        let stuck = match stuck_machine.get() {
            Some(machine) => format!("a turn on machine {machine} has not ended"),
            None => "the driver has failed".to_owned(),
        };
        Err(io::Error::other(format!("{stuck}, after: {}", Vec::from_iter(last.into_iter().rev()).join(" "))))
    }

    fn program(&self) -> io::Result<PathBuf> {
        self.program.as_deref().map_or_else(|| beside("ketcd"), existing)
    }

    fn prepare(&self) -> io::Result<()> {
        for arguments in ["link set lo up", ROUTE] {
            let status = Command::new("ip").args(arguments.split(' ')).status()?;
            if !status.success() {
                return Err(io::Error::other(format!("ip {arguments}: {status}")));
            }
        }
        TCP.iter().try_for_each(|(key, value)| fs::write(format!("/proc/sys/net/ipv4/{key}"), value))?;
        const HOST: &str = "simulation";
        // SAFETY: the name has this length.
        unsafe { libc::sethostname(HOST.as_ptr().cast(), HOST.len()) };

        mount_tmpfs(ROOT, 4 << 30, 0)?;
        fs::create_dir(LOGS)?;
        symlink(self.program()?, PROGRAM)?;
        symlink(beside("libscheduler.so")?, SCHEDULER)?;
        symlink(std::env::current_exe()?, DRIVER)
    }
}

/// A file in the folder of this program.
fn beside(name: &str) -> io::Result<PathBuf> {
    existing(&std::env::current_exe()?.with_file_name(name))
}

fn existing(path: &Path) -> io::Result<PathBuf> {
    fs::canonicalize(path).map_err(|error| io::Error::other(format!("{}: {error}", path.display())))
}

/// Returns the status of the driver, or of the first process that the watchdog has killed.
fn bury_until_end_of(driver: libc::pid_t) -> i32 {
    loop {
        let mut status = 0;
        // SAFETY: the call writes only the status.
        let ended = unsafe { libc::wait(&raw mut status) };
        if ended == driver || !world::bury(ended, status) {
            return status;
        }
    }
}

/// The watchdog. It leaves the number of the machine that had the turn in `machine`.
fn kill_all_if_stuck(machine: &OnceLock<usize>) {
    let mut turns = 0;
    loop {
        kernel::sleep(TURN_MAX);
        if std::mem::replace(&mut turns, world::turns()) == turns {
            machine.get_or_init(|| world::with(|world| world.running_machine()));
            // SAFETY: the call takes no pointer. It reaches only the other processes of this namespace.
            unsafe { libc::kill(-1, libc::SIGKILL) };
            return;
        }
    }
}

fn copy_disks(history: &History, to: &Path) -> io::Result<()> {
    let mut brokers = 1..=history.setup.brokers;
    brokers
        .try_for_each(|broker| copy_tree(Path::new(&world::disk(broker)), &to.join(format!("disk-{broker}"))))
}
