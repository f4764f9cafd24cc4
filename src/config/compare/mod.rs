//! Compares the settings of two clusters before records move from the old cluster to the new one.
//!
//! For example, Kafka has `log.retention.hours=2160`, and ketcd has its default of seven days. ketcd would
//! then delete most records soon after the move, so [`regressions`] reports this and names the setting that
//! prevents it.

mod logins;

use std::collections::BTreeSet;
use std::net::IpAddr;

use ketcd_security::sasl::Mechanism;
use ketcd_security::tls::ClientAuth;

use crate::dynamic::Dynamic;
use crate::listeners::{self, PROTOCOL_MAP};
use crate::merge::{Settings, is_security_key};
use crate::problem::{Problem, Severity};
use crate::registry::{BROKER_KEYS, ListenerConfig, TOPIC_KEYS};
use crate::security::plug_ins::{AUTHORIZER, PRINCIPAL_BUILDER, PlugIn, STANDARD_AUTHORIZER};
use crate::security::restrictions::Restriction;

/// The topic settings that decide when records are deleted.
pub const RETENTION_KEYS: [&str; 5] =
    ["cleanup.policy", "retention.ms", "retention.bytes", "delete.retention.ms", "min.compaction.lag.ms"];
/// The broker setting that decides when committed offsets are deleted.
pub const OFFSETS_RETENTION: &str = "offsets.retention.minutes";

/// The place where an operator confirms the loss of a protection that ketcd cannot have.
const IN_A_COPY: &str = "Kafka's settings; --kafka-config may name a copy of Kafka's file";
const ALLOW_EVERYONE: &str = "allow.everyone.if.no.acl.found";
/// The settings that decide whom a listener admits, and under which name. Each listener can have its own.
const LOGIN_RULES: [&str; 8] = [
    "connections.max.reauth.ms",
    "sasl.oauthbearer.expected.audience",
    "sasl.oauthbearer.expected.issuer",
    "sasl.oauthbearer.sub.claim.name",
    "ssl.cipher.suites",
    "ssl.client.auth",
    "ssl.enabled.protocols",
    "ssl.principal.mapping.rules",
];

/// A setting with which the new cluster would keep or protect less than the old one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Regression {
    pub what: String,
    /// What the operator does about it, as a whole sentence.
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
        || name.ends_with(PRINCIPAL_BUILDER)
}

/// Lists what brokers with the settings `new` would delete sooner, or would no longer enforce, than brokers
/// with the settings `old`. The `dynamic` values move with the cluster, so they apply to both.
pub fn regressions(old: &Settings, new: &Settings, dynamic: &Dynamic<'_>) -> Vec<Regression> {
    [
        of_retention(old, new, dynamic),
        of_plug_ins(old, new),
        Vec::from_iter(of_acls(old, new)),
        of_logins(old, new),
        logins::regressions(old, new),
        of_restrictions(old, new),
    ]
    .concat()
}

fn of_retention(old: &Settings, new: &Settings, dynamic: &Dynamic<'_>) -> Vec<Regression> {
    let compare = |name: &str| {
        let [old, new] = [old, new].map(|settings| {
            let of_topics = TOPIC_KEYS.get(name).and_then(|key| settings.topic_default(key, dynamic));
            of_topics.unwrap_or_else(|| settings.value(name)).to_text()
        });
        keeps_less(&old, &new).then(|| Regression {
            what: format!("a retention would shrink: {name} would be {new} instead of {old}"),
            repair: format!("set {}={old}", key_for_all_topics(name)),
        })
    };
    RETENTION_KEYS.into_iter().chain([OFFSETS_RETENTION]).filter_map(compare).collect()
}

fn of_restrictions(old: &Settings, new: &Settings) -> Vec<Regression> {
    let regression = |Restriction { setting, repair, .. }| Regression {
        what: format!("Kafka has {setting}, which ketcd would not enforce"),
        repair,
    };
    Restriction::missing(old, new).into_iter().map(regression).collect()
}

/// Finds the plug-ins that have protected the old cluster. No setting of the new cluster replaces a plug-in,
/// so the operator confirms its loss in the old settings.
fn of_plug_ins(old: &Settings, new: &Settings) -> Vec<Regression> {
    let of_new = PlugIn::all_in(new);
    let mut found = Vec::new();
    for plug_in in PlugIn::all_in(old) {
        let PlugIn { setting, class, .. } = &plug_in;
        let repair = match plug_in.key() {
            AUTHORIZER => format!(
                "write the rules of {class} as ACLs, and then set {AUTHORIZER}={STANDARD_AUTHORIZER} in \
                 {IN_A_COPY}"
            ),
            PRINCIPAL_BUILDER if old.text(AUTHORIZER).is_some() => format!(
                "make sure that the ACLs name each client as User:NAME, with the name of its login or its \
                 certificate, and then remove {setting} from {IN_A_COPY}"
            ),
            // Without ACLs, the name of a client grants nothing.
            PRINCIPAL_BUILDER => continue,
            // The check of the broker's start refuses the plug-in, if a listener would use it.
            _ if of_new.iter().any(|same| same.setting == *setting) => continue,
            _ => format!("if you can do without {class}, remove {setting} from {IN_A_COPY}"),
        };
        let what = format!("Kafka has {setting}={class}, which ketcd cannot run: {}", plug_in.consequence());
        found.push(Regression { what, repair });
    }

    let authorizer = of_new.into_iter().find(|plug_in| plug_in.key() == AUTHORIZER);
    found.extend(authorizer.map(|PlugIn { class, .. }| Regression {
        what: format!("ketcd's settings have {AUTHORIZER}={class}, whose rules ketcd would not enforce"),
        repair: format!("set {AUTHORIZER}={STANDARD_AUTHORIZER}"),
    }));
    found
}

