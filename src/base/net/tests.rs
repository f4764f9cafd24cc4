use std::net::Ipv4Addr;
use std::sync::mpsc;

use parking_lot::Mutex;
use support::{Ports, TIMEOUT, eventually, in_time, pause};
use tokio::net::{TcpListener, TcpSocket};

use super::OnRememberedFailure::{AwaitLookUp, Fail};
use super::*;

/// A resolver that answers when the test says so, with addresses `127.0.0.N`.
struct Fixture {
    names: DnsCache,
    answers: mpsc::Sender<io::Result<Vec<SocketAddr>>>,
    ports: Ports,
}

impl Fixture {
    fn new() -> Self {
        let (answers, receiver) = mpsc::channel();
        let receiver = Mutex::new(receiver);
        let names = DnsCache::new(move |_| receiver.lock().recv().map_err(io::Error::other)?);
        Self { names, answers, ports: Ports::reserve() }
    }

    /// With an earlier look-up that has found `host`.
    async fn remembering(host: u8) -> Self {
        let fixture = Self::new();
        fixture.answer(&[host]);
        fixture.names.look_up("host").await.unwrap();
        fixture
    }

    fn at(&self, host: u8) -> SocketAddr {
        (Ipv4Addr::new(127, 0, 0, host), self.ports.first()).into()
    }

    fn answer(&self, hosts: &[u8]) {
        self.answers.send(Ok(hosts.iter().map(|host| self.at(*host)).collect())).unwrap();
    }

    fn fail(&self) {
        self.answers.send(Err(io::Error::other("no such name"))).unwrap();
    }

    async fn listen(&self, host: u8) -> TcpListener {
        TcpListener::bind(self.at(host)).await.unwrap()
    }

    /// A port whose queue of connections is full drops packets, as a firewall does.
    fn drop_packets(&self, host: u8) -> impl Sized + use<> {
        let socket = TcpSocket::new_v4().unwrap();
        let address = self.at(host);
        socket.set_reuseaddr(true).and_then(|()| socket.bind(address)).unwrap();
        let listener = socket.listen(0).unwrap();
        let connect = || std::net::TcpStream::connect_timeout(&address, Duration::from_millis(50)).ok();
        (listener, std::iter::from_fn(connect).collect::<Vec<_>>())
    }

    async fn connect(
        &self,
        timeout: Duration,
        after: OnRememberedFailure,
    ) -> Result<SocketAddr, ConnectError> {
        let address = format!("host:{}", self.ports.first());
        let connection = in_time(connect_with(&self.names, &address, timeout, after)).await?;
        Ok(connection.socket.peer_addr().unwrap())
    }

    /// Connects, while the resolver answers only after `delay`.
    async fn connect_with_late_answer(
        &self,
        timeout: Duration,
        after: OnRememberedFailure,
        delay: Duration,
        hosts: &[u8],
    ) -> Result<SocketAddr, ConnectError> {
        let response = async {
            pause(delay).await;
            self.answer(hosts);
        };
        tokio::join!(self.connect(timeout, after), response).0
    }
}

const LATE: Duration = LOOK_UP_GRACE.saturating_mul(3);

#[tokio::test]
async fn look_up_does_not_count_for_the_time_limit() {
    let fixture = Fixture::new();
    let _listener = fixture.listen(1).await;
    let connected = fixture.connect_with_late_answer(LATE, Fail, LATE * 2, &[1]).await;
    assert_eq!(connected.unwrap(), fixture.at(1));
}

#[tokio::test]
async fn address_behind_those_that_drop_packets_or_refuse_is_reached() {
    let fixture = Fixture::new();
    let _hosts = (fixture.drop_packets(2), fixture.listen(1).await);
    fixture.answer(&[2, 3, 2, 1]);
    assert_eq!(fixture.connect(TIMEOUT * 2, Fail).await.unwrap(), fixture.at(1));
}

#[tokio::test]
async fn host_with_an_address_that_drops_packets_does_not_count_as_refusing() {
    let fixture = Fixture::new();
    let _dropping = fixture.drop_packets(2);
    fixture.answer(&[2, 1]);
    let error = fixture.connect(LATE, AwaitLookUp).await.unwrap_err();
    assert!(matches!(error, ConnectError::Timeout(_)), "{error}");
}

#[tokio::test]
async fn remembered_address_serves_while_the_look_up_is_pending_and_when_it_fails() {
    let fixture = Fixture::remembering(1).await;
    let _listener = fixture.listen(1).await;
    for after in [Fail, AwaitLookUp] {
        assert_eq!(fixture.connect(TIMEOUT, after).await.unwrap(), fixture.at(1));
    }
    let pending = fixture.names.look_up("host");
    fixture.fail();
    pending.await.unwrap_err();
    fixture.fail();
    assert_eq!(fixture.connect(TIMEOUT, Fail).await.unwrap(), fixture.at(1));
}

