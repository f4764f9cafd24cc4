//! Compares the settings of two clusters before records move from the old cluster to the new one.
//!
//! For example, Kafka has `log.retention.hours=2160`, and ketcd has its default of seven days. ketcd would
//! then delete most records soon after the move, so [`regressions`] reports this and names the setting that
//! prevents it.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ketcd_security::tls::ClientAuth;

use super::dynamic::Dynamic;
use super::listeners::{self, PROTOCOL_MAP};
use super::merge::{Settings, is_security_key};
use super::problem::{Problem, Severity};
use super::registry::{BROKER_KEYS, ListenerConfig, TOPIC_KEYS};

/// The topic settings that decide when records are deleted.
pub const RETENTION_KEYS: [&str; 5] =
    ["cleanup.policy", "retention.ms", "retention.bytes", "delete.retention.ms", "min.compaction.lag.ms"];
/// The broker setting that decides when committed offsets are deleted.
pub const OFFSETS_RETENTION: &str = "offsets.retention.minutes";

const AUTHORIZER: &str = "authorizer.class.name";
const ALLOW_EVERYONE: &str = "allow.everyone.if.no.acl.found";

/// A setting with which the new cluster would keep or protect less than the old one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Regression {
    pub what: String,
    /// What to set in the new cluster.
    pub repair: String,
}

/// Whether a retention limit or a cleanup policy keeps fewer records with the value `new` than with `old`. A
/// negative limit means unlimited.
pub fn keeps_less(old: &str, new: &str) -> bool {
    let limit = |text: &str| text.trim().parse().map(|limit: i64| if limit < 0 { i64::MAX } else { limit });
    match (limit(old), limit(new)) {
        (Ok(old), Ok(new)) => new < old,
        _ => new.split(',').any(|policy| !old.contains(policy.trim())),
    }
}

/// Returns the broker setting that gives a topic setting its default, in the same unit: `log.retention.ms`
/// for `retention.ms`.
pub fn key_for_all_topics(name: &str) -> &str {
    TOPIC_KEYS.get(name).and_then(|key| key.synonyms.first()).map_or(name, |synonym| synonym.name)
}

/// Whether a problem in the settings hides a value that [`regressions`] needs. Other problems must not stop
/// the comparison, because a file from a Kafka broker may name variables that only its own machine has.
pub fn prevents_comparison(problem: &Problem) -> bool {
    // A problem without a key concerns a whole file, line or listener, so it may hide any value.
    problem.severity == Severity::Error && problem.key.as_deref().is_none_or(is_compared)
}

fn is_compared(name: &str) -> bool {
    let topic_keys = RETENTION_KEYS.iter().filter_map(|name| TOPIC_KEYS.get(name));
    let mut broker_keys = topic_keys.flat_map(|key| key.synonyms.iter());

    broker_keys.any(|synonym| synonym.name == name)
        || ["listeners", OFFSETS_RETENTION, AUTHORIZER, ALLOW_EVERYONE, PROTOCOL_MAP].contains(&name)
        || name.ends_with("ssl.client.auth")
}

/// Lists what brokers with the settings `new` would delete sooner, or would no longer enforce, than brokers
/// with the settings `old`. The `dynamic` values move with the cluster, so they apply to both.
pub fn regressions(old: &Settings, new: &Settings, dynamic: &Dynamic<'_>) -> Vec<Regression> {
    [of_retention(old, new, dynamic), Vec::from_iter(of_acls(old, new)), of_logins(old, new)].concat()
}

fn of_retention(old: &Settings, new: &Settings, dynamic: &Dynamic<'_>) -> Vec<Regression> {
    let compare = |name: &str| {
        let [old, new] = [old, new].map(|settings| {
            let of_topics = TOPIC_KEYS.get(name).and_then(|key| settings.topic_default(key, dynamic));
            of_topics.unwrap_or_else(|| settings.value(name)).to_text()
        });
        keeps_less(&old, &new).then(|| Regression {
            what: format!("a retention would shrink: {name} would be {new} instead of {old}"),
            repair: format!("{}={old}", key_for_all_topics(name)),
        })
    };
    RETENTION_KEYS.into_iter().chain([OFFSETS_RETENTION]).filter_map(compare).collect()
}

