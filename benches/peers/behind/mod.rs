//! Readers that are behind: each reads 2 GB once. The other loads read the same pages again and again, which
//! hides what the first read of a page costs. CPU time is that of the broker's process, or of the thread of
//! the [`sendfile`] loop.

#![allow(clippy::cast_possible_truncation, clippy::cast_possible_wrap, clippy::cast_sign_loss)]

mod reader;
mod sendfile;

use std::fs::File;
use std::path::Path;
use std::process::Command;
use std::time::Instant;

use harness::{Broker, disk, eventually_blocking};
use rustix::fs::{Advice, fadvise};
use serde_json::Value;
use tempfile::TempDir;

use self::reader::Reader;
use self::sendfile::Files;
use crate::cluster::Cluster;
use crate::loads::{ketcd, librdkafka};
use crate::table::{Figure, LOOP, Table};
use crate::{Subject, Tls, connect, cpu, machine};

const TOPIC: &str = "behind";
const RECORDS: usize = 2_000_000;
const RECORD_BYTES: usize = 1000;
/// What other processes may read from the disk while records are read from memory.
const OTHER_READS_BYTES_MAX: u64 = 20 << 20;
const ATTEMPTS_MAX: u32 = 4;
/// The states in which the records are read, in this order.
const JUST_WRITTEN: &str = "just written";
const SECOND_TIME: &str = "a second time";
const FROM_DISK: &str = "from the disk";

/// How the records are written.
#[derive(Debug, Clone, Copy)]
struct Shape {
    batch_bytes: usize,
    partitions: i32,
}

const LARGE: Shape = Shape { batch_bytes: 256 << 10, partitions: 1 };

/// Who reads, and what is measured.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Client {
    Plain,
    Tls,
    Librdkafka,
    /// A new replica.
    Follower,
    /// As `Plain` from the disk. The figures are the latencies of other clients.
    Neighbour,
}

#[derive(Debug, Clone, Copy)]
pub struct Behind {
    pub name: &'static str,
    title: &'static str,
    shape: Shape,
    client: Client,
}

pub const ALL: [Behind; 7] = [
    Behind::new("behind", "256 KiB batches", LARGE, Client::Plain),
    Behind::new("behind-small", "16 KiB batches", Shape { batch_bytes: 16 << 10, ..LARGE }, Client::Plain),
    Behind::new("behind-partitions", "200 partitions", Shape { partitions: 200, ..LARGE }, Client::Plain),
    Behind::new("behind-tls", "over TLS", LARGE, Client::Tls),
    Behind::new("behind-librdkafka", "by librdkafka", LARGE, Client::Librdkafka),
    Behind::new("behind-replica", "by a new replica", LARGE, Client::Follower),
    Behind::new(
        "behind-neighbours",
        "from the disk, beside 2,000 records a second",
        LARGE,
        Client::Neighbour,
    ),
];

/// One read of everything.
struct Pass {
    bytes: usize,
    seconds: f64,
    cpu_seconds: f64,
}

impl Pass {
    /// Measures the time of `read`, which returns the number of bytes.
    fn of(read: impl FnOnce() -> usize) -> Self {
        let begun = Instant::now();
        Self { bytes: read(), seconds: begun.elapsed().as_secs_f64(), cpu_seconds: 0.0 }
    }
}

impl Behind {
    const fn new(name: &'static str, title: &'static str, shape: Shape, client: Client) -> Self {
        Self { name, title, shape, client }
    }

    /// Measures the loop, if it can serve this client.
    pub fn measure_loop(self, data: &Path, table: &mut Table) {
        if self.client == Client::Plain {
            let (files, data) = self.measure_from_memory(LOOP, data, table, Files::read_once, |data| {
                Files::write(data, self.shape)
            });
            evict(data.path());
            self.add(LOOP, FROM_DISK, &files.read_once(), table);
        }
    }

    pub fn measure(self, subject: Subject, data: &Path, tls: &Tls, table: &mut Table) {
        match self.client {
            Client::Follower => self.measure_copy(subject, data, table),
            Client::Neighbour => self.measure_neighbours(subject, data, table),
            Client::Tls => self.measure_passes(subject, data, Some(tls), table),
            Client::Plain | Client::Librdkafka => self.measure_passes(subject, data, None, table),
        }
    }

    fn measure_passes(self, subject: Subject, data: &Path, tls: Option<&Tls>, table: &mut Table) {
        let read = |broker: &Broker| self.read_once(broker, tls);
        let write = |data: &Path| self.start_with_records(subject, data, tls);
        let (mut broker, data) = self.measure_from_memory(subject.name(), data, table, read, write);

        let connect = connect(&broker, tls);
        restart(&mut broker, data.path(), &connect);
        self.add(subject.name(), FROM_DISK, &read(&broker), table);
        broker.stop();
    }

    fn start_with_records(self, subject: Subject, data: &Path, tls: Option<&Tls>) -> Broker {
        let broker = subject.start(data, tls.map_or(&[], |tls| &tls.settings));
        let connect = connect(&broker, tls);
        if subject == Subject::Kafka {
            // The JVM compiles its code meanwhile.
            ketcd(&format!("perf produce --topic warm-up --records 100000 --warmup 0s {connect}"));
            ketcd(&format!("perf consume --topic warm-up --duration 5s {connect}"));
        }

        self.write(&connect, data);
        broker
    }