fn of_acls(old: &Settings, new: &Settings) -> Option<Regression> {
    old.text(AUTHORIZER)?;
    if new.text(AUTHORIZER).is_none() {
        return Some(Regression {
            what: "ACLs would not be enforced".to_owned(),
            repair: format!("set {AUTHORIZER}={STANDARD_AUTHORIZER}"),
        });
    }

    (new.boolean(ALLOW_EVERYONE) && !old.boolean(ALLOW_EVERYONE)).then(|| Regression {
        what: "resources without ACLs would be open to everyone".to_owned(),
        repair: format!("set {ALLOW_EVERYONE}=false"),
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
            repair: format!("set SASL for {name} in {PROTOCOL_MAP}, or SSL with ssl.client.auth=required"),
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
        key.takes_effect() && !key.ketcd && !key.sensitive() && !is_own && !is_security_key(key.name)
    });

    let of_keys = keys.map(|key| (key.name, [old, new].map(|settings| settings.value(key.name).to_text())));
    let of_logins = LOGIN_RULES.map(|name| (name, [old, new].map(|settings| describe_rule(settings, name))));
    of_keys
        .chain(of_logins)
        .chain([("listeners", [old, new].map(describe_listeners))])
        .map(|(name, [old, new])| Changed { name, old, new })
        .filter(|changed| changed.old != changed.new)
        .collect()
}

/// Lists the different values that one of [`LOGIN_RULES`] has on the listeners that use it. Returns its
/// default if no listener does.
fn describe_rule(settings: &Settings, name: &str) -> String {
    let uses_rule = |ListenerConfig { security, .. }: &ListenerConfig| {
        if name.starts_with("ssl.") { security.tls.is_some() } else { security.sasl.is_some() }
    };
    let values_of = |ListenerConfig { name: listener, security, .. }: ListenerConfig| -> Vec<String> {
        let mechanisms = match security.sasl {
            Some(sasl) if name.starts_with("connections.") => sasl.mechanisms.into_iter().map(Some).collect(),
            _ => vec![name.starts_with("sasl.oauthbearer.").then_some(Mechanism::OauthBearer)],
        };
        mechanisms.into_iter().map(|one| settings.value_of_listener(&listener, one, name).to_text()).collect()
    };
    let values: BTreeSet<String> =
        listeners::bound(settings).into_iter().filter(uses_rule).flat_map(values_of).collect();

    if values.is_empty() {
        return Settings::default().value(name).to_text();
    }
    Vec::from_iter(values).join(" and ")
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
        found
            .into_iter()
            .map(|one| one.repair.trim_start_matches("set ").to_owned())
            .collect::<Vec<_>>()
            .join(" ")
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
    fn authorizer_that_is_not_kafkas_own_is_refused_on_either_side() {
        let own = format!("{AUTHORIZER}={STANDARD_AUTHORIZER}");
        for class in ["org.openpolicyagent.kafka.OpaAuthorizer", "com.example.StandardAuthorizer"] {
            let foreign = format!("{AUTHORIZER}={class}");
            assert!(repairs(&foreign, &own).contains(&format!("the rules of {class} as ACLs")));
            assert_eq!(repairs(&own, &foreign), own);
            assert_eq!(repairs("", &foreign), own);
        }

        for class in ["kafka.security.auth.SimpleAclAuthorizer", "StandardAuthorizer", STANDARD_AUTHORIZER] {
            let of_kafka = format!("{AUTHORIZER}={class}");
            assert_eq!(repairs(&of_kafka, &of_kafka), "");
        }
    }

    #[test]
    fn principal_builder_is_refused_if_acls_depend_on_it() {
        let acls = format!("{AUTHORIZER}={STANDARD_AUTHORIZER} controller.listener.names=CONTROLLER");
        for (prefix, is_refused) in
            [("", true), ("listener.name.ssl.", true), ("listener.name.controller.", false)]
        {
            let builder = format!("{prefix}{PRINCIPAL_BUILDER}=com.example.Groups");
            let repair = repairs(&format!("{acls} {builder}"), &acls);
            assert_eq!(
                repair.contains(&format!("remove {prefix}{PRINCIPAL_BUILDER}")),
                is_refused,
                "{repair}"
            );
            assert_eq!(repairs(&builder, ""), "");
        }
    }

    #[test]
    fn lost_login_rules_and_more_super_users_are_listed() {
        let listeners = "listeners=SASL_SSL://:9093,SSL://:9094";
        for (old, new, name) in [
            ("sasl.oauthbearer.expected.audience=kafka", "", "sasl.oauthbearer.expected.audience"),
            (
                "listener.name.ssl.ssl.principal.mapping.rules=RULE:^CN=(.*)$/$1/",
                "",
                "ssl.principal.mapping.rules",
            ),
            ("listener.name.sasl_ssl.ssl.client.auth=required", "", "ssl.client.auth"),
            ("super.users=User:a", "super.users=User:a;User:admin", "super.users"),
        ] {
            let old = read(&format!("{listeners} {old}")).0;
            let new = read(&format!("{listeners} {new}")).0;
            assert_eq!(changes(&old, &new).iter().map(|changed| changed.name).collect::<Vec<_>>(), [name]);
            assert_eq!(changes(&old, &old), []);
        }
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
