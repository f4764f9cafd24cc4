//! The authentication state of a connection: who the client is, and how far its SASL exchange has come.
//!
//! Names in this file use "token" for three things. A *bare token* is a SASL message without a Kafka request
//! header. `tokens` verifies the OAuth tokens of OAUTHBEARER. `by_token` refers to Kafka's delegation tokens.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use arc_swap::ArcSwapOption;
use ketcd_base::types::Moment;
use parking_lot::Mutex;

use super::ServerExchange;
use crate::Principal;
use crate::grants::Grants;
use crate::oauth::TokenVerifier;

/// The authentication state of the client of one connection.
#[derive(Debug, Default)]
pub struct Login {
    /// `None` until the client is authenticated.
    client: ArcSwapOption<Client>,
    exchange: Mutex<Exchange>,
    /// Set after SaslHandshake v0: the next frames are raw SASL messages without a request header. The flag
    /// is outside of the mutex of `exchange`, because it is read for every frame.
    bare_tokens: AtomicBool,
    /// A cache of the operations that the ACLs have allowed on this connection.
    grants: Arc<Grants>,
    /// Verifies the OAuth tokens of OAUTHBEARER, if the listener has this mechanism.
    tokens: Option<Arc<TokenVerifier>>,
    /// Whether the requests come from this broker itself: see [`Login::of_this_broker`].
    is_this_broker: bool,
}

/// An authenticated client.
#[derive(Debug)]
pub struct Client {
    pub principal: Arc<Principal>,
    /// Whether the client authenticated with a delegation token.
    pub by_token: bool,
    /// The time, by the broker's clock, at which the client must have authenticated again. `None` means
    /// never.
    pub expires: Option<Moment>,
}

impl From<Principal> for Client {
    fn from(principal: Principal) -> Self {
        Self { principal: Arc::new(principal), by_token: false, expires: None }
    }
}

/// The state of a SASL exchange.
#[derive(Debug, Default)]
enum Exchange {
    /// No exchange waits for a message of the client.
    #[default]
    None,
    /// The exchange waits for the client's next message.
    Open(ServerExchange),
    /// An authentication has failed, and the client may not try again on this connection.
    Failed,
}

impl Login {
    /// Returns the state of a client that needs no SASL, because it is anonymous or its certificate
    /// identifies it.
    pub fn of(principal: Principal) -> Self {
        Self { client: ArcSwapOption::from_pointee(Client::from(principal)), ..Self::default() }
    }

    /// Returns the state for requests that a broker sends to itself, without a socket. ACLs do not apply to
    /// these requests.
    pub fn of_this_broker() -> Self {
        Self { is_this_broker: true, ..Self::of(Principal::anonymous()) }
    }

    pub const fn is_this_broker(&self) -> bool {
        self.is_this_broker
    }

    /// Returns the state of a client that has yet to authenticate. `tokens` verifies the OAuth tokens of
    /// OAUTHBEARER, if the listener has this mechanism.
    pub fn with_tokens(tokens: Option<Arc<TokenVerifier>>) -> Self {
        Self { tokens, ..Self::default() }
    }

    /// Returns the verifier of OAuth tokens, if the listener has the mechanism OAUTHBEARER.
    pub const fn tokens(&self) -> Option<&Arc<TokenVerifier>> {
        self.tokens.as_ref()
    }

    /// Returns the client's principal, or `None` if the client is not authenticated.
    pub fn principal(&self) -> Option<Arc<Principal>> {
        self.client.load().as_ref().map(|client| Arc::clone(&client.principal))
    }

    /// Returns the cache of the operations that the ACLs have allowed on this connection.
    pub const fn grants(&self) -> &Arc<Grants> {
        &self.grants
    }

    /// Whether the client is authenticated.
    pub fn is_authenticated(&self) -> bool {
        self.client.load().is_some()
    }

    /// Whether the client may send requests that are not part of an authentication.
    pub fn admits_requests(&self, now: impl FnOnce() -> Moment) -> bool {
        self.client.load().as_ref().is_some_and(|client| client.expires.is_none_or(|end| now() < end))
    }

    /// Whether the client authenticated with a delegation token.
    pub fn is_by_token(&self) -> bool {
        self.client.load().as_ref().is_some_and(|client| client.by_token)
    }

