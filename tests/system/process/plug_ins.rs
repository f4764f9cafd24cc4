//! The Java classes and the settings that protect a Kafka broker do not vanish in an adoption.

use std::fs;

use harness::directory;
use harness::program::ketcd;
use harness::tokens::Signer;
use serde_json::json;

const STANDARD: &str = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
const OPA: &str = "authorizer.class.name=org.openpolicyagent.kafka.OpaAuthorizer";

/// Runs `ketcd adopt --check` with one more line in Kafka's file, and one in ketcd's.
fn check(of_kafka: &str, of_ketcd: &str) -> (i32, String) {
    let home = directory();
    let [kafka, own] = [("kafka", of_kafka), ("ketcd", of_ketcd)].map(|(name, line)| {
        let path = home.path().join(format!("{name}.properties"));
        fs::write(&path, format!("process.roles=broker\netcd.insecure=true\n{line}\n")).unwrap();
        path.display().to_string()
    });
    ketcd(&["adopt", "--check", "--kafka-config", &kafka, "--config", &own])
}

#[test]
fn check_refuses_a_foreign_authorizer_until_both_files_name_kafkas_own() {
    for (of_kafka, of_ketcd) in [(OPA, OPA), (OPA, STANDARD), (STANDARD, OPA)] {
        let (code, text) = check(of_kafka, of_ketcd);
        assert!(code == 1 && text.contains("OpaAuthorizer"), "{text}");
        assert!(text.contains(&format!("set {STANDARD}")) && !text.contains("set write"), "{text}");
    }

    let (code, text) = check(STANDARD, STANDARD);
    assert_eq!(code, 0, "{text}");
}

#[test]
fn check_refuses_each_plug_in_that_only_kafka_has() {
    for setting in [
        "create.topic.policy.class.name",
        "alter.config.policy.class.name",
        "client.quota.callback.class",
        "ssl.trustmanager.algorithm",
        "ssl.engine.factory.class",
        "security.providers",
        "sasl.oauthbearer.jwt.validator.class",
        "listener.name.outside.plain.sasl.server.callback.handler.class",
    ] {
        let (code, text) = check(&format!("{setting}=com.example.Guard"), "");
        assert!(code == 1 && text.contains(&format!("remove {setting} from Kafka's settings")), "{text}");
    }
}

#[test]
fn check_only_lists_a_principal_builder_if_there_are_no_acls() {
    let (code, text) = check("principal.builder.class=com.example.Guard", "");
    assert!(code == 0 && text.contains("cannot run com.example.Guard"), "{text}");
}

#[test]
fn check_refuses_settings_that_admit_more_than_kafkas_until_they_are_repaired() {
    let sasl =
        "listeners=PLAINTEXT://localhost:9092,SASL_PLAINTEXT://localhost:9093\nsasl.enabled.mechanisms";
    let plain = format!("{sasl}=PLAIN");
    let list = "listener.name.sasl_plaintext.plain.sasl.jaas.config=PlainLoginModule required user_ops=one;";
    let folder = directory();
    let keys = folder.path().join("keys");
    fs::write(&keys, json!({"keys": [Signer::generate().key("1")]}).to_string()).unwrap();
    let oauth = format!(
        "{sasl}=OAUTHBEARER\nsasl.oauthbearer.jwks.endpoint.url=file://{}\n\
         sasl.oauthbearer.allow.unverified.issuer=true",
        keys.display()
    );
    let any = format!("{oauth}\nsasl.oauthbearer.allow.unverified.audience=true");
    let audience = "sasl.oauthbearer.expected.audience=kafka";
    let issuer = "sasl.oauthbearer.expected.issuer=shop";
    let past = "log.message.timestamp.before.max.ms=7200000";

    for (of_kafka, of_ketcd, repair, complaint) in [
        (format!("{plain}\n{list}"), plain.as_str(), list, "all SCRAM users could log in"),
        (plain.clone(), plain.as_str(), list, "all SCRAM users could log in"),
        (oauth.clone(), any.as_str(), audience, "tokens that Kafka refuses"),
        (format!("{oauth}\n{audience}"), any.as_str(), audience, audience),
        (format!("{any}\n{issuer}"), any.as_str(), issuer, issuer),
        ("listener.name.plaintext.max.connections=5".to_owned(), "", "max.connections=5", "not enforce"),
        ("log.message.timestamp.difference.max.ms=7200000".to_owned(), "", past, past),
    ] {
        let (code, text) = check(&of_kafka, of_ketcd);
        assert!(code == 1 && text.contains(complaint), "{of_kafka}: {text}");
        let (code, text) = check(&of_kafka, &format!("{of_ketcd}\n{repair}"));
        assert_eq!(code, 0, "{of_kafka}: {text}");
    }
}
