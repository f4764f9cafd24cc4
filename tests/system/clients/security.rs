//! Real clients over TLS, with certificates and with passwords, and Kafka's tools for users and access rules.

use std::path::Path;
use std::process::Stdio;

use harness::certificates::Authority;
use harness::tokens::Signer;
use harness::{Broker, Ports, process, program, skip};
use ketcd::types::Clock;
use serde_json::json;
use tempfile::TempDir;

use crate::clients::family::Family::{self, Aiokafka, ConfluentKafka, FranzGo, Java, KafkaPython, Kafkajs};
use crate::clients::fixture::Clients;
use crate::clients::kafka_tools::{Tools, assert_contains};
use crate::clients::scenarios::writes_and_reads;

const MECHANISMS: [&str; 3] = ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"];

/// A broker with one listener, and the certificates of both sides.
struct SecureBroker {
    broker: Broker,
    folder: TempDir,
    ports: Ports,
}

impl SecureBroker {
    fn start(protocol: &str, more: &[&str]) -> Self {
        let folder = harness::directory();
        let authority = Authority::new(folder.path(), "ca");
        let identity = authority.identity("broker");
        authority.identity("client");
        Authority::new(folder.path(), "other");
        let ports = Ports::reserve();
        let set = [
            format!("listeners={protocol}://{}", ports.address()),
            format!("ssl.keystore.location={}", identity.display()),
            format!("ssl.truststore.location={}", folder.path().join("ca.pem").display()),
        ];
        let set = set.iter().map(String::as_str).chain(more.iter().copied());
        let arguments: Vec<&str> = set.flat_map(|setting| ["--set", setting]).collect();
        Self { broker: Broker::start_dev(&arguments), folder, ports }
    }

    /// A broker whose clients log in with a password, over TLS.
    fn with_passwords() -> Self {
        Self::start(
            "SASL_SSL",
            &[
                "sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256,SCRAM-SHA-512",
                "sasl.mechanism.inter.broker.protocol=SCRAM-SHA-512",
                "sasl.jaas.config=ScramLoginModule required username=\"broker\" password=\"internal\";",
                "scram.initial.users=broker=internal,alice=wonder-land",
            ],
        )
    }

