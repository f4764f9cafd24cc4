//! What client settings say about SASL, in the spellings of Kafka, librdkafka and Strimzi.

use std::sync::Arc;

use ketcd_base::sys;
use ketcd_config::value::is_true;
use ketcd_config::{LoadOptions, Mode};
use ketcd_operations::{Error, Outcome};
use ketcd_security::client::BearerSettings;
use ketcd_security::http::HttpClient;
use ketcd_security::oauth::token_client::TokenClient;
use ketcd_security::sasl::jaas::{JaasConfig, JaasLocation};
use ketcd_security::sasl::{Credentials, Mechanism};
use ketcd_security::tls::{Pem, TlsSettings};

use super::settings::Settings;

const TOKEN_ENDPOINT: &str = "sasl.oauthbearer.token.endpoint.url";

pub(super) struct Login {
    pub credentials: Credentials,
    pub bearer: BearerSettings,
}

impl Login {
    pub fn of(settings: &Settings) -> Outcome<Self> {
        let name = settings.get(&["sasl.mechanism", "sasl.mechanisms"]).unwrap_or_default();
        let mechanism = Mechanism::named(name).ok_or_else(|| {
            let names = Mechanism::ALL.map(Mechanism::name).join(", ");
            Error::invalid(format!("sasl.mechanism={name} is not one of {names}"))
        })?;

        let sources = Sources { settings, jaas: jaas(settings, mechanism)? };
        if mechanism == Mechanism::OauthBearer {
            sources.with_token()
        } else {
            sources.with_password(mechanism)
        }
    }
}

/// As for Kafka's tools, the file that `KAFKA_OPTS` names applies if the settings have no login.
fn jaas(settings: &Settings, mechanism: Mechanism) -> Outcome<Option<JaasConfig>> {
    if let Some(entry) = settings.get(&["sasl.jaas.config"]) {
        return JaasConfig::parse(entry)
            .map(Some)
            .map_err(|why| Error::invalid(format!("sasl.jaas.config {why}")));
    }
    if settings.get(&["sasl.password", "sasl.oauthbearer.client.secret"]).is_some() {
        return Ok(None);
    }

    let process = LoadOptions::from_process(Mode::Broker, Arc::new(sys::files::read::text));
    let Some(location) = JaasLocation::find(&process.env) else { return Ok(None) };
    let file = location
        .load(&*process.read)
        .map_err(|error| Error::invalid(error.to_string()).at(location.variable))?;
    Ok(file.of_client(mechanism))
}

struct Sources<'a> {
    settings: &'a Settings,
    jaas: Option<JaasConfig>,
}

impl Sources<'_> {
    /// The first of these settings, or else of these options of the login module.
    fn get(&self, keys: &[&str], options: &[&str]) -> Option<&str> {
        self.settings.get(keys).or_else(|| options.iter().find_map(|name| self.jaas.as_ref()?.get(name)))
    }

    fn with_password(&self, mechanism: Mechanism) -> Outcome<Login> {
        if self.get(&[], &["tokenauth"]).is_some_and(is_true) {
            return Err(Error::invalid(
                "sasl.jaas.config has tokenauth=true, but commands cannot use delegation tokens",
            ));
        }

        let missing = || {
            self.missing("the user or the password")
                .help("set sasl.username and sasl.password, or sasl.jaas.config")
        };
        let user = self.get(&["sasl.username"], &["username"]).ok_or_else(missing)?.to_owned();
        let password = self.get(&["sasl.password"], &["password"]).ok_or_else(missing)?.into();
        Ok(Login {
            credentials: Credentials { mechanism, user, password },
            bearer: BearerSettings::default(),
        })
    }

    fn with_token(&self) -> Outcome<Login> {
        let token = self.get(&["sasl.password"], &["password", "oauth.access.token"]);
        let tokens = if token.is_some() { None } else { Some(self.token_client()?) };

        let user = self.get(&["sasl.username"], &["username"]).unwrap_or_default().to_owned();
        Ok(Login {
            credentials: Credentials {
                mechanism: Mechanism::OauthBearer,
                user,
                password: token.unwrap_or_default().into(),
            },
            bearer: BearerSettings { tokens, extensions: self.extensions() },
        })
    }

    fn token_client(&self) -> Outcome<TokenClient> {
        let url = self.get(&[TOKEN_ENDPOINT], &["oauth.token.endpoint.uri"]).ok_or_else(|| {
            self.missing("a source of tokens").help(format!(
                "set {TOKEN_ENDPOINT}, or put a token into sasl.password; unsigned tokens are not made"
            ))
        })?;

        let id = self.get(
            &["sasl.oauthbearer.client.credentials.client.id", "sasl.oauthbearer.client.id"],
            &["clientId", "oauth.client.id"],
        );
        let secret = self.get(
            &["sasl.oauthbearer.client.credentials.client.secret", "sasl.oauthbearer.client.secret"],
            &["clientSecret", "oauth.client.secret"],
        );
        let login = id.zip(secret).map(|(id, secret)| format!("{id}:{secret}").into());
        if login.is_none() && !url.starts_with("file:") {
            return Err(Error::invalid(
                "the client's id or secret is missing: of OAuth's grants, only client credentials are \
                 supported",
            )
            .help(
                "set sasl.oauthbearer.client.id and sasl.oauthbearer.client.secret, or clientId and \
                     clientSecret in sasl.jaas.config",
            ));
        }

        let http = HttpClient {
            tls: self.tls_of_provider(),
            login,
            ca_setting: "https.ca.location",
            login_setting: Some("the id and secret of the client settings"),
        };
        let scope = self.get(&["sasl.oauthbearer.scope"], &["scope", "oauth.scope"]);
        let audience = self.get(&[], &["oauth.audience"]);
        let parameters = [("scope", scope), ("audience", audience)];
        let given: Vec<_> = parameters.into_iter().filter_map(|(name, value)| Some((name, value?))).collect();
        Ok(TokenClient::new(url.to_owned(), http, &given))
    }

    fn tls_of_provider(&self) -> TlsSettings {
        let of_java = TlsSettings::of_settings(|name| {
            self.get(&[], &[name, &format!("oauth.{name}")]).map(str::to_owned)
        });
        let of_librdkafka = self.settings.get(&["https.ca.location"]).filter(|path| *path != "probe");
        TlsSettings { trust: of_librdkafka.map(|path| Pem::File(path.into())).or(of_java.trust), ..of_java }
    }

    fn extensions(&self) -> Vec<String> {
        let of_librdkafka =
            self.settings.get(&["sasl.oauthbearer.extensions"]).into_iter().flat_map(|list| list.split(','));
        let of_java = self.jaas.iter().flat_map(|jaas| &jaas.options).filter_map(|(name, value)| {
            Some(format!("{}={}", name.strip_prefix("extension_")?, value.reveal()))
        });
        of_librdkafka.map(|pair| pair.trim().to_owned()).chain(of_java).collect()
    }

    /// In Java, a class may provide what the settings lack.
    fn missing(&self, what: &str) -> Error {
        let class =
            self.settings.get(&["sasl.login.callback.handler.class", "sasl.client.callback.handler.class"]);
        match class.filter(|class| !class.starts_with("org.apache.kafka.")) {
            Some(class) => {
                Error::invalid(format!("{what} is missing: the Java class {class} cannot run here"))
            }
            None => Error::invalid(format!("{what} is missing")),
        }
    }
}
