//! On which data thread a connection runs.

use std::collections::BTreeSet;

use harness::eventually_blocking;

use crate::server::service::{
    Client, GATED, LARGE_RESPONSE, Running, SLOW, THREAD, THREAD_EXCLUSIVE, options, request, start,
};

const SHARED: &str = "ketcd-data-0";
const OTHER: &str = "ketcd-data-1";

fn thread_of(client: &mut Client, kind: u8) -> String {
    client.send(&request(0, kind, 0, 0));
    String::from_utf8(client.reply().1).unwrap()
}

/// A connection whose own thread is not the shared one.
fn of_other_thread(running: &Running) -> Client {
    let mut clients = Vec::from([running.connect(), running.connect()]);
    clients.retain_mut(|client| thread_of(client, THREAD_EXCLUSIVE) == OTHER);
    clients.pop().unwrap()
}

#[test]
fn connections_without_records_stay_on_their_own_threads() {
    let running = start(options());
    let mut clients = [running.connect(), running.connect()];
    for _ in 0..10 {
        let threads = clients.iter_mut().map(|client| thread_of(client, THREAD_EXCLUSIVE));
        assert_eq!(threads.collect::<BTreeSet<_>>().len(), 2);
    }
}

#[test]
fn connection_shares_a_thread_until_it_moves_many_bytes_or_takes_long() {
    for heavy in [request(1, LARGE_RESPONSE, 1024, 0), request(1, SLOW, 10, 0)] {
        let running = start(options());
        let mut client = of_other_thread(&running);
        eventually_blocking("it shares the thread", || thread_of(&mut client, THREAD) == SHARED);

        eventually_blocking("it is back on its own thread", || {
            client.send(&heavy);
            client.reply();
            thread_of(&mut client, THREAD) == OTHER
        });
    }
}

#[test]
fn response_that_is_pending_while_its_connection_moves_is_sent_in_its_order() {
    let running = start(options());
    let mut client = of_other_thread(&running);
    client.send(&[request(0, GATED, 0, 0), request(1, GATED, 0, 0)].concat());
    eventually_blocking("both are started", || running.service.calls() == 4);

    client.send(&request(2, THREAD, 0, 0));
    eventually_blocking("the third is started", || running.service.calls() == 5);
    running.service.gate.add_permits(2);
    assert_eq!([client.reply().0, client.reply().0, client.reply().0], [0, 1, 2]);
    eventually_blocking("it has moved", || thread_of(&mut client, THREAD) == SHARED);
}

#[test]
fn connection_on_the_shared_thread_is_closed_by_its_client() {
    let running = start(options());
    let mut client = of_other_thread(&running);
    eventually_blocking("it shares the thread", || thread_of(&mut client, THREAD) == SHARED);

    drop(client);
    eventually_blocking("no connection is open", || running.server.connections() == 0);
}
