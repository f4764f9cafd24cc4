//! Starting and stopping.

use std::time::Duration;

use harness::{Ports, TIMEOUT, block_on, eventually_blocking, in_time};
use ketcd::server::{ListenerOptions, Server, ServerError, ServerOptions, Stopped};

use crate::server::service::{ECHO, GATED, TestService, is_refused, options, request, start};

#[test]
fn shutdown_sends_pending_responses_and_refuses_new_connections() {
    let ports = Ports::reserve();
    let listeners = vec![ListenerOptions::plaintext("PLAINTEXT", "127.0.0.1", ports.first())];
    let running = start(ServerOptions { listeners, ..options() });
    let mut waiting = running.connect();
    let mut idle = running.connect();
    waiting.send(&request(1, GATED, 0, 0));
    eventually_blocking("it waits", || running.service.calls() == 1 && running.server.connections() == 2);
    std::thread::scope(|scope| {
        let shutdown = scope.spawn(|| block_on(running.server.shutdown(5 * TIMEOUT)));
        assert!(idle.is_closed());
        running.service.gate.add_permits(1);
        assert_eq!(waiting.reply().0, 1);
        assert!(waiting.is_closed());
        drop((idle, waiting));
        assert_eq!(shutdown.join().unwrap(), Stopped { cut_off: 0 });
    });
    is_refused(running.address);
    assert_eq!(running.server.connections(), 0);
}

#[test]
fn shutdown_closes_connection_without_response_after_grace_period() {
    let running = start(options());
    let mut client = running.connect();
    client.send(&request(1, GATED, 0, 0));
    eventually_blocking("it waits", || running.service.calls() == 1);
    block_on(async { in_time(running.server.shutdown(Duration::from_millis(100))).await });
    assert!(client.is_closed());
    assert_eq!(running.server.connections(), 0);
}

#[test]
fn error_of_taken_port_names_its_process() {
    let running = start(options());
    let listener = ListenerOptions::plaintext("PLAINTEXT", "127.0.0.1", running.address.port());
    // A child that another test starts holds a copy of the socket for a moment.
    eventually_blocking("the error names this process", || {
        let error =
            Server::start(ServerOptions::new(vec![listener.clone()]), TestService::new()).unwrap_err();
        assert!(matches!(error, ServerError::PortTaken { .. }));
        if error.to_string().contains(&format!("pid {}", std::process::id())) { Ok(()) } else { Err(error) }
    });
}

#[test]
fn listeners_serve_concurrently() {
    let listener = |name: &str| ListenerOptions::plaintext(name, "localhost", 0);
    let options = ServerOptions::new(vec![listener("INTERNAL"), listener("EXTERNAL")]);
    let server = Server::start(options, TestService::new()).unwrap();
    let names: Vec<_> = server.listeners().iter().map(|bound| bound.name.to_string()).collect();
    assert_eq!(names, ["INTERNAL", "EXTERNAL"]);
    for bound in server.listeners() {
        let mut client = crate::server::service::Client::connect(bound.address);
        client.send(&request(1, ECHO, 0, 0));
        assert_eq!(client.reply().0, 1);
    }
}

#[test]
fn data_threads_respond_to_liveness_check() {
    let running = start(options());
    assert!(block_on(running.server.responds_within(TIMEOUT)));
    block_on(running.server.shutdown(Duration::ZERO));
    assert!(!block_on(running.server.responds_within(Duration::from_millis(50))));
}

#[test]
fn connections_are_spread_over_the_data_threads() {
    let running = start(options());
    let mut clients: Vec<_> = (0..8).map(|_| running.connect()).collect();
    for client in &mut clients {
        client.send(&request(1, ECHO, 0, 0));
        assert_eq!(client.reply().0, 1);
    }
    assert_eq!(running.server.connections(), 8);
    drop(clients);
    eventually_blocking("all are gone", || running.server.connections() == 0);
}
