//! The JWKS keys with which the listeners of a running broker verify OAUTHBEARER tokens.

use std::collections::BTreeMap;
use std::sync::Arc;

use anyhow::Context as _;
use futures_util::future::join_all;
use ketcd_base::info;
use ketcd_base::types::text::url_without_secrets;
use ketcd_broker::context::BrokerContext;
use ketcd_client::reports::{Message, Problem, ProblemKind};
use ketcd_config::ListenerConfig;
use ketcd_security::http::FetchError;
use ketcd_security::oauth::TokenVerifier;
use ketcd_security::oauth::provider::KeyProvider;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

/// By the name of the listener.
#[derive(Clone, Default)]
pub struct TokenKeys(BTreeMap<String, (Arc<TokenVerifier>, KeyProvider)>);

impl TokenKeys {
    /// Requests the keys of each listener with OAUTHBEARER.
    pub async fn load(listeners: &[ListenerConfig]) -> anyhow::Result<Self> {
        let mut all = BTreeMap::new();
        for ListenerConfig { name, security, .. } in listeners {
            let Some((rules, provider)) = security.sasl.as_ref().and_then(|sasl| sasl.tokens.clone()) else {
                continue;
            };
            let keys = provider
                .first_keys()
                .await
                .with_context(|| format!("listener {name}: {}", url_without_secrets(&provider.url)))?;
            all.insert(name.clone(), (Arc::new(TokenVerifier::new(rules, keys)), provider));
        }
        Ok(Self(all))
    }

    pub fn verifier(&self, listener: &str) -> Option<Arc<TokenVerifier>> {
        self.0.get(listener).map(|(verifier, _)| Arc::clone(verifier))
    }

    /// Keeps the keys current until `stop`. While that fails, the broker has a warning.
    pub async fn follow(self, cx: Arc<BrokerContext>, stop: CancellationToken) {
        let cx = &cx;
        let failures = &Mutex::new(BTreeMap::new());
        let follow = self.0.iter().map(|(listener, (verifier, provider))| {
            provider.follow(verifier, move |result| {
                if result == Ok(true) {
                    info!(listener, "new JWKS keys verify the OAUTHBEARER tokens of clients");
                }
                let mut failures = failures.lock();
                match result {
                    Ok(_) => failures.remove(listener),
                    Err(error) => failures.insert(listener, warning(listener, provider, &error)),
                };
                let first = failures
                    .values()
                    .next()
                    .map(|first| Problem { count: failures.len() as u64, ..first.clone() });
                cx.health.set(ProblemKind::TokenKeysNotRead, first);
            })
        });
        stop.run_until_cancelled(join_all(follow)).await;
    }
}

fn warning(listener: &str, provider: &KeyProvider, error: &FetchError) -> Problem {
    Message {
        fact: &format!(
            "the JWKS keys that verify OAUTHBEARER tokens on listener {listener} cannot be read \
            from {} ({error})",
            url_without_secrets(&provider.url)
        ),
        consequence: "the broker keeps using the old keys. Tokens with a new key are refused, and the broker \
            cannot start again",
        repair: "repair the provider, or correct sasl.oauthbearer.jwks.endpoint.url",
    }
    .of(ProblemKind::TokenKeysNotRead, 1)
}
