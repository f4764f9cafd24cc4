//! TLS and authentication of the commands that connect to brokers: the client settings of Kafka's tools and of librdkafka.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use java_properties::PropertiesIter;

use crate::cli::prelude::*;
use crate::config::registry::misspelt;
use crate::security::Secret;
use crate::security::client::{ClientSecurity, ClientSettings};
use crate::security::sasl::jaas::JaasConfig;
use crate::security::sasl::listener::SecurityProtocol;
use crate::security::sasl::{Credentials, Mechanism};
use crate::security::tls::{Pem, TlsSettings};
use crate::sys;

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
];

/// Settings of stores. A name that is similar to one of them is no error, because a store that lacks its password says so.
const STORE_KEYS: &[&str] = &[
    "ssl.truststore.password",
    "ssl.truststore.type",
    "ssl.keystore.password",
    "ssl.keystore.type",
    "ssl.key.password",
];

/// A setting of librdkafka without an effect here: it is not `ssl.ca.location` with a typing error.
const SIMILAR: &str = "ssl.crl.location";

/// The options for TLS and SASL, which every network command has.
#[derive(Debug, Clone, Default, clap::Args)]
pub struct ClientSecurityArgs {
    /// File with client settings, as for Kafka's tools: security.protocol, sasl.*, ssl.*
    #[arg(long, value_name = "FILE", env = "KETCD_COMMAND_CONFIG")]
    command_config: Option<PathBuf>,
    /// One client setting; overrides the file (repeatable)
    #[arg(short = 'X', value_name = "KEY=VALUE", value_parser = key_value)]
    settings: Vec<(String, String)>,
}

impl ClientSecurityArgs {
    /// Reads the settings and the certificates.
    pub fn load(&self) -> Outcome<ClientSecurity> {
        let mut settings = self.command_config.as_deref().map(read_file).transpose()?.unwrap_or_default();
        for (key, value) in &self.settings {
            let accepted = [KNOWN, STORE_KEYS].concat();
            if !accepted.contains(&key.as_str()) {
                return Err(Error::invalid(format!("-X {key}: this setting has no effect here"))
                    .help(format!("settings are {}", accepted.join(", "))));
            }
            settings.insert(key.clone(), value.clone());
        }
        let keys = Settings(settings).keys()?;
        ClientSecurity::load(keys).map_err(|error| Error::invalid(format!("ssl.*: {error}")))
    }
}

fn read_file(path: &Path) -> Outcome<BTreeMap<String, String>> {
    let unreadable = |reason: String| Error::invalid(format!("{}: {reason}", path.display()));
    let text = sys::files::read::text(path).map_err(|error| unreadable(error.to_string()))?;
    let mut settings = BTreeMap::new();
    PropertiesIter::new_with_encoding(text.as_bytes(), encoding_rs::UTF_8)
        .read_into(|key, value| {
            // Java keeps white space at the end of a line; librdkafka's tools remove it.
            settings.insert(key, value.trim_end().to_owned());
        })
        .map_err(|error| unreadable(error.to_string()))?;
    // Clients have many other settings. But without `security.protocol`, a password would be sent in plain text.
    for key in settings.keys() {
        if let Some(meant) = misspelt(key, KNOWN.iter().copied().chain([SIMILAR])) {
            return Err(Error::invalid(format!("{key} is not a client setting"))
                .at(path.display())
                .help(format!("did you mean {meant}?")));
        }
    }
    Ok(settings)
}

struct Settings(BTreeMap<String, String>);

impl Settings {
    /// The value of the first key that is set.
    fn get(&self, keys: &[&str]) -> Option<&str> {
        keys.iter().find_map(|key| self.0.get(*key)).map(String::as_str).filter(|value| !value.is_empty())
    }

    fn keys(&self) -> Outcome<ClientSettings> {
        let name = self.get(&["security.protocol"]).unwrap_or("PLAINTEXT");
        let protocol = SecurityProtocol::named(&name.to_ascii_uppercase()).ok_or_else(|| {
            let names = SecurityProtocol::ALL.map(SecurityProtocol::name).join(", ");
            Error::invalid(format!("security.protocol={name} is not one of {names}"))
        })?;
        Ok(ClientSettings {
            tls: protocol.has_tls().then(|| self.tls()).transpose()?,
            credentials: protocol.has_sasl().then(|| self.credentials()).transpose()?,
        })
    }

