//! `localhost` may mean `127.0.0.1` or `::1`, so `ketcd dev` listens on both.

use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};

use harness::program::run;
use harness::{Broker, skip};

const AUTHORIZER: &str = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";

fn has_ipv6() -> bool {
    let has_ipv6 = TcpListener::bind("[::1]:0").is_ok();
    if !has_ipv6 {
        skip("this machine has no ::1");
    }
    has_ipv6
}

fn on_ipv6(address: &str) -> String {
    address.replace("127.0.0.1", "[::1]")
}

#[test]
fn kafka_port_admin_port_and_embedded_etcd_answer_on_ipv6() {
    if !has_ipv6() {
        return;
    }
    let broker = Broker::start_ephemeral(&["--topic", "t"]);

    assert!(
        run(&["topic", "list", "-b", &on_ipv6(&broker.bootstrap()), "--timeout", "1m"]).ok().contains("t ")
    );
    run(&["meta", "get", "--etcd", &on_ipv6(&broker.embedded_etcd()), "--timeout", "1m"]).ok();

    let mut admin = TcpStream::connect(on_ipv6(&broker.admin_address())).unwrap();
    admin.write_all(b"GET /version HTTP/1.0\r\n\r\n").unwrap();
    let mut response = String::new();
    admin.read_to_string(&mut response).unwrap();
    assert!(response.contains("200 OK"), "{response}");
}

#[test]
fn acl_for_the_ipv4_loopback_address_applies_to_a_client_on_ipv6() {
    if !has_ipv6() {
        return;
    }
    let broker = Broker::start_ephemeral(&[
        "--set",
        AUTHORIZER,
        "--set",
        "allow.everyone.if.no.acl.found=true",
        "--topic",
        "allowed,denied",
    ]);
    for acl in
        ["--topic allowed --host 127.0.0.1", "--topic denied", "--topic denied --host 127.0.0.1 --deny"]
    {
        let command = format!("acl add --user ANONYMOUS --operation all {acl}");
        broker.run(&command.split(' ').collect::<Vec<_>>()).ok();
    }

    let listed = run(&["topic", "list", "-b", &on_ipv6(&broker.bootstrap()), "--timeout", "1m"]).ok();
    assert!(listed.contains("allowed") && !listed.contains("denied"), "{listed}");
}

#[test]
fn broker_starts_and_warns_if_its_port_is_taken_on_ipv6() {
    if !has_ipv6() {
        return;
    }
    let data = harness::directory();
    let mut broker = Broker::dev(data.path(), &[]);
    let _other = TcpListener::bind(on_ipv6(&broker.bootstrap())).unwrap();

    broker.start();
    broker.wait_for_line(0, "of ::1 is taken");
    broker.run(&["topic", "create", "t"]).ok();
}

#[test]
fn listener_stays_on_ipv4_without_the_setting() {
    let broker = Broker::start_ephemeral(&["--set", "loopback.ipv6.enable=false"]);

    assert!(TcpStream::connect(on_ipv6(&broker.bootstrap())).is_err());
}
