//! The client's side of SASL authentication, and of re-authentication before the session expires (KIP-368).

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use ketcd_base::types::random;
use ketcd_protocol::error::ErrorCode;
use ketcd_security::client::{BearerSettings, ClientSecurity};
use ketcd_security::sasl::scram::ClientExchange;
use ketcd_security::sasl::{Credentials, LoginError, Mechanism};
use tokio::time::Instant;

use super::messages::{SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest};
use super::{BrokerConn, ClientError, StrBytes};

/// The version of SaslHandshake after which tokens are sent in SaslAuthenticate.
const HANDSHAKE_VERSION: i16 = 1;

/// When and how a connection whose session expires re-authenticates.
#[derive(Debug)]
pub(super) struct Reauthentication {
    credentials: Credentials,
    bearer: Arc<BearerSettings>,
    due: Instant,
}

impl Reauthentication {
    /// `None` if the session does not expire. Half of the session is left for a request that is delayed on
    /// its way.
    fn of_session(
        credentials: &Credentials,
        bearer: &Arc<BearerSettings>,
        begun: Instant,
        lifetime_ms: i64,
    ) -> Option<Self> {
        let lifetime = Duration::from_millis(u64::try_from(lifetime_ms).ok().filter(|ms| *ms > 0)?);
        Some(Self {
            credentials: credentials.clone(),
            bearer: Arc::clone(bearer),
            due: begun.checked_add(lifetime / 2)?,
        })
    }
}

impl BrokerConn {
    /// Authenticates, if `security` has a user.
    ///
    /// Errors: [`ClientError::Login`] if the broker refuses the user, else see [`ClientError`].
    pub async fn log_in(&mut self, security: &ClientSecurity) -> Result<(), ClientError> {
        let Some(credentials) = security.credentials() else { return Ok(()) };
        self.log_in_with(&credentials, &security.bearer).await
    }

    /// The time until the connection has to re-authenticate; `None` means never.
    pub(super) fn until_next_login(&self) -> Option<Duration> {
        self.next_login.as_ref().map(|next| next.due.saturating_duration_since(tokio::time::Instant::now()))
    }

    /// No request may be in flight. A broker allows re-authentication after the session has expired, so an
    /// idle connection can wait.
    pub(super) async fn reauthenticate_if_due(&mut self) -> Result<(), ClientError> {
        match self.next_login.take_if(|next| next.due <= tokio::time::Instant::now()) {
            // The future is boxed, so that authentication does not enlarge the future of every call.
            Some(next) => Box::pin(self.log_in_with(&next.credentials, &next.bearer)).await,
            None => Ok(()),
        }
    }

