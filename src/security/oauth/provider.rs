//! When the keys of a token provider are requested: at the start, at intervals, and when a token has an
//! unknown key.

use std::time::Duration;

use ketcd_base::types::Backoff;

use super::{KeySet, TokenVerifier};
use crate::http::{FetchError, HttpClient};
use crate::tls::TlsSettings;

/// The pause after a request that a token has caused. Anyone can send such tokens, and must not make the
/// broker flood the provider.
const RATE_LIMIT: Duration = Duration::from_secs(2);
/// Interval between two reads of a file, and after a failed request.
const READ_AGAIN: Duration = Duration::from_secs(5);

/// Where the keys are: `sasl.oauthbearer.jwks.endpoint.*`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyProvider {
    /// A `file:`, `http:` or `https:` URL.
    pub url: String,
    /// The certificates for `https:`.
    pub tls: TlsSettings,
    /// Interval between two requests.
    pub refresh: Duration,
    /// The first pause after a failed request at the start.
    pub backoff: Duration,
    /// The sum of those pauses.
    pub backoff_max: Duration,
}

impl KeyProvider {
    async fn keys(&self) -> Result<KeySet, FetchError> {
        let ca_setting = "ssl.truststore.location among the options of sasl.jaas.config";
        let text =
            HttpClient { tls: self.tls.clone(), ca_setting, ..HttpClient::default() }.get(&self.url).await?;
        KeySet::parse(&text).map_err(FetchError::permanent)
    }

    /// Requests the keys, and tries again after failures that may be temporary.
    pub async fn first_keys(&self) -> Result<KeySet, FetchError> {
        let backoff = Backoff::new(self.backoff.max(Duration::from_millis(1)), self.backoff_max);
        let mut left = self.backoff_max;
        let mut failures = 0;
        loop {
            match self.keys().await {
                Err(FetchError::Temporary(_)) if !left.is_zero() => failures += 1,
                result => return result,
            }

            let pause = backoff.after(failures).min(left);
            tokio::time::sleep(pause).await;
            left -= pause;
        }
    }

    /// Keeps the keys of `verifier` current, and never returns. `report` learns whether each request has
    /// changed them. If one fails, the old keys stay.
    pub async fn follow(&self, verifier: &TokenVerifier, mut report: impl FnMut(Result<bool, FetchError>)) {
        let usual = if self.url.starts_with("file:") { READ_AGAIN } else { self.refresh.max(READ_AGAIN) };
        let mut interval = usual;
        loop {
            let is_for_token = tokio::time::timeout(interval, verifier.keys_wanted.notified()).await.is_ok();
            let result = self.keys().await.map(|keys| verifier.set_keys(keys));
            interval = if result.is_ok() { usual } else { READ_AGAIN };
            report(result);
            verifier.is_rate_limited.send_replace(is_for_token);
            if is_for_token {
                tokio::time::sleep(RATE_LIMIT).await;
                verifier.is_rate_limited.send_replace(false);
            }
        }
    }
}