    /// Whether the next frame is a raw SASL message without a request header, as after SaslHandshake v0.
    pub fn has_bare_tokens(&self) -> bool {
        self.bare_tokens.load(Ordering::Relaxed)
    }

    /// Sets whether the next frames are raw SASL messages without a request header.
    pub fn set_bare_tokens(&self, are_bare: bool) {
        self.bare_tokens.store(are_bare, Ordering::Relaxed);
    }

    /// Stores `exchange` until the client's next message. It is a new exchange after SaslHandshake, or the
    /// next step after [`Login::take_exchange`]. Fails if an exchange is open already, or an authentication
    /// has failed.
    pub fn begin(&self, exchange: ServerExchange) -> Result<(), IllegalSaslState> {
        let mut state = self.exchange.lock();
        if !matches!(*state, Exchange::None) {
            return Err(IllegalSaslState);
        }
        *state = Exchange::Open(exchange);
        Ok(())
    }

    /// Whether the client has chosen a mechanism, but has not completed its first authentication.
    pub fn is_in_first_exchange(&self) -> bool {
        !self.is_authenticated() && matches!(*self.exchange.lock(), Exchange::Open(_))
    }

    /// Takes the open exchange, so that the caller can handle the client's next message. Fails if no exchange
    /// is open.
    pub fn take_exchange(&self) -> Result<ServerExchange, IllegalSaslState> {
        let mut state = self.exchange.lock();
        match std::mem::take(&mut *state) {
            Exchange::Open(exchange) => Ok(exchange),
            other => {
                *state = other;
                Err(IllegalSaslState)
            }
        }
    }

    /// Marks the client as authenticated. A re-authentication as another principal fails the login (KIP-368).
    pub fn succeed(&self, client: Client) -> Result<(), IllegalSaslState> {
        if self.principal().is_some_and(|before| before != client.principal) {
            self.fail();
            return Err(IllegalSaslState);
        }
        self.client.store(Some(Arc::new(client)));
        self.set_bare_tokens(false);
        Ok(())
    }

    /// Whether an authentication failed.
    pub fn has_failed(&self) -> bool {
        matches!(*self.exchange.lock(), Exchange::Failed)
    }

    /// Marks the authentication as failed: forgets the client, and refuses all further SASL exchanges on this
    /// connection.
    pub fn fail(&self) {
        self.client.store(None);
        *self.exchange.lock() = Exchange::Failed;
    }
}

/// The request is not possible in this state of the authentication.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the request is not possible in this state of the authentication")]
pub struct IllegalSaslState;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sasl::Mechanism;

    const BEGUN: ServerExchange = ServerExchange::Begun(Mechanism::Plain);

    #[test]
    fn requests_are_admitted_between_authentication_and_its_end() {
        let login = Login::default();
        let admits = |seconds| login.admits_requests(|| Moment::from_secs(seconds));
        assert!(!admits(0));
        assert_eq!(login.take_exchange(), Err(IllegalSaslState), "the handshake comes first");
        login.begin(BEGUN).unwrap();
        assert_eq!(login.take_exchange(), Ok(BEGUN));
        let admits = |seconds| login.admits_requests(|| Moment::from_secs(seconds));
        let expires = Some(Moment::from_secs(5));
        login.succeed(Client { expires, ..Principal::user("a").into() }).unwrap();
        assert!(admits(4) && !admits(5));
        login.succeed(Principal::user("a").into()).unwrap();
        assert!(admits(1_000));
    }

    #[test]
    fn only_the_last_authentication_counts_as_one_by_token() {
        let login = Login::default();
        login.succeed(Client { by_token: true, ..Principal::user("a").into() }).unwrap();
        assert!(login.is_by_token());
        login.succeed(Principal::user("a").into()).unwrap();
        assert!(!login.is_by_token());
    }

    #[test]
    fn client_cannot_become_another_user_or_try_again_after_a_failure() {
        let login = Login::default();
        login.succeed(Principal::user("a").into()).unwrap();
        assert_eq!(login.succeed(Principal::user("b").into()), Err(IllegalSaslState));
        assert!(!login.is_authenticated());
        assert_eq!(login.begin(BEGUN), Err(IllegalSaslState));
    }
}