#[tokio::test]
async fn answer_replaces_a_remembered_address_that_drops_packets() {
    let fixture = Fixture::remembering(2).await;
    let _hosts = (fixture.drop_packets(2), fixture.listen(1).await);
    let connected = fixture.connect_with_late_answer(TIMEOUT * 2, Fail, LATE, &[1]).await;
    assert_eq!(connected.unwrap(), fixture.at(1));
}

#[tokio::test]
async fn answer_that_comes_after_its_caller_has_left_serves_the_next_one() {
    let fixture = Fixture::remembering(2).await;
    let _hosts = (fixture.listen(2).await, fixture.listen(1).await);
    assert_eq!(fixture.connect(TIMEOUT, Fail).await.unwrap(), fixture.at(2));
    let pending = fixture.names.look_up("host");
    fixture.answer(&[1]);
    pending.await.unwrap();
    assert_eq!(fixture.connect(TIMEOUT, Fail).await.unwrap(), fixture.at(1));
}

#[tokio::test]
async fn connection_to_a_remembered_address_is_usable_until_an_answer_lacks_it() {
    for (response, stays) in [([1, 2], true), ([1, 3], false)] {
        let fixture = Fixture::remembering(2).await;
        let _listener = fixture.listen(2).await;
        fixture.fail();
        let address = format!("host:{}", fixture.ports.first());
        let connection = connect_with(&fixture.names, &address, TIMEOUT, Fail).await.unwrap();
        let mut unconfirmed = connection.unconfirmed.unwrap();
        assert!(!unconfirmed.is_confirmed().unwrap());
        fixture.answer(&response);
        let decided = async || Some(unconfirmed.is_confirmed().ok()).filter(|state| *state != Some(false));
        assert_eq!(eventually("the name is looked up again", decided).await.is_some(), stays);
    }
}

#[tokio::test]
async fn refusal_at_a_remembered_address_is_no_refusal_of_the_host() {
    let fixture = Fixture::remembering(1).await;
    let error = fixture.connect(TIMEOUT, Fail).await.unwrap_err();
    assert!(matches!(error, ConnectError::Remembered(_)), "{error}");
    let (probed, ()) = tokio::join!(biased; fixture.connect(TIMEOUT, AwaitLookUp), async { fixture.fail() });
    assert!(matches!(probed, Err(ConnectError::Unresolved(_))), "{probed:?}");
}

#[tokio::test]
async fn probe_waits_for_the_address_that_the_name_has_now() {
    let fixture = Fixture::remembering(2).await;
    let listener = fixture.listen(1).await;
    let moved = fixture.connect_with_late_answer(TIMEOUT, AwaitLookUp, LATE, &[1]).await;
    assert_eq!(moved.unwrap(), fixture.at(1));
    drop(listener);
    let dead = fixture.connect_with_late_answer(TIMEOUT, AwaitLookUp, LATE, &[1]).await;
    assert!(matches!(dead, Err(ConnectError::Refused(_))), "{dead:?}");
}

#[tokio::test]
async fn only_the_first_look_up_is_awaited_before_a_deadline_begins() {
    let fixture = Fixture::new();
    let resolved = || in_time(until_resolved_with(&fixture.names, "host:1"));
    fixture.fail();
    for _ in 0..2 {
        assert!(resolved().await.unwrap_err().to_string().ends_with("no such name"));
    }
    let pending = fixture.names.look_up("host");
    fixture.answer(&[1]);
    pending.await.unwrap();
    resolved().await.unwrap();
}

#[test]
fn addresses_of_both_families_need_no_look_up() {
    for address in ["127.0.0.1:1", "[::1]:1", "::1:1"] {
        assert!(matches!(Target::parse(address), Ok(Target::Address(_))), "{address}");
    }
    assert!(matches!(Target::parse("host:1"), Ok(Target::Name("host", 1))));
    assert!(Target::parse("host").is_err() && Target::parse("host:65536").is_err());
}

#[tokio::test]
async fn library_gets_the_address_that_accepts_connections() {
    let fixture = Fixture::new();
    let _silent = fixture.drop_packets(1);
    let _listener = fixture.listen(2).await;
    let found = vec![fixture.at(1), fixture.at(2)];
    let names = DnsCache::new(move |_| Ok(found.clone()));

    let address = format!("host:{}", fixture.ports.first());
    assert_eq!(choose_address_with(&names, &address, TIMEOUT).await.unwrap(), fixture.at(2));
}

#[tokio::test]
async fn library_gets_the_remembered_address_while_the_name_server_is_silent() {
    let fixture = Fixture::remembering(1).await;
    let _listener = fixture.listen(1).await;

    let address = format!("host:{}", fixture.ports.first());
    assert_eq!(in_time(choose_address_with(&fixture.names, &address, TIMEOUT)).await.unwrap(), fixture.at(1));
}
