//! A client program that reads commands and writes responses, one JSON object per line.

use std::collections::VecDeque;
use std::io::{BufRead, BufReader, Write};
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver};

use harness::TIMEOUT;
use parking_lot::Mutex;
use serde_json::Value;

const LINES_KEPT: usize = 40;

/// A running client program. It ends when its stdin is closed: when this value is dropped or the test process
/// ends.
pub struct Agent {
    name: &'static str,
    child: Child,
    stdin: ChildStdin,
    answers: Receiver<String>,
    errors: Arc<Mutex<VecDeque<String>>>,
}

impl Agent {
    pub fn start(name: &'static str, command: &mut Command) -> Self {
        let mut child = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap_or_else(|error| panic!("cannot start {name}: {error}"));
        let stdin = child.stdin.take().expect("piped");
        let stdout = child.stdout.take().expect("piped");
        let stderr = child.stderr.take().expect("piped");
        let (sender, answers) = mpsc::channel();
        std::thread::spawn(move || {
            for line in BufReader::new(stdout).lines().map_while(Result::ok) {
                if sender.send(line).is_err() {
                    return;
                }
            }
        });
        let errors = Arc::new(Mutex::new(VecDeque::new()));
        let kept = Arc::clone(&errors);
        std::thread::spawn(move || {
            for line in BufReader::new(stderr).lines().map_while(Result::ok) {
                let mut kept = kept.lock();
                if kept.len() == LINES_KEPT {
                    kept.pop_front();
                }
                kept.push_back(line);
            }
        });
        Self { name, child, stdin, answers, errors }
    }

    /// The response to `command`, or `None` if the program ended or hangs; it is then unusable.
    pub fn ask(&mut self, command: &Value) -> Option<Value> {
        writeln!(self.stdin, "{command}").ok()?;
        self.next()
    }

    /// The next line that the program prints; `None` as for [`Agent::ask`].
    pub fn next(&mut self) -> Option<Value> {
        // The program gives up after `TIMEOUT`, and a failing test should show its error.
        let line = self.answers.recv_timeout(2 * TIMEOUT).ok()?;
        let Ok(response) = serde_json::from_str(&line) else {
            let errors = self.errors();
            panic!("{} printed {line:?}\n{errors}", self.name)
        };
        Some(response)
    }

    /// The exit status, if the program has ended, and what it wrote to stderr.
    pub fn errors(&mut self) -> String {
        let ended = self.child.try_wait();
        let kept = self.errors.lock();
        kept.iter().fold(format!("ended: {ended:?}\n"), |text, line| text + line + "\n")
    }
}

impl Drop for Agent {
    fn drop(&mut self) {
        self.child.kill().ok();
        self.child.wait().ok();
    }
}
