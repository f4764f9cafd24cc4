//! Builds the TLS, SASL and access settings from `ssl.*`, `sasl.*` and the keys of the authorizer.
//!
//! A key can have another value for one listener, and for one SASL mechanism there: `listener.name.NAME.KEY`,
//! `listener.name.NAME.MECHANISM.sasl.jaas.config`.

pub(super) mod oauth;
mod plain;
pub(super) mod plug_ins;
pub(super) mod restrictions;
pub(super) mod unused;

use std::time::Duration;

use ketcd_security::Secret;
use ketcd_security::authorizer::AccessConfig;
use ketcd_security::client::ClientSettings;
use ketcd_security::principal::MappingRules;
use ketcd_security::sasl::jaas::JaasConfig;
use ketcd_security::sasl::listener::{ListenerSecurity, SaslConfig, SecurityProtocol};
use ketcd_security::sasl::{Credentials, Mechanism};
use ketcd_security::tls::{ClientAuth, TlsSettings};

use super::merge::Settings;
use super::problem::Problem;
use super::value::Value;

/// The keys of one listener.
struct Keys<'a> {
    settings: &'a Settings,
    listener: &'a str,
}

impl Keys<'_> {
    fn value(&self, name: &str) -> Value {
        self.settings.value_of_listener(self.listener, None, name)
    }

    fn text(&self, name: &str) -> Option<String> {
        self.value(name).into()
    }

    fn list(&self, name: &str) -> Vec<String> {
        self.value(name).into()
    }

    fn problem(&self, name: &str, what: impl Into<String>) -> Problem {
        Problem::error(what).at(&self.settings.origin_of_listener(self.listener, name))
    }

    /// The value of `name` for one mechanism, which Kafka takes before the value for the whole listener.
    fn value_of_mechanism(&self, mechanism: Mechanism, name: &str) -> Value {
        self.settings.value_of_listener(self.listener, Some(mechanism), name)
    }

    fn problem_of_mechanism(&self, mechanism: Mechanism, name: &str, what: String) -> Problem {
        match self.settings.setting_of_listener(self.listener, Some(mechanism), name) {
            Some(setting) => Problem::error(what).at(&setting.origin),
            None => self.problem(name, what),
        }
    }

    /// As in Kafka, the key of a listener replaces the JAAS file. The key for all listeners, which Kafka
    /// lacks, adds to the file.
    fn jaas(&self, mechanism: Mechanism, problems: &mut Vec<Problem>) -> Option<JaasConfig> {
        let of_key = self.jaas_of_key(mechanism, problems);
        if self.settings.setting_of_listener(self.listener, Some(mechanism), "sasl.jaas.config").is_some() {
            return of_key;
        }

        let Some(mut entry) = self.settings.jaas_file.of_listener(self.listener, mechanism) else {
            return of_key;
        };
        entry.options.extend(of_key.into_iter().flat_map(|of_key| of_key.options));
        Some(entry)
    }

    fn jaas_of_key(&self, mechanism: Mechanism, problems: &mut Vec<Problem>) -> Option<JaasConfig> {
        let name = "sasl.jaas.config";
        let text: Option<String> = self.value_of_mechanism(mechanism, name).into();
        let help = "org.apache.kafka.common.security.plain.PlainLoginModule required username=\"USER\" \
             password=\"PASSWORD\";";
        match JaasConfig::parse(&text?) {
            Ok(entry) => Some(entry),
            Err(why) => {
                problems.push(self.problem(name, format!("{name} {why}")).about(name).help(help));
                None
            }
        }
    }

    fn tls(&self) -> TlsSettings {
        TlsSettings {
            client_auth: match self.text("ssl.client.auth").as_deref() {
                Some("required") => ClientAuth::Required,
                Some("requested") => ClientAuth::Requested,
                _ => ClientAuth::None,
            },
            versions: self.list("ssl.enabled.protocols"),
            cipher_suites: self.list("ssl.cipher.suites"),
            checks_name: self.text("ssl.endpoint.identification.algorithm").is_some(),
            ..TlsSettings::of_settings(|name| self.text(name))
        }
    }

    /// `None` if the protocol has no TLS.
    fn tls_of(&self, protocol: SecurityProtocol) -> Option<TlsSettings> {
        let mut tls = protocol.has_tls().then(|| self.tls())?;
        // As in Kafka (KIP-684): clients with a password need no certificate, unless this listener asks for
        // one.
        let own = self.settings.setting_of_listener(self.listener, None, "ssl.client.auth");
        if protocol.has_sasl() && own.is_none() {
            tls.client_auth = ClientAuth::None;
        }
        Some(tls)
    }

    fn sasl(&self, problems: &mut Vec<Problem>) -> SaslConfig {
        let key = "sasl.enabled.mechanisms";
        let mut mechanisms = Vec::new();
        for name in self.list(key) {
            match Mechanism::named(&name) {
                Some(mechanism) => mechanisms.push(mechanism),
                None => problems.push(unsupported(
                    self.problem(key, format!("{key} has {name}, which ketcd does not support")).about(key),
                    &Mechanism::ALL,
                )),
            }
        }
        let plain_users = mechanisms.contains(&Mechanism::Plain).then(|| self.plain_users(problems));
        let tokens = mechanisms.contains(&Mechanism::OauthBearer).then(|| self.tokens(problems)).flatten();
        let sessions = mechanisms.iter().map(|mechanism| {
            (*mechanism, Duration::from(self.value_of_mechanism(*mechanism, "connections.max.reauth.ms")))
        });
        let max_sessions = sessions.filter(|(_, time)| !time.is_zero()).collect();
        SaslConfig { tokens, mechanisms, plain_users: plain_users.unwrap_or_default(), max_sessions }
    }
}

