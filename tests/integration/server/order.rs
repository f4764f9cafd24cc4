//! Responses are sent in the order of requests, independent of the delays of service and socket.

use std::time::{Duration, Instant};

use harness::{Random, TIMEOUT, eventually_blocking};

use crate::server::service::{
    ECHO, ECHO_ALL, GATED, GATED_EXCLUSIVE, LATER, NO_RESPONSE, options, request, start, stays,
};

#[test]
fn responses_keep_request_order_under_random_delays() {
    let running = start(options());
    let running = &running;
    let mut seeds = Random::new(harness::seed());
    std::thread::scope(|scope| {
        for _ in 0..4 {
            let mut random = Random::new(seeds.next());
            scope.spawn(move || {
                let mut client = running.connect();
                let mut sender = crate::server::service::Client(client.0.try_clone().unwrap());
                scope.spawn(move || {
                    for n in 0..500 {
                        let kind = if random.below(2) == 0 { LATER } else { ECHO };
                        let delay = u16::try_from(random.below(8)).unwrap();
                        sender.send(&request(n, kind, delay, usize::from(delay) * 100));
                    }
                });
                for n in 0..500 {
                    assert_eq!(client.reply().0, n);
                }
            });
        }
    });
}

#[test]
fn next_request_starts_before_the_first_has_its_response() {
    let running = start(options());
    let mut client = running.connect();
    client.send(&[request(0, GATED, 0, 0), request(1, ECHO, 0, 0), request(2, ECHO, 0, 0)].concat());
    eventually_blocking("all three were started", || running.service.calls() == 3);
    running.service.gate.add_permits(1);
    assert_eq!([client.reply().0, client.reply().0, client.reply().0], [0, 1, 2]);
}

#[test]
fn exclusive_request_runs_alone_on_its_connection() {
    let running = start(options());
    let mut client = running.connect();
    let mut other = running.connect();
    let requests = [
        request(0, GATED, 0, 0),
        request(1, GATED_EXCLUSIVE, 0, 0),
        request(2, ECHO, 0, 0),
        request(3, ECHO, 0, 0),
    ];
    client.send(&requests.concat());
    eventually_blocking("the first was started", || running.service.calls() == 1);
    stays("the second waits for the first", || running.service.calls() == 1);
    running.service.gate.add_permits(1);
    assert_eq!(client.reply().0, 0);
    eventually_blocking("the second was started", || running.service.calls() == 2);
    stays("the others wait for the second", || running.service.calls() == 2);
    other.send(&request(9, ECHO, 0, 0));
    assert_eq!(other.reply().0, 9, "other connections do not wait");
    running.service.gate.add_permits(1);
    assert_eq!([client.reply().0, client.reply().0, client.reply().0], [1, 2, 3]);
    eventually_blocking("their memory is given back", || running.server.queued_bytes() == 0);
}

#[test]
fn request_without_response_does_not_block_later_responses() {
    let running = start(options());
    let mut client = running.connect();
    client.send(
        &[request(0, NO_RESPONSE, 0, 0), request(1, ECHO, 0, 0), request(2, NO_RESPONSE, 0, 0)].concat(),
    );
    client.send(&request(3, ECHO, 0, 0));
    assert_eq!([client.reply().0, client.reply().0], [1, 3]);
    assert_eq!(running.service.calls(), 4);
}

#[test]
fn request_may_arrive_byte_by_byte() {
    let running = start(options());
    let mut client = running.connect();
    for byte in request(7, ECHO_ALL, 0, 20) {
        client.send(&[byte]);
    }
    let (correlation, echo) = client.reply();
    assert_eq!((correlation, echo.len()), (7, 31));
    eventually_blocking("its memory is given back", || running.server.queued_bytes() == 0);
}

#[test]
fn ten_thousand_pipelined_requests_get_responses_in_order() {
    let running = start(options());
    let mut client = running.connect();
    let mut sender = client.0.try_clone().unwrap();
    let all: Vec<u8> = (0..10_000).flat_map(|n| request(n, ECHO, 0, (n % 90) as usize)).collect();
    std::thread::scope(|scope| {
        scope.spawn(move || std::io::Write::write_all(&mut sender, &all).unwrap());
        for n in 0..10_000 {
            assert_eq!(client.reply().0, n);
        }
    });
    assert_eq!(running.service.calls(), 10_000);
}

#[test]
fn frames_of_all_sizes_are_echoed_unchanged() {
    let running = start(options());
    let mut client = running.connect();
    let mut sender = client.0.try_clone().unwrap();
    let sizes = [0, 1, 100, 16_370, 16_384, 65_536, 70_000, 262_144, 1, 1 << 20, 3 << 20, 5, 9 << 20];
    std::thread::scope(|scope| {
        scope.spawn(move || {
            for (n, size) in sizes.iter().enumerate() {
                let mut frame = request(n as i32, ECHO_ALL, 0, *size);
                for (place, byte) in frame.iter_mut().enumerate().skip(15) {
                    *byte = (place % 251) as u8;
                }
                std::io::Write::write_all(&mut sender, &frame).unwrap();
            }
        });
        for (n, size) in sizes.iter().enumerate() {
            let (correlation, echo) = client.reply();
            assert_eq!((correlation, echo.len()), (n as i32, size + 11));
            assert!(echo[11..].iter().enumerate().all(|(place, byte)| *byte == ((place + 15) % 251) as u8));
        }
    });
    eventually_blocking("all memory is given back", || running.server.queued_bytes() == 0);
}

/// With a hidden delay, such as the 40 ms of Nagle's algorithm, no round trip is quick. A busy machine slows
/// only some.
#[test]
fn one_thousand_round_trips_have_no_hidden_delay() {
    let running = start(options());
    let mut client = running.connect();
    let begun = Instant::now();
    let mut quick = 0;
    for n in 0.. {
        let start = Instant::now();
        client.send(&request(n, ECHO, 0, 0));
        assert_eq!(client.reply().0, n);
        if start.elapsed() < Duration::from_millis(20) {
            quick += 1;
        } else {
            assert!(begun.elapsed() < TIMEOUT, "{quick} of {n} round trips were quick");
        }
        if quick == 1_000 {
            break;
        }
    }
}
