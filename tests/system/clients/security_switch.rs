//! A running cluster moves from PLAINTEXT to SASL_SSL and access rules, as docs/security.md describes.

use std::path::{Path, PathBuf};

use harness::certificates::Authority;
use harness::cluster::Options;
use harness::program::ketcd;
use harness::{Weight, block_on, eventually_blocking, skip};
use serde_json::{Value, json};

use crate::clients::family::Family::ConfluentKafka;
use crate::clients::fixture::Clients;

const TOPIC: &str = "moved";
const PARTITIONS: u32 = 3;
/// Offset of the port of the listener SECURE.
const SECURE: u16 = 200;

/// The configurations, in the order of the rolling restarts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Phase {
    SecondListener,
    BrokersUseIt,
    Authorizer,
    OnlySecure,
}

struct Brokers {
    folder: PathBuf,
    cluster: harness::Cluster,
}

impl Brokers {
    fn start(folder: &Path) -> Result<Self, String> {
        Authority::new(folder, "ca").identity("broker");
        std::fs::write(
            folder.join("admin.properties"),
            format!(
                "security.protocol=SASL_SSL\nssl.truststore.location={}\nsasl.mechanism=SCRAM-SHA-512\n\
                 sasl.username=admin\nsasl.password=admin-secret\n",
                folder.join("ca.pem").display()
            ),
        )
        .unwrap();
        // The test's etcd is on this machine and has no certificate.
        let options = Options { settings: vec!["etcd.insecure=true".to_owned()], ..Options::default() };
        Ok(Self { folder: folder.to_owned(), cluster: block_on(harness::Cluster::start(options))? })
    }

    /// The settings of `phase` for the broker with this port.
    fn settings(&self, port: u16, phase: Phase) -> Vec<String> {
        let path = |name: &str| self.folder.join(name).display().to_string();
        let mut settings = Vec::new();
        let secure = format!("SECURE://127.0.0.1:{}", port + SECURE);
        match phase {
            Phase::OnlySecure => settings.push(format!("listeners={secure}")),
            _ => settings.push(format!("listeners=PLAINTEXT://127.0.0.1:{port},{secure}")),
        }
        if phase >= Phase::SecondListener {
            settings.extend([
                "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,SECURE:SASL_SSL".to_owned(),
                format!("ssl.keystore.location={}", path("broker.pem")),
                format!("ssl.truststore.location={}", path("ca.pem")),
                "sasl.enabled.mechanisms=SCRAM-SHA-512".to_owned(),
                "sasl.mechanism.inter.broker.protocol=SCRAM-SHA-512".to_owned(),
                "listener.name.secure.scram-sha-512.sasl.jaas.config=ScramLoginModule required \
                 username=\"broker\" password=\"broker-secret\";"
                    .to_owned(),
                "scram.initial.users=broker=broker-secret,admin=admin-secret,app=app-secret".to_owned(),
            ]);
        }
        if phase >= Phase::BrokersUseIt {
            settings.push("inter.broker.listener.name=SECURE".to_owned());
        }
        if phase >= Phase::Authorizer {
            settings.extend([
                "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer".to_owned(),
                "super.users=User:broker;User:admin".to_owned(),
                format!("allow.everyone.if.no.acl.found={}", phase == Phase::Authorizer),
            ]);
        }
        settings
    }

    /// Restarts one broker after the other with the configuration of `phase`.
    fn roll(&mut self, phase: Phase) {
        for id in self.cluster.ids() {
            let settings = self.settings(self.cluster.brokers[&id].port(), phase);
            let broker = self.cluster.at(id);
            assert!(broker.stop().success());
            broker.add_settings(&settings);
            broker.start();
            self.until_healthy(phase);
        }
        eprintln!("{phase:?}: all brokers are restarted");
    }

    /// The addresses of one listener.
    fn bootstrap(&self, offset: u16) -> String {
        let addresses =
            self.cluster.brokers.values().map(|broker| format!("127.0.0.1:{}", broker.port() + offset));
        addresses.collect::<Vec<_>>().join(",")
    }

    /// Runs a command as the administrator.
    fn command(&self, arguments: &[&str]) -> (i32, String) {
        let bootstrap = self.bootstrap(SECURE);
        let settings = self.folder.join("admin.properties");
        let more = ["-b", &bootstrap, "--command-config", &settings.display().to_string()];
        ketcd(&[arguments, &more[..]].concat())
    }

    fn until_healthy(&self, phase: Phase) {
        let plaintext = self.bootstrap(0);
        eventually_blocking(&format!("the cluster is healthy in {phase:?}"), || {
            // Until all brokers have the new listener, its clients see only some of them.
            let (code, health) = match phase {
                Phase::SecondListener => ketcd(&["cluster", "health", "-b", &plaintext]),
                _ => self.command(&["cluster", "health"]),
            };
            if code == 0 { Ok(()) } else { Err(health) }
        });
    }
}

fn acknowledged(clients: &Clients) -> u64 {
    let status = clients.ask(ConfluentKafka, &json!({"do": "stream_status"}));
    status["acknowledged"].as_array().unwrap().iter().filter_map(Value::as_u64).sum()
}

fn ends_without_errors(clients: &Clients) {
    let result = clients.ask(ConfluentKafka, &json!({"do": "stream_stop"}));
    assert_eq!((&result["failed"], &result["sent"]), (&json!([]), &result["acknowledged"]), "{result}");
}

#[test]
fn running_cluster_moves_to_sasl_ssl_and_access_rules_without_client_errors() {
    if let Some(why) = ConfluentKafka.missing() {
        return skip(&why);
    }
    let _permit = Weight::Medium.take();
    let folder = harness::directory();
    let mut brokers = match Brokers::start(folder.path()) {
        Ok(brokers) => brokers,
        Err(why) => return skip(&why),
    };

    let old = Clients::at(brokers.bootstrap(0), Vec::new());
    old.create_topic(ConfluentKafka, TOPIC, PARTITIONS, &json!({}));
    let stream = json!({"do": "stream_start", "topic": TOPIC, "partitions": PARTITIONS, "pause_ms": 20});
    old.ask(ConfluentKafka, &stream);
    brokers.roll(Phase::SecondListener);

    let variables = [
        ("CLIENT_PROTOCOL", "SASL_SSL".to_owned()),
        ("CLIENT_CA", folder.path().join("ca.pem").display().to_string()),
        ("CLIENT_MECHANISM", "SCRAM-SHA-512".to_owned()),
        ("CLIENT_USER", "app".to_owned()),
        ("CLIENT_PASSWORD", "app-secret".to_owned()),
    ];
    let new = Clients::at(brokers.bootstrap(SECURE), variables.into());
    new.ask(ConfluentKafka, &stream);
    brokers.roll(Phase::BrokersUseIt);
    eventually_blocking("the old client has written", || acknowledged(&old) > 0);
    ends_without_errors(&old);

    brokers.roll(Phase::Authorizer);
    let (code, added) =
        brokers.command(&["acl", "add", "--user", "app", "--topic", TOPIC, "--operation", "write,describe"]);
    assert_eq!(code, 0, "{added}");
    let before = acknowledged(&new);
    brokers.roll(Phase::OnlySecure);
    eventually_blocking("the new client has written more", || acknowledged(&new) > before);
    ends_without_errors(&new);
    let refused = new.refused(
        ConfluentKafka,
        &json!({"do": "create_topic", "topic": "x", "partitions": 1, "configs": {}}),
    );
    assert_eq!(refused, 29, "only the access rules allow something now");
}
