//! Reads the client settings of Kafka's tools and of librdkafka.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use java_properties::PropertiesIter;
use ketcd_base::sys;
use ketcd_config::registry::misspelt;
use ketcd_config::sources::placeholder::{self, Providers};
use ketcd_config::{LoadOptions, Mode};
use ketcd_operations::{Error, Outcome};

use crate::terminal::output::message;

/// The settings that have an effect.
const KNOWN: &[&str] = &[
    "security.protocol",
    "sasl.mechanism",
    "sasl.mechanisms",
    "sasl.jaas.config",
    "sasl.username",
    "sasl.password",
    "ssl.truststore.location",
    "ssl.truststore.certificates",
    "ssl.ca.location",
    "ssl.keystore.location",
    "ssl.keystore.key",
    "ssl.keystore.certificate.chain",
    "ssl.certificate.location",
    "ssl.key.location",
    "ssl.endpoint.identification.algorithm",
    "isolation.level",
];

/// More of them. A name that is similar to one of these is no error, because what lacks its setting says so.
const MORE_KNOWN: &[&str] = &[
    "ssl.truststore.password",
    "ssl.truststore.type",
    "ssl.keystore.password",
    "ssl.keystore.type",
    "ssl.key.password",
    "ssl.ca.pem",
    "ssl.certificate.pem",
    "ssl.key.pem",
    "bootstrap.servers",
    "metadata.broker.list",
    "sasl.oauthbearer.method",
    "sasl.oauthbearer.token.endpoint.url",
    "sasl.oauthbearer.client.id",
    "sasl.oauthbearer.client.secret",
    "sasl.oauthbearer.client.credentials.client.id",
    "sasl.oauthbearer.client.credentials.client.secret",
    "sasl.oauthbearer.scope",
    "sasl.oauthbearer.extensions",
    "https.ca.location",
];

/// A setting of librdkafka without an effect here: it is not `ssl.ca.location` with a typing error.
const SIMILAR: &str = "ssl.crl.location";

/// Java does not know these, and librdkafka's files have no escapes.
const LIBRDKAFKA_SECRETS: &[&str] = &["sasl.username", "sasl.password", "sasl.oauthbearer.client.secret"];

#[derive(Debug, Clone, Default)]
pub(super) struct Settings {
    pub values: BTreeMap<String, String>,
}

impl Settings {
    pub fn of_file(path: &Path) -> Outcome<Self> {
        let unreadable = |reason: String| Error::invalid(format!("{}: {reason}", path.display()));
        let text = sys::files::read::text(path).map_err(|error| unreadable(error.to_string()))?;

        let mut settings = Self::parse(&text).map_err(unreadable)?;
        settings.check_spelling().map_err(|error| error.at(path.display()))?;
        settings.fill_in_placeholders().map_err(unreadable)?;
        Ok(settings)
    }

    /// The settings of `-X`.
    pub fn of_options(pairs: &[(String, String)]) -> Outcome<Self> {
        if let Some((key, _)) = pairs.iter().find(|(key, _)| !has_effect(key)) {
            return Err(Error::invalid(format!("-X {key}: this setting has no effect here"))
                .help(format!("settings are {}", [KNOWN, MORE_KNOWN].concat().join(", "))));
        }
        Ok(Self { values: pairs.iter().cloned().collect() })
    }

    /// The value of the first key that is set.
    pub fn get(&self, keys: &[&str]) -> Option<&str> {
        keys.iter()
            .find_map(|key| self.values.get(*key))
            .map(String::as_str)
            .filter(|value| !value.is_empty())
    }

    fn parse(text: &str) -> Result<Self, String> {
        let escaped: String = text.split_inclusive(['\n', '\r']).map(escape_for_java).collect();
        let mut values = BTreeMap::new();
        PropertiesIter::new_with_encoding(escaped.as_bytes(), encoding_rs::UTF_8)
            .read_into(|key, value| {
                // Java keeps white space at the end of a line; librdkafka's tools remove it.
                values.insert(key, value.trim_end().to_owned());
            })
            .map_err(|error| error.to_string())?;
        Ok(Self { values })
    }

