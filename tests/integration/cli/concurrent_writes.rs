//! Records that are written while a command runs.

use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use harness::Broker;
use serde_json::json;

const LIST_OFFSETS: [u8; 2] = [0, 2];

/// Forwards connections to `broker`. Calls `meanwhile` between the first and the second request for offsets.
fn forward(listener: TcpListener, broker: String, meanwhile: impl Fn() + Send + Sync + 'static) {
    let meanwhile = Arc::new(meanwhile);
    let requests = Arc::new(AtomicUsize::new(0));
    std::thread::spawn(move || {
        for client in listener.incoming() {
            let client = client.unwrap();
            let broker = TcpStream::connect(&broker).unwrap();
            let mut responses = broker.try_clone().unwrap();
            let mut to = client.try_clone().unwrap();
            std::thread::spawn(move || std::io::copy(&mut responses, &mut to));
            let meanwhile = Arc::clone(&meanwhile);
            let requests = Arc::clone(&requests);
            std::thread::spawn(move || {
                let mut client = client;
                let mut broker = broker;
                let mut size = [0; 4];
                while client.read_exact(&mut size).is_ok() {
                    let mut request = vec![0; usize::try_from(u32::from_be_bytes(size)).unwrap()];
                    client.read_exact(&mut request).unwrap();
                    if request.starts_with(&LIST_OFFSETS) && requests.fetch_add(1, Ordering::Relaxed) == 1 {
                        meanwhile();
                    }
                    broker.write_all(&[&size[..], &request].concat()).unwrap();
                }
                let _ = broker.shutdown(std::net::Shutdown::Both);
            });
        }
    });
}

/// The result of a command on a topic with the record `old`, while the record `new` is written.
fn while_a_record_is_written(command: impl Fn(&Broker) -> serde_json::Value) -> (serde_json::Value, String) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let advertised = format!("advertised.listeners=PLAINTEXT://{}", listener.local_addr().unwrap());
    let broker = Arc::new(Broker::start_ephemeral(&["--set", &advertised]));
    let produce = |broker: &Broker, value| broker.run_with(&["topic", "produce", "t"], value).ok();
    let writer = Arc::downgrade(&broker);
    forward(listener, broker.bootstrap(), move || {
        produce(&writer.upgrade().unwrap(), "new\n");
    });
    broker.run(&["topic", "create", "t", "-p", "1"]).ok();
    produce(&broker, "old\n");
    let result = command(&broker);
    (result, broker.run(&["topic", "consume", "t", "--from", "start", "-e"]).ok())
}

#[test]
fn trim_by_age_keeps_records_that_are_written_meanwhile() {
    let trim = ["topic", "trim", "t", "--before", "0s", "--yes", "-o", "json"];
    let (trimmed, left) = while_a_record_is_written(|broker| broker.run(&trim).json());
    assert_eq!((trimmed, &*left), (json!([{"partition": 0, "start_offset": 1}]), "new\n"));
}

#[test]
fn consume_to_the_end_prints_no_record_that_is_written_meanwhile() {
    let consume = ["topic", "consume", "t", "--from", "end", "-e"];
    let (read, _) = while_a_record_is_written(|broker| json!(broker.run(&consume).ok()));
    assert_eq!(read, json!(""));
}
