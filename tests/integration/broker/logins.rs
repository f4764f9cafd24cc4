//! A broker admits only the clients that Kafka admits, and does not start with a protection that it cannot
//! enforce.

use std::collections::BTreeMap;
use std::fs;
use std::sync::Arc;
use std::time::Duration;

use harness::program::ketcd;
use harness::{Broker, directory};
use ketcd::config::{Config, LoadOptions, Mode, load};
use ketcd::security::sasl::Mechanism;
use ketcd::security::sasl::scram::Hash;
use rcgen::{CertificateParams, DnType, KeyPair};

use crate::broker::security::SecureBroker;

const SASL: &str = "listeners=PLAINTEXT://localhost:9092,SASL_PLAINTEXT://localhost:9093";
const ONLY_PLAIN: &str = "listeners=SASL_PLAINTEXT://localhost:9092\nsasl.enabled.mechanisms=PLAIN\n\
    sasl.mechanism.inter.broker.protocol=PLAIN\nsecurity.inter.broker.protocol=SASL_PLAINTEXT";

/// Loads the settings in `lines` and `variables`. The file `/jaas` lists the user `ann`.
fn load_with(lines: &str, variables: &[(&str, &str)]) -> Result<Config, String> {
    let files = BTreeMap::from([
        ("/server.properties", format!("etcd.endpoints=embedded\n{lines}\n")),
        ("/jaas", "KafkaServer { PlainLoginModule required user_ann=one; };".to_owned()),
    ]);
    let read = Arc::new(move |path: &std::path::Path| {
        let text = files.get(path.to_str().unwrap()).cloned();
        text.ok_or_else(|| std::io::Error::from(std::io::ErrorKind::NotFound))
    });
    let options = LoadOptions {
        file: Some("/server.properties".into()),
        env: variables.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect(),
        ..LoadOptions::from_process(Mode::Broker, read)
    };
    load(&options).map_err(|errors| errors.to_string())
}

#[track_caller]
fn assert_refused(lines: &str, reason: &str) {
    let report = load_with(lines, &[]).unwrap_err();
    assert!(report.contains(reason), "{lines}: {report}");
}

#[test]
fn oauth_needs_an_audience_and_an_issuer_or_their_waivers() {
    let oauth = format!(
        "{SASL}\nsasl.enabled.mechanisms=OAUTHBEARER\nsasl.oauthbearer.jwks.endpoint.url=file:///keys"
    );
    for (claim, other) in [("audience", "issuer"), ("issuer", "audience")] {
        let without = format!("{oauth}\nsasl.oauthbearer.allow.unverified.{other}=true");
        let missing = format!("sasl.oauthbearer.expected.{claim} is not set");
        assert_refused(&without, &missing);
        assert_refused(&format!("{without}\nsasl.oauthbearer.expected.{claim}="), &missing);

        for prefix in ["", "listener.name.sasl_plaintext.", "listener.name.sasl_plaintext.oauthbearer."] {
            for repair in [format!("expected.{claim}=shop"), format!("allow.unverified.{claim}=true")] {
                load_with(&format!("{without}\n{prefix}sasl.oauthbearer.{repair}"), &[]).unwrap();
            }
        }
    }
}

#[test]
fn foreign_authorizer_and_token_validator_are_refused() {
    for line in [
        "authorizer.class.name=org.openpolicyagent.kafka.OpaAuthorizer",
        "authorizer.class.name=com.example.StandardAuthorizer",
        "sasl.oauthbearer.jwt.validator.class=com.example.Claims",
        "listener.name.out.oauthbearer.sasl.oauthbearer.jwt.validator.class=com.example.Claims",
    ] {
        assert_refused(line, "is a Java class, which ketcd cannot run");
    }
    let own = "org.apache.kafka.common.security.oauthbearer.BrokerJwtValidator";
    load_with(&format!("sasl.oauthbearer.jwt.validator.class={own}"), &[]).unwrap();
}

