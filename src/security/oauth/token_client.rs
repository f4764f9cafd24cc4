//! Gets the tokens with which a command logs in, by the grant "client credentials" (RFC 6749, section 4.4).

use std::time::Duration;

use ketcd_base::types::text::url_without_secrets;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::Secret;
use crate::http::{FetchError, HttpClient};

/// For a provider that does not say how long its token is valid.
const LIFETIME_DEFAULT_SECONDS: u32 = 60;

#[derive(Debug, thiserror::Error)]
#[error("no token from {url}: {cause}")]
pub struct NoToken {
    url: String,
    cause: ProviderError,
}

#[derive(Debug, thiserror::Error)]
enum ProviderError {
    #[error(transparent)]
    Fetch(#[from] FetchError),
    #[error("the response is not JSON")]
    NotJson,
    #[error("the response has no access_token")]
    NoAccessToken,
}

#[derive(Debug)]
pub struct TokenClient {
    /// As in Kafka, a `file:` has the token itself.
    url: String,
    /// Its login is the id and the secret of the client.
    http: HttpClient,
    /// The URL-encoded content of a request.
    form: String,
    last: Mutex<Option<Token>>,
}

#[derive(Debug)]
struct Token {
    text: Secret,
    renew_at: Instant,
}

impl TokenClient {
    /// `parameters` are the names and values that the provider gets beside the grant, such as `scope`.
    pub fn new(url: String, http: HttpClient, parameters: &[(&str, &str)]) -> Self {
        let mut form = "grant_type=client_credentials".to_owned();
        for (name, value) in parameters {
            form += &format!("&{name}={}", utf8_percent_encode(value, NON_ALPHANUMERIC));
        }
        Self { url, http, form, last: Mutex::default() }
    }

    /// A token that has most of its lifetime left.
    pub async fn token(&self) -> Result<Secret, NoToken> {
        let mut last = self.last.lock().await;
        if let Some(token) = last.as_ref().filter(|token| Instant::now() < token.renew_at) {
            return Ok(token.text.clone());
        }

        let token = if self.url.starts_with("file:") { self.read().await } else { self.request().await };
        let token = token.map_err(|cause| NoToken { url: url_without_secrets(&self.url), cause })?;
        Ok(last.insert(token).text.clone())
    }

    async fn read(&self) -> Result<Token, ProviderError> {
        let content = self.http.get(&self.url).await?;
        Ok(Token { text: String::from_utf8_lossy(&content).trim().into(), renew_at: Instant::now() })
    }

    async fn request(&self) -> Result<Token, ProviderError> {
        let content = self.http.post_form(&self.url, &self.form).await?;

        let response: Value = serde_json::from_slice(&content).map_err(|_| ProviderError::NotJson)?;
        let text =
            response.get("access_token").and_then(Value::as_str).ok_or(ProviderError::NoAccessToken)?;
        let seconds = response.get("expires_in").and_then(|seconds| u32::try_from(seconds.as_u64()?).ok());
        let lifetime = Duration::from_secs(seconds.unwrap_or(LIFETIME_DEFAULT_SECONDS).into());

        // A connection authenticates again after half of its session, and must get a new token then.
        Ok(Token { text: text.into(), renew_at: Instant::now() + lifetime / 4 })
    }
}
