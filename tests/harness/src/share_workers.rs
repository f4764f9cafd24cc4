//! Real share consumers: `ShareWorker.java` and `share_worker.py`.
//!
//! A worker releases the offsets that end in 3 at their first delivery, rejects those that end in 7, and
//! accepts the others. It prints `got PARTITION OFFSET COUNT` for each delivery, and the same with `done`
//! when the broker has confirmed an acceptance or a rejection. It leaves its group when its input ends.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead as _, BufReader};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::thread::JoinHandle;

use parking_lot::Mutex;

use crate::Java;
use crate::process::command;

/// A `max.poll.records` with which a few records need many requests.
pub const SMALL_POLLS: u32 = 20;
/// The default of clients. Millions of records would take an hour in small polls.
pub const LARGE_POLLS: u32 = 500;

/// A partition and an offset.
pub type PartitionOffset = (i32, i64);

/// What a worker has printed.
#[derive(Debug, Default, Clone)]
pub struct WorkerOutput {
    /// The counts of its deliveries.
    pub got: BTreeMap<PartitionOffset, Vec<i16>>,
    pub done: BTreeSet<PartitionOffset>,
    /// Records that it got after they were done.
    pub again: Vec<PartitionOffset>,
    /// Those of them that a broker has confirmed again.
    pub done_again: Vec<PartitionOffset>,
}

pub struct Worker {
    pub name: &'static str,
    child: Child,
    reader: Option<JoinHandle<()>>,
    pub seen: Arc<Mutex<WorkerOutput>>,
}

impl Worker {
    /// Apache Kafka's client in `groups[0]`, and librdkafka in `groups[1]`. The error says what is not
    /// installed.
    pub fn both(
        bootstrap: &str,
        groups: [&str; 2],
        topic: &str,
        poll_records: u32,
    ) -> Result<[Self; 2], String> {
        let interpreter = crate::peers().join("python/bin/python");
        if Java::Client.missing().is_some() || !interpreter.is_file() {
            return Err("the share workers are not installed: run make peers".to_owned());
        }
        let mut java = Java::Client.command(&["ShareWorker"]);
        let mut python = command(interpreter);
        python.arg(crate::repository("tests/system/clients/python/share_worker.py"));
        Ok([
            Self::start("java", java.args([bootstrap, groups[0], topic, &poll_records.to_string()])),
            Self::start("librdkafka", python.args([bootstrap, groups[1], topic, &poll_records.to_string()])),
        ])
    }

    fn start(name: &'static str, command: &mut Command) -> Self {
        let mut child =
            command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("the worker starts");
        let output = child.stdout.take().expect("piped");
        let seen = Arc::<Mutex<WorkerOutput>>::default();
        let noted = Arc::clone(&seen);
        let reader = std::thread::spawn(move || {
            BufReader::new(output).lines().map_while(Result::ok).for_each(|line| noted.lock().note(&line))
        });
        Self { name, child, reader: Some(reader), seen }
    }

    /// Lets it leave its group, and returns all that it has printed.
    pub fn stop(mut self) -> WorkerOutput {
        assert!(self.child.wait().expect("it ends").success(), "{} has failed", self.name);
        self.reader.take().expect("stopped once").join().expect("its lines can be read");
        self.seen.lock().clone()
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        self.child.kill().ok();
        self.child.wait().ok();
    }
}

impl WorkerOutput {
    fn note(&mut self, line: &str) {
        let [what, partition, offset, count] = line.split(' ').collect::<Vec<_>>()[..] else {
            panic!("a worker printed {line:?}")
        };
        let place = (partition.parse().expect("a partition"), offset.parse().expect("an offset"));
        if what == "done" {
            if !self.done.insert(place) {
                self.done_again.push(place);
            }
        } else {
            self.got.entry(place).or_default().push(count.parse().expect("a count"));
            self.again.extend(self.done.get(&place));
        }
    }
}