    /// Writes the records into a new directory in `folder`, and measures two reads. Returns what serves the
    /// records, and the directory.
    ///
    /// Some virtual machines empty their page cache from time to time. A read then comes from the disk, and
    /// everything is repeated.
    fn measure_from_memory<S>(
        self,
        subject: &'static str,
        folder: &Path,
        table: &mut Table,
        read: impl Fn(&S) -> Pass,
        write: impl Fn(&Path) -> S,
    ) -> (S, TempDir) {
        let mut attempts = 0;
        loop {
            let data = tempfile::tempdir_in(folder).expect("a directory");
            let server = write(data.path());
            cpu::write_back(data.path());

            let before = cpu::bytes_from_disks();
            let first = read(&server);
            let second = read(&server);
            if cpu::bytes_from_disks() - before <= OTHER_READS_BYTES_MAX {
                self.add(subject, JUST_WRITTEN, &first, table);
                self.add(subject, SECOND_TIME, &second, table);
                return (server, data);
            }

            attempts += 1;
            eprintln!("{}: the records of {subject} have left the page cache", self.name);
            if attempts == ATTEMPTS_MAX {
                return (server, data);
            }
        }
    }

    fn measure_copy(self, subject: Subject, data: &Path, table: &mut Table) {
        let cluster = Cluster::start(subject, data, None);
        let connect = connect(cluster.first(), None);
        ketcd(&format!("topic create {TOPIC} -p 1 -r 1 {connect}"));
        self.write(&connect, data);
        let begun = Instant::now();
        ketcd(&format!("topic reassign {TOPIC} --replication-factor 2 --wait {connect}"));
        table.add(subject.name(), self.figure("until it is in sync", "s", begun.elapsed().as_secs_f64()));
    }

    /// The loop reads beside the same broker, which shows what any such reader takes from the other processes
    /// of this machine.
    fn measure_neighbours(self, subject: Subject, data: &Path, table: &mut Table) {
        let mut broker = subject.start(data, &[]);
        let connect = connect(&broker, None);
        let own = tempfile::tempdir_in(data.parent().expect("the folder of all data")).expect("a directory");
        let files = Files::write(own.path(), self.shape);
        self.write(&connect, data);
        evict(own.path());
        restart(&mut broker, data, &connect);
        ketcd(&format!("perf e2e --rate 2000 --duration 5s {connect}"));
        machine::wait_for_disk(data);
        let mut add = |when: &str, read: &(dyn Fn() + Sync)| {
            let report = std::thread::scope(|scope| {
                scope.spawn(read);
                ketcd(&format!("perf e2e --rate 2000 --warmup 100ms --duration 1s -o json {connect}"))
            });
            let report: Value = serde_json::from_str(&report).expect("a report of ketcd perf");
            for (who, field) in [("producer", "latency_us"), ("consumer", "end_to_end_us")] {
                let p99 = report[field]["p99"].as_f64().expect("a number");
                table.add(subject.name(), self.figure(&format!("p99 of the {who}, {when}"), "us", p99));
            }
        };
        add("alone", &|| ());
        add("beside the loop", &|| _ = files.read_once());
        let address = broker.bootstrap();
        add("beside the reader", &|| _ = Reader::connect(&address, None).read_all(self.shape.partitions));
        broker.stop();
    }

    fn write(self, connect: &str, data: &Path) {
        let Shape { batch_bytes, partitions } = self.shape;
        ketcd(&format!(
            "perf produce --topic {TOPIC} -p {partitions} --connections {partitions} --inflight 2 \
             --batch-bytes {batch_bytes} --record-size {RECORD_BYTES} --records {RECORDS} --warmup 0s \
             --timeout 2m {connect}"
        ));
        cpu::write_back(data);
    }

    fn read_once(self, broker: &Broker, tls: Option<&Tls>) -> Pass {
        let before = broker.cpu_time();
        let pass = if self.client == Client::Librdkafka {
            let seconds = librdkafka("consume", &broker.bootstrap(), TOPIC, RECORDS);
            Pass { bytes: RECORDS * RECORD_BYTES, seconds, cpu_seconds: 0.0 }
        } else {
            let mut reader = Reader::connect(&broker.bootstrap(), tls.map(|tls| tls.authority.as_path()));
            Pass::of(|| reader.read_all(self.shape.partitions))
        };
        Pass { cpu_seconds: (broker.cpu_time() - before).as_secs_f64(), ..pass }
    }

    fn add(self, subject: &'static str, state: &str, pass: &Pass, table: &mut Table) {
        let gigabytes = pass.bytes as f64 / 1e9;
        table.add(
            subject,
            self.figure(&format!("{state}, throughput"), "MB/s", gigabytes * 1000.0 / pass.seconds),
        );
        table.add(subject, self.figure(&format!("{state}, CPU"), "CPU-s/GB", pass.cpu_seconds / gigabytes));
    }

    fn figure(self, what: &str, unit: &'static str, value: f64) -> Figure {
        Figure::new(&format!("2 GB read once, {}: {what}", self.title), unit, value)
    }
}

/// Restarts a broker, with none of its records in memory.
fn restart(broker: &mut Broker, data: &Path, connect: &str) {
    broker.stop();
    evict(data);
    broker.start();
    let mut describe = Command::new(harness::program::path());
    describe.args(["topic", "describe", TOPIC]).args(connect.split_whitespace());
    // Kafka responds before it leads all of its partitions.
    eventually_blocking("all partitions have offsets", || {
        describe.output().expect("ketcd runs").status.success()
    });
}

/// Removes the segments below `data` from the page cache.
fn evict(data: &Path) {
    for path in disk::files_below(data, ".log") {
        fadvise(File::open(path).expect("a segment"), 0, None, Advice::DontNeed).expect("an advice");
    }
}
