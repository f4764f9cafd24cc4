//! Reads configuration keys from `KAFKA_*`, `KAFKA_CFG_*` and `KETCD_*` variables.
//!
//! As in Kafka's images, `_` stands for a dot, `__` for an underscore and `___` for a dash. The last two
//! occur only in names of listeners and of SASL mechanisms.

use std::collections::BTreeMap;
use std::path::Path;

use ketcd_base::sys;
use ketcd_security::password_in;

use super::origin::{Entry, Origin, ReadText};
use crate::key::Key;
use crate::merge::{key_of_listener, why_ignored};
use crate::problem::{Problem, Severity};
use crate::registry::BROKER_KEYS;

/// Variables that start like keys but describe an installation of Kafka, or belong to ketcd's commands.
const NOT_KEYS: &[&str] = &[
    "KAFKA_HOME",
    "KAFKA_DEBUG",
    "KAFKA_VERSION",
    "KETCD_ADOPT",
    "KETCD_BROKERS",
    "KETCD_PORT",
    "KETCD_DATA",
    "KETCD_CONFIG",
    "KETCD_BLESS",
    "KETCD_OUTPUT",
    "KETCD_LOG_LEVEL",
    "KETCD_TIMEOUT",
    "KETCD_COMMAND_CONFIG",
];

/// Variables that configure the JVM, or that scripts of Kafka's images turn into files and commands. They are
/// listed as without effect. An underscore at the end stands for all names that continue there.
const IMAGE_VARIABLES: &[&str] = &[
    "KAFKA_OPTS",
    "KAFKA_HEAP_OPTS",
    "KAFKA_JVM_PERFORMANCE_OPTS",
    "KAFKA_GC_LOG_OPTS",
    "KAFKA_JMX_",
    "KAFKA_LOG4J_",
    "KAFKA_TOOLS_LOG4J_",
    "KAFKA_CREATE_TOPICS_SEPARATOR",
    "KAFKA_REST_",
    "KAFKA_ENABLE_KRAFT",
    "KAFKA_KRAFT_BOOTSTRAP_SCRAM_USERS",
    "KAFKA_INITIAL_CONTROLLERS",
    "KAFKA_SKIP_KRAFT_STORAGE_INIT",
    "KAFKA_CLIENT_LISTENER_NAME",
    "KAFKA_CONTROLLER_USER",
    "KAFKA_CONTROLLER_PASSWORD",
    "KAFKA_CERTIFICATE_PASSWORD",
    "KAFKA_TLS_TYPE",
    "KAFKA_TLS_TRUSTSTORE_FILE",
];

/// Users of Bitnami's image: a list of names and a list of their passwords.
const BITNAMI_USERS: [(&str, &str); 2] =
    [("KAFKA_CLIENT_USERS", "KAFKA_CLIENT_PASSWORDS"), BITNAMI_BROKER_USER];

/// The variable that names the user as which Bitnami's brokers authenticate.
const BITNAMI_BROKER_USER: (&str, &str) = ("KAFKA_INTER_BROKER_USER", "KAFKA_INTER_BROKER_PASSWORD");

/// The user of a password without a name.
const BITNAMI_DEFAULT_USER: &str = "user";

/// Prefixes of variables of ketcd's own tests and tools.
const NOT_KEY_PREFIXES: &[&str] = &["KETCD_TEST_", "KETCD_CI_", "KETCD_BENCH_"];

/// Variables without a prefix, or with a name that differs from their key.
const OTHER_NAMES: &[(&str, &str)] = &[
    ("CLUSTER_ID", "cluster.id"),
    ("KAFKA_CLUSTER_ID", "cluster.id"),
    ("KAFKA_KRAFT_CLUSTER_ID", "cluster.id"),
    ("KAFKA_TLS_CLIENT_AUTH", "ssl.client.auth"),
];

/// Where the images of Apache and Confluent look for the files of [`SECRET_FILES`].
const SECRETS: &str = "/etc/kafka/secrets";

/// Variables that name a store, or a file with its password.
const SECRET_FILES: &[(&str, &str)] = &[
    ("KAFKA_SSL_KEYSTORE_FILENAME", "ssl.keystore.location"),
    ("KAFKA_SSL_TRUSTSTORE_FILENAME", "ssl.truststore.location"),
    ("KAFKA_SSL_KEY_CREDENTIALS", "ssl.key.password"),
    ("KAFKA_SSL_KEYSTORE_CREDENTIALS", "ssl.keystore.password"),
    ("KAFKA_SSL_TRUSTSTORE_CREDENTIALS", "ssl.truststore.password"),
];