#[test]
fn settings_that_would_make_kafka_stricter_are_refused_unless_another_is_as_strict() {
    let tls = "listeners=SSL://localhost:9092\nssl.keystore.location=/tls";
    let difference = "log.message.timestamp.difference.max.ms=7200000";
    for (line, harmless) in [
        ("listener.name.ssl.max.connections=5", "max.connections=5"),
        ("listener.name.ssl.max.connection.creation.rate=5", "max.connection.creation.rate=4"),
        ("max.connections.per.ip.overrides=guest.example.com:5", "max.connections.per.ip=5"),
        (difference, "log.message.timestamp.before.max.ms=7200000"),
        ("sasl.server.max.receive.size=1000", "sasl.server.max.receive.size=200000"),
        ("ssl.trustmanager.algorithm=Spiffe", "ssl.trustmanager.algorithm=SunX509"),
        ("ssl.provider=BCJSSE", "ssl.provider=SunJSSE"),
        ("stale.reads=reject", "stale.reads=allow"),
    ] {
        assert_refused(&format!("{tls}\n{line}"), line.split('=').next().unwrap());
        load_with(&format!("{tls}\n{line}\n{harmless}"), &[]).unwrap();
    }

    load_with("controller.listener.names=C\nlistener.name.c.max.connections=5", &[]).unwrap();
    let revocation = [("KAFKA_OPTS", "-Xss1m -Dcom.sun.net.ssl.checkRevocation=true")];
    assert!(load_with(tls, &revocation).unwrap_err().contains("checkRevocation=true is refused"));
}

#[test]
fn each_mechanism_can_have_its_own_limit_for_sessions() {
    let lines = format!(
        "{SASL}\nsasl.enabled.mechanisms=PLAIN,SCRAM-SHA-512\n\
         listener.name.sasl_plaintext.scram-sha-512.connections.max.reauth.ms=5000"
    );
    let config = load_with(&lines, &[]).unwrap();
    let sasl = config.broker().listeners[1].security.sasl.as_ref().unwrap();
    assert_eq!(sasl.max_sessions, BTreeMap::from([(Mechanism::Scram(Hash::Sha512), Duration::from_secs(5))]));
}

#[tokio::test]
async fn list_of_plain_users_is_complete_on_its_own_listener() {
    let list = "listener.name.sasl_ssl.plain.sasl.jaas.config=PlainLoginModule required user_ops=one;";
    let secured = SecureBroker::start(&[list]).await;
    for (listener, user, is_admitted) in [
        ("SASL_SSL", (Mechanism::Plain, "ops", "one"), true),
        ("SASL_SSL", (Mechanism::Plain, "ops", "two"), false),
        ("SASL_SSL", (Mechanism::Plain, "bob", "builder"), false),
        ("SASL_SSL", (Mechanism::Scram(Hash::Sha512), "bob", "builder"), true),
        ("SASL_PLAINTEXT", (Mechanism::Plain, "bob", "builder"), true),
        ("SASL_PLAINTEXT", (Mechanism::Plain, "ops", "one"), false),
    ] {
        assert_eq!(secured.connect(listener, Some(user)).await.is_ok(), is_admitted, "{listener} {user:?}");
    }
    secured.broker.stop().await;
}

#[test]
fn own_plain_login_must_be_in_the_list_if_there_is_one() {
    let with = |users: &str| {
        format!("{ONLY_PLAIN}\nsasl.jaas.config=PlainLoginModule required username=me password=one {users};")
    };
    assert_refused(&with("user_ann=one"), "lists users without that user");
    assert_refused(&with("user_me=two"), "lists users with another password");
    load_with(&with("user_me=one"), &[]).unwrap();
    load_with(&with(""), &[]).unwrap();
}

#[test]
fn missing_jaas_file_does_not_open_plain_to_scram_users() {
    let missing = [("KAFKA_OPTS", "-Djava.security.auth.login.config=/missing")];
    let report = load_with(&format!("{SASL}\nsasl.enabled.mechanisms=PLAIN"), &missing).unwrap_err();
    assert!(report.contains("the JAAS file with its users is not usable"), "{report}");
    load_with(&format!("{SASL}\nsasl.enabled.mechanisms=SCRAM-SHA-512"), &missing).unwrap();
}

