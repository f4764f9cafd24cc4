//! What the start script of Bitnami's image adds to a container's variables.

use std::path::Path;

use ketcd_base::types::words::count;
use ketcd_config::problem::Severity;
use ketcd_config::sources::origin::Origin;
use ketcd_config::{self as config, LoadOptions, Settings, protocol_of_listener};
use ketcd_operations::{Error, ErrorKind, Outcome};
use ketcd_security::password_in;
use ketcd_security::sasl::listener::SecurityProtocol;

/// Where Compose files mount settings. The last one wins.
const FOLDERS: [&str; 2] = ["/bitnami/kafka/config", "/opt/bitnami/kafka/config"];

const USERS: &str = "KAFKA_CLIENT_USERS";
const PASSWORDS: &str = "KAFKA_CLIENT_PASSWORDS";
const BROKER_USER: &str = "KAFKA_INTER_BROKER_USER";
const BROKER_PASSWORD: &str = "KAFKA_INTER_BROKER_PASSWORD";
const CERTIFICATE_PASSWORD: &str = "KAFKA_CERTIFICATE_PASSWORD";
const TRUST_STORE: &str = "KAFKA_TLS_TRUSTSTORE_FILE";

/// With `_FILE` after its name, each of these names a file that has its value.
const FROM_FILES: [&str; 8] = [
    USERS,
    PASSWORDS,
    BROKER_USER,
    BROKER_PASSWORD,
    CERTIFICATE_PASSWORD,
    "KAFKA_CONTROLLER_USER",
    "KAFKA_CONTROLLER_PASSWORD",
    "KAFKA_KRAFT_CLUSTER_ID",
];

const DEFAULT_USER: &str = "user";
const NO_BROKER_LOGIN: &str = "has no user for connections to other brokers";

type Exists<'a> = &'a dyn Fn(&Path) -> bool;

pub fn add_defaults(options: &mut LoadOptions, exists: Exists<'_>) -> Outcome {
    read_files_of_variables(options)?;
    separate_users_by_commas(options);
    name_user_of_brokers(options);
    rename_client_auth_of_listeners(options);
    find_jaas_file(options, exists);

    let (settings, _) = config::inspect(options);
    let mut defaults = Defaults { options, settings };
    defaults.add_sasl();
    defaults.add_tls(exists);
    Ok(())
}

/// If the broker would refuse its logins because of these variables, this names them. The broker knows only
/// the keys that they become.
pub fn check_passwords(options: &LoadOptions) -> Outcome {
    let refusal = |cause: String| Error::new(ErrorKind::InvalidConfig, cause);

    if is_refused(options, "scram.initial.users") {
        for (users, passwords) in [(USERS, PASSWORDS), (BROKER_USER, BROKER_PASSWORD)] {
            let entries =
                |name| Some(value_of(options, name)?.split(',').filter(|entry| !entry.is_empty()).count());
            let needed = entries(users).unwrap_or(1);
            if let Some(given) = entries(passwords).filter(|given| *given != needed) {
                let cause = format!(
                    "{passwords} has {} for {} in {users}",
                    count(given, "password"),
                    count(needed, "user")
                );
                return Err(refusal(cause).help("commas separate them, so no password may contain one"));
            }
        }
    }

    let is_of_bitnami = options.env.keys().any(|name| name.starts_with("KAFKA_CFG_"));
    let wants_kerberos =
        file_has(options, "GSSAPI") || options.env.values().any(|value| value.contains("GSSAPI"));
    if is_of_bitnami
        && !may_have_login(options)
        && !wants_kerberos
        && (is_refused(options, "GSSAPI") || is_refused(options, NO_BROKER_LOGIN))
    {
        let cause = format!(
            "a listener has SASL, but {PASSWORDS} is empty or not set: this image has no default password"
        );
        return Err(refusal(cause).help(format!("set {USERS} and {PASSWORDS}")));
    }
    Ok(())
}

/// Whether the broker would stop with an error that contains `part`.
fn is_refused(options: &LoadOptions, part: &str) -> bool {
    let problems = config::load(options).err().map(|errors| errors.problems).unwrap_or_default();
    problems.iter().any(|it| it.severity == Severity::Error && it.headline.contains(part))
}

