//! Builds the settings of OAUTHBEARER from `sasl.oauthbearer.*`.

use ketcd_base::types::text::url_without_secrets;
use ketcd_security::oauth::TokenRules;
use ketcd_security::oauth::provider::KeyProvider;
use ketcd_security::sasl::Mechanism;
use ketcd_security::tls::TlsSettings;

use super::Keys;
use crate::problem::{Problem, Severity};
use crate::value::Value;

pub const AUDIENCE: &str = "sasl.oauthbearer.expected.audience";
pub const ISSUER: &str = "sasl.oauthbearer.expected.issuer";
pub const ANY_AUDIENCE: &str = "sasl.oauthbearer.allow.unverified.audience";
const ANY_ISSUER: &str = "sasl.oauthbearer.allow.unverified.issuer";

impl Keys<'_> {
    fn token_setting(&self, name: &str) -> Value {
        self.value_of_mechanism(Mechanism::OauthBearer, name)
    }

    fn token_text(&self, name: &str) -> Option<String> {
        self.token_setting(name).into()
    }

    pub(super) fn tokens(&self, problems: &mut Vec<Problem>) -> Option<(TokenRules, KeyProvider)> {
        let provider = KeyProvider {
            url: self.keys_url(problems)?,
            tls: self.tls_of_provider(problems),
            refresh: self.token_setting("sasl.oauthbearer.jwks.endpoint.refresh.ms").into(),
            backoff: self.token_setting("sasl.oauthbearer.jwks.endpoint.retry.backoff.ms").into(),
            backoff_max: self.token_setting("sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms").into(),
        };
        let rules = TokenRules {
            audiences: self.token_setting(AUDIENCE).into(),
            issuer: self.token_text(ISSUER),
            subject_claim: self.token_text("sasl.oauthbearer.sub.claim.name").unwrap_or_default(),
            clock_skew_seconds: self.token_setting("sasl.oauthbearer.clock.skew.seconds").integer(),
        };
        if rules.audiences.is_empty() {
            problems.extend(self.unverified(AUDIENCE, ANY_AUDIENCE, "that are meant for other applications"));
        }
        if rules.issuer.is_none() {
            problems.extend(self.unverified(ISSUER, ANY_ISSUER, "of other issuers that share these keys"));
        }
        Some((rules, provider))
    }

    /// The error for a claim without an `expected` value, unless the setting `waiver` allows that.
    fn unverified(&self, expected: &str, waiver: &str, which_tokens: &str) -> Option<Problem> {
        let is_allowed: bool = self.token_setting(waiver).into();
        let what = format!("listener {} has OAUTHBEARER, but {expected} is not set", self.listener);
        (!is_allowed).then(|| {
            self.problem("sasl.enabled.mechanisms", what)
                .detail(format!("tokens {which_tokens} could log in"))
                .help(format!("set {expected} to the value in your tokens"))
                .help(format!("to accept any value: {waiver}=true"))
        })
    }

    fn keys_url(&self, problems: &mut Vec<Problem>) -> Option<String> {
        let key = "sasl.oauthbearer.jwks.endpoint.url";
        let Some(url) = self.token_text(key) else {
            problems.push(
                self.problem(key, format!("listener {} has no keys to check tokens with", self.listener))
                    .help(format!("{key}=https://PROVIDER/keys, or file:///PATH")),
            );
            return None;
        };
        if !["file:", "http://", "https://"].iter().any(|scheme| url.starts_with(scheme)) {
            let url = url_without_secrets(&url);
            problems.push(
                self.problem(key, format!("{key} = {url:?} is not a file:, http: or https: URL")).about(key),
            );
        }
        Some(url)
    }

    /// Returns the TLS settings for connections to the OAuth provider. As in Kafka, they are the `ssl.*`
    /// options of the login module. The listener's `ssl.*` settings do not apply.
    fn tls_of_provider(&self, problems: &mut Vec<Problem>) -> TlsSettings {
        let mut malformed = Vec::new();
        let jaas = self.jaas(Mechanism::OauthBearer, &mut malformed);
        // The listener also works without this entry, with the CAs of the system.
        problems
            .extend(malformed.into_iter().map(|problem| Problem { severity: Severity::Warning, ..problem }));
        let option = |name: &str| jaas.as_ref()?.get(name);
        TlsSettings {
            checks_name: option("ssl.endpoint.identification.algorithm") != Some(""),
            ..TlsSettings::of_settings(|name| {
                option(name).filter(|value| !value.is_empty()).map(str::to_owned)
            })
        }
    }
}
