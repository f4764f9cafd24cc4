//! Finds the SASL listeners of the new cluster that would admit clients whom the old cluster has refused.

use ketcd_security::oauth::TokenRules;
use ketcd_security::sasl::Mechanism;
use ketcd_security::sasl::listener::SaslConfig;

use super::{IN_A_COPY, Regression};
use crate::listeners;
use crate::merge::Settings;
use crate::registry::ListenerConfig;
use crate::security::oauth::{ANY_AUDIENCE, AUDIENCE, ISSUER};

/// Compares each SASL listener with the old listener on its port. If there is none, it is compared with all
/// old listeners, and must be as strict as one of those that have the mechanism.
pub fn regressions(old: &Settings, new: &Settings) -> Vec<Regression> {
    let before = listeners::bound(old);
    let mut found = Vec::new();
    for listener in listeners::bound(new) {
        let Some(sasl) = &listener.security.sasl else { continue };
        let same_port = before.iter().find(|old| old.port == listener.port);
        let earlier = same_port.map_or(before.as_slice(), std::slice::from_ref);
        found.extend(of_plain(old, earlier, &listener.name, sasl));
        found.extend(of_tokens(old, earlier, &listener.name, sasl));
    }
    found
}

fn has_scram(sasl: &SaslConfig) -> bool {
    sasl.mechanisms.iter().any(|mechanism| matches!(mechanism, Mechanism::Scram(_)))
}

/// In Kafka, SCRAM users never log in with PLAIN. In ketcd they do, unless the listener lists its users.
fn of_plain(old: &Settings, earlier: &[ListenerConfig], name: &str, new: &SaslConfig) -> Option<Regression> {
    let has_only_plain = |sasl: &SaslConfig| sasl.mechanisms.contains(&Mechanism::Plain) && !has_scram(sasl);
    let earlier: Vec<_> = earlier.iter().filter_map(|listener| listener.security.sasl.as_ref()).collect();
    // Bitnami's variables set this key, and their users are the users of PLAIN in both clusters.
    let has_same_users = old.is_set_by_user("scram.initial.users");

    let was_closed = earlier.iter().any(|sasl| has_only_plain(sasl)) && !has_same_users;
    (was_closed && has_only_plain(new) && new.plain_users.is_empty()).then(|| Regression {
        what: format!("all SCRAM users could log in with PLAIN on the listener {name}, which lists no users"),
        repair: format!(
            "list Kafka's PLAIN users as user_NAME=\"PASSWORD\" in listener.name.{}.plain.sasl.jaas.config",
            name.to_lowercase()
        ),
    })
}

fn of_tokens(old: &Settings, earlier: &[ListenerConfig], name: &str, new: &SaslConfig) -> Option<Regression> {
    let (new, _) = new.tokens.as_ref()?;
    let repairs = earlier.iter().filter_map(|listener| {
        let (rules, _) = listener.security.sasl.as_ref()?.tokens.as_ref()?;
        let any_audience = old.value_of_listener(&listener.name, Some(Mechanism::OauthBearer), ANY_AUDIENCE);
        Some(repair_of_tokens(rules, any_audience.into(), new))
    });

    let repair = repairs.collect::<Option<Vec<String>>>()?.into_iter().next()?;
    Some(Regression { what: format!("the listener {name} would accept tokens that Kafka refuses"), repair })
}

/// Says how `new` becomes as strict as `old`. Returns `None` if it is.
fn repair_of_tokens(old: &TokenRules, took_any_audience: bool, new: &TokenRules) -> Option<String> {
    let has_more = new.audiences.is_empty() || new.audiences.iter().any(|one| !old.audiences.contains(one));
    if !old.audiences.is_empty() && has_more {
        return Some(format!("set {AUDIENCE}={}", old.audiences.join(",")));
    }
    // Without an expected audience, Kafka before 4.4 refuses every token that has an audience.
    if new.audiences.is_empty() && !took_any_audience {
        return Some(format!(
            "set {AUDIENCE}, or if your tokens have no audience, set {ANY_AUDIENCE}=true also in {IN_A_COPY}"
        ));
    }
    old.issuer.as_ref().filter(|_| old.issuer != new.issuer).map(|issuer| format!("set {ISSUER}={issuer}"))
}
