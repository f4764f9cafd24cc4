//! SASL OAUTHBEARER: signed tokens of clients (RFC 7628, RFC 7519).
//!
//! A token is accepted only if it has an allowed algorithm, a signature by a key of the key set, an
//! expiration, and the configured issuer and audience. Without a key set, the listener does not start
//! (rule X8).

mod key_set;
pub mod provider;
#[cfg(test)]
mod tests;
pub mod token_client;

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
pub use key_set::KeySet;
use serde::Deserialize;
use serde_json::Value;
use tokio::sync::{Notify, watch};

use super::Secret;
use super::login_error::{Field, LoginError};

/// How long an authentication waits for the key set if its token names an unknown key.
const NEW_KEYS_WAIT: Duration = Duration::from_secs(5);

/// What tokens must have: `sasl.oauthbearer.*`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TokenRules {
    /// Accepted values of `aud`; empty: any.
    pub audiences: Vec<String>,
    /// Accepted value of `iss`; `None`: any.
    pub issuer: Option<String>,
    /// Name of the claim with the user's name.
    pub subject_claim: String,
    /// Allowed difference between the clocks, in seconds.
    pub clock_skew_seconds: i64,
}

/// Why a token is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    /// It is not a signed token.
    #[error("the token is malformed")]
    Malformed,
    /// `none`, or an algorithm that does not fit to the key.
    #[error("the token's algorithm is not allowed")]
    Algorithm,
    /// No key of the set has the token's key id.
    #[error("the key set has no key for this token")]
    UnknownKey,
    /// The signature is wrong.
    #[error("the token's signature is wrong")]
    Signature,
    /// It has expired, or has no expiration.
    #[error("the token has expired")]
    Expired,
    #[error("the token is not valid yet")]
    NotYetValid,
    /// Another issuer.
    #[error("the token has another issuer")]
    Issuer,
    /// Another audience.
    #[error("the token is for another audience")]
    Audience,
    #[error("the client wants to act as another user than that of its token")]
    OtherUser,
    /// No name.
    #[error("the token names no user")]
    Subject,
}

/// A valid token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Claims {
    pub user: String,
    /// When the token expires, in seconds since the Unix epoch.
    pub expires_seconds: i64,
}

/// Checks tokens with the newest key set.
#[derive(Debug)]
pub struct TokenVerifier {
    /// What tokens must have.
    pub rules: TokenRules,
    keys: ArcSwap<KeySet>,
    /// Notified when a token may have been signed with a newer key.
    keys_wanted: Notify,
    /// Changes after each request for the keys. True while the next request has to wait.
    is_rate_limited: watch::Sender<bool>,
}

impl TokenVerifier {
    /// Checks tokens with `keys`.
    pub fn new(rules: TokenRules, keys: KeySet) -> Self {
        Self {
            rules,
            keys: ArcSwap::from_pointee(keys),
            keys_wanted: Notify::new(),
            is_rate_limited: watch::Sender::new(false),
        }
    }

    /// Replaces the keys. Returns whether they changed.
    fn set_keys(&self, keys: KeySet) -> bool {
        let has_changed = **self.keys.load() != keys;
        if has_changed {
            self.keys.store(Arc::new(keys));
        }
        has_changed
    }

    /// Checks the token of a client. If it may have a newer key, the keys are requested again
    /// ([`provider::KeyProvider::follow`]).
    pub async fn log_in(&self, bearer: &Bearer, now_seconds: impl Fn() -> i64) -> Result<Claims, TokenError> {
        let check = || self.check(bearer.token.reveal(), now_seconds());
        let mut requests = self.is_rate_limited.subscribe();
        let is_rate_limited = *requests.borrow_and_update();
        let mut checked = check();
        // Some providers give a new key the id of the old one, or no id.
        if matches!(checked, Err(TokenError::UnknownKey | TokenError::Signature)) {
            self.keys_wanted.notify_one();
            if !is_rate_limited && tokio::time::timeout(NEW_KEYS_WAIT, requests.changed()).await.is_ok() {
                checked = check();
            }
        }
        let claims = checked?;
        let is_other = bearer.acts_as.as_ref().is_some_and(|user| *user != claims.user);
        if is_other { Err(TokenError::OtherUser) } else { Ok(claims) }
    }

