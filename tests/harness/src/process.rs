//! Programs that tests start: their output, their signals and their use of the machine.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::io::{BufRead as _, BufReader, Read};
use std::path::{Path, PathBuf};
use std::process::{Child, ExitStatus, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use rustix::process::{Pid, Signal, kill_process};
pub use support::command;

use crate::{Wait, eventually_blocking};

/// Copies a directory, with the times and modes of its files.
pub fn copy_directory(from: &Path, to: &Path) {
    assert!(command("cp").args(["-a", "--"]).args([from, to]).status().expect("cp starts").success());
}

/// The lines that a process printed to stdout and stderr.
#[derive(Default)]
struct Output {
    lines: Mutex<Vec<String>>,
    more: Condvar,
}

/// A server that ran, runs or may run again. It is killed when dropped, and a failing test shows its last
/// lines.
pub struct Process {
    name: String,
    /// A program that runs it, with its arguments.
    pub(crate) under: Vec<String>,
    program: String,
    pub arguments: Vec<String>,
    environment: Vec<(String, String)>,
    child: Option<Child>,
    is_frozen: AtomicBool,
    output: Arc<Output>,
    readers: Vec<JoinHandle<()>>,
}

impl Process {
    /// A process that is not started yet. Messages call it `name`.
    pub fn new(name: &str, program: impl AsRef<OsStr>, arguments: &[impl ToString]) -> Self {
        Self {
            name: name.to_owned(),
            under: Vec::new(),
            program: program.as_ref().to_string_lossy().into_owned(),
            arguments: arguments.iter().map(ToString::to_string).collect(),
            environment: Vec::new(),
            child: None,
            is_frozen: AtomicBool::new(false),
            output: Arc::default(),
            readers: Vec::new(),
        }
    }

    /// Sets a variable from the next start on.
    pub fn set_environment(&mut self, name: &str, value: &str) {
        self.environment.push((name.to_owned(), value.to_owned()));
    }

    /// Replaces the program from the next start on.
    pub fn set_program(&mut self, program: impl AsRef<OsStr>) {
        self.program = program.as_ref().to_string_lossy().into_owned();
        // The script that starts Apache Kafka finds it by this variable.
        if self.program.ends_with(".sh") {
            self.set_environment("KETCD_PEERS", &crate::peers().to_string_lossy());
        }
    }

    /// Starts the process and does not wait.
    pub fn spawn(&mut self) {
        assert!(self.child.is_none(), "{} runs already", self.name);
        let words: Vec<_> = self.under.iter().chain([&self.program]).chain(&self.arguments).collect();
        let mut child = command(words[0])
            .args(&words[1..])
            .envs(self.environment.iter().cloned())
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap_or_else(|error| panic!("cannot start {}: {error}", words[0]));
        self.readers = vec![
            follow(child.stdout.take().expect("piped"), Arc::clone(&self.output)),
            follow(child.stderr.take().expect("piped"), Arc::clone(&self.output)),
        ];
        self.child = Some(child);
        *self.is_frozen.get_mut() = false;
    }

    /// Whether the process was started and not yet killed, stopped or waited for.
    pub const fn is_running(&self) -> bool {
        self.child.is_some()
    }

    pub fn is_frozen(&self) -> bool {
        self.is_frozen.load(Ordering::Relaxed)
    }

    /// The exit status, if the process ended by itself.
    pub fn ended(&mut self) -> Option<ExitStatus> {
        self.child.as_mut().and_then(|child| child.try_wait().expect("a child can be waited for"))
    }

    pub fn pid(&self) -> u32 {
        self.child.as_ref().expect("the process runs").id()
    }

    pub fn signal(&self, signal: Signal) {
        let pid = Pid::from_child(self.child.as_ref().expect("the process runs"));
        kill_process(pid, signal).expect("a child can be signalled");
    }

    /// Sends SIGSTOP: connections stay open, and nothing is answered. Returns when all threads have stopped,
    /// because on a busy machine some run on for a while.
    pub fn freeze(&self) {
        self.signal(Signal::STOP);
        self.is_frozen.store(true, Ordering::Relaxed);
        eventually_blocking("all threads stop", || {
            let mut states = self.threads().filter_map(|it| std::fs::read_to_string(it.join("stat")).ok());
            states.all(|stat| fields_after_name(&stat).next().is_some_and(|state| "TtZX".contains(state)))
        });
    }

    /// Sends SIGCONT.
    pub fn thaw(&self) {
        self.signal(Signal::CONT);
        self.is_frozen.store(false, Ordering::Relaxed);
    }

    /// Sends SIGKILL to the process and its children, and waits for its end.
    pub fn kill(&mut self) {
        let Some(mut child) = self.child.take() else { return };
        // A broker would survive its parent `strace`.
        let below = if matches!(child.try_wait(), Ok(None)) { children(child.id()) } else { Vec::new() };
        for pid in &below {
            kill_process(*pid, Signal::KILL).ok();
        }
        child.kill().ok();
        child.wait().ok();
        eventually_blocking("the children end", || below.iter().copied().all(is_gone));
    }

    /// Sends SIGTERM and returns the exit status.
    pub fn stop(&mut self) -> ExitStatus {
        self.signal(Signal::TERM);
        self.wait()
    }

    /// Waits until the process ends by itself, and for the rest of its output.
    pub fn wait(&mut self) -> ExitStatus {
        assert!(self.is_running(), "{} does not run", self.name);
        let wait = Wait::until(&format!("{} ends", self.name));
        let status = loop {
            match self.ended() {
                Some(status) => break status,
                // Benchmarks measure this time, and a look costs only a system call.
                None => std::thread::sleep(wait.interval("").min(Duration::from_millis(2))),
            }
        };
        self.child = None;
        self.readers.drain(..).for_each(|reader| reader.join().expect("its output is read"));
        status
    }

    /// Everything that the process printed.
    pub fn output(&self) -> String {
        self.output.lines.lock().join("\n")
    }

    pub fn line_count(&self) -> usize {
        self.output.lines.lock().len()
    }

    /// The number of lines after the first `from` that contain `part`.
    pub fn lines_with(&self, from: usize, part: &str) -> usize {
        self.output.lines.lock().iter().skip(from).filter(|line| line.contains(part)).count()
    }

    /// Waits for a line after the first `from` that contains `part`.
    #[track_caller]
    pub fn wait_for_line(&self, from: usize, part: &str) -> String {
        let wait = Wait::until(&format!("{} prints {part:?}", self.name));
        loop {
            if let Some(line) = self.find_line(from, |line| line.contains(part), wait.interval("")) {
                return line;
            }
        }
    }

    /// The first wanted line after the first `from`. If there is none, this waits for more output, but at
    /// most for `limit`.
    pub(crate) fn find_line(
        &self,
        from: usize,
        wanted: impl Fn(&str) -> bool,
        limit: Duration,
    ) -> Option<String> {
        let find = |lines: &[String]| lines.iter().skip(from).find(|line| wanted(line)).cloned();
        let mut lines = self.output.lines.lock();
        find(&lines).or_else(|| {
            self.output.more.wait_for(&mut lines, limit);
            find(&lines)
        })
    }

    /// A figure of `/proc/PID/status` in bytes: `VmRSS` is all resident memory, `RssAnon` that without mapped
    /// files.
    pub fn memory_bytes(&self, figure: &str) -> usize {
        let status =
            std::fs::read_to_string(format!("/proc/{}/status", self.pid())).expect("the process runs");
        figure_in(&status, figure).expect("Linux reports it") * 1024
    }

    /// The bytes that the process has read from disks.
    pub fn read_bytes(&self) -> usize {
        io_figure_of(Path::new(&format!("/proc/{}", self.pid())), "read_bytes")
    }

    /// The same for its running threads whose name begins with `prefix`, which must exist.
    pub fn read_bytes_of_threads(&self, prefix: &str) -> usize {
        self.io_figure_of_threads(prefix, "read_bytes")
    }

    /// The system calls with which its running threads whose name begins with `prefix` have read files.
    pub fn read_calls_of_threads(&self, prefix: &str) -> usize {
        self.io_figure_of_threads(prefix, "syscr")
    }

    fn io_figure_of_threads(&self, prefix: &str, figure: &str) -> usize {
        let is_wanted = |thread: &PathBuf| {
            std::fs::read_to_string(thread.join("comm")).is_ok_and(|name| name.starts_with(prefix))
        };
        let threads: Vec<_> = self.threads().filter(is_wanted).collect();
        assert!(!threads.is_empty(), "no thread is called {prefix}");
        threads.iter().map(|thread| io_figure_of(thread, figure)).sum()
    }

    /// Waits for a moment in which all threads sleep: the process has done what it can without a timer or an
    /// event from outside. A thread that waits for the processor or for a real disk does not sleep, so this
    /// also holds on a busy machine.
    pub fn wait_until_asleep(&self) {
        // The threads are read one after another. If two looks agree, none has run between them.
        eventually_blocking("all threads sleep", || {
            let first = self.switches_if_asleep();
            first.is_some() && first == self.switches_if_asleep()
        });
    }

    /// The context switches of each thread; `None` if one does not sleep.
    fn switches_if_asleep(&self) -> Option<Vec<usize>> {
        let switches = |thread: PathBuf| {
            let status = std::fs::read_to_string(thread.join("status")).ok()?;
            if !status.contains("State:\tS") {
                return None;
            }
            figure_in(&status, "voluntary_ctxt_switches")
        };
        self.threads().map(switches).collect()
    }

    /// The folder of each thread in `/proc`.
    fn threads(&self) -> impl Iterator<Item = PathBuf> {
        let threads = std::fs::read_dir(format!("/proc/{}/task", self.pid())).expect("the process runs");
        threads.flatten().map(|thread| thread.path())
    }

    /// The processor time of each of its threads, by their id and name.
    pub fn cpu_times_of_threads(&self) -> BTreeMap<String, Duration> {
        let of_thread = |thread: PathBuf| {
            let read = |file| std::fs::read_to_string(thread.join(file)).ok();
            let nanoseconds = read("schedstat")?.split(' ').next()?.parse().ok()?;
            Some((
                format!("{} {}", thread.file_name()?.display(), read("comm")?.trim()),
                Duration::from_nanos(nanoseconds),
            ))
        };
        self.threads().filter_map(of_thread).collect()
    }

    /// The processor time of all its threads, also of those that have ended, to 10 ms.
    pub fn cpu_time(&self) -> Duration {
        let stat = std::fs::read_to_string(format!("/proc/{}/stat", self.pid())).expect("the process runs");
        let ticks =
            fields_after_name(&stat).skip(11).take(2).map(|ticks| ticks.parse::<u64>().expect("a number"));
        Duration::from_millis(ticks.sum::<u64>() * 10)
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let lines = self.output.lines.lock();
            let shown = std::env::var("KETCD_TEST_LINES").ok().and_then(|lines| lines.parse().ok());
            let first = lines.len().saturating_sub(shown.unwrap_or(60));
            eprintln!("last output of {}:\n{}", self.name, lines[first..].join("\n"));
        }
        self.kill();
    }
}

