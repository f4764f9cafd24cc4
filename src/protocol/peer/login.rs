//! The client's side of a SASL login.

use std::sync::Arc;

use bytes::Bytes;

use super::messages::{SaslAuthenticateRequest, SaslHandshakeRequest};
use super::{Peer, PeerError, StrBytes};
use crate::protocol::error::ErrorCode;
use crate::security::client::ClientSecurity;
use crate::security::sasl::{Credentials, Mechanism};
use crate::security::scram::ClientExchange;
use crate::types::random;

/// The version of SaslHandshake after which tokens are sent in SaslAuthenticate.
const HANDSHAKE_VERSION: i16 = 1;

impl Peer {
    /// Logs in, if `security` has a user.
    ///
    /// Errors: [`PeerError::Login`] if the broker refuses the user, else see [`PeerError`].
    pub async fn log_in(&mut self, security: &ClientSecurity) -> Result<(), PeerError> {
        let Some(credentials) = security.credentials() else { return Ok(()) };
        self.choose(credentials.mechanism).await?;
        self.authenticate(credentials).await
    }

    /// Whether the broker accepts a login, on a connection without one. `None` if its listener does not offer the mechanism.
    pub async fn accepts(&mut self, credentials: &Credentials) -> Result<Option<bool>, PeerError> {
        match self.choose(credentials.mechanism).await {
            Err(PeerError::Login { .. }) => return Ok(None),
            chosen => chosen?,
        }
        match self.authenticate(credentials).await {
            Err(PeerError::Login { .. }) => Ok(Some(false)),
            accepted => accepted.map(|()| Some(true)),
        }
    }

    async fn choose(&mut self, mechanism: Mechanism) -> Result<(), PeerError> {
        let request =
            SaslHandshakeRequest::default().with_mechanism(StrBytes::from_static_str(mechanism.name()));
        let answer = self.call_at(&request, HANDSHAKE_VERSION).await?;
        if answer.error_code != 0 {
            let offered: Vec<&str> = answer.mechanisms.iter().map(StrBytes::as_str).collect();
            return Err(self.login_failed(mechanism, format!("the broker offers {}", offered.join(", "))));
        }
        Ok(())
    }

    async fn authenticate(&mut self, credentials: &Credentials) -> Result<(), PeerError> {
        let Credentials { mechanism, user, password } = credentials;
        match mechanism {
            Mechanism::Plain => {
                let message = format!("\0{user}\0{}", password.reveal());
                self.send_token(*mechanism, message).await?;
            }
            Mechanism::OauthBearer => {
                let message = format!("n,,\u{1}auth=Bearer {}\u{1}\u{1}", password.reveal());
                self.send_token(*mechanism, message).await?;
            }
            Mechanism::Scram(hash) => {
                let nonce = random::uuid().simple().to_string();
                let (exchange, first) = ClientExchange::begin(*hash, user, password, &nonce);
                let challenge = self.send_token(*mechanism, first).await?;
                let answered = exchange.answer(&challenge);
                let (last, expected) =
                    answered.map_err(|why| self.login_failed(*mechanism, why.to_owned()))?;
                if self.send_token(*mechanism, last).await? != expected {
                    let why = "the broker does not know the password: it may be another one than it claims";
                    return Err(self.login_failed(*mechanism, why.to_owned()));
                }
            }
        }
        Ok(())
    }

    async fn send_token(&mut self, mechanism: Mechanism, token: String) -> Result<Bytes, PeerError> {
        let request = SaslAuthenticateRequest::default().with_auth_bytes(Bytes::from(token));
        let answer = self.call(&request).await?;
        if answer.error_code == 0 {
            return Ok(answer.auth_bytes);
        }
        let reason = answer.error_message.map(|text| text.to_string());
        let code = || ErrorCode::from_code(answer.error_code).map_or("an unknown error", ErrorCode::name);
        Err(self.login_failed(mechanism, reason.unwrap_or_else(|| code().to_owned())))
    }

    fn login_failed(&self, mechanism: Mechanism, reason: String) -> PeerError {
        PeerError::Login { address: Arc::clone(&self.address), mechanism: mechanism.name(), reason }
    }
}