fn may_have_login(options: &LoadOptions) -> bool {
    let is_jaas =
        |(name, value): (&String, &String)| name.contains("JAAS_CONFIG") || value.contains("login.config");
    file_has(options, "jaas.config")
        || value_of(options, BROKER_PASSWORD).is_some()
        || options.env.iter().any(is_jaas)
}

/// Whether the mounted `server.properties` has `part` outside of its comments.
fn file_has(options: &LoadOptions, part: &str) -> bool {
    let text = options.file.as_ref().and_then(|file| (options.read)(file).ok()).unwrap_or_default();
    text.lines().any(|line| line.contains(part) && !line.trim_start().starts_with(['#', '!']))
}

fn read_files_of_variables(options: &mut LoadOptions) -> Outcome {
    for name in FROM_FILES {
        let variable = format!("{name}_FILE");
        let path = options.env.remove(&variable).unwrap_or_default();
        if path.is_empty() {
            continue;
        }

        let text = (options.read)(Path::new(&path)).map_err(|error| {
            Error::new(ErrorKind::InvalidConfig, format!("{path:?} cannot be read: {error}")).at(&variable)
        })?;
        options.env.insert(name.to_owned(), password_in(&text).to_owned());
    }
    Ok(())
}

/// Semicolons and blanks also separate the entries. Passwords keep them if they would otherwise be more than
/// the users.
fn separate_users_by_commas(options: &mut LoadOptions) {
    let [users, passwords] = [USERS, PASSWORDS].map(|name| value_of(options, name).unwrap_or_default());
    let [users, passwords] = [&users, &passwords]
        .map(|list| list.split([',', ';', ' ']).filter(|entry| !entry.is_empty()).collect::<Vec<_>>());
    if users.is_empty() {
        return;
    }

    options.env.insert(USERS.to_owned(), users.join(","));
    if users.len() > 1 && passwords.len() == users.len() {
        options.env.insert(PASSWORDS.to_owned(), passwords.join(","));
    }
}

/// In that image, clients and brokers can have the default user with different passwords. Here a user has
/// only one.
fn name_user_of_brokers(options: &mut LoadOptions) {
    let Some((passwords, of_brokers)) = value_of(options, PASSWORDS).zip(value_of(options, BROKER_PASSWORD))
    else {
        return;
    };
    let users = value_of(options, USERS).unwrap_or_else(|| DEFAULT_USER.to_owned());
    let has_two = users
        .split(',')
        .zip(passwords.split(','))
        .any(|(user, password)| user == DEFAULT_USER && password != of_brokers);
    if has_two && value_of(options, BROKER_USER).is_none() {
        options.env.insert(BROKER_USER.to_owned(), "inter_broker_user".to_owned());
    }
}

/// `KAFKA_TLS_NAME_CLIENT_AUTH` is `ssl.client.auth` of the listener `NAME`.
fn rename_client_auth_of_listeners(options: &mut LoadOptions) {
    for (name, value) in std::mem::take(&mut options.env) {
        match name.strip_prefix("KAFKA_TLS_").and_then(|rest| rest.strip_suffix("_CLIENT_AUTH")) {
            Some(_) if value.is_empty() => None,
            Some(listener) => {
                let listener = listener.replace('_', "__");
                options.env.insert(format!("KAFKA_CFG_LISTENER_NAME_{listener}_SSL_CLIENT_AUTH"), value)
            }
            None => options.env.insert(name, value),
        };
    }
}

fn find_jaas_file(options: &mut LoadOptions, exists: Exists<'_>) {
    let Some(path) = find(exists, "kafka_jaas.conf") else { return };

    // The user's own option comes later, and wins.
    let own = value_of(options, "KAFKA_OPTS").unwrap_or_default();
    options.env.insert("KAFKA_OPTS".to_owned(), format!("-Djava.security.auth.login.config={path} {own}"));
}

/// The path of a file in one of [`FOLDERS`].
fn find(exists: Exists<'_>, name: &str) -> Option<String> {
    FOLDERS.iter().rev().map(|folder| format!("{folder}/{name}")).find(|path| exists(Path::new(path)))
}

fn value_of(options: &LoadOptions, name: &str) -> Option<String> {
    options.env.get(name).filter(|value| !value.is_empty()).cloned()
}

struct Defaults<'a> {
    options: &'a mut LoadOptions,
    /// The settings without these defaults.
    settings: Settings,
}