    fn log_in_with<'a>(
        &'a mut self,
        credentials: &'a Credentials,
        bearer: &'a Arc<BearerSettings>,
    ) -> BoxFuture<'a, Result<(), ClientError>> {
        Box::pin(async move {
            let begun = tokio::time::Instant::now();
            let current = self.with_current_token(credentials, bearer).await?;
            self.choose(credentials.mechanism).await?;
            let lifetime_ms = self.authenticate(&current, &bearer.extensions).await?.session_lifetime_ms;
            self.next_login =
                Reauthentication::of_session(credentials, bearer, begun, lifetime_ms).map(Box::new);
            Ok(())
        })
    }

    async fn with_current_token(
        &mut self,
        credentials: &Credentials,
        bearer: &BearerSettings,
    ) -> Result<Credentials, ClientError> {
        let mut current = credentials.clone();
        if let Some(tokens) = &bearer.tokens {
            current.password = tokens
                .token()
                .await
                .map_err(|error| self.login_failed(credentials.mechanism, error.to_string()))?;
        }
        Ok(current)
    }

    /// Whether the broker accepts the credentials, on a connection that is not authenticated. `None` if the
    /// mechanism is not enabled.
    pub async fn accepts(&mut self, credentials: &Credentials) -> Result<Option<bool>, ClientError> {
        match self.choose(credentials.mechanism).await {
            Err(ClientError::Login { .. }) => return Ok(None),
            chosen => chosen?,
        }
        match self.authenticate(credentials, &[]).await {
            Err(ClientError::Login { .. }) => Ok(Some(false)),
            accepted => accepted.map(|_| Some(true)),
        }
    }

    async fn choose(&mut self, mechanism: Mechanism) -> Result<(), ClientError> {
        let request =
            SaslHandshakeRequest::default().with_mechanism(StrBytes::from_static_str(mechanism.name()));
        let response = self.request(&request, HANDSHAKE_VERSION, self.timeout).await?;
        if response.error_code != 0 {
            let offered: Vec<&str> = response.mechanisms.iter().map(StrBytes::as_str).collect();
            let why = match offered.as_slice() {
                [] => "this listener does not use SASL: check the port and security.protocol".to_owned(),
                offered => format!("the broker offers {}", offered.join(", ")),
            };
            return Err(self.login_failed(mechanism, why));
        }
        Ok(())
    }

    /// Returns the broker's last response.
    async fn authenticate(
        &mut self,
        credentials: &Credentials,
        extensions: &[String],
    ) -> Result<SaslAuthenticateResponse, ClientError> {
        let Credentials { mechanism, user, password } = credentials;
        match mechanism {
            Mechanism::Plain => {
                let message = format!("\0{user}\0{}", password.reveal());
                self.send_token(*mechanism, message).await
            }
            Mechanism::OauthBearer => {
                let extensions: String =
                    extensions.iter().flat_map(|pair| [pair.as_str(), "\u{1}"]).collect();
                let message = format!("n,,\u{1}auth=Bearer {}\u{1}{extensions}\u{1}", password.reveal());
                let response = self.send_token(*mechanism, message).await?;
                // Apache Kafka refuses a token with a challenge, as RFC 7628 says.
                if !response.auth_bytes.is_empty() {
                    let why =
                        format!("the token was refused: {}", String::from_utf8_lossy(&response.auth_bytes));
                    return Err(self.login_failed(*mechanism, why));
                }
                Ok(response)
            }
            Mechanism::Scram(hash) => {
                let nonce = random::uuid().simple().to_string();
                let (exchange, first) = ClientExchange::begin(*hash, user, password, &nonce);
                let challenge = self.send_token(*mechanism, first).await?;
                let answered = exchange.respond(&challenge.auth_bytes);
                let (last, expected) =
                    answered.map_err(|why| self.login_failed(*mechanism, why.to_string()))?;
                let response = self.send_token(*mechanism, last).await?;
                if response.auth_bytes != expected {
                    let why = "the broker's SCRAM signature is wrong: it may be an impostor";
                    return Err(self.login_failed(*mechanism, why.to_owned()));
                }
                Ok(response)
            }
        }
    }

    async fn send_token(
        &mut self,
        mechanism: Mechanism,
        token: String,
    ) -> Result<SaslAuthenticateResponse, ClientError> {
        let request = SaslAuthenticateRequest::default().with_auth_bytes(Bytes::from(token));
        let response =
            self.request(&request, self.version_of::<SaslAuthenticateRequest>()?, self.timeout).await?;
        if response.error_code == 0 {
            return Ok(response);
        }
        let reason = response.error_message.map(|text| text.to_string());
        if reason == Some(mechanism.wrong_password_message()) {
            return Err(self.login_failed(mechanism, LoginError::WrongPassword.to_string()));
        }
        let code = || ErrorCode::from_code(response.error_code).map_or("an unknown error", ErrorCode::name);
        Err(self.login_failed(mechanism, reason.unwrap_or_else(|| code().to_owned())))
    }

    fn login_failed(&self, mechanism: Mechanism, reason: String) -> ClientError {
        ClientError::Login { address: Arc::clone(&self.address), mechanism: mechanism.name(), reason }
    }
}