    /// Checks a token with the present keys. `now_seconds` is the time since the Unix epoch.
    pub fn check(&self, token: &str, now_seconds: i64) -> Result<Claims, TokenError> {
        #[derive(Deserialize)]
        struct Header {
            alg: String,
            kid: Option<String>,
        }
        let (signed, signature) = token.rsplit_once('.').ok_or(TokenError::Malformed)?;
        let (header, payload) = signed.split_once('.').ok_or(TokenError::Malformed)?;
        let json = |text: &str| decode(text).ok_or(TokenError::Malformed);
        let header: Header = serde_json::from_slice(&json(header)?).map_err(|_| TokenError::Malformed)?;
        self.keys.load().check(header.kid.as_deref(), &header.alg, signed.as_bytes(), &json(signature)?)?;
        let claims: Value = serde_json::from_slice(&json(payload)?).map_err(|_| TokenError::Malformed)?;
        self.check_claims(&claims, now_seconds)
    }

    fn check_claims(&self, claims: &Value, now_seconds: i64) -> Result<Claims, TokenError> {
        let rules = &self.rules;
        // A fraction of a second is allowed (`NumericDate`).
        #[allow(clippy::cast_possible_truncation, reason = "seconds")]
        let time = |name: &str| claims.get(name).and_then(Value::as_f64).map(|seconds| seconds as i64);
        let expires_seconds = time("exp").ok_or(TokenError::Expired)?;
        if now_seconds >= expires_seconds.saturating_add(rules.clock_skew_seconds) {
            return Err(TokenError::Expired);
        }
        let is_early =
            |name| time(name).is_some_and(|from| now_seconds.saturating_add(rules.clock_skew_seconds) < from);
        if is_early("nbf") || is_early("iat") {
            return Err(TokenError::NotYetValid);
        }
        let text = |name: &str| claims.get(name).and_then(Value::as_str);
        if rules.issuer.is_some() && rules.issuer.as_deref() != text("iss") {
            return Err(TokenError::Issuer);
        }
        let is_expected = |audience: &Value| {
            audience
                .as_str()
                .is_some_and(|audience| rules.audiences.iter().any(|expected| expected == audience))
        };
        let fits = match claims.get("aud") {
            _ if rules.audiences.is_empty() => true,
            Some(Value::Array(all)) => all.iter().any(is_expected),
            Some(one) => is_expected(one),
            None => false,
        };
        if !fits {
            return Err(TokenError::Audience);
        }
        let user = text(&rules.subject_claim).filter(|user| !user.is_empty()).ok_or(TokenError::Subject)?;
        Ok(Claims { user: user.to_owned(), expires_seconds })
    }
}

fn decode(text: &str) -> Option<Vec<u8>> {
    URL_SAFE_NO_PAD.decode(text.trim_end_matches('=')).ok()
}

/// What a client sends to authenticate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Bearer {
    pub token: Secret,
    /// The authorization identity. It must be the token's user.
    pub acts_as: Option<String>,
}

/// Reads the client's only message: `n,,^Aauth=Bearer TOKEN^A^A`, or with `n,a=USER,`.
pub fn read_bearer(message: &[u8]) -> Result<Bearer, LoginError> {
    let text = std::str::from_utf8(message).map_err(|_| LoginError::NotUtf8)?;
    let (header, fields) = text.split_once('\u{1}').ok_or(LoginError::Missing(Field::Token))?;

    let identity = header.strip_prefix("n,").or_else(|| header.strip_prefix("y,"));
    let identity = identity.ok_or(LoginError::ChannelBinding)?;
    let acts_as = match identity.strip_suffix(',').ok_or(LoginError::Malformed(Field::Header))? {
        "" | "a=" => None,
        named => Some(named.strip_prefix("a=").ok_or(LoginError::Malformed(Field::Header))?),
    };
    let acts_as = acts_as.map(|name| name.replace("=2C", ",").replace("=3D", "="));

    let token = fields.split('\u{1}').find_map(|field| field.strip_prefix("auth="));
    let token = token.ok_or(LoginError::Missing(Field::Token))?;
    let (scheme, token) = token.split_once(' ').ok_or(LoginError::NotBearerToken)?;
    if !scheme.eq_ignore_ascii_case("bearer") {
        return Err(LoginError::NotBearerToken);
    }
    Ok(Bearer { token: token.trim().into(), acts_as })
}
