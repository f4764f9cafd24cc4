//! Builds the settings of OAUTHBEARER from `sasl.oauthbearer.*`.

use ketcd_security::oauth::TokenRules;
use ketcd_security::oauth::provider::KeyProvider;
use ketcd_security::sasl::Mechanism;
use ketcd_security::tls::TlsSettings;

use super::Keys;
use crate::problem::{Problem, Severity};

impl Keys<'_> {
    pub(super) fn tokens(&self, problems: &mut Vec<Problem>) -> Option<(TokenRules, KeyProvider)> {
        let provider = KeyProvider {
            url: self.keys_url(problems)?,
            tls: self.tls_of_provider(problems),
            refresh: self.value("sasl.oauthbearer.jwks.endpoint.refresh.ms").into(),
            backoff: self.value("sasl.oauthbearer.jwks.endpoint.retry.backoff.ms").into(),
            backoff_max: self.value("sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms").into(),
        };
        let rules = TokenRules {
            audiences: self.list("sasl.oauthbearer.expected.audience"),
            issuer: self.text("sasl.oauthbearer.expected.issuer"),
            subject_claim: self.text("sasl.oauthbearer.sub.claim.name").unwrap_or_default(),
            clock_skew_seconds: self.value("sasl.oauthbearer.clock.skew.seconds").integer(),
        };
        Some((rules, provider))
    }

    fn keys_url(&self, problems: &mut Vec<Problem>) -> Option<String> {
        let key = "sasl.oauthbearer.jwks.endpoint.url";
        let Some(url) = self.text(key) else {
            problems.push(
                self.problem(key, format!("listener {} has no keys to check tokens with", self.listener))
                    .help(format!("{key}=https://PROVIDER/keys, or file:///PATH")),
            );
            return None;
        };
        if !["file:", "http://", "https://"].iter().any(|scheme| url.starts_with(scheme)) {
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
