//! Users, ACLs and quotas.

use harness::Broker;
use serde_json::json;

use super::release::{DATA, Feature, Release, run, run_with};

/// Both users may read `events` by the first rule. The second rule takes that from bob.
pub fn write(broker: &Broker) {
    for user in ["alice", "bob"] {
        run_with(broker, &format!("user add {user} --password-file -"), &format!("password-of-{user}\n"))
            .ok();
    }
    run(broker, "acl add --user * --topic even --prefixed --operation read").ok();
    run(broker, "acl add --user bob --topic events --operation all --deny").ok();
    run(broker, "quota set --user alice producer_byte_rate=10MiB").ok();
    run(broker, "quota set --client-id batch consumer_byte_rate=20MiB").ok();
}

fn login(mechanism: &str, user: &str, password: &str) -> String {
    format!(
        "-X security.protocol=SASL_PLAINTEXT -X sasl.mechanism={mechanism} -X sasl.username={user} -X \
         sasl.password={password}"
    )
}

#[test]
fn users_log_in_and_their_acls_apply() {
    for release in Release::all_with(Feature::Security) {
        let data = release.unpack(DATA);
        let broker = Broker::dev(data.path(), &["--sasl"]).owning(data).started();
        let read = |login: &str| run(&broker, &format!("topic consume events --from start -e {login}"));
        for mechanism in ["SCRAM-SHA-256", "SCRAM-SHA-512"] {
            assert_eq!(read(&login(mechanism, "alice", "password-of-alice")).ok(), "a\nb\nc\nd\n");
        }
        let wrong = read(&login("SCRAM-SHA-256", "alice", "password-of-bob"));
        assert!(wrong.code != 0 && wrong.stderr.contains("wrong user or password"), "{wrong:?}");

        let denied = read(&login("SCRAM-SHA-256", "bob", "password-of-bob"));
        assert!(denied.code != 0 && denied.stderr.contains("TOPIC_AUTHORIZATION_FAILED"), "{denied:?}");
        let write = format!("topic produce events {}", login("SCRAM-SHA-256", "alice", "password-of-alice"));
        let denied = run_with(&broker, &write, "e\n");
        assert!(denied.code != 0 && denied.stderr.contains("TOPIC_AUTHORIZATION_FAILED"), "{denied:?}");
    }
}

#[test]
fn users_acls_and_quotas_are_listed() {
    for release in Release::all_with(Feature::Security) {
        let broker = release.open();
        let mechanisms = ["SCRAM-SHA-256", "SCRAM-SHA-512"];
        let users =
            json!([{"user": "alice", "mechanisms": mechanisms}, {"user": "bob", "mechanisms": mechanisms}]);
        assert_eq!(run(&broker, "user list -o json").json(), users);
        let acls = json!([
            {
                "principal": "User:bob", "permission": "deny", "operation": "all", "resource": "topic",
                "name": "events", "pattern": "literal", "host": "*",
            },
            {
                "principal": "User:*", "permission": "allow", "operation": "read", "resource": "topic",
                "name": "even", "pattern": "prefixed", "host": "*",
            },
        ]);
        let mut listed = run(&broker, "acl list -o json").json();
        listed.as_array_mut().unwrap().sort_by_key(|acl| acl["operation"].to_string());
        assert_eq!(listed, acls);
        let quotas = json!([
            {"user": null, "client_id": "batch", "ip": null, "quotas": {"consumer_byte_rate": 20_971_520.0}},
            {"user": "alice", "client_id": null, "ip": null, "quotas": {"producer_byte_rate": 10_485_760.0}},
        ]);
        assert_eq!(run(&broker, "quota list -o json").json(), quotas);
    }
}
