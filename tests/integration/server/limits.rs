//! Limits on the memory and connections that a client can use.

use std::io::Write as _;
use std::sync::Arc;
use std::time::{Duration, Instant};

use harness::{TIMEOUT, eventually_blocking, pause_blocking};
use ketcd::broker::requests::memory::RequestMemory;
use ketcd::server::ServerOptions;

use crate::server::service::{
    Client, ECHO, GATED, GATED_EXCLUSIVE, GATED_OVER_QUOTA, LARGE_RESPONSE, TestService, options, request,
    start, start_with, stays,
};

#[test]
fn requests_in_flight_are_limited_per_connection() {
    let running = start(ServerOptions { requests_in_flight_max: 5, ..options() });
    let mut client = running.connect();
    for n in 0..20 {
        client.send(&request(n, GATED, 0, 0));
    }
    eventually_blocking("five were started", || running.service.calls() == 5);
    stays("only five are started", || running.service.calls() == 5);
    running.service.gate.add_permits(20);
    for n in 0..20 {
        assert_eq!(client.reply().0, n);
    }
}

#[test]
fn bytes_in_flight_are_limited_per_connection() {
    let running = start(ServerOptions { bytes_in_flight_max: 250_000, ..options() });
    let mut client = running.connect();
    let mut sender = client.0.try_clone().unwrap();
    std::thread::scope(|scope| {
        scope.spawn(move || {
            for n in 0..10 {
                sender.write_all(&request(n, GATED, 0, 100_000)).unwrap();
            }
        });
        eventually_blocking("three were started", || running.service.calls() == 3);
        stays("only three are started", || running.service.calls() == 3);
        running.service.gate.add_permits(10);
        for n in 0..10 {
            assert_eq!(client.reply().0, n);
        }
    });
}

#[test]
fn exhausted_memory_budget_stops_reads_until_memory_is_free() {
    let running = start(ServerOptions { queued_bytes_max: 300_000, ..options() });
    let mut first = running.connect();
    first.send(&request(1, GATED, 0, 200_000));
    eventually_blocking("the first holds its memory", || running.service.calls() == 1);
    let mut second = running.connect();
    second.send(&request(2, ECHO, 0, 200_000));
    stays("the second waits", || running.service.calls() == 1);
    assert!(running.server.queued_bytes() <= 300_000);
    running.service.gate.add_permits(1);
    assert_eq!(first.reply().0, 1);
    assert_eq!(second.reply().0, 2);
    eventually_blocking("all memory is given back", || running.server.queued_bytes() == 0);
}

#[test]
fn frame_behind_a_request_that_waits_takes_no_memory_from_other_clients() {
    let running = start(ServerOptions { queued_bytes_max: 300_000, ..options() });
    let mut waiting = running.connect();
    waiting.send(&request(1, GATED_EXCLUSIVE, 0, 0));
    eventually_blocking("the first request waits", || running.service.calls() == 1);
    let mut sender = waiting.0.try_clone().unwrap();
    std::thread::spawn(move || sender.write_all(&request(2, ECHO, 0, 200_000)));
    stays("the frame behind it has no memory", || running.server.queued_bytes() == 0);

    let mut other = running.connect();
    other.send(&request(3, ECHO, 0, 200_000));
    assert_eq!(other.reply().0, 3);
    running.service.gate.add_permits(1);
    assert_eq!([waiting.reply().0, waiting.reply().0], [1, 2]);
}

#[test]
fn frame_that_has_memory_is_completed_although_its_client_exceeds_a_quota_meanwhile() {
    let running = start(options());
    let mut client = running.connect();
    client.send(&request(1, GATED_OVER_QUOTA, 0, 0));
    let frame = request(2, ECHO, 0, 200_000);
    client.send(&frame[..100_000]);
    eventually_blocking("the frame has memory", || running.server.queued_bytes() > 0);
    running.service.gate.add_permits(1);
    assert_eq!(client.reply().0, 1);

    client.send(&frame[100_000..]);
    client.send(&request(3, ECHO, 0, 20_000));
    assert_eq!(client.reply().0, 2);
    stays("the next request waits without memory", || {
        running.service.calls() == 2 && running.server.queued_bytes() == 0
    });
}

/// A producer with acks=all waits for a follower, whose Fetch request must not wait for the memory of the
/// producer's.
#[test]
fn fetch_request_is_served_while_produce_requests_hold_the_memory_budget() {
    const FETCH: u8 = 1;
    let running = start(ServerOptions { queued_bytes_max: 300_000, ..options() });
    let mut producers: Vec<_> = (0..3).map(|_| running.connect()).collect();
    for producer in &mut producers {
        producer.send(&request(1, GATED, 0, 150_000));
    }
    eventually_blocking("one holds its memory", || running.service.calls() >= 1);
    let mut follower = running.connect();
    for n in 0..3 {
        // The second and third ones follow a long frame, so their heads are read first.
        let mut fetch = request(n, ECHO, 0, 100_000);
        fetch[5] = FETCH;
        follower.send(&fetch);
        assert_eq!(follower.reply().0, n);
    }
    running.service.gate.add_permits(3);
    for producer in &mut producers {
        assert_eq!(producer.reply().0, 1);
    }
}

