//! The znodes below `/config`: settings of topics and brokers, quotas, and SCRAM credentials.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use ketcd_base::types::quota::Quota;
use ketcd_security::sasl::Mechanism;
use ketcd_security::sasl::scram::Verifier;
use percent_encoding::percent_decode_str;
use serde::Deserialize;

use super::{ZnodeError, Znodes};
use crate::kraft::{BROKER, KafkaMetadata, QuotaParts, TOPIC};
use crate::kraft_records::UserScramCredential;
use crate::replicas::Difference;

/// The name of the entity whose values apply to all others.
const DEFAULT: &str = "<default>";

type Entries = BTreeMap<String, String>;

#[derive(Deserialize)]
struct ConfigZnode {
    #[serde(default)]
    config: Entries,
}

/// Returns what is left out.
pub(super) fn add_to(metadata: &mut KafkaMetadata, znodes: &Znodes) -> Result<Vec<Difference>, ZnodeError> {
    let topics: BTreeSet<String> = metadata.topics.values().map(|topic| topic.name.clone()).collect();
    let mut reader = Reader { metadata, path: String::new(), differences: Vec::new() };
    for entity in znodes.below("/config").filter(|entity| !entity.starts_with("changes")) {
        reader.path = format!("/config/{entity}");
        let Some(ConfigZnode { config }) = znodes.json(&reader.path)? else { continue };
        match *entity.split('/').collect::<Vec<_>>() {
            ["topics", name] if topics.contains(name) => reader.configure(TOPIC, name, config),
            // Kafka would replace these settings if the topic were created.
            ["topics", _] => {}
            ["brokers", DEFAULT] => reader.configure(BROKER, "", config),
            ["brokers", id] => reader.configure(BROKER, id, config),
            ["users", user] => reader.user(user, config)?,
            ["users", user, "clients", client] => {
                reader.quotas(&[("client-id", client), ("user", user)], config)
            }
            ["clients", client] => reader.quotas(&[("client-id", client)], config),
            ["ips", address] => reader.quotas(&[("ip", address)], config),
            _ => config.keys().for_each(|key| reader.leave_out(key, "unknown type")),
        }
    }
    Ok(reader.differences)
}

struct Reader<'a> {
    metadata: &'a mut KafkaMetadata,
    /// The znode that is being read.
    path: String,
    differences: Vec<Difference>,
}

impl Reader<'_> {
    fn leave_out(&mut self, key: &str, why: &str) {
        let what = format!("configuration {key} in {}", self.path);
        self.differences.push(Difference { what, why: format!("left out: {why}") });
    }

    fn configure(&mut self, kind: i8, name: &str, entries: Entries) {
        for (key, value) in entries {
            // This is a field of what Kafka's `PasswordEncoder` writes.
            if value.contains("encryptedPassword:") {
                self.leave_out(&key, "it is encrypted: set it in the configuration file of the brokers");
            } else {
                self.metadata.configs.entry((kind, name.to_owned())).or_default().insert(key, value);
            }
        }
    }

    fn user(&mut self, user: &str, entries: Entries) -> Result<(), ZnodeError> {
        let mut quotas = Entries::new();
        for (key, value) in entries {
            let Some(Mechanism::Scram(hash)) = Mechanism::named(&key) else {
                quotas.insert(key, value);
                continue;
            };

            let verifier = Verifier::parse(&value).ok_or_else(|| self.malformed(&key))?;
            let [salt, stored_key, server_key] = verifier.keys().map(Bytes::copy_from_slice);
            let credential = UserScramCredential {
                name: desanitize(user),
                mechanism: hash.code(),
                salt,
                stored_key,
                server_key,
                iterations: verifier.iterations.cast_signed(),
            };
            self.metadata.users.insert((credential.name.clone(), credential.mechanism), credential);
        }
        self.quotas(&[("user", user)], quotas);
        Ok(())
    }

    fn quotas(&mut self, entity: &[(&str, &str)], entries: Entries) {
        let part =
            |&(kind, name): &(&str, &str)| (kind.to_owned(), (name != DEFAULT).then(|| desanitize(name)));
        let entity: QuotaParts = entity.iter().map(part).collect();
        for (key, value) in entries {
            if Quota::named(&key).is_none() {
                self.leave_out(&key, "ketcd has no such quota");
                continue;
            }

            let Some(limit) = quota_limit(&value) else {
                self.leave_out(&key, &format!("{value:?} is not a positive decimal number"));
                continue;
            };
            self.metadata.quotas.entry(entity.clone()).or_default().insert(key, limit);
        }
    }

    fn malformed(&self, key: &str) -> ZnodeError {
        ZnodeError::new(&self.path, format!("the value of {key} is malformed"))
    }
}

/// `kafka-configs --zookeeper` stores any text that Java reads as a number, such as `50f`, `-1` and `NaN`.
fn quota_limit(text: &str) -> Option<f64> {
    let limit: f64 = text.trim().trim_end_matches(['f', 'F', 'd', 'D']).parse().ok()?;
    (limit.is_finite() && limit > 0.0).then_some(limit)
}

/// Kafka's `Sanitizer.desanitize`.
fn desanitize(name: &str) -> String {
    percent_decode_str(&name.replace('+', " ")).decode_utf8_lossy().into_owned()
}