/// Reads the variables that set keys: `KAFKA_*` first, then `KETCD_*`, so that the latter win.
pub fn read(env: &BTreeMap<String, String>, read: &ReadText, problems: &mut Vec<Problem>) -> Vec<Entry> {
    let mut entries = bitnami_users(env, problems);
    entries.extend(secret_files(env, read, problems));
    for prefix in ["KAFKA_", "KETCD_"] {
        for (variable, value) in env {
            let other = OTHER_NAMES.iter().find(|(name, _)| name == variable).map(|(_, key)| *key);
            let origin = Origin::Env { name: variable.clone() };
            if let Some(key) = other {
                if prefix == "KAFKA_" && !value.is_empty() {
                    entries.push(Entry::new(key, value, origin));
                }
                continue;
            }
            let Some(rest) = variable.strip_prefix(prefix) else { continue };
            if NOT_KEYS.contains(&variable.as_str())
                || NOT_KEY_PREFIXES.iter().any(|prefix| variable.starts_with(prefix))
                || BITNAMI_USERS.iter().any(|(names, passwords)| variable == names || variable == passwords)
                || SECRET_FILES.iter().any(|(name, _)| name == variable)
                || is_service_variable(variable, value)
            {
                continue;
            }
            let of_scripts =
                |name: &&str| variable == name || name.ends_with('_') && variable.starts_with(*name);
            if IMAGE_VARIABLES.iter().any(of_scripts) {
                entries.push(Entry::new(variable, value, origin));
                continue;
            }
            let name = name_of(rest);
            if key_of(&name).is_some() {
                let value = if prefix == "KAFKA_" { join_continued_lines(value) } else { value.clone() };
                entries.push(Entry { name, value, origin });
            } else if let Some(name) = secret_file(&name) {
                entries.extend(read_secret(name, value, origin, read, problems));
            } else if why_ignored(&name).is_some() {
                entries.push(Entry { name, value: value.clone(), origin });
            } else {
                problems.push(unknown(prefix, rest, &name, &origin));
            }
        }
    }
    entries
}

/// Kafka's images write their variables into a properties file, where a line that ends in a backslash goes on
/// in the next one.
fn join_continued_lines(value: &str) -> String {
    let value = value.replace("\\\r\n", "\\\n");
    let mut parts = value.split("\\\n");
    let first = parts.next();
    first.into_iter().chain(parts.map(|part| part.trim_start_matches([' ', '\t']))).collect()
}

/// The variables of a file for `docker run --env-file`, Compose or systemd. `None` if a line is not
/// `NAME=VALUE` with a name in capitals.
pub fn in_file(text: &str) -> Option<BTreeMap<String, String>> {
    let lines =
        text.split(['\n', '\r']).map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'));
    let variables = lines.map(|line| {
        let (name, value) = line.strip_prefix("export ").unwrap_or(line).split_once('=')?;
        let name = name.trim();
        let value = value.trim();
        let is_name = name
            .bytes()
            .all(|letter| letter.is_ascii_uppercase() || letter.is_ascii_digit() || letter == b'_');
        let quoted =
            ['"', '\''].into_iter().find_map(|quote| Some(value.strip_prefix(quote)?.rsplit_once(quote)?.0));
        let bare = value.split_once(" #").map_or(value, |(value, _comment)| value.trim_end());
        is_name.then(|| (name.to_owned(), quoted.unwrap_or(bare).to_owned()))
    });
    variables.collect()
}

/// The entries for [`SECRET_FILES`]. A password that cannot be read is only a warning, because the store may
/// need none.
fn secret_files(env: &BTreeMap<String, String>, read: &ReadText, problems: &mut Vec<Problem>) -> Vec<Entry> {
    let mut entries = Vec::new();
    for (variable, key) in SECRET_FILES {
        let Some(file) = env.get(*variable).filter(|file| !file.is_empty()) else { continue };
        let path = Path::new(SECRETS).join(file);
        let origin = Origin::Env { name: (*variable).to_owned() };
        let value = if key.ends_with(".location") {
            // A name may also be relative to the working directory.
            let is_here = !sys::files::read::exists(&path) && sys::files::read::exists(Path::new(file));
            Ok(if is_here { file.clone() } else { path.display().to_string() })
        } else {
            read(&path).map(|text| password_in(&text).to_owned())
        };
        match value {
            Ok(value) => entries.push(Entry { name: (*key).to_owned(), value, origin }),
            // The name is not shown: it could be the password itself.
            Err(error) => problems.push(
                Problem::warning(format!("the file of {variable} cannot be read"))
                    .at(&origin)
                    .detail(error.to_string())
                    .help(format!("it names a file in {SECRETS} that holds the value of {key}")),
            ),
        }
    }
    entries
}

