//! Exit codes and error texts that need no broker.

use std::io::{Read as _, Write as _};
use std::net::TcpListener;

use harness::Ports;
use harness::program::{command, run};

/// A listener that sends `response` to the first connection after its first bytes, and closes it.
fn fake_listener(response: &'static [u8]) -> String {
    let listener = TcpListener::bind(Ports::reserve().address()).unwrap();
    let address = listener.local_addr().unwrap().to_string();
    std::thread::spawn(move || {
        let (mut socket, _) = listener.accept().unwrap();
        let mut request = [0; 512];
        let _ = socket.read(&mut request);
        let _ = socket.write_all(response);
    });
    address
}

#[test]
fn invalid_command_line_exits_with_2() {
    for args in [
        &["topic", "create"][..],
        &["topic", "frobnicate"],
        &["topic", "create", "x", "-c", "novalue"],
        &["topic", "alter", "x"],
        &["topic", "consume", "x", "-f", "%q"],
        &["topic", "consume", "x", "--from", "soon"],
        &["topic", "produce", "x", "-z", "lzma"],
        &["perf", "produce", "--rate", "0"],
        &["topic", "list", "-b", ","],
        &["topic", "list", "-b", "http://localhost:9092"],
        &["topic", "list", "-b", "localhost:9092/orders"],
        &["help", "frobnicate"],
    ] {
        let ended = run(args);
        assert_eq!(ended.code, 2, "{args:?}: {ended:?}");
        assert!(ended.stdout.is_empty() && ended.stderr.starts_with("error: "), "{args:?}: {ended:?}");
    }
}

#[test]
fn service_variables_of_kubernetes_and_empty_variables_are_no_options() {
    let ports = Ports::reserve();
    let closed = ports.address();
    for (variable, value, args, code) in [
        ("KETCD_PORT", "tcp://10.0.0.1:9092", &["dev", "--set", "nope=1"][..], 78),
        ("KETCD_PORT", "", &["dev", "--set", "nope=1"], 78),
        ("KETCD_TIMEOUT", "", &["topic", "list", "-b", &closed], 69),
    ] {
        let output = command().env(variable, value).args(args).output().unwrap();
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(code), "{variable}={value}: {stderr}");
    }
}

#[test]
fn delete_without_terminal_requires_yes_also_without_a_broker() {
    let ports = Ports::reserve();
    let ended = run(&["topic", "delete", "orders", "-b", &ports.address()]);
    assert_eq!(ended.code, 2, "{ended:?}");
    assert_eq!(
        ended.stderr,
        "error: would delete orders and all records in it: this needs --yes, or a terminal to ask\n\
         help: add --yes to confirm\n"
    );
}

#[test]
fn unreachable_broker_exits_with_69_and_prints_help() {
    let ports = Ports::reserve();
    let address = ports.address();
    for args in [
        &["cluster"][..],
        &["cluster", "health"],
        &["topic", "list"],
        &["topic", "create", "x"],
        &["topic", "produce", "x"],
        &["topic", "consume", "x"],
        &["perf", "produce"],
    ] {
        let args: Vec<&str> = args.iter().copied().chain(["-b", &address]).collect();
        let ended = run(&args);
        assert_eq!(ended.code, 69, "{args:?}: {ended:?}");
        assert_eq!(
            ended.stderr,
            format!(
                "error: {address}: connection refused\n\
                 help: start the broker there; on a developer's machine: ketcd dev\n      \
                 or name another one: -b HOST:PORT, or KETCD_BROKERS=HOST:PORT\n"
            )
        );
    }
}

#[test]
fn error_names_protocol_of_a_listener_that_is_not_plain_kafka() {
    for (response, cause, cure) in [
        (&b"\x15\x03\x03\x00\x02\x02\x50"[..], "responded with TLS", "security.protocol=SSL"),
        (b"HTTP/1.1 400 Bad Request\r\n\r\n", "responded with HTTP", "Kafka port"),
        (b"", "closed the connection", "TLS or SASL"),
    ] {
        let ended = run(&["cluster", "-b", &fake_listener(response)]);
        assert_eq!(ended.code, 69, "{ended:?}");
        assert!(ended.stderr.contains(cause) && ended.stderr.contains(cure), "{ended:?}");
    }
}

#[test]
fn unreachable_etcd_exits_with_69() {
    let ports = Ports::reserve();
    let ended = run(&["meta", "get", "--etcd", &format!("http://{}", ports.address()), "--timeout", "2s"]);
    assert_eq!(ended.code, 69, "{ended:?}");
    assert!(ended.stderr.contains("help: `ketcd dev"), "{}", ended.stderr);
}
