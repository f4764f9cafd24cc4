//! Runs the commands of `ketcd`.

use std::io::Write as _;
use std::path::PathBuf;
use std::process::{Child, Command, Output, Stdio};
use std::sync::mpsc;
use std::time::Duration;

use crate::{REQUEST_TIMEOUT, TIMEOUT};

/// A command that hangs must fail its test, or the output of that is never shown. One command may wait for
/// several things in turn.
const COMMAND_TIMEOUT: Duration = TIMEOUT.saturating_mul(5);

/// The program that cargo has built beside this test or benchmark.
pub fn path() -> PathBuf {
    let test = std::env::current_exe().expect("the path of the test program");
    let builds = test.ancestors().find(|folder| folder.ends_with("build")).expect("a folder of cargo");
    builds.with_file_name("ketcd")
}

/// `ketcd` without colours, and with lines of the same width in every terminal. It waits long for brokers: a
/// test that needs the end of that wait gives `--timeout`.
pub fn command() -> Command {
    let mut command = crate::process::command(path());
    command.env("NO_COLOR", "1").env("COLUMNS", "100");
    command.env("KETCD_TIMEOUT", format!("{}s", REQUEST_TIMEOUT.as_secs()));
    command
}

/// The result of a command.
#[derive(Debug)]
pub struct CommandOutput {
    pub code: i32,
    pub stdout: String,
    pub stderr: String,
}

impl CommandOutput {
    /// stdout of a command that must succeed.
    #[track_caller]
    pub fn ok(self) -> String {
        assert_eq!(self.code, 0, "{self:?}");
        self.stdout
    }

    /// stdout of a command that must succeed, as JSON.
    #[track_caller]
    pub fn json(self) -> serde_json::Value {
        serde_json::from_str(&self.ok()).expect("JSON")
    }
}

/// Runs `ketcd` with empty stdin.
pub fn run(arguments: &[&str]) -> CommandOutput {
    run_with(arguments, "")
}

/// Runs `ketcd` with `input` on stdin.
pub fn run_with(arguments: &[&str], input: &str) -> CommandOutput {
    let mut command = command();
    // Help shows the values of variables.
    if arguments.iter().any(|argument| ["help", "--help", "-h"].contains(argument)) {
        command.env_remove("KETCD_TIMEOUT");
    }
    command.args(arguments).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().expect("ketcd is built");
    // A command that does not read stdin may have ended already.
    child.stdin.take().expect("piped").write_all(input.as_bytes()).ok();
    let output = wait_for_output(child).unwrap_or_else(|| panic!("{arguments:?} does not end"));
    let [stdout, stderr] = [output.stdout, output.stderr].map(|text| String::from_utf8(text).expect("UTF-8"));
    let code = output.status.code().unwrap_or_else(|| panic!("{arguments:?}: {}\n{stderr}", output.status));
    CommandOutput { code, stdout, stderr }
}

/// `None` after [`COMMAND_TIMEOUT`]. The child then ends with the test program.
fn wait_for_output(child: Child) -> Option<Output> {
    let (sender, ended) = mpsc::channel();
    std::thread::spawn(move || sender.send(child.wait_with_output()));
    Some(ended.recv_timeout(COMMAND_TIMEOUT).ok()?.expect("a child can be waited for"))
}

/// [`run`] for tests to which the stream does not matter: the exit code, and stdout followed by stderr.
pub fn ketcd(arguments: &[&str]) -> (i32, String) {
    let CommandOutput { code, stdout, stderr } = run(arguments);
    (code, stdout + &stderr)
}
