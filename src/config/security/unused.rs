//! Finds security settings that nothing uses: a listener has another name or protocol than its user thinks.
//!
//! A refused or misspelt key is an error only if it would have an effect.

use std::collections::{BTreeMap, BTreeSet};

use ketcd_security::sasl::listener::SecurityProtocol;

use super::plug_ins::is_built_in;
use crate::key::{Key, Support};
use crate::merge::{Setting, Settings, is_security_key, listener_id, shown};
use crate::problem::{Problem, Severity};
use crate::registry::{BROKER_KEYS, BrokerConfig};

/// Other keys that protect a broker: if one is misspelt, the broker may be open to everyone.
const ALSO_PROTECT: &[&str] = &[
    "admin.metrics.token",
    "admin.tls",
    "admin.token",
    "authorizer.class.name",
    "listener.security.protocol.map",
    "security.inter.broker.protocol",
    "super.users",
];

/// Adds an error for each refused key, and one warning for each reason why keys have no effect. Makes errors
/// of the warnings about misspelt keys.
pub fn check(settings: &Settings, keys: &BrokerConfig, problems: &mut Vec<Problem>) {
    let mut unused = Unused::default();
    let of_all = Used::new(keys);
    for problem in problems.iter_mut().filter(|problem| problem.is_unknown) {
        let meant = problem.key.as_deref().and_then(|name| BROKER_KEYS.misspelt(name));
        if meant.is_some_and(|name| of_all.protects(name)) {
            problem.severity = Severity::Error;
        }
    }
    for name in settings.set_keys().filter(|name| settings.is_set_by_user(name)) {
        let Some(key) = BROKER_KEYS.get(name) else { continue };
        let Some(setting) = settings.get(name) else { continue };
        unused.check(name, key, &setting, of_all.reason(name), problems);
    }
    let protocols: BTreeMap<String, SecurityProtocol> =
        keys.listeners.iter().map(|one| (listener_id(&one.name), one.security.protocol())).collect();
    let names: Vec<&str> = keys.listeners.iter().map(|one| one.name.as_str()).collect();
    let no_such_listener = format!("listeners names only {}", names.join(", "));
    let controllers: BTreeSet<String> =
        settings.list("controller.listener.names").iter().map(|name| listener_id(name)).collect();
    for (name, setting) in settings.of_listeners().filter(|(name, _)| !controllers.contains(&name.listener)) {
        let Some(key) = BROKER_KEYS.get(name.name) else { continue };
        let reason = match protocols.get(&name.listener) {
            // Errors of the listeners are reported already.
            None if protocols.is_empty() => continue,
            None => Some(no_such_listener.as_str()),
            Some(protocol) => Used::of_listener(*protocol).reason(name.name),
        };
        unused.check(&name.to_string(), key, setting, reason, problems);
    }
    problems.extend(unused.0.into_iter().map(|(reason, keys)| {
        let problem = Problem::warning(format!("these keys have no effect: {reason}"));
        keys.into_iter().fold(problem, Problem::detail)
    }));
}

/// The keys without effect, by reason.
#[derive(Default)]
struct Unused(BTreeMap<String, Vec<String>>);

impl Unused {
    fn check(
        &mut self,
        name: &str,
        key: &Key,
        setting: &Setting,
        reason: Option<&str>,
        problems: &mut Vec<Problem>,
    ) {
        let text = setting.value.to_text();
        if matches!(key.tier, Support::NoEffect(_))
            || text == key.default.unwrap_or_default()
            || is_built_in(key.name, &text)
        {
            return;
        }
        if let Some(reason) = reason {
            self.0.entry(reason.to_owned()).or_default().push(format!("{name} ({})", setting.origin));
        } else if let Support::Refused(hint) = key.tier {
            let problem = Problem::error(format!("{} is refused", shown(name, key, &text))).about(name);
            problems.push(problem.at(&setting.origin).help(hint));
        }
    }
}

/// What the listeners of a broker, or one of them, use.
struct Used {
    tls: bool,
    /// TLS without SASL. `ssl.client.auth` applies to other listeners only if it is set for them, as in Kafka
    /// (KIP-684).
    only_tls: bool,
    sasl: bool,
    access: bool,
}

impl Used {
    fn new(keys: &BrokerConfig) -> Self {
        let protocols = || keys.listeners.iter().map(|one| one.security.protocol());
        // Errors of the listeners are reported already.
        let unknown = keys.listeners.is_empty();
        Self {
            tls: unknown || keys.admin_tls || protocols().any(SecurityProtocol::has_tls),
            only_tls: unknown || protocols().any(|protocol| protocol == SecurityProtocol::Ssl),
            sasl: unknown || protocols().any(SecurityProtocol::has_sasl),
            access: keys.access.is_some(),
        }
    }

    const fn of_listener(protocol: SecurityProtocol) -> Self {
        let tls = protocol.has_tls();
        Self { tls, only_tls: tls, sasl: protocol.has_sasl(), access: true }
    }

    /// Whether the key called `name` is a security key and has an effect.
    fn protects(&self, name: &str) -> bool {
        let has_effect = |key: &Key| !matches!(key.tier, Support::NoEffect(_)) && self.reason(name).is_none();
        (is_security_key(name) || ALSO_PROTECT.contains(&name))
            && BROKER_KEYS.get(name).is_some_and(has_effect)
    }

    /// Why the key called `name` has no effect; `None` if it has one.
    fn reason(&self, name: &str) -> Option<&'static str> {
        let no_tls = "their listeners have neither the protocol SSL nor SASL_SSL";
        let no_sasl = "their listeners have neither the protocol SASL_PLAINTEXT nor SASL_SSL";
        let rules = [
            ("ssl.", self.tls, no_tls),
            (
                "ssl.client.auth",
                self.only_tls,
                "listeners with SASL_SSL have their own: listener.name.NAME.ssl.client.auth",
            ),
            ("sasl.", self.sasl, no_sasl),
            ("connections.max.reauth.ms", self.sasl, no_sasl),
            ("super.users", self.access, "authorizer.class.name is not set"),
        ];
        let broken = rules.into_iter().find(|(prefix, is_used, _)| name.starts_with(prefix) && !is_used);
        broken.map(|(_, _, reason)| reason)
    }
}
