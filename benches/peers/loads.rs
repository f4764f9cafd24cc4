//! The loads: `ketcd perf`, which replays one request and costs little, and real clients.

use std::path::Path;
use std::process::{Command, Stdio};

use harness::peers;
use serde_json::Value;

use crate::share::Queue;
use crate::table::Figure;
use crate::{ROOT, cpu, machine};

/// Size of the records of real clients, in bytes. Batches of them are no multiple of a page.
const RECORD_BYTES: u32 = 1000;

/// The field of `ketcd perf e2e` with the time from producer to consumer.
const END_TO_END: &str = "end_to_end_us";

/// Arguments of `ketcd perf` for the loads that also run over TLS.
const LARGE: &str = "produce --topic large --record-size 1000";
const REQUESTS: &str = "produce --topic requests -p 32 --record-size 100 --batch-bytes 1 --connections 32";

/// A client that produces one load.
#[derive(Debug, Clone)]
enum Client {
    /// `ketcd perf` with these arguments.
    Perf(Vec<String>),
    /// The end-to-end latency of `ketcd perf` while another producer writes with these arguments.
    Beside(&'static [&'static str]),
    /// `librdkafka.py produce` or `consume`.
    Librdkafka(&'static str),
    /// Kafka's `ProducerPerformance`.
    JavaProducer,
    /// Kafka's `ConsumerPerformance`.
    JavaConsumer,
    /// `ketcd perf produce` with these arguments fills a topic, which a share group then reads.
    Share(&'static str, Queue),
}

/// What is taken from a run.
#[derive(Debug, Clone, Copy)]
enum Output {
    /// MB/s and CPU seconds per GB.
    Bytes,
    /// Requests per second of the broker's CPU.
    Requests,
    /// p50 and p99 of this field of `ketcd perf`.
    Latency(&'static str),
}

#[derive(Debug, Clone)]
pub struct Load {
    pub name: &'static str,
    title: &'static str,
    client: Client,
    output: Output,
    seconds: u32,
}

/// Bytes and requests of a run, and the client's own report.
struct Done {
    gigabytes: f64,
    seconds: f64,
    report: Value,
}

impl Load {
    /// A load of `ketcd perf` with these arguments.
    fn perf(seconds: u32, name: &'static str, title: &'static str, output: Output, arguments: &str) -> Self {
        let client = Client::Perf(arguments.split_whitespace().map(ToOwned::to_owned).collect());
        Self { name, title, client, output, seconds }
    }

    fn share(
        seconds: u32,
        name: &'static str,
        title: &'static str,
        fill: &'static str,
        members: usize,
        records: i32,
    ) -> Self {
        let client = Client::Share(fill, Queue { topic: name, members, records, idle: 0 });
        Self { name, title, client, output: Output::Bytes, seconds }
    }

    /// The loads for three brokers: every partition has three replicas, and every acknowledgement waits for
    /// all in sync.
    pub fn replicated(seconds: u32, sync: &str) -> Vec<Self> {
        let perf = |name, title, output, arguments: &str| Self::perf(seconds, name, title, output, arguments);
        vec![
            perf(
                "replicated",
                "three replicas, 1 KB records, 256 KiB batches, one connection",
                Output::Bytes,
                "produce --topic replicated -r 3 --acks all --record-size 1000",
            ),
            perf(
                "replicated-latency",
                "acknowledgement by three replicas at 200 requests a second",
                Output::Latency("latency_us"),
                "produce --topic replicated-latency -r 3 --acks all --rate 200 --record-size 100 \
                 --batch-bytes 1",
            ),
            perf(
                "replicated-durable",
                "the same after their syncs",
                Output::Latency("latency_us"),
                &format!(
                    "produce --topic replicated-durable -r 3 --acks all -c {sync} --rate 200 --record-size \
                     100 --batch-bytes 1"
                ),
            ),
            Self::share(
                seconds,
                "replicated-share",
                "three replicas, 4 share members, 500 records a fetch",
                "-r 3 --acks all --batch-bytes 16384",
                4,
                500,
            ),
        ]
    }

    /// Loads of [`Load::all`] for a broker with TLS, and a client with the settings in this file.
    pub fn over_tls(seconds: u32, client_file: &Path) -> Vec<Self> {
        let perf = |name, title, output, arguments| {
            let mut load = Self::perf(seconds, name, title, output, arguments);
            if let Client::Perf(arguments) = &mut load.client {
                arguments.push(format!("--command-config={}", client_file.display()));
            }
            load
        };
        vec![
            perf("tls", "1 KB records, 256 KiB batches, over TLS", Output::Bytes, LARGE),
            perf("tls-read", "the same read from memory over TLS", Output::Bytes, "consume --topic large"),
            perf(
                "tls-requests",
                "100 B records, one a request, 32 connections, over TLS",
                Output::Requests,
                REQUESTS,
            ),
        ]
    }

    /// All loads for one broker, in their order: some read what an earlier one wrote. `sync` is the setting
    /// of a topic that waits for syncs.
    pub fn all(seconds: u32, sync: &str) -> Vec<Self> {
        let perf = |name, title, output, arguments: &str| Self::perf(seconds, name, title, output, arguments);
        let real = |name, title, client| Self { name, title, client, output: Output::Bytes, seconds };
        let beside = |name, title, other| Self {
            name,
            title,
            client: Client::Beside(other),
            output: Output::Latency(END_TO_END),
            seconds,
        };
        vec![
            perf("large", "1 KB records, 256 KiB batches, one connection", Output::Bytes, LARGE),
            perf("read", "the same read from memory", Output::Bytes, "consume --topic large"),
            perf(
                "small-records",
                "100 B records, 16 KiB batches, one connection",
                Output::Bytes,
                "produce --topic small --record-size 100 --batch-bytes 16384",
            ),
            perf("requests", "100 B records, one a request, 32 connections", Output::Requests, REQUESTS),
            perf(
                "latency",
                "acknowledgement at 1,000 requests a second",
                Output::Latency("latency_us"),
                "produce --topic latency --rate 1000 --record-size 100 --batch-bytes 1",
            ),
            perf(
                "end-to-end",
                "producer to consumer at 1,000 records a second",
                Output::Latency(END_TO_END),
                "e2e --topic end-to-end --rate 1000",
            ),
            beside(
                "beside",
                "the same beside a producer of 105 MB/s in 256 KiB batches",
                &["--rate", "400", "--connections", "4"],
            ),
            beside("beside-unlimited", "the same beside a producer without a limit", &[]),
            perf(
                "durable",
                "acknowledgement after a sync at 1,000 requests a second",
                Output::Latency("latency_us"),
                &format!("produce --topic durable -c {sync} --rate 1000 --record-size 100 --batch-bytes 1"),
            ),
            perf(
                "durable-32",
                "the same on 32 partitions and connections",
                Output::Latency("latency_us"),
                &format!(
                    "produce --topic durable-32 -p 32 --connections 32 -c {sync} --rate 1000 --record-size \
                     100 --batch-bytes 1"
                ),
            ),
            perf(
                "durable-large",
                "1 KB records, 256 KiB batches, each after a sync",
                Output::Bytes,
                &format!("produce --topic durable-large -c {sync} --record-size 1000"),
            ),
            real("librdkafka", "librdkafka produces 1 KB records", Client::Librdkafka("produce")),
            real("librdkafka-read", "librdkafka reads them", Client::Librdkafka("consume")),
            real("java", "Kafka's ProducerPerformance, 1 KB records", Client::JavaProducer),
            real("java-read", "Kafka's ConsumerPerformance reads them", Client::JavaConsumer),
            Self::share(
                seconds,
                "share",
                "4 share members, 500 records of 100 B a fetch",
                "--batch-bytes 16384",
                4,
                500,
            ),
            Self::share(
                seconds,
                "share-single",
                "16 share members, one record a fetch",
                "--batch-bytes 1024",
                16,
                1,
            ),
            Self::share(
                seconds,
                "share-alone",
                "1 share member, one record a fetch",
                "--batch-bytes 1024",
                1,
                1,
            ),
            Self {
                name: "share-idle",
                title: "the same beside 999 idle partitions",
                client: Client::Share(
                    "--batch-bytes 1024",
                    Queue { topic: "share-idle", members: 1, records: 1, idle: 999 },
                ),
                output: Output::Bytes,
                seconds,
            },
        ]
    }

    /// Runs the load for some seconds without measuring.
    pub fn warm_up(&self, address: &str) {
        if matches!(self.client, Client::Perf(_)) {
            self.client.run(address, 5);
        }
    }

    /// Runs the load once without measuring, so that the broker's code is compiled and its files exist, and
    /// once more.
    pub fn run(&self, address: &str, data: &Path) -> Vec<Figure> {
        self.client.run(address, 1);
        if let Client::Share(_, queue) = self.client {
            cpu::write_back(data);
            return queue.measure(self.title, address, data, self.seconds);
        }
        if matches!(self.output, Output::Latency(_)) {
            machine::wait_for_disk(data);
        }
        let from_disks = cpu::bytes_from_disks();
        let (done, cpu_seconds) = cpu::of_others(data, || self.client.run(address, self.seconds));
        let figure = |what: &str, unit, value| Figure::new(&format!("{}: {what}", self.title), unit, value);
        let field =
            |path: &str| done.report.pointer(path).and_then(Value::as_f64).expect("a number of ketcd perf");
        match self.output {
            Output::Bytes => vec![
                figure("throughput", "MB/s", done.gigabytes * 1000.0 / done.seconds),
                figure("CPU", "CPU-s/GB", cpu_seconds / done.gigabytes),
                figure("read from the disk", "MB", (cpu::bytes_from_disks() - from_disks) as f64 / 1e6),
            ],
            Output::Requests => vec![figure("requests", "per CPU-s", field("/requests") / cpu_seconds)],
            Output::Latency(name) => ["p50", "p99"]
                .map(|quantile| figure(quantile, "us", field(&format!("/{name}/{quantile}"))))
                .into(),
        }
    }
}

impl Client {
    fn run(&self, address: &str, seconds: u32) -> Done {
        // Real clients get a number of records: about as many as they send in that time.
        let records = 300_000 * seconds as usize;
        match self {
            Self::Perf(arguments) => {
                let duration = format!("{seconds}s");
                let output =
                    output(Command::new(harness::program::path()).arg("perf").args(arguments).args([
                        "-b",
                        address,
                        "-o",
                        "json",
                        "--warmup",
                        "0s",
                        "--duration",
                        &duration,
                    ]));
                let report: Value = serde_json::from_str(&output).expect("a report of ketcd perf");
                let field = |name| report.get(name).and_then(Value::as_f64).expect("a number");
                Done { gigabytes: field("bytes") / 1e9, seconds: field("seconds"), report }
            }
            Self::Beside(other) => {
                let duration = format!("{}s", seconds + 1);
                let mut producer = Command::new(harness::program::path())
                    .args(["perf", "produce", "--topic", "large", "-b", address, "--duration", &duration])
                    .args(*other)
                    .stdout(Stdio::null())
                    .spawn()
                    .expect("ketcd starts");
                let arguments = ["e2e", "--topic", "beside", "--rate", "1000"].map(str::to_owned);
                let done = Self::Perf(arguments.into()).run(address, seconds);
                assert!(producer.wait().expect("it ends").success(), "the other producer failed");
                done
            }
            Self::Share(fill, queue) => {
                let records = queue.topic_records();
                ketcd(&format!(
                    "perf produce --topic {} -p 1 --record-size 100 --warmup 0s --records {records} {fill} \
                     -b {address}",
                    queue.topic
                ));
                Done::of_records(0, 0.0)
            }
            Self::Librdkafka(action) => {
                Done::of_records(records, librdkafka(action, address, "librdkafka", records))
            }
            Self::JavaProducer => {
                let arguments = format!(
                    "ProducerPerformance --topic java --num-records {records} --record-size {RECORD_BYTES} \
                     --throughput -1 --producer-props bootstrap.servers={address}"
                );
                let output = output(&mut java(&arguments));
                // "900000 records sent, 250000.0 records/sec (238.42 MB/sec), ..."
                let last = output.lines().rfind(|line| line.contains("records sent")).expect("a summary");
                let rate = last.split_whitespace().nth(3).expect("a rate");
                let rate: f64 = rate.parse().expect("records per second");
                Done::of_records(records, records as f64 / rate)
            }
            Self::JavaConsumer => {
                let arguments = format!(
                    "ConsumerPerformance --topic java --bootstrap-server {address} --messages {records} \
                     --hide-header --timeout 60000"
                );
                let output = output(&mut java(&arguments));
                // start.time, end.time, data.consumed.in.MB, MB.sec, data.consumed.in.nMsg, nMsg.sec,
                // rebalance.time.ms, ...
                let summary = output.lines().rfind(|line| line.matches(',').count() >= 9).expect("a summary");
                let fields: Vec<&str> = summary.split(", ").collect();
                let number = |index: usize| fields[index].parse::<f64>().expect("a number");
                let megabytes = number(2) * 1.048_576;
                let fetch_ms = number(7);
                Done { gigabytes: megabytes / 1000.0, seconds: fetch_ms / 1000.0, report: Value::Null }
            }
        }
    }
}

impl Done {
    fn of_records(records: usize, seconds: f64) -> Self {
        Self { gigabytes: records as f64 * f64::from(RECORD_BYTES) / 1e9, seconds, report: Value::Null }
    }
}

/// Runs a command of ketcd to its end, and returns its output.
pub fn ketcd(arguments: &str) -> String {
    output(Command::new(harness::program::path()).args(arguments.split_whitespace()))
}

/// Runs `librdkafka.py`, and returns the seconds that it has measured.
pub fn librdkafka(action: &str, address: &str, topic: &str, records: usize) -> f64 {
    let mut python = Command::new(peers().join("python/bin/python"));
    python.arg(format!("{ROOT}/benches/peers/librdkafka.py")).args([
        action,
        address,
        topic,
        &records.to_string(),
    ]);
    output(&mut python).trim().parse().expect("seconds")
}

/// A class of Kafka's tools with its arguments.
fn java(arguments: &str) -> Command {
    let mut command = Command::new("java");
    command.args(["-Xmx512m", "-cp", &format!("{}/lib/*", peers().join("kafka").display())]);
    let (class, rest) = arguments.split_once(' ').expect("a class and arguments");
    command.arg(format!("org.apache.kafka.tools.{class}")).args(rest.split_whitespace());
    command
}

/// Runs a client to its end.
pub fn output(command: &mut Command) -> String {
    let output = command.stderr(Stdio::piped()).output().expect("run `make peers` first");
    let [stdout, stderr] =
        [output.stdout, output.stderr].map(|text| String::from_utf8_lossy(&text).into_owned());
    assert!(output.status.success(), "{command:?} failed:\n{stdout}{stderr}");
    stdout
}