    fn tls(&self) -> Outcome<TlsSettings> {
        let identity = match (self.get(&["ssl.key.location"]), self.get(&["ssl.certificate.location"])) {
            (Some(key), Some(chain)) => {
                let read = |path: &str| {
                    sys::files::read::text(Path::new(path))
                        .map_err(|error| Error::invalid(format!("{path}: {error}")))
                };
                Some(Pem::Text(format!("{}\n{}", read(key)?, read(chain)?).into()))
            }
            _ => None,
        };
        let checks_name = self.0.get("ssl.endpoint.identification.algorithm").map(String::as_str);
        let keys = TlsSettings::of_settings(|name| self.get(&[name]).map(str::to_owned));
        Ok(TlsSettings {
            identity: identity.or(keys.identity),
            trust: keys.trust.or_else(|| self.get(&["ssl.ca.location"]).map(|path| Pem::File(path.into()))),
            checks_name: !matches!(checks_name, Some("" | "none")),
            ..keys
        })
    }

    fn credentials(&self) -> Outcome<Credentials> {
        let name = self.get(&["sasl.mechanism", "sasl.mechanisms"]).unwrap_or_default();
        let mechanism = Mechanism::named(name).ok_or_else(|| {
            let names = Mechanism::ALL.map(Mechanism::name).join(", ");
            Error::invalid(format!("sasl.mechanism={name} is not one of {names}"))
        })?;
        let jaas = self.get(&["sasl.jaas.config"]).map(JaasConfig::parse).transpose();
        let jaas = jaas.map_err(|why| Error::invalid(format!("sasl.jaas.config {why}")))?;
        let option = |key: &str, name: &str| {
            self.get(&[key]).map(str::to_owned).or_else(|| Some(jaas.as_ref()?.get(name)?.to_owned()))
        };
        match (option("sasl.username", "username"), option("sasl.password", "password")) {
            (Some(user), Some(password)) => {
                Ok(Credentials { mechanism, user, password: Secret::from(password) })
            }
            _ => Err(Error::invalid("the user or the password is missing")
                .help("set sasl.username and sasl.password, or sasl.jaas.config")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys(settings: &[(&str, &str)]) -> Outcome<ClientSettings> {
        Settings(settings.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect())
            .keys()
    }

    #[test]
    fn settings_of_java_and_librdkafka_give_the_same_login() {
        let jaas =
            "org.apache.kafka.common.security.scram.ScramLoginModule required username=\"a\" password=\"b\";";
        let java = [
            ("security.protocol", "SASL_SSL"),
            ("sasl.mechanism", "SCRAM-SHA-256"),
            ("sasl.jaas.config", jaas),
            ("ssl.truststore.location", "/ca"),
        ];
        let rdkafka = [
            ("security.protocol", "sasl_ssl"),
            ("sasl.mechanisms", "SCRAM-SHA-256"),
            ("sasl.username", "a"),
            ("sasl.password", "b"),
            ("ssl.ca.location", "/ca"),
        ];
        let keys_of_java = keys(&java).unwrap();
        assert_eq!(keys_of_java, keys(&rdkafka).unwrap());
        assert_eq!(keys_of_java.credentials.unwrap().user, "a");
        assert_eq!(keys(&[]).unwrap(), ClientSettings::default());
    }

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
            let help = read_file(&path).err().map(|error| error.remedies);
            assert_eq!(help, meant.map(|meant| vec![format!("did you mean {meant}?")]), "{name}");
        }
    }

    #[test]
    fn incomplete_settings_are_errors() {
        for settings in [
            &[("security.protocol", "TLS")][..],
            &[("security.protocol", "SASL_PLAINTEXT")],
            &[("security.protocol", "SASL_PLAINTEXT"), ("sasl.mechanism", "PLAIN"), ("sasl.username", "a")],
        ] {
            assert!(keys(settings).is_err(), "{settings:?}");
        }
    }
}