fn of_acls(old: &Settings, new: &Settings) -> Option<Regression> {
    old.text(AUTHORIZER)?;
    if new.text(AUTHORIZER).is_none() {
        return Some(Regression {
            what: "ACLs would not be enforced".to_owned(),
            repair: format!("{AUTHORIZER}=org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
        });
    }

    (new.boolean(ALLOW_EVERYONE) && !old.boolean(ALLOW_EVERYONE)).then(|| Regression {
        what: "resources without ACLs would be open to everyone".to_owned(),
        repair: format!("{ALLOW_EVERYONE}=false"),
    })
}

fn of_logins(old: &Settings, new: &Settings) -> Vec<Regression> {
    let before = listeners::bound(old);
    let of_brokers =
        ["inter.broker.listener.name", "security.inter.broker.protocol", "control.plane.listener.name"]
            .map(|key| old.text(key));
    let is_for_clients =
        |old: &ListenerConfig| !of_brokers.iter().flatten().any(|name| name.eq_ignore_ascii_case(&old.name));

    let was_open = |listener: &ListenerConfig| {
        let is_as_open = |old: &ListenerConfig| !needs_login(old) && (!is_local(old) || is_local(listener));
        match before.iter().find(|old| old.port == listener.port) {
            Some(old) => is_as_open(old),
            None => before.iter().any(|old| is_for_clients(old) && is_as_open(old)),
        }
    };
    let had_logins = before.iter().any(needs_login);
    let opened =
        listeners::bound(new).into_iter().filter(|it| had_logins && !needs_login(it) && !was_open(it));
    opened
        .map(|ListenerConfig { name, port, .. }| Regression {
            what: format!("logins would not be enforced: the listener {name} on port {port} asks for none"),
            repair: format!("SASL for {name} in {PROTOCOL_MAP}, or SSL with ssl.client.auth=required"),
        })
        .collect()
}

fn needs_login(ListenerConfig { security, .. }: &ListenerConfig) -> bool {
    security.sasl.is_some()
        || security.tls.as_ref().is_some_and(|tls| tls.client_auth == ClientAuth::Required)
}

fn is_local(ListenerConfig { host, .. }: &ListenerConfig) -> bool {
    host == "localhost" || host.parse().is_ok_and(|address: IpAddr| address.is_loopback())
}

/// A setting that has another value in the new cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Changed {
    pub name: &'static str,
    pub old: String,
    pub new: String,
}

/// Lists the changed settings that clients may notice. It leaves out secrets, and settings that differ from
/// broker to broker, such as `node.id`.
pub fn changes(old: &Settings, new: &Settings) -> Vec<Changed> {
    let names: BTreeSet<&str> = old.set_keys().chain(new.set_keys()).collect();
    let keys = names.into_iter().filter_map(|name| BROKER_KEYS.get(name)).filter(|key| {
        let is_own = ["node.id", "broker.", "log.dir", "listener"].iter().any(|part| key.name.contains(part));
        let is_file_or_login = is_security_key(key.name) && key.name != "ssl.principal.mapping.rules";
        key.takes_effect() && !key.ketcd && !key.sensitive() && !is_own && !is_file_or_login
    });

    let of_keys = keys.map(|key| (key.name, [old, new].map(|settings| settings.value(key.name).to_text())));
    of_keys
        .chain([("listeners", [old, new].map(describe_listeners))])
        .map(|(name, [old, new])| Changed { name, old, new })
        .filter(|changed| changed.old != changed.new)
        .collect()
}

