//! A start that cannot succeed prints all reasons and exits with a code for the kind of error.

use std::net::TcpListener;

use harness::program::ketcd;
use harness::{Broker, directory};
use rustix::process::Signal;

#[test]
fn error_of_taken_port_names_its_process() {
    let data = directory();
    let mut node = Broker::dev(data.path(), &[]);
    let _taken = TcpListener::bind(node.bootstrap()).unwrap();
    let port = node.port();
    let text = node.fails_to_start(78);
    assert!(text.contains(&format!("port {port}")), "{text}");
    assert!(text.contains(&std::process::id().to_string()), "names this process: {text}");
    assert!(text.contains("--port"), "a cure: {text}");
}

#[test]
fn taken_admin_port_fails_the_start() {
    let data = directory();
    let mut node = Broker::dev(data.path(), &[]);
    let _taken = TcpListener::bind(("127.0.0.1", node.port() + 100)).unwrap();
    node.fails_to_start(78);
    assert!(node.output().contains(&(node.port() + 100).to_string()), "{}", node.output());
}

#[test]
fn taken_port_of_embedded_store_fails_the_start() {
    let data = directory();
    let mut node = Broker::dev(data.path(), &[]);
    let _taken = TcpListener::bind(("127.0.0.1", node.port() + 200)).unwrap();
    node.fails_to_start(78);
    assert!(node.output().contains(&(node.port() + 200).to_string()), "{}", node.output());
}

#[test]
fn start_lists_all_invalid_keys_in_one_run() {
    let data = directory();
    let (code, text) = ketcd(&[
        "dev",
        "--port",
        "0",
        "--data",
        data.path().to_str().unwrap(),
        "--set",
        "log.segment.bytes=many",
        "--set",
        "num.partitons=3",
        "--set",
        "message.max.bytes=-7",
    ]);
    assert_eq!(code, 78, "{text}");
    for expected in ["log.segment.bytes", "many", "num.partitons", "num.partitions", "message.max.bytes"] {
        assert!(text.contains(expected), "{expected} is missing: {text}");
    }
    assert!(!data.path().join("meta.properties").exists(), "nothing was started");
}

#[test]
fn start_without_etcd_endpoints_fails_with_that_reason() {
    let (code, text) = ketcd(&["broker", "--set", "listeners=PLAINTEXT://127.0.0.1:0"]);
    assert_eq!(code, 78, "{text}");
    assert!(text.contains("etcd.endpoints"), "{text}");
}

#[test]
fn start_on_locked_data_directory_fails_and_changes_nothing() {
    let data = directory();
    let first = Broker::dev(data.path(), &[]).started();
    let mut second = Broker::dev(data.path(), &[]);
    // The first broker keeps its lock, so this end shows that the second does not wait for it.
    second.fails_to_start(78);
    assert!(second.output().contains(data.path().to_str().unwrap()), "{}", second.output());
    assert!(second.output().contains("--data"), "a cure: {}", second.output());
    assert_eq!(first.admin("/readyz").0, 200, "the first broker still runs");
}

/// SIGBUS is sent when the disk cannot read or write a page of a memory map.
#[test]
fn sigbus_ends_the_process_with_one_line_that_states_the_reason() {
    let data = directory();
    let mut node = Broker::dev(data.path(), &[]).started();
    node.wait_for_line(0, "keeps nothing");
    let before = node.line_count();
    node.signal(Signal::BUS);
    assert_eq!(node.wait().code(), Some(135), "{}", node.output());
    assert_eq!((node.line_count() - before, node.lines_with(before, "SIGBUS")), (1, 1), "{}", node.output());
}

#[test]
fn log_directory_that_cannot_be_written_gets_a_hint() {
    // Also root cannot create a directory in a file.
    let folder = directory();
    std::fs::write(folder.path().join("file"), "").unwrap();
    let mut node = Broker::on_etcd(&folder.path().join("file/log"), "embedded", &["node.id=1"]);
    node.fails_to_start(78);
    assert!(node.output().contains("not mounted read-only"), "{}", node.output());
}