fn follow(from: impl Read + Send + 'static, output: Arc<Output>) -> JoinHandle<()> {
    std::thread::spawn(move || {
        for line in BufReader::new(from).split(b'\n').map_while(Result::ok) {
            output.lines.lock().push(String::from_utf8_lossy(&line).into_owned());
            output.more.notify_all();
        }
    })
}

/// The number in the line `NAME: NUMBER` of a file in `/proc`.
fn figure_in(text: &str, name: &str) -> Option<usize> {
    let (_, rest) = text.split_once(&format!("\n{name}:"))?;
    rest.split_whitespace().next()?.parse().ok()
}

/// The bytes that the process or thread with this folder in `/proc` has read from disks.
fn io_figure_of(folder: &Path, figure: &str) -> usize {
    let io = std::fs::read_to_string(folder.join("io")).expect("Linux reports it");
    figure_in(&io, figure).expect("Linux reports it")
}

/// The fields of `/proc/PID/stat` from the state on. The name before them may contain spaces.
fn fields_after_name(stat: &str) -> impl Iterator<Item = &str> {
    stat.rsplit_once(')').map_or("", |(_, rest)| rest).split_whitespace()
}

/// The first warnings and errors of a log, and its last lines: CI shows only a part of a long message.
pub fn complaints(log: &str) -> String {
    let lines: Vec<&str> = log.lines().collect();
    let is_bad = |line: &&&str| line.split_whitespace().take(3).any(|word| matches!(word, "WARN" | "ERROR"));
    let last = &lines[lines.len().saturating_sub(10)..];
    lines.iter().filter(is_bad).take(20).chain(last).fold(String::new(), |text, line| text + line + "\n")
}

/// The child processes that the main thread of a process started.
pub fn children(pid: u32) -> Vec<Pid> {
    let children = std::fs::read_to_string(format!("/proc/{pid}/task/{pid}/children")).unwrap_or_default();
    children.split_whitespace().filter_map(|child| Pid::from_raw(child.parse().ok()?)).collect()
}

/// Whether a process has ended and closed its files; it may still be a zombie. Its first thread is one before
/// the others have ended.
pub fn is_gone(pid: Pid) -> bool {
    let stat = std::fs::read_to_string(format!("/proc/{}/stat", pid.as_raw_nonzero())).unwrap_or_default();
    let fields: Vec<_> = fields_after_name(&stat).collect();
    let state = fields.first();
    let threads = fields.get(17);
    state.is_none() || (state == Some(&"Z") && threads == Some(&"1"))
}