#[test]
fn users_of_bitnamis_variables_join_the_list_of_a_jaas_file() {
    let variables = [
        ("KAFKA_OPTS", "-Djava.security.auth.login.config=/jaas"),
        ("KAFKA_CLIENT_USERS", "ben"),
        ("KAFKA_CLIENT_PASSWORDS", "two"),
        ("KAFKA_INTER_BROKER_USER", "me"),
        ("KAFKA_INTER_BROKER_PASSWORD", "three"),
    ];
    let config = load_with(ONLY_PLAIN, &variables).unwrap();
    let sasl = config.broker().listeners[0].security.sasl.as_ref().unwrap();
    assert_eq!(Vec::from_iter(sasl.plain_users.keys()), ["ann", "ben", "me"]);
}

#[test]
fn deletion_and_new_password_apply_to_a_user_of_bitnami_beside_a_jaas_list() {
    let data = directory();
    let list = "PlainLoginModule required username=a password=b user_a=b;";
    let mut broker = Broker::dev(data.path(), &["--set", "sasl.enabled.mechanisms=PLAIN"])
        .with_environment("KAFKA_CLIENT_USERS", "ann,ben")
        .with_environment("KAFKA_CLIENT_PASSWORDS", "one,two");
    broker.add_settings(&[
        "listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT".to_owned(),
        "sasl.mechanism.inter.broker.protocol=PLAIN".to_owned(),
        format!("sasl.jaas.config={list}"),
    ]);
    broker.start();
    let run_as = |user: &str, password: &str, command: &str| {
        let login = format!(
            "{command} -X security.protocol=SASL_PLAINTEXT -X sasl.mechanism=PLAIN -X sasl.username={user} \
             -X sasl.password={password}"
        );
        broker.run_with(&login.split(' ').collect::<Vec<_>>(), "new")
    };
    run_as("ann", "one", "topic list").ok();

    run_as("a", "b", "user delete ann --yes").ok();
    run_as("a", "b", "user add ben --replace --password-file -").ok();
    for (user, password, is_admitted) in [("ann", "one", false), ("ben", "two", false), ("ben", "new", true)]
    {
        assert_eq!(run_as(user, password, "topic list").code == 0, is_admitted, "{user} {password}");
    }
}

#[test]
fn dev_broker_admits_its_own_user_beside_other_initial_users() {
    for users in ["ann=one", "ann=one,admin=two"] {
        let data = directory();
        let setting = format!("scram.initial.users={users}");
        let broker = Broker::dev(data.path(), &["--sasl", "--set", &setting]).started();
        let file = data.path().join("security/client/librdkafka.conf").display().to_string();
        let address = broker.bootstrap();
        let list = ["topic", "list", "--bootstrap", &address, "--command-config", &file];
        for login in [&[][..], &["-X", "sasl.username=ann", "-X", "sasl.password=one"]] {
            let (code, text) = ketcd(&[&list[..], login].concat());
            assert_eq!(code, 0, "{users} {login:?}: {text}");
        }
    }
}

#[test]
fn check_names_a_trusted_certificate_that_is_no_ca_and_a_rule_without_anchors() {
    let folder = directory();
    let key = KeyPair::generate().unwrap();
    let mut params = CertificateParams::new(vec!["localhost".to_owned()]).unwrap();
    params.distinguished_name.push(DnType::CommonName, "partner");
    let [store, file] = ["partner.pem", "server.properties"].map(|name| folder.path().join(name));
    fs::write(&store, key.serialize_pem() + &params.self_signed(&key).unwrap().pem()).unwrap();
    let settings = format!(
        "etcd.endpoints=embedded\nlisteners=SSL://localhost:9092\nssl.client.auth=required\n\
         ssl.keystore.location={0}\nssl.truststore.location={0}\n\
         ssl.principal.mapping.rules=RULE:^CN=(.*?),OU=(.*?)/$1/,RULE:^CN=([^,]+).*$/$1/",
        store.display()
    );
    fs::write(&file, settings).unwrap();

    let (code, text) = ketcd(&["config", "check", file.to_str().unwrap()]);
    assert!(code == 0 && text.contains("CN=partner is no CA"), "{text}");
    assert_eq!(text.matches("lacks ^ or $").count(), 1, "{text}");
}
