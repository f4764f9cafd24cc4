//! Log lines about clients: what they send cannot fill the log, or suppress lines about others (rule X13).

use std::time::Instant;

use harness::program::ketcd;
use harness::{Broker, TIMEOUT, directory, eventually};
use ketcd::client::messages::{DescribeAclsRequest, SaslHandshakeRequest};
use ketcd::client::{BrokerConn, StrBytes};
use ketcd::security::client::{ClientSecurity, ClientSettings};
use ketcd::security::sasl::{Credentials, Mechanism};

const UNSUPPORTED_SASL_MECHANISM: i16 = 33;
const CLUSTER_AUTHORIZATION_FAILED: i16 = 31;
const ATTEMPTS: usize = 30;

/// The lines that contain `part`: short, and at most one per second since `begun`.
fn assert_few(node: &Broker, part: &str, begun: Instant) {
    let output = node.output();
    let seconds = begun.elapsed().as_secs();
    let lines: Vec<&str> = output.lines().filter(|line| line.contains(part)).collect();
    assert!(lines.len() as u64 <= seconds + 1, "{} lines in {seconds} s", lines.len());
    assert!(lines.iter().all(|line| line.len() < 1_000), "a long line with {part:?}");
}

#[tokio::test]
async fn client_with_many_long_names_gets_few_short_lines() {
    let folder = directory();
    let data = folder.path().join("data");
    let settings = ["--sasl", "--log-level", "info", "--set", "allow.everyone.if.no.acl.found=false"];
    let node = Broker::dev(&data, &settings).started();
    let address = node.bootstrap();
    let password = folder.path().join("password");
    std::fs::write(&password, "builder").unwrap();
    let password = password.display().to_string();
    let admin = data.join("security/client/librdkafka.conf").display().to_string();
    let add = ["user", "add", "bob", "--password-file", &password];
    let (code, output) = ketcd(&[&add[..], &["--bootstrap", &address, "--command-config", &admin]].concat());
    assert_eq!(code, 0, "{output}");

    let begun = Instant::now();
    for number in 0..ATTEMPTS {
        let security = ClientSecurity::default();
        let mut peer = BrokerConn::connect_bare(&security, &address, "before-login", TIMEOUT).await.unwrap();
        let mechanism = StrBytes::from_string(format!("{number:02}{}", "M".repeat(32_000)));
        let handshake = SaslHandshakeRequest::default().with_mechanism(mechanism);
        let response = peer.call_at(&handshake, 1).await.unwrap();
        assert_eq!(response.error_code, UNSUPPORTED_SASL_MECHANISM);
    }
    let bob = Credentials { mechanism: Mechanism::Plain, user: "bob".to_owned(), password: "builder".into() };
    let bob = ClientSecurity::load(ClientSettings { tls: None, credentials: Some(bob) }).unwrap();
    for number in 0..ATTEMPTS {
        let client_id = format!("{number:02}{}", "c".repeat(5_000));
        let mut peer = BrokerConn::connect_as(&bob, &address, &client_id, TIMEOUT).await.unwrap();
        let response = peer.call(&DescribeAclsRequest::default()).await.unwrap();
        assert_eq!(response.error_code, CLUSTER_AUTHORIZATION_FAILED);
    }
    node.wait_for_line(0, "a SASL mechanism that is not enabled");
    node.wait_for_line(0, "a request was denied");
    assert_few(&node, "a SASL mechanism that is not enabled", begun);
    assert_few(&node, "a request was denied", begun);
}

/// The arguments of a line are evaluated only if its level is on.
#[test]
fn broker_serves_although_it_logs_only_errors() {
    let data = directory();
    let mut node = Broker::dev(data.path(), &["--log-level", "error"]).started();
    let (code, output) = ketcd(&["topic", "create", "t", "-b", &node.bootstrap()]);
    assert_eq!(code, 0, "{output}");
    assert!(node.ended().is_none() && node.stop().success());
}

#[test]
fn filters_and_lines_name_a_module_by_its_path_in_the_library() {
    let data = harness::directory();
    let filter = "off,ketcd::log=debug,ketcd::metadata=info";
    let mut node = Broker::dev(data.path(), &["--log-level", filter, "--set", "log.format=logfmt"]).started();
    node.run(&["topic", "create", "orders"]).ok();
    node.wait_for_line(0, "target=ketcd::log::");
    node.wait_for_line(0, "target=ketcd::metadata::");
    node.stop();

    let chosen = node.lines_with(0, "target=ketcd::log::") + node.lines_with(0, "target=ketcd::metadata::");
    assert_eq!(node.lines_with(0, " target="), chosen, "{}", node.output());
}

#[tokio::test]
async fn broker_serves_and_stops_while_nobody_reads_its_log() {
    let folder = directory();
    let pipe = folder.path().join("stderr");
    // The broker inherits both ends of a pipe that is full already.
    let script = concat!(
        r#"mkfifo "$0" && exec 2<>"$0" >&2 && { dd if=/dev/zero of="$0" oflag=nonblock 2>/dev/null; "#,
        r#"exec "$@"; }"#,
    );
    let mut broker = Broker::dev(&folder.path().join("data"), &["--log-level", "debug"]).under(&[
        "sh",
        "-c",
        script,
        pipe.to_str().unwrap(),
    ]);
    broker.spawn();

    eventually("the broker serves", async || broker.run(&["topic", "create", "t"]).code == 0).await;
    assert!(broker.stop().success());
}
