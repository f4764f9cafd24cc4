//! The command logs in to both clusters over TLS, as users with few permissions.

use std::fs;
use std::path::Path;

use harness::certificates::Authority;
use harness::{Broker, Ports, Weight, directory, eventually_blocking, program, skip};
use serde_json::json;

use super::command::{Mirror, words};
use super::load::write_payments;
use super::reading::assert_same_records;
use crate::clients::family::Family::ConfluentKafka;
use crate::clients::family::missing_kafka_or_python;
use crate::clients::fixture::Clients;

/// With these rules, the command cannot change anything at the source.
const RULES_OF_SOURCE: [&str; 2] = [
    "--topic payments --operation read,describe,describe-configs",
    "--group billing --operation describe,describe-configs",
];

const RULES_OF_TARGET: [&str; 2] = [
    "--topic payments --operation create,read,write,alter,alter-configs",
    "--group billing --operation read,describe-configs,alter-configs",
];

/// A broker with a listener for the command, and with a plain listener on which the test may do anything.
struct Side {
    broker: Broker,
    secure: Ports,
    /// The file with the command's client settings.
    login: String,
}

impl Side {
    /// Starts `broker`, which also has the `other_listeners`. Each side has an authority and a user of its
    /// own, so the command cannot use the settings of one side for the other side.
    fn start(mut broker: Broker, other_listeners: &str, name: &str, folder: &Path) -> Self {
        let secure = Ports::reserve();
        let identity = Authority::new(folder, name).identity(&format!("{name}-broker"));
        let listeners = format!("PLAINTEXT://{},SASL_SSL://{}", broker.bootstrap(), secure.address());
        broker.add_settings(&[
            &format!("listeners={listeners}{other_listeners}"),
            &format!("advertised.listeners={listeners}"),
            &format!("ssl.keystore.location={}", identity.display()),
            "ssl.keystore.type=PEM",
            "sasl.enabled.mechanisms=SCRAM-SHA-512",
            "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "super.users=User:ANONYMOUS",
        ]);
        broker.start();
        broker.run_with(&["user", "add", name, "--password-file", "-"], &format!("secret-of-{name}")).ok();

        let login = folder.join(format!("{name}.properties")).display().to_string();
        let settings = format!(
            "security.protocol=SASL_SSL\nssl.truststore.type=PEM\nssl.truststore.location={}/{name}.pem\n\
             sasl.mechanism=SCRAM-SHA-512\n\
             sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required \
             username=\"{name}\" password=\"secret-of-{name}\";\n",
            folder.display()
        );
        fs::write(&login, settings).unwrap();
        Self { broker, secure, login }
    }

    /// Adds the rules, and waits until the user can log in.
    fn allow(&self, user: &str, rules: &[&str]) {
        for rule in rules {
            self.broker.run(&words(&format!("acl add --user {user} {rule}"))).ok();
        }
        let list = format!("topic list -b {} --command-config {}", self.secure.address(), self.login);
        eventually_blocking("the user can log in", || program::run(&words(&list)).code == 0);
    }
}

fn start_kafka(folder: &Path) -> Side {
    let mut kafka = Broker::kafka(folder, &["--quick-start"]);
    kafka.add_settings(&[
        "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SASL_SSL:SASL_SSL",
        "listener.name.sasl_ssl.scram-sha-512.sasl.jaas.config=\
         org.apache.kafka.common.security.scram.ScramLoginModule required;",
        "offsets.topic.num.partitions=1",
        "transaction.state.log.num.partitions=1",
    ]);
    let controller = format!(",CONTROLLER://127.0.0.1:{}", kafka.port() + 100);
    Side::start(kafka, &controller, "reader", folder)
}

#[test]
fn mirror_works_over_tls_and_sasl_as_a_user_who_may_only_read_the_source() {
    if let Some(why) = missing_kafka_or_python() {
        return skip(&why);
    }
    let _permit = Weight::Heavy.take();
    let folder = directory();
    let source = start_kafka(folder.path());
    let target = Side::start(Broker::dev(&folder.path().join("ketcd"), &[]), "", "copier", folder.path());
    source.allow("reader", &RULES_OF_SOURCE);
    target.allow("copier", &RULES_OF_TARGET);
    let old = Clients::of(&source.broker);
    let new = Clients::of(&target.broker);
    write_payments(&old);

    let mirror = Mirror::start_with(format!(
        "--from {} --from-config {} -b {} --command-config {}",
        source.secure.address(),
        source.login,
        target.secure.address(),
        target.login
    ));
    mirror.until_in_sync(&["payments"]);
    assert_same_records(&old, &new, "payments");
    let committed = json!({"do": "committed", "group": "billing", "topic": "payments"});
    new.until(ConfluentKafka, &committed, |group| group["offsets"] == json!({"0": 2}));
    assert_changes_are_followed(&source.broker, &new);

    mirror.until_in_sync(&["payments"]);
    mirror.promote(&["payments"]).ok();
    mirror.stop();
    target.broker.run_with(&["topic", "produce", "payments"], "later").ok();

    // The command asks whether each group has a coordinator, and does without the answer.
    let is_optional = |line: &str| line.contains("= DESCRIBE ") && line.contains(":__consumer_offsets ");
    let log = fs::read_to_string(folder.path().join("server.out")).unwrap();
    let denied: Vec<_> =
        log.lines().filter(|line| line.contains("is Denied") && !is_optional(line)).collect();
    assert!(denied.is_empty(), "the command asks the source for more than it may: {denied:#?}");
}

/// Each of these changes needs a permission on ketcd.
fn assert_changes_are_followed(source: &Broker, new: &Clients) {
    source.run(&words("topic alter payments -p 4 -c retention.ms=987654321")).ok();
    source.run(&words("topic trim payments --partition 1 --before 3 --yes")).ok();

    let ask = |command| json!({"do": command, "topic": "payments", "partition": 1});
    new.until(ConfluentKafka, &ask("describe_topic"), |topic| topic["partitions"] == 4);
    new.until(ConfluentKafka, &ask("describe_configs"), |it| it["configs"]["retention.ms"] == "987654321");
    new.until(ConfluentKafka, &ask("offsets"), |offsets| offsets["begin"] == 3);
}
