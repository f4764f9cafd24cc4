//! Gets the tokens with which a command logs in, by the grant "client credentials" (RFC 6749, section 4.4).

use std::time::Duration;

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::security::Secret;
use crate::security::http::HttpClient;

/// For a provider that does not say how long its token is valid.
const LIFETIME_DEFAULT_SECONDS: u32 = 60;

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

    /// A token that has most of its lifetime left. The error is a sentence.
    pub async fn token(&self) -> Result<Secret, String> {
        let mut last = self.last.lock().await;
        if let Some(token) = last.as_ref().filter(|token| Instant::now() < token.renew_at) {
            return Ok(token.text.clone());
        }

        let token = if self.url.starts_with("file:") { self.read().await } else { self.request().await };
        let token = token.map_err(|why| format!("no token from {}: {why}", self.url))?;
        Ok(last.insert(token).text.clone())
    }

    async fn read(&self) -> Result<Token, String> {
        let content = self.http.get(&self.url).await.map_err(|error| error.to_string())?;
        Ok(Token { text: String::from_utf8_lossy(&content).trim().into(), renew_at: Instant::now() })
    }

    async fn request(&self) -> Result<Token, String> {
        let content = self.http.post_form(&self.url, &self.form).await.map_err(|error| error.to_string())?;

        let response: Value = serde_json::from_slice(&content).map_err(|_| "the response is not JSON")?;
        let text =
            response.get("access_token").and_then(Value::as_str).ok_or("the response has no access_token")?;
        let seconds = response.get("expires_in").and_then(|seconds| u32::try_from(seconds.as_u64()?).ok());
        let lifetime = Duration::from_secs(seconds.unwrap_or(LIFETIME_DEFAULT_SECONDS).into());

        // A connection authenticates again after half of its session, and must get a new token then.
        Ok(Token { text: text.into(), renew_at: Instant::now() + lifetime / 4 })
    }
}