#[test]
fn closed_connection_releases_its_memory() {
    let running = start(options());
    let mut client = running.connect();
    client.send(&request(1, ECHO, 0, 5_000_000)[..500_000]);
    eventually_blocking("what has arrived is counted", || running.server.queued_bytes() == 500_000 - 4);
    drop(client);
    eventually_blocking("it is given back", || running.server.queued_bytes() == 0);
}

#[test]
fn announced_frame_length_reserves_no_memory() {
    let running = start(options());
    let mut silent: Vec<_> = (0..50).map(|_| running.connect()).collect();
    for client in &mut silent {
        client.send(&(100u32 << 20).to_be_bytes());
    }
    let mut other = running.connect();
    for (n, padding) in [0, 1_000_000, 20_000_000].into_iter().enumerate() {
        other.send(&request(n as i32, ECHO, 0, padding));
        assert_eq!(other.reply().0, n as i32);
    }
    eventually_blocking("no memory is held", || running.server.queued_bytes() == 0);
}

/// Whether the request gets its response. The server may close the connection instead, but not before
/// `deadline`.
fn has_response(client: &mut Client, frame: &[u8], correlation: i32, deadline: Instant) -> bool {
    let reply = client.0.write_all(frame).and_then(|()| client.try_reply());
    assert!(reply.is_ok() || Instant::now() >= deadline, "closed too early: {reply:?}");
    reply.map(|(answered, _)| assert_eq!(answered, correlation)).is_ok()
}

#[test]
fn incomplete_frames_that_exhaust_the_budget_are_dropped() {
    let frame_timeout = Duration::from_secs(3);
    let running = start(ServerOptions { queued_bytes_max: 64 << 20, frame_timeout, ..options() });
    // While no other connection waits for memory, they have 23 s.
    let half_sent = request(1, ECHO, 0, 20 << 20);
    let hostile: Vec<_> = (0..4).map(|_| running.connect()).collect();
    for client in &hostile {
        let mut sender = client.0.try_clone().unwrap();
        let part = half_sent[..15 << 20].to_vec();
        // The server stops reading some of them.
        std::thread::spawn(move || sender.write_all(&part));
    }
    eventually_blocking("frames wait for memory", || running.server.waiting_for_memory() > 0);
    for (n, padding) in [(2, 0), (3, 1_000_000), (4, 30 << 20)] {
        let frame = request(n, ECHO, 0, padding);
        // On a busy machine this frame may be late too.
        eventually_blocking("a whole frame gets its response", || {
            let deadline = Instant::now() + frame_timeout / 3;
            has_response(&mut running.connect(), &frame, n, deadline)
        });
    }
}

#[test]
fn concurrent_large_frames_beyond_the_budget_all_get_responses() {
    // Together they need twenty times the budget.
    let running = start(ServerOptions { queued_bytes_max: 32 << 20, ..options() });
    let frame = request(7, ECHO, 0, 20 << 20);
    std::thread::scope(|scope| {
        for _ in 0..32 {
            scope.spawn(|| {
                let mut client = running.connect();
                client.send(&frame);
                assert_eq!(client.reply().0, 7);
            });
        }
    });
    eventually_blocking("all memory is given back", || {
        (running.server.queued_bytes(), running.server.waiting_for_memory()) == (0, 0)
    });
}

#[test]
fn frame_above_budget_or_size_limit_closes_connection() {
    let running = start(ServerOptions { queued_bytes_max: 100_000, request_bytes_max: 200_000, ..options() });
    for length in [100_001u32, 200_001] {
        let mut client = running.connect();
        client.send(&length.to_be_bytes());
        client.send(&[0; 4]);
        assert!(client.is_closed());
    }
    assert_eq!(running.service.calls(), 0);
}

#[test]
fn responses_for_a_client_that_does_not_read_are_limited() {
    let running = start(ServerOptions { bytes_in_flight_max: 1 << 20, ..options() });
    let mut client = running.connect();
    // 2,000 responses of 256 KiB are 500 MiB, which the server must not buffer.
    for n in 0..2_000 {
        client.send(&request(n, LARGE_RESPONSE, 256, 0));
    }
    eventually_blocking("some were started", || running.service.calls() >= 4);
    // Wait until no further call starts: 200 would hold 50 MiB. The kernel's socket buffers take some
    // megabytes first.
    let mut calls = 0;
    while calls != running.service.calls() {
        calls = running.service.calls();
        pause_blocking(Duration::from_millis(200));
    }
    assert!(calls < 200, "{calls} answers were made for a client that does not read");
    for n in 0..2_000 {
        let (correlation, rest) = client.reply();
        assert_eq!((correlation, rest.len()), (n, 256 << 10));
    }
}

