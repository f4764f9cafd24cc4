//! The options for client settings, and what those say about TLS.

use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use ketcd_base::sys;
use ketcd_operations::client::offsets::Isolation;
use ketcd_security::client::{BearerSettings, ClientSecurity, ClientSettings};
use ketcd_security::sasl::listener::SecurityProtocol;
use ketcd_security::tls::{Pem, TlsSettings};

use super::bootstrap::{Bootstrap, Source};
use super::login::Login;
use super::settings::{Settings, has_effect};
use crate::prelude::*;

/// The options for TLS and SASL, which every network command has.
#[derive(Debug, Clone, Default, clap::Args)]
pub struct ClientSecurityArgs {
    /// File with client settings, as for Kafka's tools: bootstrap.servers, security.protocol, sasl.*, ssl.*
    #[arg(long, value_name = "FILE", env = "KETCD_COMMAND_CONFIG")]
    command_config: Option<PathBuf>,
    /// One client setting; overrides the file (repeatable)
    #[arg(short = 'X', value_name = "KEY=VALUE", value_parser = key_value)]
    settings: Vec<(String, String)>,
    /// The file may be a pipe, which can be read only once.
    #[arg(skip)]
    of_file: Arc<OnceLock<Outcome<Settings>>>,
}

impl ClientSecurityArgs {
    pub fn new(command_config: Option<PathBuf>) -> Self {
        Self { command_config, ..Self::default() }
    }

    /// Settings from the file of another program. Those without an effect here are left out.
    pub fn of_settings(settings: impl IntoIterator<Item = (String, String)>) -> Self {
        Self {
            settings: settings.into_iter().filter(|(key, _)| has_effect(key)).collect(),
            ..Self::default()
        }
    }

    /// The brokers that the settings name.
    pub fn bootstrap(&self) -> Outcome<Option<Bootstrap>> {
        let of_options = Bootstrap::of_settings(&Settings::of_options(&self.settings)?, Source::CommandLine);
        let of_file = Bootstrap::of_settings(&self.file()?, Source::File);
        Ok(of_options.or(of_file))
    }

    /// A setting of the file that does not concern the connection.
    pub fn other_setting(&self, key: &str) -> Outcome<Option<String>> {
        Ok(self.file()?.get(&[key]).map(str::to_owned))
    }

    /// The `isolation.level` of a command that prints records.
    pub fn isolation(&self) -> Outcome<Isolation> {
        match self.merged()?.get(&["isolation.level"]).map(str::to_ascii_lowercase).as_deref() {
            None | Some("read_uncommitted") => Ok(Isolation::ReadUncommitted),
            Some("read_committed") => Ok(Isolation::ReadCommitted),
            Some(other) => Err(Error::invalid(format!(
                "isolation.level={other} is neither read_committed nor read_uncommitted"
            ))),
        }
    }

    /// Reads the settings and the certificates.
    pub fn load(&self) -> Outcome<ClientSecurity> {
        let (keys, bearer) = interpret(&self.merged()?)?;
        let mut security =
            ClientSecurity::load(keys).map_err(|error| Error::invalid(format!("ssl.*: {error}")))?;
        security.bearer = Arc::new(bearer);
        Ok(security)
    }

    /// The settings of the file, overridden by those of `-X`.
    fn merged(&self) -> Outcome<Settings> {
        let mut settings = self.file()?;
        settings.values.extend(Settings::of_options(&self.settings)?.values);
        Ok(settings)
    }

    fn file(&self) -> Outcome<Settings> {
        let Some(path) = &self.command_config else { return Ok(Settings::default()) };
        self.of_file.get_or_init(|| Settings::of_file(path).inspect(warn_of_unchecked_certificates)).clone()
    }
}

fn warn_of_unchecked_certificates(settings: &Settings) {
    if settings
        .get(&["enable.ssl.certificate.verification"])
        .is_some_and(|text| text.eq_ignore_ascii_case("false"))
    {
        message!(
            "warning: enable.ssl.certificate.verification=false has no effect: ssl.ca.location names a \
             private CA"
        );
    }
}

fn interpret(settings: &Settings) -> Outcome<(ClientSettings, BearerSettings)> {
    let name = settings.get(&["security.protocol"]).unwrap_or("PLAINTEXT");
    let protocol = SecurityProtocol::named(&name.to_ascii_uppercase()).ok_or_else(|| {
        let names = SecurityProtocol::ALL.map(SecurityProtocol::name).join(", ");
        Error::invalid(format!("security.protocol={name} is not one of {names}"))
    })?;

    let tls = protocol.has_tls().then(|| tls(settings)).transpose()?;
    if !protocol.has_sasl() {
        return Ok((ClientSettings { tls, credentials: None }, BearerSettings::default()));
    }

    let Login { credentials, bearer } = Login::of(settings)?;
    Ok((ClientSettings { tls, credentials: Some(credentials) }, bearer))
}

fn tls(settings: &Settings) -> Outcome<TlsSettings> {
    let identity =
        match (pem_of_librdkafka(settings, "ssl.key")?, pem_of_librdkafka(settings, "ssl.certificate")?) {
            (Some(key), Some(chain)) => Some(Pem::Text(format!("{key}\n{chain}").into())),
            _ => None,
        };
    let trust = match settings.get(&["ssl.ca.location"]) {
        // This word stands for the certificates of the system.
        None | Some("probe") => settings.get(&["ssl.ca.pem"]).map(|text| Pem::Text(text.into())),
        Some(path) => Some(Pem::File(path.into())),
    };

    let checks_name = settings.values.get("ssl.endpoint.identification.algorithm").map(String::as_str);
    let of_java = TlsSettings::of_settings(|name| settings.get(&[name]).map(str::to_owned));
    Ok(TlsSettings {
        identity: identity.or(of_java.identity),
        trust: of_java.trust.or(trust),
        checks_name: !matches!(checks_name, Some("" | "none")),
        ..of_java
    })
}

/// The file of `NAME.location`, or the text of `NAME.pem`.
fn pem_of_librdkafka(settings: &Settings, name: &str) -> Outcome<Option<String>> {
    let Some(path) = settings.get(&[&format!("{name}.location")]) else {
        return Ok(settings.get(&[&format!("{name}.pem")]).map(str::to_owned));
    };
    sys::files::read::text(Path::new(path))
        .map(Some)
        .map_err(|error| Error::invalid(format!("{path}: {error}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys(settings: &[(&str, &str)]) -> Outcome<ClientSettings> {
        let values = settings.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
        Ok(interpret(&Settings { values })?.0)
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
    fn login_that_is_not_supported_is_named() {
        for (mechanism, key, value, named) in [
            ("GSSAPI", "acks", "1", "GSSAPI"),
            (
                "SCRAM-SHA-256",
                "sasl.jaas.config",
                "M required username=a password=b tokenauth=true;",
                "delegation",
            ),
            ("OAUTHBEARER", "sasl.login.callback.handler.class", "com.example.Tokens", "com.example.Tokens"),
            ("PLAIN", "sasl.client.callback.handler.class", "com.example.Vault", "com.example.Vault"),
            (
                "OAUTHBEARER",
                "sasl.oauthbearer.token.endpoint.url",
                "https://provider.example",
                "client credentials",
            ),
        ] {
            let error =
                keys(&[("security.protocol", "SASL_PLAINTEXT"), ("sasl.mechanism", mechanism), (key, value)])
                    .unwrap_err();
            assert!(error.cause.contains(named), "{error}");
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
