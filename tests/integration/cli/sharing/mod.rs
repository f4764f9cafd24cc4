//! A cluster that several teams share: its clients, its history, limits for prefixes, and copies of topics.

mod clients;
mod copy;
mod history;
mod limits;

use harness::Broker;
use harness::program::{self, CommandOutput};
use serde_json::Value;
use tempfile::TempDir;

fn run(broker: &Broker, words: &str) -> CommandOutput {
    broker.run(&words.split(' ').collect::<Vec<_>>())
}

fn json(broker: &Broker, words: &str) -> Value {
    run(broker, &format!("{words} -o json")).json()
}

/// Runs a command that must fail, and checks that its message has each of these `parts`.
#[track_caller]
fn assert_refused(ended: &CommandOutput, parts: &[&str]) {
    assert!(ended.code != 0 && parts.iter().all(|part| ended.stderr.contains(part)), "{parts:?}: {ended:?}");
}

/// A broker with logins and ACLs. The user `shop` may do everything with the topics that begin with `shop.`.
struct Secured {
    broker: Broker,
    folder: TempDir,
}

impl Secured {
    fn start(settings: &[&str]) -> Self {
        let folder = harness::directory();
        let mut arguments = vec!["--sasl", "--set", "allow.everyone.if.no.acl.found=false"];
        arguments.extend(settings.iter().flat_map(|setting| ["--set", setting]));
        let broker = Broker::dev(&folder.path().join("data"), &arguments).started();

        let secured = Self { broker, folder };
        let password = secured.file("password", "secret");
        secured.as_admin(&format!("user add shop --password-file {password}")).ok();
        secured.as_admin("acl add --user shop --topic shop. --prefixed --operation all").ok();
        secured
    }

    fn file(&self, name: &str, text: &str) -> String {
        let file = self.folder.path().join(name);
        std::fs::write(&file, text).unwrap();
        file.display().to_string()
    }

    fn run_with(&self, settings_file: &str, words: &str, input: &str) -> CommandOutput {
        let connection = ["--bootstrap", &self.broker.bootstrap(), "--command-config", settings_file];
        program::run_with(&words.split(' ').chain(connection).collect::<Vec<_>>(), input)
    }

    fn as_admin(&self, words: &str) -> CommandOutput {
        let settings = self.folder.path().join("data/security/client/librdkafka.conf");
        self.run_with(&settings.display().to_string(), words, "")
    }

    fn login(&self, mechanism: &str, user: &str, password: &str) -> String {
        let settings = format!(
            "security.protocol=SASL_PLAINTEXT\nsasl.mechanism={mechanism}\nsasl.username={user}\n\
             sasl.password={password}\n"
        );
        self.file("login", &settings)
    }

    /// Runs a command as the user `shop`, with one line as its input.
    fn as_shop(&self, words: &str) -> CommandOutput {
        self.run_with(&self.login("SCRAM-SHA-512", "shop", "secret"), words, "record\n")
    }
}
