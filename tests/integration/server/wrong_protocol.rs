//! Clients that do not speak Kafka, and requests that fail.

use std::io::Write;
use std::sync::{Arc, Mutex};

use harness::eventually_blocking;

use crate::server::service::{CLOSE, ECHO, LATER, PANIC, PANIC_LATER, options, request, start};

#[test]
fn other_protocols_and_invalid_lengths_close_connection_without_response() {
    let running = start(options());
    let openings: [&[u8]; 11] = [
        &[0x16, 0x03, 0x01, 0x02, 0x00, 0x01, 0x00, 0x01, 0xfc, 0x03, 0x03],
        b"GET / HTTP/1.1\r\nHost: kafka\r\n\r\n",
        b"POST /topics HTTP/1.1\r\n\r\n",
        b"SSH-2.0-OpenSSH_9.2\r\n",
        b"PROXY TCP4 10.0.0.1 10.0.0.2 1 2\r\n",
        &[0x0d, 0x0a, 0x0d, 0x0a, 0x00, 0x0d, 0x0a, 0x51],
        &[0xff, 0xff, 0xff, 0xff],
        &[0x80, 0x00, 0x00, 0x00, 1, 2, 3],
        &[0x7f, 0xff, 0xff, 0xff, 1, 2, 3],
        &[0, 0, 0, 0],
        &[0, 0, 0, 3, 1, 2, 3],
    ];
    for opening in openings {
        let mut client = running.connect();
        client.send(opening);
        assert!(client.is_closed(), "{opening:?}");
    }
    assert_eq!(running.service.calls(), 0);
    eventually_blocking("all are gone", || running.server.connections() == 0);
}

#[test]
fn panic_in_handler_closes_only_its_connection() {
    let running = start(options());
    let mut bystander = running.connect();
    for kind in [PANIC, PANIC_LATER] {
        let mut client = running.connect();
        client.send(&request(1, ECHO, 0, 0));
        assert_eq!(client.reply().0, 1);
        client.send(&request(2, kind, 0, 0));
        assert!(client.is_closed());
        bystander.send(&request(3, ECHO, 0, 0));
        assert_eq!(bystander.reply().0, 3);
    }
    eventually_blocking("only the bystander is left", || running.server.connections() == 1);
    eventually_blocking("all memory is given back", || running.server.queued_bytes() == 0);
}

#[test]
fn pending_responses_are_sent_before_the_server_closes_a_connection() {
    let running = start(options());
    let mut client = running.connect();
    let burst =
        [request(1, LATER, 100, 0), request(2, ECHO, 0, 0), request(3, CLOSE, 0, 0), request(4, ECHO, 0, 0)];
    client.send(&burst.concat());
    assert_eq!([client.reply().0, client.reply().0], [1, 2]);
    assert!(client.is_closed());
    assert_eq!(running.service.calls(), 3);
}

#[test]
fn half_closed_client_gets_its_responses() {
    let running = start(options());
    let mut client = running.connect();
    client.send(&[request(1, LATER, 100, 0), request(2, ECHO, 0, 0)].concat());
    client.0.shutdown(std::net::Shutdown::Write).unwrap();
    assert_eq!([client.reply().0, client.reply().0], [1, 2]);
    assert!(client.is_closed());
}

#[derive(Clone, Default)]
struct Log(Arc<Mutex<Vec<u8>>>);

impl Write for Log {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0.lock().unwrap().extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

#[test]
fn tls_client_is_logged_with_remedy_at_most_once_per_second() {
    // A process has one subscriber for the log, so the test runs alone in a child.
    const IS_ALONE: &str = "TEST_IS_ALONE";
    if std::env::var_os(IS_ALONE).is_none() {
        let mut alone = harness::process::command(std::env::current_exe().unwrap());
        alone.env(IS_ALONE, "1").args(["--exact", std::thread::current().name().unwrap()]);
        let printed = String::from_utf8(alone.output().unwrap().stdout).unwrap();
        assert!(printed.contains("1 passed"), "{printed}");
        return;
    }
    let log = Log::default();
    let writer = log.clone();
    tracing_subscriber::fmt().with_writer(move || writer.clone()).with_ansi(false).init();
    let running = start(options());
    for _ in 0..40 {
        let mut client = running.connect();
        client.send(&[0x16, 0x03, 0x01, 0x02, 0x00, 0x01, 0x00, 0x01, 0xfc]);
        assert!(client.is_closed());
    }
    eventually_blocking("all are gone", || running.server.connections() == 0);
    let text = String::from_utf8(log.0.lock().unwrap().clone()).unwrap();
    let lines: Vec<&str> =
        text.lines().filter(|line| line.contains("127.0.0.1") && !line.contains("INFO")).collect();
    assert!((1..40).contains(&lines.len()), "{lines:?}");
    for part in ["spoke TLS", "listener=PLAINTEXT", "security.protocol=PLAINTEXT", "WARN"] {
        assert!(lines[0].contains(part), "{part} is missing in {}", lines[0]);
    }
}