impl Defaults<'_> {
    fn add(&mut self, key: &str, value: &str) {
        if !self.settings.is_set_by_user(key) {
            let variable = format!("KAFKA_CFG_{}", key.to_ascii_uppercase().replace('.', "_"));
            self.options.env.insert(variable, value.to_owned());
        }
    }

    fn add_sasl(&mut self) {
        let passwords = value_of(self.options, PASSWORDS);
        if passwords.is_none() && value_of(self.options, BROKER_PASSWORD).is_none() {
            return;
        }

        let has_own_mechanisms = self.settings.is_set_by_user("sasl.enabled.mechanisms");
        let own_first = self.settings.list("sasl.enabled.mechanisms").into_iter().next();
        let between_brokers = if has_own_mechanisms { own_first } else { None };
        self.add("sasl.enabled.mechanisms", "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512");
        self.add("sasl.mechanism.inter.broker.protocol", between_brokers.as_deref().unwrap_or("PLAIN"));

        // In that image a changed variable changes the password. Users of another list may have changed
        // theirs with a command.
        if matches!(self.settings.origin("scram.initial.users"), Origin::Env { name } if name.contains(USERS))
        {
            self.add("scram.initial.users.update", "true");
        }

        // That image has a public default password between brokers. The login of the first client takes its
        // place.
        if let Some(passwords) = passwords
            && (!may_have_login(self.options) || is_refused(self.options, NO_BROKER_LOGIN))
        {
            let users = value_of(self.options, USERS).unwrap_or_else(|| DEFAULT_USER.to_owned());
            for (name, list) in [(BROKER_USER, users), (BROKER_PASSWORD, passwords)] {
                let first = list.split(',').next().unwrap_or_default();
                self.options.env.insert(name.to_owned(), first.to_owned());
            }
        }
    }

    /// A listener with SASL_SSL ignores the broker's `ssl.client.auth`.
    fn has_ssl_listener(&self) -> bool {
        let is_ssl = |listener: String| {
            let name = listener.split(':').next().unwrap_or_default();
            protocol_of_listener(&self.settings, name) == Some(SecurityProtocol::Ssl)
        };
        ["listeners", "advertised.listeners"].into_iter().flat_map(|key| self.settings.list(key)).any(is_ssl)
    }

    fn add_tls(&mut self, exists: Exists<'_>) {
        if ["ssl.keystore.location", "ssl.keystore.key"].iter().any(|key| self.settings.is_set_by_user(key)) {
            return;
        }

        let is_pem =
            value_of(self.options, "KAFKA_TLS_TYPE").is_some_and(|it| it.eq_ignore_ascii_case("pem"));
        let extension = if is_pem { "pem" } else { "jks" };
        let Some(key_store) = find(exists, &format!("certs/kafka.keystore.{extension}")) else { return };
        match find(exists, "certs/kafka.keystore.key") {
            Some(key) if is_pem => {
                self.add("ssl.keystore.key", &format!("${{file:{key}}}"));
                self.add("ssl.keystore.certificate.chain", &format!("${{file:{key_store}}}"));
            }
            _ => self.add("ssl.keystore.location", &key_store),
        }

        let trust_store = value_of(self.options, TRUST_STORE)
            .or_else(|| find(exists, &format!("certs/kafka.truststore.{extension}")));
        if let Some(trust_store) = trust_store {
            self.add("ssl.truststore.location", &trust_store);
        }
        if let Some(password) = value_of(self.options, CERTIFICATE_PASSWORD) {
            for key in ["ssl.key.password", "ssl.keystore.password", "ssl.truststore.password"] {
                self.add(key, &password);
            }
        }
        if self.has_ssl_listener() {
            self.add("ssl.client.auth", "required");
        }

        // Otherwise the broker would list them as without effect.
        for name in ["KAFKA_TLS_TYPE", TRUST_STORE, CERTIFICATE_PASSWORD] {
            self.options.env.remove(name);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::sync::Arc;

    use ketcd_config::Mode;

    use super::*;

    /// The variables after the defaults. Both arguments are lists of `NAME=VALUE`, separated by `|`.
    fn variables(variables: &str, files: &str) -> Outcome<BTreeMap<String, String>> {
        let map_of = |list: &str| -> BTreeMap<String, String> {
            let pairs = list.split('|').filter_map(|pair| pair.split_once('='));
            pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
        };
        let files = map_of(files);
        let read = move |path: &Path| {
            files.get(path.to_str().unwrap()).cloned().ok_or_else(|| std::io::ErrorKind::NotFound.into())
        };

        let mut options = LoadOptions::from_process(Mode::Broker, Arc::new(read));
        options.env = map_of(variables);
        let read = Arc::clone(&options.read);
        add_defaults(&mut options, &|path| read(path).is_ok()).map(|()| options.env)
    }

    #[test]
    fn container_without_variables_or_files_of_bitnami_gets_no_defaults() {
        assert_eq!(variables("KAFKA_NODE_ID=1", "").unwrap().len(), 1);
    }

    #[test]
    fn passwords_come_from_a_file_and_the_first_is_that_of_the_brokers() {
        let container = "KAFKA_CLIENT_USERS=a; b|KAFKA_CLIENT_PASSWORDS_FILE=/run/secrets/kafka";
        let all = variables(container, "/run/secrets/kafka=one,two\r\n").unwrap();
        assert_eq!([&all[USERS], &all[PASSWORDS]], ["a,b", "one,two"]);
        assert_eq!([&all[BROKER_USER], &all[BROKER_PASSWORD]], ["a", "one"]);
        assert_eq!(all["KAFKA_CFG_SASL_MECHANISM_INTER_BROKER_PROTOCOL"], "PLAIN");

        let error = variables(container, "").unwrap_err();
        assert!(error.cause.contains("\"/run/secrets/kafka\" cannot be read"), "{error:?}");
    }

    #[test]
    fn blanks_and_semicolons_separate_passwords_if_each_user_then_has_one() {
        for (given, read) in [("one, two", "one,two"), ("one;two", "one,two"), ("o ne,two", "o ne,two")] {
            let all = variables(&format!("{USERS}=a,b,|{PASSWORDS}={given}"), "").unwrap();
            assert_eq!([&all[USERS], &all[PASSWORDS]], ["a,b", read]);
        }
    }

    #[test]
    fn brokers_get_their_own_user_if_the_default_one_has_another_password() {
        let with =
            |password| variables(&format!("{PASSWORDS}=one|{BROKER_PASSWORD}={password}"), "").unwrap();
        assert_eq!(with("two")[BROKER_USER], "inter_broker_user");
        assert!(!with("one").contains_key(BROKER_USER));
    }

    #[test]
    fn listener_gets_its_own_client_authentication() {
        let all =
            variables("KAFKA_TLS_CLIENT_AUTH=none|KAFKA_TLS_SASL_SSL_CLIENT_AUTH=required", "").unwrap();
        assert_eq!(all["KAFKA_CFG_LISTENER_NAME_SASL__SSL_SSL_CLIENT_AUTH"], "required");
        assert_eq!(all["KAFKA_TLS_CLIENT_AUTH"], "none");
    }

    #[test]
    fn mounted_certificates_are_used_unless_the_settings_name_others() {
        let files = "/bitnami/kafka/config/certs/kafka.keystore.pem=a|/bitnami/kafka/config/certs/\
             kafka.keystore.key=b";
        let all =
            variables("KAFKA_TLS_TYPE=PEM|KAFKA_TLS_CLIENT_AUTH=none|KAFKA_CFG_LISTENERS=SSL://:9092", files)
                .unwrap();
        assert_eq!(
            all["KAFKA_CFG_SSL_KEYSTORE_KEY"],
            "${file:/bitnami/kafka/config/certs/kafka.keystore.key}"
        );
        assert!(!all.contains_key("KAFKA_CFG_SSL_CLIENT_AUTH"));

        for (protocol, asks_for_certificates) in [("SSL", true), ("SASL_SSL", false)] {
            let listener = format!(
                "KAFKA_CFG_LISTENERS=OUT://:9092|KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP=OUT:{protocol}"
            );
            let all = variables(&format!("KAFKA_TLS_TYPE=PEM|{listener}"), files).unwrap();
            assert_eq!(all.contains_key("KAFKA_CFG_SSL_CLIENT_AUTH"), asks_for_certificates, "{protocol}");
        }

        let all = variables("KAFKA_TLS_TYPE=PEM|KAFKA_CFG_SSL_KEYSTORE_LOCATION=/own", files).unwrap();
        assert_eq!(all.len(), 2);
    }
}