fn unsupported(problem: Problem, supported: &[Mechanism]) -> Problem {
    let names: Vec<&str> = supported.iter().map(|mechanism| mechanism.name()).collect();
    problem.help(format!("supported are {}", names.join(", ")))
}

/// The security of the listener called `name`.
pub(super) fn of_listener(
    settings: &Settings,
    name: &str,
    protocol: SecurityProtocol,
    problems: &mut Vec<Problem>,
) -> ListenerSecurity {
    let keys = Keys { settings, listener: name };
    let tls = keys.tls_of(protocol);
    if tls.as_ref().is_some_and(|tls| tls.identity.is_none()) {
        let what = format!("listener {name} has no certificate");
        problems.push(
            keys.problem("ssl.keystore.location", what)
                .help(
                    "ssl.keystore.location=FILE: the private key and the certificate chain of this broker, \
                     as PEM, PKCS12 or JKS",
                )
                .help("or a directory with tls.key and tls.crt, as Kubernetes mounts a secret"),
        );
    }
    let rules = if tls.is_some() { keys.text("ssl.principal.mapping.rules") } else { None };
    let rules = rules.unwrap_or_default();
    let key = "ssl.principal.mapping.rules";
    let principals = MappingRules::parse(&rules).unwrap_or_else(|why| {
        let example = "RULE:^CN=([^,]+).*$/$1/,DEFAULT";
        problems.push(
            keys.problem(key, format!("{key} is malformed: {why}"))
                .about(key)
                .help(format!("{key}={example}")),
        );
        MappingRules::default()
    });
    problems.extend(principals.doubts().map(|doubt| {
        Problem::warning(format!("{key} may give unexpected user names on listener {name}"))
            .at(&settings.origin_of_listener(name, key))
            .detail(doubt)
            .help("the names are those that Kafka gives: check that your ACLs and super.users have them")
    }));
    ListenerSecurity { tls, principals, sasl: protocol.has_sasl().then(|| keys.sasl(problems)) }
}

/// Returns the TLS settings of the admin port, whose certificate comes from the `ssl.*` keys without a
/// listener prefix.
pub(super) fn of_admin_port(settings: &Settings) -> TlsSettings {
    TlsSettings { client_auth: ClientAuth::None, ..Keys { settings, listener: "" }.tls() }
}

/// How this broker connects to others, on their listener called `name`.
pub(super) fn between_brokers(
    settings: &Settings,
    name: &str,
    protocol: SecurityProtocol,
    problems: &mut Vec<Problem>,
) -> ClientSettings {
    let keys = Keys { settings, listener: name };
    ClientSettings {
        tls: keys.tls_of(protocol),
        credentials: protocol.has_sasl().then(|| broker_credentials(&keys, problems)).flatten(),
    }
}