    /// The variables for clients that know the authority `ca`.
    fn variables(
        &self,
        protocol: &str,
        ca: &str,
        more: &[(&'static str, &str)],
    ) -> Vec<(&'static str, String)> {
        let mut variables = vec![("CLIENT_PROTOCOL", protocol.to_owned()), ("CLIENT_CA", self.file(ca))];
        variables.extend(more.iter().map(|(name, value)| (*name, (*value).to_owned())));
        variables
    }

    fn file(&self, name: &str) -> String {
        self.folder.path().join(name).display().to_string()
    }

    fn clients(&self, variables: Vec<(&'static str, String)>) -> Clients {
        Clients::at(self.ports.address(), variables)
    }
}

fn is_here(family: Family) -> bool {
    let missing = [family, if family.consumes() { family } else { ConfluentKafka }].map(Family::missing);
    let missing = missing.into_iter().flatten().next();
    missing.as_deref().inspect(|why| skip(why)).is_none()
}

fn logs_in_with_every_mechanism(family: Family) {
    if !is_here(family) {
        return;
    }
    let secured = SecureBroker::with_passwords();
    for mechanism in MECHANISMS {
        let login =
            [("CLIENT_MECHANISM", mechanism), ("CLIENT_USER", "alice"), ("CLIENT_PASSWORD", "wonder-land")];
        let clients = secured.clients(secured.variables("SASL_SSL", "ca.pem", &login));
        writes_and_reads(&clients, family, &format!("{}-{mechanism}", family.name()), None);
    }
}

fn logs_in_with_a_token(family: Family) {
    if !is_here(family) {
        return;
    }
    let signer = Signer::generate();
    let folder = harness::directory();
    let keys = folder.path().join("keys.json");
    std::fs::write(&keys, json!({"keys": [signer.key("1")]}).to_string()).unwrap();
    let secured = SecureBroker::start(
        "SASL_SSL",
        &[
            "sasl.enabled.mechanisms=OAUTHBEARER,SCRAM-SHA-512",
            "sasl.mechanism.inter.broker.protocol=SCRAM-SHA-512",
            "sasl.jaas.config=ScramLoginModule required username=\"broker\" password=\"internal\";",
            "sasl.oauthbearer.expected.audience=kafka",
            "sasl.oauthbearer.allow.unverified.issuer=true",
            &format!("sasl.oauthbearer.jwks.endpoint.url=file://{}", keys.display()),
        ],
    );
    let now = Clock::system().now_ms() / 1000;
    let claims = json!({"sub": "alice", "aud": "kafka", "iat": now, "exp": now + 3600});
    let token = signer.sign(&json!({"alg": "ES256", "kid": "1"}), &claims);
    let file = folder.path().join("token");
    std::fs::write(&file, &token).unwrap();
    let file = file.display().to_string();
    let login =
        [("CLIENT_MECHANISM", "OAUTHBEARER"), ("CLIENT_TOKEN", &*token), ("CLIENT_TOKEN_FILE", &*file)];
    let clients = secured.clients(secured.variables("SASL_SSL", "ca.pem", &login));
    writes_and_reads(&clients, family, &format!("{}-token", family.name()), None);
}

fn shows_its_certificate(family: Family) {
    if !is_here(family) {
        return;
    }
    let secured = SecureBroker::start("SSL", &["ssl.client.auth=required"]);
    let [key, certificate, identity] =
        ["client.key", "client.crt", "client.pem"].map(|name| secured.file(name));
    let own = [("CLIENT_KEY", &*key), ("CLIENT_CERTIFICATE", &*certificate), ("CLIENT_IDENTITY", &*identity)];
    let clients = secured.clients(secured.variables("SSL", "ca.pem", &own));
    writes_and_reads(&clients, family, &format!("{}-certificate", family.name()), None);
}

macro_rules! families {
    ($($module:ident: $family:ident,)*) => {
        $(mod $module {
            use super::*;

            #[test]
            fn logs_in_with_every_mechanism() {
                super::logs_in_with_every_mechanism($family);
            }

            #[test]
            fn logs_in_with_a_token() {
                super::logs_in_with_a_token($family);
            }

            #[test]
            fn shows_its_certificate() {
                super::shows_its_certificate($family);
            }
        })*
    };
}

families! {
    aiokafka: Aiokafka,
    confluent_kafka: ConfluentKafka,
    franz_go: FranzGo,
    java: Java,
    kafka_python: KafkaPython,
    kafkajs: Kafkajs,
}

#[test]
fn both_sides_name_the_reason_of_a_failed_login() {
    if !is_here(Java) {
        return;
    }
    let secured = SecureBroker::with_passwords();
    let login = |password| {
        [("CLIENT_MECHANISM", "SCRAM-SHA-256"), ("CLIENT_USER", "alice"), ("CLIENT_PASSWORD", password)]
    };
    let list = json!({"do": "list_topics"});
    for (variables, of_client, of_broker) in [
        (
            secured.variables("SASL_SSL", "ca.pem", &login("wrong")),
            "invalid credentials",
            "wrong user or password",
        ),
        (
            secured.variables("SASL_SSL", "other.pem", &login("wonder-land")),
            "SslAuthenticationException",
            "refuses this broker's certificate",
        ),
    ] {
        let response = secured.clients(variables).try_ask(Java, &list).to_string();
        assert!(response.contains(of_client), "{response}");
        secured.broker.wait_for_line(0, of_broker);
    }
}

#[test]
fn both_sides_name_a_mechanism_that_is_not_enabled() {
    if !is_here(Java) {
        return;
    }
    let enabled = "sasl.enabled.mechanisms=SCRAM-SHA-512";
    let between_brokers = "sasl.mechanism.inter.broker.protocol=SCRAM-SHA-512";
    let login = "sasl.jaas.config=ScramLoginModule required username=\"a\" password=\"b\";";
    let secured = SecureBroker::start("SASL_SSL", &[enabled, between_brokers, login]);
    let plain = [("CLIENT_MECHANISM", "PLAIN"), ("CLIENT_USER", "a"), ("CLIENT_PASSWORD", "b")];
    let clients = secured.clients(secured.variables("SASL_SSL", "ca.pem", &plain));
    let response = clients.try_ask(Java, &json!({"do": "list_topics"})).to_string();
    assert!(response.contains("UnsupportedSaslMechanismException"), "{response}");
    secured.broker.wait_for_line(0, "a client wants a SASL mechanism that is not enabled");
}

#[test]
fn kafkas_tools_manage_users_and_access_rules() {
    let settings = [
        "--set",
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "--set",
        "super.users=User:ANONYMOUS",
    ];
    let broker = Broker::start_dev(&settings);
    let Some(tools) = Tools::on(broker.bootstrap()) else { return };
    let user = ["--bootstrap-server", "@", "--entity-type", "users", "--entity-name", "alice", "--alter"];
    let alter = |more: &[&str]| tools.run("kafka.admin.ConfigCommand", &[&user, more].concat());
    assert_contains(
        &alter(&["--add-config", "SCRAM-SHA-256=[iterations=8192,password=secret]"]),
        &["Completed updating config for user alice"],
    );
    assert_contains(
        &alter(&["--delete-config", "SCRAM-SHA-256"]),
        &["Completed updating config for user alice"],
    );
    alter(&["--add-config", "producer_byte_rate=1048576,request_percentage=50"]);
    let described = tools.run(
        "kafka.admin.ConfigCommand",
        &["--bootstrap-server", "@", "--entity-type", "users", "--describe"],
    );
    assert_contains(
        &described,
        &["Quota configs for user-principal 'alice'", "producer_byte_rate=1048576.0"],
    );
    let acls =
        |arguments: &[&str]| tools.run("AclCommand", &[&["--bootstrap-server", "@"], arguments].concat());
    let added = acls(&["--add", "--allow-principal", "User:alice", "--producer", "--topic", "orders"]);
    assert_contains(&added, &["principal=User:alice, host=*, operation=WRITE, permissionType=ALLOW"]);
    acls(&[
        "--add",
        "--deny-principal",
        "User:*",
        "--operation",
        "Read",
        "--topic",
        "orders-",
        "--resource-pattern-type",
        "prefixed",
    ]);
    let listed = acls(&["--list", "--topic", "orders-1", "--resource-pattern-type", "match"]);
    assert_contains(&listed, &["patternType=PREFIXED", "operation=READ, permissionType=DENY"]);
    let removed = acls(&["--remove", "--topic", "orders", "--force"]);
    assert!(!removed.contains("User:alice"), "{removed}");
    assert_contains(&acls(&["--list"]), &["User:*"]);
}

#[test]
fn ketcds_commands_log_in_with_the_settings_of_other_clients() {
    let secured = SecureBroker::with_passwords();
    let file = secured.folder.path().join("client.properties");
    let settings = format!(
        "security.protocol=SASL_SSL\nssl.truststore.location={}\nsasl.mechanism=SCRAM-SHA-512\n\
         sasl.username=alice\nsasl.password=wonder-land\n",
        secured.file("ca.pem")
    );
    std::fs::write(&file, settings).unwrap();
    let run = |arguments: &[&str]| run(&secured.ports.address(), &file, arguments);
    assert!(run(&["topic", "create", "orders"]).is_ok());
    assert!(run(&["user", "add", "bob"]).unwrap().contains("the password is "));
    assert!(run(&["user", "list"]).unwrap().contains("bob"));
    assert!(run(&["user", "add", "bob"]).unwrap_err().contains("--replace"));
    assert!(run(&["user", "add", "bob", "--replace"]).unwrap().contains("the password is "));
    let doctor = run(&["doctor"]).unwrap();
    assert!(doctor.contains("as alice with SCRAM-SHA-512"), "{doctor}");
    let refused = run(&["topic", "list", "-X", "sasl.password=wrong"]).unwrap_err();
    assert!(refused.contains("wrong user or password"), "{refused}");
}

/// What a command prints: its output, or its error.
fn run(bootstrap: &str, settings: &Path, arguments: &[&str]) -> Result<String, String> {
    let mut command = program::command();
    let output =
        command.args(arguments).args(["-b", bootstrap, "--command-config"]).arg(settings).output().unwrap();
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
}

/// `ketcd dev --tls --sasl` writes settings with which clients connect.
#[test]
fn clients_use_the_settings_that_a_dev_broker_writes() {
    let broker = Broker::start_dev(&["--tls", "--sasl"]);
    let folder = broker.data().join("security/client");
    let file = |name: &str| folder.join(name).display().to_string();
    if Family::Kcat.missing().is_none() {
        let settings = file("librdkafka.conf");
        let lists = |more: &[&str]| {
            let mut command = process::command("kcat");
            command.args(["-F", &settings, "-b", &broker.bootstrap(), "-m", "120", "-L"]).args(more);
            let output = command.stdin(Stdio::null()).output().unwrap();
            let listed = String::from_utf8_lossy(&output.stdout);
            let errors = String::from_utf8_lossy(&output.stderr);
            assert!(listed.contains(&broker.bootstrap()), "{listed}{errors}");
        };
        lists(&[]);
        // Debian's librdkafka sends its part of the nonce twice.
        let added = run(&broker.bootstrap(), Path::new(&settings), &["user", "add", "bob"]).unwrap();
        let password = added.trim().rsplit(' ').next().unwrap();
        let login = format!("sasl.password={password}");
        lists(&["-X", "sasl.mechanism=SCRAM-SHA-512", "-X", "sasl.username=bob", "-X", &login]);
    }
    let Some(tools) = Tools::on(broker.bootstrap()) else { return };
    let create = ["--bootstrap-server", "@", "--command-config", &file("java.properties"), "--create"];
    let created = tools.run("TopicCommand", &[&create[..], &["--topic", "by-java"]].concat());
    assert_contains(&created, &["Created topic by-java"]);
}

/// KIP-48: Kafka's tool creates a token, with which the Java client logs in as its owner.
#[test]
fn java_client_logs_in_with_a_delegation_token() {
    let broker = Broker::start_dev(&["--sasl", "--set", "delegation.token.secret.key=of-all-brokers"]);
    let Some(tools) = Tools::on(broker.bootstrap()) else { return };
    let admin = broker.data().join("security/client/java.properties").display().to_string();
    let token = |more: &[&str]| {
        let connection = ["--bootstrap-server", "@", "--command-config", &admin];
        tools.run("DelegationTokenCommand", &[&connection, more].concat())
    };
    let created = token(&["--create", "--max-life-time-period", "-1", "--renewer-principal", "User:bob"]);
    let fields: Vec<&str> = created.lines().last().expect("a table").split_whitespace().take(2).collect();
    let [id, hmac] = fields[..] else { panic!("{created}") };
    assert_contains(&token(&["--describe"]), &[id, "User:admin", "User:bob"]);
    token(&["--renew", "--renew-time-period", "-1", "--hmac", hmac]);
    let settings = broker.data().join("token.properties");
    let login = format!(
        "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-256\n\
         sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required username=\"{id}\" \
         password=\"{hmac}\" tokenauth=\"true\";\n"
    );
    std::fs::write(&settings, login).unwrap();
    let settings = settings.display().to_string();
    let create =
        ["--bootstrap-server", "@", "--command-config", &settings, "--create", "--topic", "by-token"];
    assert_contains(&tools.run("TopicCommand", &create), &["Created topic by-token"]);
    let connection = ["--bootstrap-server", "@", "--command-config", &admin];
    let expire = ["--expire", "--expiry-time-period", "-1", "--hmac", hmac];
    tools.run("DelegationTokenCommand", &[&connection[..], &expire].concat());
    assert!(!tools.run("DelegationTokenCommand", &[&connection[..], &["--describe"]].concat()).contains(id));
}
