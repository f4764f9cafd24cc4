//! `ketcd doctor` names the step that fails, and the key to change.

use std::io::{Read as _, Write as _};
use std::net::TcpListener;

use harness::program::ketcd;
use harness::{Broker, Cluster, Ports, Process, block_on, client, cluster, directory};

/// Runs the doctor at `bootstrap`. It must find a problem: the steps in `passed` succeed, and the output
/// contains all of `expected`.
fn finds(bootstrap: &str, passed: &[&str], expected: &[&str]) {
    let (code, text) = ketcd(&["doctor", "-b", bootstrap, "--timeout", "2m"]);
    assert_eq!(code, 1, "{text}");
    for step in passed {
        assert!(text.lines().any(|line| line.starts_with(step) && line.contains(" ok ")), "{step}: {text}");
    }
    for expected in expected {
        assert!(text.contains(expected), "{expected}: {text}");
    }
}

/// A server that sends each of its responses to one request and then closes the connection.
fn answers(responses: &'static [&'static [u8]]) -> String {
    let listener = TcpListener::bind(Ports::reserve().address()).unwrap();
    let address = listener.local_addr().unwrap().to_string();
    std::thread::spawn(move || {
        let (mut socket, _) = listener.accept().unwrap();
        for response in responses {
            let mut size = [0; 4];
            socket.read_exact(&mut size).unwrap();
            socket.read_exact(&mut vec![0; u32::from_be_bytes(size) as usize]).unwrap();
            socket.write_all(response).unwrap();
        }
    });
    address
}

#[test]
fn doctor_passes_on_working_broker_and_deletes_its_topic() {
    let data = directory();
    let node = Broker::dev(data.path(), &[]).started();
    let (code, text) = ketcd(&["doctor", "-b", &node.bootstrap()]);
    assert_eq!(code, 0, "{text}");
    for step in ["name", "tcp", "tls", "login", "metadata", "broker 0", "topic", "produce", "consume"] {
        assert!(text.lines().any(|line| line.starts_with(step) && line.contains(" ok ")), "{step}: {text}");
    }
    let closed = Ports::reserve();
    let (code, text) = ketcd(&["doctor", "-b", &format!("{},{}", closed.address(), node.bootstrap())]);
    assert!(code == 0 && text.contains("its broker may be offline"), "{text}");

    let (_, topics) = ketcd(&["topic", "list", "-b", &node.bootstrap()]);
    assert!(!topics.contains("ketcd-doctor"), "{topics}");
}

#[test]
fn doctor_writes_nothing_to_an_existing_topic_and_names_a_missing_permission() {
    let authorizer = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let node =
        Broker::start_ephemeral(&["--set", authorizer, "--set", "allow.everyone.if.no.acl.found=true"]);
    let run = |command: &str| node.run(&command.split(' ').collect::<Vec<_>>());
    for policy in ["delete", "compact"] {
        run(&format!("topic create {policy} -p 2 -c cleanup.policy={policy}")).ok();
        assert!(run(&format!("doctor --topic {policy}")).ok().contains("no record was written"));
        assert_eq!(run(&format!("topic consume {policy} --from start -e")).ok(), "");
    }

    for (topic, allowed, refused) in [("delete", "read", "produce"), ("compact", "write", "consume")] {
        run(&format!("acl add --user ANONYMOUS --topic {topic} --operation {allowed}")).ok();
        let ended = run(&format!("doctor --topic {topic}"));
        assert!(ended.code == 1 && ended.stderr.starts_with(&format!("error: {refused}: ")), "{ended:?}");
    }
}

#[tokio::test]
async fn doctor_does_not_blame_the_address_of_a_broker_that_has_just_died() {
    let Some(mut cluster) = super::or_skip(Cluster::start(cluster::Options::default()).await) else { return };
    // The cluster lists a broker that does not respond until its session ends.
    cluster.freeze(3);
    let arguments = ["doctor", "--timeout", "10s", "-b", &cluster.at(1).bootstrap()];
    let mut doctor = Process::new("doctor", harness::program::path(), &arguments);
    doctor.spawn();
    doctor.wait_for_line(0, "waiting to see whether it has just gone offline");

    cluster.end_session(3).await;
    doctor.wait_for_line(0, "has just gone offline: see ketcd cluster health");
}

#[test]
fn doctor_reports_failed_name_port_protocol_or_login() {
    // The resolver rejects an empty label without asking a name server.
    finds("no-such-host..invalid:9092", &[], &["name", "cannot be resolved"]);
    let closed = Ports::reserve();
    finds(&closed.address(), &["name"], &["tcp: ", "refused", "broker setting: listeners"]);
    let tls = answers(&[&[0x15, 3, 3, 0, 2, 2, 50]]);
    finds(&tls, &["name", "tcp"], &["tls: ", "broker setting: listener.security.protocol.map"]);
    // ApiVersions in version 0 lists Metadata from 0 to 2. The server then expects a login and gets another
    // request.
    const LOGIN: &[&[u8]] = &[&[0, 0, 0, 16, 0, 0, 0, 1, 0, 35, 0, 0, 0, 1, 0, 3, 0, 0, 0, 2], &[]];
    let sasl = answers(LOGIN);
    finds(
        &sasl,
        &["name", "tcp", "tls"],
        &["login: ", "SASL", "broker setting: listener.security.protocol.map"],
    );
}

#[test]
fn doctor_reports_unreachable_or_wrong_advertised_address() {
    let place = directory();
    let closed = Ports::reserve();
    let nowhere = ["--set", &format!("advertised.listeners=PLAINTEXT://{}", closed.address())];
    let node = Broker::dev(&place.path().join("a"), &nowhere).started();
    let key = "broker setting: advertised.listeners";
    let refused = format!("{}: connection refused", closed.address());
    finds(&node.bootstrap(), &["login", "metadata"], &["broker 0: ", &refused, key]);

    let first = Broker::dev(&place.path().join("b"), &[]).started();
    let etcd = first.embedded_etcd();
    let advertised = format!("advertised.listeners=PLAINTEXT://{}", first.bootstrap());
    let settings = ["cluster.name=dev", &advertised];
    let _second = Broker::on_etcd(&place.path().join("c"), &etcd, &settings).started();
    let bootstrap = [first.bootstrap()];
    block_on(client::until(&bootstrap, "none", "the first broker shows the second", |view| {
        view.brokers.len() == 2
    }));
    finds(&first.bootstrap(), &["broker 0"], &["broker 1001: ", "leads to another broker", key]);
}