fn describe_listeners(settings: &Settings) -> String {
    let describe = |ListenerConfig { port, security, .. }: ListenerConfig| {
        let mut words = vec![port.to_string(), security.protocol().to_string()];
        if let Some(sasl) = security.sasl {
            words.extend(sasl.mechanisms.iter().map(|mechanism| mechanism.name().to_owned()));
            words.extend(sasl.plain_users.keys().map(|user| format!("user_{user}")));
        }
        words.join(" ")
    };
    listeners::bound(settings).into_iter().map(describe).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::sync::Arc;

    use super::*;
    use crate::{LoadOptions, Mode, inspect};

    fn read(words: &str) -> (Settings, Vec<Problem>) {
        let text = words.replace(' ', "\n");
        let process = LoadOptions::from_process(Mode::Broker, Arc::new(move |_| Ok(text.clone())));
        inspect(&LoadOptions { file: Some("server.properties".into()), env: BTreeMap::new(), ..process })
    }

    fn repairs(old: &str, new: &str) -> String {
        let found = regressions(&read(old).0, &read(new).0, &Dynamic::default());
        found.into_iter().map(|one| one.repair).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn shorter_retention_is_found_in_any_unit_and_its_repair_ends_it() {
        for (old, new, repair) in [
            ("log.retention.hours=2160", "", "log.retention.ms=7776000000"),
            ("log.retention.hours=-1", "log.retention.ms=9999999999", "log.retention.ms=-1"),
            ("log.retention.hours=2", "log.retention.minutes=120", ""),
            ("log.retention.hours=1 log.retention.bytes=1000", "", ""),
            ("", "log.retention.bytes=1000", "log.retention.bytes=-1"),
            ("log.cleanup.policy=compact", "", "log.cleanup.policy=compact"),
            ("log.cleanup.policy=compact,delete", "", ""),
            ("offsets.retention.minutes=20000", "", "offsets.retention.minutes=20000"),
        ] {
            assert_eq!(repairs(old, new), repair, "{old} to {new}");
            assert_eq!(repairs(old, &format!("{new} {repair}")), "");
        }
    }

    #[test]
    fn dynamic_default_overrides_both_files() {
        let cluster = BTreeMap::from([("log.retention.ms".to_owned(), "5".to_owned())]);
        let dynamic = Dynamic { broker: None, cluster: Some(&cluster) };
        assert_eq!(regressions(&read("log.retention.hours=2160").0, &read("").0, &dynamic), []);
    }

    #[test]
    fn acls_must_stay_enforced() {
        let old = "authorizer.class.name=kafka.security.authorizer.AclAuthorizer";
        assert!(repairs(old, "").starts_with(AUTHORIZER));
        assert!(repairs(old, &format!("{old} {ALLOW_EVERYONE}=true")).starts_with(ALLOW_EVERYONE));
        assert_eq!(repairs(old, old), "");
    }

    #[test]
    fn listener_without_a_login_needs_such_a_listener_in_the_old_cluster() {
        for (old, is_regression) in [
            ("listeners=SASL_PLAINTEXT://:9092,PLAINTEXT://:9094", true),
            ("listeners=SASL_SSL://:9093 advertised.listeners=SASL_SSL://${HOST}:9093", true),
            ("listeners=SASL_SSL://${HOST}:${PORT}", true),
            ("listeners=SSL://:9093 ssl.client.auth=required", true),
            (
                "listeners=A-1://:1 listener.security.protocol.map=A-1:SSL \
                 listener.name.a-1.ssl.client.auth=required",
                true,
            ),
            ("listeners=SASL_SSL://:9093,SSL://:9091 inter.broker.listener.name=SSL", true),
            ("listeners=SASL_SSL://:9093,PLAINTEXT://127.0.0.1:9092", true),
            ("listeners=SASL_SSL://:9093,PLAINTEXT://:9092", false),
            ("listeners=SASL_SSL://:9093,PLAINTEXT://:9091", true),
            ("listeners=SSL://:9093", false),
        ] {
            assert_eq!(repairs(old, "").contains("SASL"), is_regression, "{old}");
            assert_eq!(repairs(old, old), "", "{old}");
        }
    }

    #[test]
    fn only_unknown_values_of_compared_keys_prevent_the_comparison() {
        let prevents = |line| read(line).1.iter().any(prevents_comparison);
        assert!(prevents("log.retention.hours=${env:HOURS}"));
        assert!(prevents("listeners=${env:LISTENERS}"));
        assert!(!prevents("ssl.keystore.password=${env:PASSWORD}"));
    }
}
