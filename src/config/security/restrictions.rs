//! Finds the settings with which Kafka refuses clients or records that ketcd would accept.
//!
//! Most settings that ketcd does not implement only tune Kafka, so they are accepted without effect. The
//! settings here restrict it. A broker refuses them, unless another of its settings is at least as strict.

use crate::merge::{LISTENER_PREFIX, Settings, listener_id};
use crate::problem::Problem;
use crate::sources::origin::Origin;

/// The limits that Kafka can set for one listener, and ketcd only for a whole broker.
const CONNECTION_LIMITS: [&str; 2] = ["max.connections", "max.connection.creation.rate"];
const TIMESTAMP_DIFFERENCE: &str = "log.message.timestamp.difference.max.ms";
const TIMESTAMP_LIMITS: [&str; 2] =
    ["log.message.timestamp.before.max.ms", "log.message.timestamp.after.max.ms"];
const LOGIN_SIZE: &str = "sasl.server.max.receive.size";
/// The size up to which a broker reads requests from a client that has not logged in.
const LOGIN_BYTES_MAX: i64 = 128 << 10;

/// The options of the JVM that restrict TLS, and what replaces each.
const JVM_OPTIONS: [(&str, &str); 2] = [
    ("-Dcom.sun.net.ssl.checkRevocation=true", "put your revocation lists into a PEM trust store"),
    ("-Djdk.tls.server.cipherSuites=", "set ssl.cipher.suites"),
];

/// A setting that restricts Kafka, and that ketcd would not enforce.
pub struct Restriction {
    /// The name and the value of the setting.
    pub setting: String,
    /// What the operator does about it.
    pub repair: String,
    origin: Origin,
}

impl Restriction {
    /// Lists the restrictions in `wanted` that a broker with the settings `enforced` lacks.
    pub fn missing(wanted: &Settings, enforced: &Settings) -> Vec<Self> {
        let mut found = of_listeners(wanted, enforced);
        found.extend(of_timestamps(wanted, enforced));
        found.extend(of_login_size(wanted));
        found.extend(of_jvm(wanted));
        found
    }
}

/// Returns an error for each restriction in `settings` that the broker would not enforce.
pub fn refusals(settings: &Settings) -> Vec<Problem> {
    let refusal = |Restriction { setting, repair, origin }| {
        Problem::error(format!("{setting} is refused, because ketcd cannot enforce it"))
            .at(&origin)
            .help(repair)
    };
    Restriction::missing(settings, settings).into_iter().map(refusal).collect()
}

fn is_for_controllers(settings: &Settings, listener: &str) -> bool {
    settings.list("controller.listener.names").iter().any(|name| listener_id(name) == listener_id(listener))
}

fn of_listeners(wanted: &Settings, enforced: &Settings) -> Vec<Restriction> {
    let mut found = Vec::new();
    for (name, (value, origin)) in &wanted.ignored {
        for key in CONNECTION_LIMITS {
            let listener = name.strip_prefix(LISTENER_PREFIX).and_then(|rest| rest.strip_suffix(key));
            let Some(listener) = listener.and_then(|listener| listener.strip_suffix('.')) else { continue };
            let value = value.reveal().trim();
            let is_enforced = value.parse::<i64>().is_ok_and(|limit| enforced.integer(key) <= limit);
            if !is_enforced && !is_for_controllers(wanted, listener) {
                found.push(Restriction {
                    setting: format!("{name}={value}"),
                    repair: format!("set {key}={value}, which limits the whole broker, or remove {name}"),
                    origin: origin.clone(),
                });
            }
        }
    }
    found
}

/// Kafka 3 applies its one limit in both directions, unless a direction has its own.
fn of_timestamps(wanted: &Settings, enforced: &Settings) -> Vec<Restriction> {
    let limit = wanted.integer(TIMESTAMP_DIFFERENCE);
    let looser = TIMESTAMP_LIMITS
        .into_iter()
        .filter(|key| !wanted.is_set_by_user(key) && enforced.integer(key) > limit);
    let restriction = |key| Restriction {
        setting: format!("{TIMESTAMP_DIFFERENCE}={limit}"),
        repair: format!("set {key}={limit}"),
        origin: wanted.origin(TIMESTAMP_DIFFERENCE),
    };
    looser.map(restriction).collect()
}

/// Checks the size limit of the broker, and the size limit of each listener that has its own.
fn of_login_size(wanted: &Settings) -> Vec<Restriction> {
    let of_listeners = wanted
        .of_listeners()
        .filter(|(key, _)| key.name == LOGIN_SIZE && !is_for_controllers(wanted, &key.listener))
        .map(|(key, setting)| (key.to_string(), setting.clone()));
    let all = of_listeners.chain(wanted.get(LOGIN_SIZE).map(|setting| (LOGIN_SIZE.to_owned(), setting)));

    all.filter(|(_, setting)| setting.value.integer() < LOGIN_BYTES_MAX)
        .map(|(name, setting)| Restriction {
            setting: format!("{name}={}", setting.value.integer()),
            repair: format!("remove {name}: ketcd's limit is always {LOGIN_BYTES_MAX} bytes"),
            origin: setting.origin,
        })
        .collect()
}

fn of_jvm(wanted: &Settings) -> Vec<Restriction> {
    let Some((options, origin)) = wanted.ignored.get("KAFKA_OPTS") else { return Vec::new() };
    let set = JVM_OPTIONS.into_iter().filter(|(option, _)| options.reveal().contains(option));
    set.map(|(option, instead)| Restriction {
        setting: option.trim_end_matches('=').to_owned(),
        repair: format!("{instead}, and remove the option from KAFKA_OPTS"),
        origin: origin.clone(),
    })
    .collect()
}