fn broker_credentials(keys: &Keys<'_>, problems: &mut Vec<Problem>) -> Option<Credentials> {
    let key = "sasl.mechanism.inter.broker.protocol";
    let mechanism = keys.text(key).unwrap_or_default();
    let named =
        Mechanism::named(&mechanism).filter(|mechanism| Mechanism::BETWEEN_BROKERS.contains(mechanism));
    let Some(mechanism) = named else {
        let what = format!("{key} = {mechanism:?}, which ketcd does not support");
        problems.push(unsupported(keys.problem(key, what).about(key), &Mechanism::BETWEEN_BROKERS));
        return None;
    };
    if !keys.list("sasl.enabled.mechanisms").iter().any(|enabled| enabled == mechanism.name()) {
        let what = format!("{key} = {} is not one of sasl.enabled.mechanisms", mechanism.name());
        problems.push(
            keys.problem(key, what).about(key).help("add it there, or other brokers cannot authenticate"),
        );
    }
    let before = problems.len();
    let config = keys.jaas(mechanism, problems);
    let login = config.as_ref().and_then(|config| Some((config.get("username")?, config.get("password")?)));
    if login.is_none() && problems.len() == before {
        let listener = keys.listener;
        let what = format!("this broker has no user for connections to other brokers on listener {listener}");
        let name = format!(
            "listener.name.{}.{}.sasl.jaas.config",
            listener.to_lowercase(),
            mechanism.name().to_lowercase()
        );
        problems.push(keys.problem("sasl.jaas.config", what).help(format!(
            "{name}=org.apache.kafka.common.security.scram.ScramLoginModule required \
                     username=\"USER\" password=\"PASSWORD\";"
        )));
    }
    let (user, password) = login?;
    let credentials = Credentials { mechanism, user: user.to_owned(), password: password.into() };
    problems.extend(keys.refusal_of_brokers(&credentials));
    Some(credentials)
}

/// The access settings; `None` if no authorizer is set.
pub(super) fn access(
    settings: &Settings,
    credentials: Option<&Credentials>,
    problems: &mut Vec<Problem>,
) -> Option<AccessConfig> {
    settings.text("authorizer.class.name")?;
    let superusers = settings.text("super.users").unwrap_or_default();
    let superusers = superusers.split(';').map(str::trim).filter(|user| !user.is_empty());
    let config = AccessConfig {
        superusers: superusers.map(str::to_owned).collect(),
        allows_without_acls: settings.boolean("allow.everyone.if.no.acl.found"),
    };
    for user in config.superusers.iter().filter(|user| !user.contains(':')) {
        let problem = settings.error("super.users", &format!("has {user:?}, which is not a principal"));
        problems.push(problem.help(format!("write User:{user}; separate several with semicolons")));
    }
    if let Some(Credentials { user, .. }) = credentials
        && !config.superusers.contains(&format!("User:{user}"))
    {
        problems.push(
            Problem::warning(format!("brokers authenticate as {user}, which is not in super.users"))
                .at(&settings.origin("super.users"))
                .detail("without an ACL for ClusterAction on the cluster, replicas cannot follow")
                .help(format!("add User:{user} to super.users")),
        );
    }
    Some(config)
}

/// `scram.initial.users`. A user without a password is an error only if users authenticate.
pub(super) fn initial_users(
    settings: &Settings,
    has_sasl: bool,
    problems: &mut Vec<Problem>,
) -> Vec<(String, Secret)> {
    let key = "scram.initial.users";
    let text = settings.text(key).unwrap_or_default();
    let entries = text.split([',', '\n']).map(str::trim).filter(|entry| !entry.is_empty());
    let mut users = Vec::new();
    for entry in entries {
        match entry.split_once('=') {
            Some((name, password)) if !name.is_empty() && !password.is_empty() => {
                users.push((name.to_owned(), password.into()));
            }
            _ => problems.push(
                Problem::error_if(has_sasl, format!("{key} has an entry that is not NAME=PASSWORD"))
                    .about(key)
                    .at(&settings.origin(key))
                    .help(format!("{key}=admin=${{file:/run/secrets/admin}}")),
            ),
        }
    }
    users
}
