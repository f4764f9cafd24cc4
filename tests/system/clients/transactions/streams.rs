//! Kafka Streams with `processing.guarantee=exactly_once_v2`.

use harness::{Broker, Weight, skip};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::clients::family::Family::{self, Java};
use crate::clients::fixture::Clients;

const DIGITS: usize = 10;

/// How often each digit occurs in the numbers below `end`.
fn digits_below(end: u64) -> [usize; DIGITS] {
    let mut counts = [0; DIGITS];
    for number in 0..end {
        number.to_string().bytes().for_each(|digit| counts[usize::from(digit - b'0')] += 1);
    }
    counts
}

/// Reads at least `count` committed records of the topic `counts`, and returns them by digit.
fn read_counts(clients: &Clients, count: usize) -> Value {
    let read = json!({
        "do": "read_numbers", "topic": "counts", "partitions": DIGITS, "committed": true, "count": count,
    });
    clients.ask(Java, &read)["numbers"].take()
}

/// The application of `java/Digits.java` in a JVM of its own, which is killed when this is dropped.
pub struct Instance {
    clients: Clients,
    _state: TempDir,
}

impl Instance {
    /// Starts the application `digits`, with two threads and this `group.protocol`.
    pub fn start(bootstrap: String, protocol: &str) -> Self {
        let clients = Clients::at(bootstrap, Vec::new());
        let state = harness::directory();
        let mut settings = json!({"group.protocol": protocol, "num.stream.threads": 2});
        if protocol == "classic" {
            // These members do not leave their group when they stop.
            settings["session.timeout.ms"] = json!(15_000);
        }
        let start = json!({
            "do": "digits_start", "id": "digits", "topic": "numbers", "to": "counts",
            "directory": state.path(), "settings": settings,
        });
        clients.ask(Java, &start);
        Self { clients, _state: state }
    }

    /// Stops the application, none of whose threads may have failed.
    pub fn stop(self) {
        assert_eq!(
            self.clients.ask(Java, &json!({"do": "digits_stop"})),
            json!({"closed": true, "failed": []})
        );
    }
}

/// The input of the application: the same numbers in each of three partitions.
pub struct Numbers {
    clients: Clients,
    /// The end of each run of numbers that a partition has got.
    ends: Vec<u64>,
}

impl Numbers {
    /// Creates the topics of the application.
    pub fn create(bootstrap: String) -> Self {
        let clients = Clients::at(bootstrap, Vec::new());
        clients.create_topic(Java, "numbers", 3, &json!({}));
        clients.create_topic(Java, "counts", 10, &json!({}));
        Self { clients, ends: Vec::new() }
    }

    /// Goes on with the same topics in another cluster.
    pub fn move_to(&mut self, bootstrap: String) {
        self.clients = Clients::at(bootstrap, Vec::new());
    }

    /// Writes the numbers below `end`, and runs `meanwhile` as soon as the application has counted the first
    /// ones. Then waits until it has counted every digit so far exactly once.
    pub fn count(&mut self, end: u64, meanwhile: impl FnOnce()) {
        let start =
            json!({"do": "stream_start", "topic": "numbers", "partitions": 3, "pause_ms": 10, "limit": end});
        self.clients.ask(Java, &start);
        read_counts(&self.clients, 1 + self.ends.iter().flat_map(|end| digits_below(*end)).sum::<usize>());
        meanwhile();

        self.ends.extend(stop_stream(&self.clients, Java));
        assert_counted(&self.clients, &self.ends);
    }
}

/// Stops the stream of numbers that `family` writes. Returns how many numbers each partition has got.
pub fn stop_stream(clients: &Clients, family: Family) -> Vec<u64> {
    let mut written = clients.ask(family, &json!({"do": "stream_stop"}));
    assert_eq!(written["failed"], json!([]), "{written}");
    serde_json::from_value(written["acknowledged"].take()).expect("counts")
}

/// Waits until the application has counted its input, which is the numbers below each of `ends`. Each digit
/// must have been counted once.
pub fn assert_counted(clients: &Clients, ends: &[u64]) {
    let mut expected = [0; DIGITS];
    for end in ends {
        expected.iter_mut().zip(digits_below(*end)).for_each(|(sum, count)| *sum += count);
    }

    let counts = read_counts(clients, expected.iter().sum());
    for (digit, last) in expected.into_iter().enumerate() {
        let counts: Vec<usize> = serde_json::from_value(counts[digit].clone()).expect("numbers");
        let wrong = counts.iter().zip(1..).find(|(count, expected)| *count != expected);
        assert!(
            wrong.is_none() && counts.len() == last,
            "digit {digit}: {} counts instead of {last}, first difference {wrong:?}",
            counts.len()
        );
    }
}

/// Streams counts the digits of numbers as a word count does; see `java/Digits.java`. It writes each new
/// count, so a record that is processed twice or never changes all counts after it.
#[test]
fn kafka_streams_counts_exactly_once_although_broker_is_killed() {
    if let Some(why) = Java.missing() {
        return skip(&why);
    }
    let _permit = Weight::Heavy.take();
    let mut broker = Broker::start_dev(&[]);
    let clients = Clients::of(&broker);
    let state = harness::directory();
    clients.create_topic(Java, "numbers", 3, &json!({}));
    clients.create_topic(Java, "counts", 10, &json!({}));
    clients.ask(
        Java,
        &json!({
            "do": "digits_start", "id": "digits", "topic": "numbers", "to": "counts",
            "directory": state.path(),
        }),
    );
    // On a busy machine, unlimited input would outgrow what the application can count within the time limit.
    clients.ask(
        Java,
        &json!({"do": "stream_start", "topic": "numbers", "partitions": 3, "pause_ms": 10, "limit": 100}),
    );
    read_counts(&clients, 3 * digits_below(100).iter().sum::<usize>());

    // The application runs now, so the kill meets it while it counts the next numbers.
    clients.ask(Java, &json!({"do": "stream_limit", "limit": 1200}));
    read_counts(&clients, 2000);
    broker.kill();
    broker.start();
    assert_counted(&clients, &stop_stream(&clients, Java));
    let stopped = clients.ask(Java, &json!({"do": "digits_stop"}));
    assert_eq!(stopped, json!({"closed": true, "failed": []}));
}