/// A service with 128 KiB for responses, and an assured part of 672 KiB.
fn with_little_memory() -> Arc<TestService> {
    TestService::with_memory(RequestMemory::new(1 << 20, 4 << 20))
}

#[test]
fn each_client_that_does_not_read_overdraws_the_memory_by_one_response() {
    const CLIENTS: usize = 8;
    let running = start_with(options(), with_little_memory());
    let memory = &running.service.memory;
    // The responses stand behind one that is not ready, so no socket takes them.
    let mut frames = request(0, GATED, 0, 0);
    frames.extend((1..30).flat_map(|n| request(n, LARGE_RESPONSE, 200, 0)));
    let mut clients: Vec<_> = (0..CLIENTS).map(|_| running.connect()).collect();
    for client in &mut clients {
        client.send(&frames);
    }

    let one_each = CLIENTS * ((200 << 10) + 8);
    eventually_blocking("each client has a response", || memory.used_bytes() >= one_each);
    stays("no client gets a second response", || memory.used_bytes() == one_each);

    running.service.gate.add_permits(CLIENTS);
    for client in &mut clients {
        for n in 0..30 {
            assert_eq!(client.reply().0, n);
        }
    }
    eventually_blocking("all memory is given back", || memory.used_bytes() == 0);
}

#[test]
fn client_that_reads_nothing_is_closed_after_timeout() {
    // The timeout shrinks to a thirtieth if all clients together leave too much unread.
    let longer_than_the_test = TIMEOUT + Duration::from_secs(30);
    for (unread_timeout, service) in
        [(Duration::from_millis(300), TestService::new()), (longer_than_the_test, with_little_memory())]
    {
        let running = start_with(ServerOptions { unread_timeout, ..options() }, service);
        let mut client = running.connect();
        client.send(&(0..100).flat_map(|n| request(n, LARGE_RESPONSE, 256, 0)).collect::<Vec<_>>());
        eventually_blocking("it is closed", || {
            running.service.calls() > 0 && running.server.connections() == 0
        });
    }
}

#[test]
fn connections_are_limited_per_address() {
    let limits = ketcd::config::ConnectionLimits { per_ip_max: 2, ..Default::default() };
    let running =
        start(ServerOptions { connection_limits: tokio::sync::watch::channel(limits).1, ..options() });
    let mut first = running.connect();
    let mut second = running.connect();
    for client in [&mut first, &mut second] {
        client.send(&request(1, ECHO, 0, 0));
        assert_eq!(client.reply().0, 1);
    }
    assert!(running.connect().is_closed());
    drop(first);
    eventually_blocking("a connection is free", || running.server.connections() == 1);
    let mut third = running.connect();
    third.send(&request(3, ECHO, 0, 0));
    assert_eq!(third.reply().0, 3);
}

#[test]
fn only_idle_connections_are_closed_after_timeout() {
    const IDLE: Duration = Duration::from_millis(400);
    // A connection that a busy machine has left idle for so long is rightly closed, and the test begins
    // again.
    eventually_blocking("two connections outlive an idle one", || {
        let running = start(ServerOptions { idle_timeout: IDLE, ..options() });
        let mut deadline = Instant::now() + IDLE;
        let mut idle = running.connect();
        let mut waiting = running.connect();
        let mut busy = running.connect();
        waiting.0.write_all(&request(1, GATED, 0, 0)).ok();
        eventually_blocking("it waits", || running.service.calls() == 1 || Instant::now() >= deadline);
        if running.service.calls() == 0 {
            return false;
        }
        let idle = std::thread::spawn(move || idle.is_closed());
        let mut n = 0;
        while !idle.is_finished() || n < 20 {
            let sent = Instant::now();
            if !has_response(&mut busy, &request(n, ECHO, 0, 0), n, deadline) {
                return false;
            }
            n += 1;
            deadline = sent + IDLE;
            // The pace of the busy client.
            pause_blocking(IDLE / 8);
        }
        assert!(idle.join().unwrap());
        running.service.gate.add_permits(1);
        assert_eq!(waiting.reply().0, 1);
        true
    });
}

#[test]
fn incomplete_frame_closes_connection_after_timeout() {
    let running = start(ServerOptions { frame_timeout: Duration::from_millis(200), ..options() });
    let mut client = running.connect();
    client.send(&request(1, ECHO, 0, 100)[..40]);
    assert!(client.is_closed());
    eventually_blocking("its memory is given back", || running.server.queued_bytes() == 0);
}

/// More requests than tokio's budget for one poll of a task.
#[test]
fn incomplete_frame_after_many_requests_closes_connection_after_timeout() {
    let running = start(ServerOptions { frame_timeout: Duration::from_millis(200), ..options() });
    running.service.gate.add_permits(1_000);
    let mut client = running.connect();
    let mut frames: Vec<u8> = (0..127).flat_map(|n| request(n, GATED, 0, 0)).collect();
    frames.extend(&request(127, GATED, 0, 100)[..40]);
    client.send(&frames);
    for n in 0..127 {
        assert_eq!(client.reply().0, n);
    }
    assert!(client.is_closed());
}