/// The users of Bitnami's image as `scram.initial.users`, and the login of its brokers as `sasl.jaas.config`.
fn bitnami_users(env: &BTreeMap<String, String>, problems: &mut Vec<Problem>) -> Vec<Entry> {
    let mut entries = Vec::new();
    let mut users = Vec::new();
    for (names, passwords) in BITNAMI_USERS {
        let name = env.get(names).map(String::as_str);
        let Some(password) = env.get(passwords).filter(|password| !password.is_empty()) else {
            problems.extend(name.map(|_| {
                let problem = Problem::warning(format!("{names} has no effect without {passwords}"));
                problem.at(&Origin::Env { name: names.to_owned() })
            }));
            continue;
        };
        let name = name.unwrap_or(BITNAMI_DEFAULT_USER);
        let origin = Origin::Env { name: passwords.to_owned() };
        // A user without a password, or the reverse, is reported with `scram.initial.users`.
        let count = name.split(',').count().max(password.split(',').count());
        let pairs = padded(name, count).zip(padded(password, count));
        users.extend(pairs.map(|(name, password)| format!("{name}={password}")));
        if (names, passwords) == BITNAMI_BROKER_USER {
            let quoted = |text: &str| text.replace('\\', "\\\\").replace('"', "\\\"");
            let value = format!(
                "LoginModule required username=\"{}\" password=\"{}\";",
                quoted(name),
                quoted(password)
            );
            entries.push(Entry { name: "sasl.jaas.config".to_owned(), value, origin });
        }
    }
    users.sort_unstable();
    users.dedup();
    if !users.is_empty() {
        let origin = Origin::Env { name: BITNAMI_USERS.map(|(names, _)| names).join(", ") };
        entries.push(Entry { name: "scram.initial.users".to_owned(), value: users.join("\n"), origin });
    }
    entries
}

/// `count` entries of a list; those after its end are empty.
fn padded(list: &str, count: usize) -> impl Iterator<Item = &str> {
    list.split(',').chain(std::iter::repeat("")).take(count)
}

/// Whether Kubernetes or Docker set the variable for a Service: `KETCD_PORT=tcp://10.0.0.1:9092`,
/// `KETCD_SERVICE_HOST`.
pub fn is_service_variable(variable: &str, value: &str) -> bool {
    let is_port = variable.split_once("_PORT").is_some_and(|(_, rest)| {
        (rest.is_empty() && value.contains("://"))
            || rest.split('_').any(|part| matches!(part, "TCP" | "UDP"))
    });
    is_port || variable.contains("_SERVICE_HOST") || variable.contains("_SERVICE_PORT")
}

/// The name of the key that a variable without its prefix sets.
fn name_of(rest: &str) -> String {
    let name = rest.strip_prefix("CFG_").unwrap_or(rest).to_ascii_lowercase();
    name.replace("___", "-").replace("__", "\0").replace('_', ".").replace('\0', "_")
}

/// Returns the broker key of this name, which may have the prefix of a listener.
pub fn key_of(name: &str) -> Option<&'static Key> {
    BROKER_KEYS.get(name).or_else(|| key_of_listener(name))
}

/// The name of the secret whose file a `.._FILE` variable names.
fn secret_file(name: &str) -> Option<&str> {
    name.strip_suffix(".file").filter(|name| key_of(name).is_some_and(Key::sensitive))
}

/// Reads the value of the secret `name` from the file at `path`.
fn read_secret(
    name: &str,
    path: &str,
    origin: Origin,
    read: &ReadText,
    problems: &mut Vec<Problem>,
) -> Option<Entry> {
    match read(Path::new(path)) {
        Ok(text) => Some(Entry::new(name, password_in(&text), origin)),
        Err(error) => {
            problems.push(
                Problem::error(format!("{path:?} cannot be read"))
                    .at(&origin)
                    .detail(error.to_string())
                    .help(format!("the file must hold the value of {name}")),
            );
            None
        }
    }
}

/// An unknown variable: a mistyped `KETCD_` one is an error, anything else a warning, since other programs
/// use such names too.
fn unknown(prefix: &str, rest: &str, name: &str, origin: &Origin) -> Problem {
    let near = BROKER_KEYS.nearest(name);
    let is_own = prefix == "KETCD_" && near.is_some();
    let severity = if is_own { Severity::Error } else { Severity::Warning };
    Problem::unknown(name, &format!("{prefix}{rest}"), severity).at(origin).did_you_mean(
        near.map(|near| format!("{prefix}{}", near.to_ascii_uppercase().replace('.', "_"))).as_deref(),
    )
}
