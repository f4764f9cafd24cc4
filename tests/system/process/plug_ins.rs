//! The Java classes that protect a Kafka broker do not vanish in silence.

use std::fs;

use harness::etcd::Release;
use harness::program::ketcd;
use harness::{Broker, Etcd, directory, eventually_blocking};
use serde_json::Value;

use crate::process::or_skip;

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
fn check_lists_each_plug_in_that_only_kafka_has() {
    for setting in [
        "create.topic.policy.class.name",
        "alter.config.policy.class.name",
        "client.quota.callback.class",
        "principal.builder.class",
        "ssl.engine.factory.class",
        "security.providers",
        "sasl.oauthbearer.jwt.validator.class",
        "listener.name.outside.plain.sasl.server.callback.handler.class",
    ] {
        let (code, text) = check(&format!("{setting}=com.example.Guard"), "");
        let lines: Vec<&str> = text.lines().filter(|line| line.contains(setting)).collect();
        assert!(code == 0 && lines.len() == 1 && lines[0].contains("com.example.Guard"), "{text}");
    }
}

#[test]
fn foreign_token_validator_is_a_warning_and_kafkas_own_is_none() {
    let home = directory();
    let path = home.path().join("server.properties");
    for (class, warns) in [
        ("com.example.Claims", true),
        ("org.apache.kafka.common.security.oauthbearer.BrokerJwtValidator", false),
    ] {
        let settings = format!("etcd.endpoints=embedded\nsasl.oauthbearer.jwt.validator.class={class}\n");
        fs::write(&path, settings).unwrap();
        let (code, text) = ketcd(&["config", "check", path.to_str().unwrap()]);
        assert!(code == 0 && text.contains("would reject can log in") == warns, "{text}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn broker_with_a_foreign_authorizer_enforces_acls_and_warns_in_its_log_and_in_health() {
    let Some(etcd) = or_skip(Etcd::start(Release::Current).await) else { return };
    let home = directory();
    let brokers = [("node.id=1", STANDARD), ("node.id=2", OPA)].map(|(id, authorizer)| {
        let settings = [id, authorizer, "allow.everyone.if.no.acl.found=true", "etcd.insecure=true"];
        Broker::on_etcd(&home.path().join(&id[8..]), &etcd.endpoint(), &settings).started()
    });
    assert_eq!(brokers[0].lines_with(0, "cannot run"), 0);
    assert!(brokers[1].lines_with(0, "OpaAuthorizer") > 0, "{}", brokers[1].output());

    for asked in &brokers {
        let text = eventually_blocking("health warns", || {
            let output = asked.run(&["cluster", "health", "-o", "json"]).stdout;
            let report: Value = serde_json::from_str(&output).unwrap_or_default();
            let mut warnings = report["broker_warnings"].as_array().into_iter().flatten();
            warnings.find(|it| it["kind"] == "plug_in_ignored").map(|it| it["text"].to_string()).ok_or(output)
        });
        assert!(text.contains("OpaAuthorizer") && text.contains(STANDARD), "{text}");
    }

    let deny = ["acl", "add", "--deny", "--user", "ANONYMOUS", "--cluster", "--operation", "describe"];
    brokers[1].run(&deny).ok();
    eventually_blocking("the ACL applies", || {
        brokers[1].run(&["acl", "list"]).stderr.contains("CLUSTER_AUTHORIZATION_FAILED")
    });
}