    /// Clients have many other settings. But without `security.protocol`, a password would be sent in plain
    /// text.
    fn check_spelling(&self) -> Outcome {
        for key in self.values.keys().filter(|key| !has_effect(key)) {
            if let Some(meant) = misspelt(key, KNOWN.iter().copied().chain([SIMILAR])) {
                return Err(Error::invalid(format!("{key} is not a client setting"))
                    .help(format!("did you mean {meant}?")));
            }
            if let Some(meant) = misspelt(key, ["bootstrap.servers"].into_iter()) {
                message!("warning: {key} is not a client setting: did you mean {meant}?");
            }
        }
        Ok(())
    }

    /// Settings without an effect here may name providers that only the application has.
    fn fill_in_placeholders(&mut self) -> Result<(), String> {
        let mut providers = Providers::default();
        self.values.retain(|key, value| !providers.add(key, value));

        let process = LoadOptions::from_process(Mode::Broker, Arc::new(sys::files::read::text));
        for (key, value) in self.values.iter_mut().filter(|(key, _)| has_effect(key)) {
            let filled = placeholder::resolve(&providers.rename(value), &process.env, &process.read);
            *value = filled.map_err(|why| format!("{key} {why}"))?;
        }
        Ok(())
    }
}

pub(super) fn has_effect(key: &str) -> bool {
    KNOWN.contains(&key) || MORE_KNOWN.contains(&key)
}

/// Doubles the backslashes of a line that was written for librdkafka.
fn escape_for_java(line: &str) -> String {
    match line.split_once('=') {
        Some((key, value)) if LIBRDKAFKA_SECRETS.contains(&key.trim()) && !is_escaped(value) => {
            line.replace('\\', r"\\")
        }
        _ => line.to_owned(),
    }
}

/// Whether each backslash begins an escape that a secret in a properties file needs, or moves the whole value
/// to the next line.
fn is_escaped(value: &str) -> bool {
    let is_unicode = |rest: &str| {
        rest.strip_prefix('u')
            .and_then(|digits| digits.get(..4))
            .is_some_and(|digits| u16::from_str_radix(digits, 16).is_ok())
    };
    let is_needed = |rest: &str| rest.starts_with(['=', ':', '#', '!', ' ']) || is_unicode(rest);
    value.trim() == r"\" || value.replace(r"\\", "").split('\\').skip(1).all(is_needed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn misspelt_setting_in_a_file_is_an_error_and_those_of_other_clients_are_accepted() {
        let folder = support::directory();
        let path = folder.path().join("client.properties");
        for (name, meant) in [
            ("security.protocl", Some("security.protocol")),
            ("sasl.jaas.confg", Some("sasl.jaas.config")),
            ("ssl.endpoint.identification", None),
            ("ssl.truststore.type", None),
            ("ssl.keystore.type", None),
            ("ssl.key.password", None),
            ("ssl.crl.location", None),
            ("security.providers", None),
            ("sasl.login.class", None),
            ("acks", None),
        ] {
            std::fs::write(&path, format!("sasl.mechanism=PLAIN\n{name}=SSL\n")).unwrap();
            let help = Settings::of_file(&path).err().map(|error| error.remedies);
            assert_eq!(help, meant.map(|meant| vec![format!("did you mean {meant}?")]), "{name}");
        }
    }

    #[test]
    fn backslash_in_a_password_of_librdkafka_stays_unless_it_is_an_escape() {
        for (written, meant) in [
            (r"x\yz", r"x\yz"),
            (r"x\\yz", r"x\yz"),
            (r"CORP\user\n\", r"CORP\user\n\"),
            (r"a\=\u00e4", "a=ä"),
        ] {
            let settings = Settings::parse(&format!("sasl.password={written}\r\nacks=1")).unwrap();
            assert_eq!(settings.get(&["sasl.password"]), Some(meant));
        }
    }
}
