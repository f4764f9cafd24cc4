//! SaslAuthenticate (key 36), v0-2. Passes a token of the client to its SASL exchange.
//!
//! The tokens of clients that sent SaslHandshake v0 have no header: such a frame is the token.
//!
//! After a failure the response is delayed, and the connection is closed. Clients get one text for an unknown
//! user and a wrong password.

use std::error::Error;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::{ApiKey, SaslAuthenticateRequest, SaslAuthenticateResponse};
use ketcd_base::types::{MaybeFuture, random, task};
use ketcd_broker::Broker;
use ketcd_broker::auth::users;
use ketcd_protocol::error::ErrorCode;
use ketcd_security::oauth::Bearer;
use ketcd_security::sasl::listener::SaslConfig;
use ketcd_security::sasl::login::Client;
use ketcd_security::sasl::scram::{ClientFirst, Hash, Verifier};
use ketcd_security::sasl::{LoginError, Mechanism, ServerExchange, Step};
use ketcd_security::{Principal, Secret};
use tokio::sync::Semaphore;
use uuid::Uuid;

use super::dispatch::endpoint::{RawApi, RequestContext, Versions, decode, encode};
use super::dispatch::reply::{CloseReason, Reply, Response};
use super::dispatch::wire::text;

/// Hides which users exist ([`ketcd_security::sasl::scram::Verifier::of_unknown_user`]).
static PROCESS_KEY: LazyLock<Uuid> = LazyLock::new(random::uuid);

/// Limits the passwords that are checked at the same time to half of the cores: a check takes a core for
/// milliseconds, and clients need no authentication for it.
static CHECKS: LazyLock<Arc<Semaphore>> = LazyLock::new(|| {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    Arc::new(Semaphore::new((cores / 2).max(1)))
});

impl RawApi for SaslAuthenticateRequest {
    const KEY: i16 = ApiKey::SaslAuthenticate as i16;
    const VERSIONS: Versions = 0..=2;

    fn call(context: RequestContext, body: Bytes) -> Result<Reply, CloseReason> {
        let request: Self = decode(&context, body)?;
        Ok(advance(&context, &request.auth_bytes).map(move |LoginOutcome { response, then_close }| {
            let frame = encode::<Self>(&context, &response)?;
            Ok(Response { then_close, ..frame.into() })
        }))
    }
}

/// Handles a token without a header. After a failure the connection is closed without a response.
pub fn bare_token(context: &RequestContext, token: &Bytes) -> Reply {
    advance(context, token).map(|LoginOutcome { response, then_close }| match then_close {
        Some(reason) => Err(reason),
        None => {
            let length = u32::try_from(response.auth_bytes.len()).unwrap_or(u32::MAX).to_be_bytes();
            let chunks = [Bytes::copy_from_slice(&length), response.auth_bytes];
            Ok(Response { chunks: chunks.into(), ..Response::default() })
        }
    })
}

/// The response to a token, and why the connection is closed after it.
struct LoginOutcome {
    response: SaslAuthenticateResponse,
    then_close: Option<CloseReason>,
}

/// A response after which the connection stays open.
fn respond(response: SaslAuthenticateResponse) -> MaybeFuture<LoginOutcome> {
    MaybeFuture::Ready(LoginOutcome { response, then_close: None })
}

fn advance(context: &RequestContext, token: &[u8]) -> MaybeFuture<LoginOutcome> {
    let login = &context.connection.login;
    let Ok(exchange) = login.take_exchange() else {
        let reason = "SaslHandshake must come first";
        let response = SaslAuthenticateResponse::default()
            .with_error_code(ErrorCode::IllegalSaslState.code())
            .with_error_message(Some(text(reason)));
        let refused = || CloseReason::AuthenticationFailed { mechanism: "SASL", reason: reason.to_owned() };
        let then_close = (!login.is_authenticated()).then(refused);
        return MaybeFuture::Ready(LoginOutcome { response, then_close });
    };
    let mechanism = match &exchange {
        ServerExchange::Begun(mechanism) | ServerExchange::AwaitsProof { mechanism, .. } => *mechanism,
    };
    let claimed_user = match &exchange {
        ServerExchange::AwaitsProof { user, is_token: false, .. } => Some(user.clone()),
        _ => None,
    };
    let image = context.broker.image();
    let verifier = |hash: Hash, first: &ClientFirst| {
        if first.is_token {
            context.broker.auth.token_verifier(hash, &first.user)
        } else {
            users::verifier(&image, hash, &first.user)
        }
    };
    let nonce = random::uuid().simple().to_string();
    match exchange.advance(token, verifier, &nonce, PROCESS_KEY.as_bytes()) {
        Ok(Step::Challenge(reply, next)) => match context.connection.login.begin(next) {
            Ok(()) => respond(SaslAuthenticateResponse::default().with_auth_bytes(Bytes::from(reply))),
            Err(error) => fail(context, mechanism, &error),
        },
        Ok(Step::Done { user, is_token: false, reply }) => succeed(context, mechanism, &user, reply, None),
        Ok(Step::Done { user: id, reply, .. }) => {
            let Some(token) = context.broker.auth.token(&id) else {
                return refuse(context, mechanism, None, &LoginError::WrongPassword);
            };
            succeed(context, mechanism, &token.owner, reply, Some(token.expires_ms))
        }
        Ok(Step::CheckToken(bearer)) => check_token(context, bearer),
        Ok(Step::Check(user, password)) => check_password(context, user, password),
        Err(why) => refuse(context, mechanism, claimed_user.as_deref(), &why),
    }
}

/// Checks a password of PLAIN.
fn check_password(context: &RequestContext, user: String, password: Secret) -> MaybeFuture<LoginOutcome> {
    let context = context.clone();
    MaybeFuture::Pending(Box::pin(async move {
        let sasl = context.listener().and_then(|listener| listener.security.sasl.as_ref());
        if has_password(&context.broker, sasl, &user, password).await {
            succeed(&context, Mechanism::Plain, &user, String::new(), None).await
        } else {
            refuse(&context, Mechanism::Plain, Some(&user), &LoginError::WrongPassword).await
        }
    }))
}

/// Whether this is the password of a user that `sasl` lists. If it lists none, the users in etcd count.
pub async fn has_password(broker: &Broker, sasl: Option<&SaslConfig>, user: &str, password: Secret) -> bool {
    if let Some(listed) = sasl.map(|sasl| &sasl.plain_users).filter(|listed| !listed.is_empty()) {
        match listed.get(user) {
            Some(Some(expected)) => return expected.equals(&password),
            Some(None) => {}
            None => return false,
        }
    }
    // The check takes as long for a user that does not exist.
    let unknown_user =
        || (Hash::Sha256, Verifier::of_unknown_user(Hash::Sha256, user, PROCESS_KEY.as_bytes()));
    let (hash, verifier) = users::plain_verifier(&broker.image(), user).unwrap_or_else(unknown_user);
    accepts(Arc::clone(&CHECKS), verifier, hash, password).await
}

/// Checks a password on another thread, once `checks` has a permit. Without one, the check waits here and not
/// in the queue of that thread, so that it is dropped with its connection.
async fn accepts(checks: Arc<Semaphore>, verifier: Verifier, hash: Hash, password: Secret) -> bool {
    let Ok(permit) = checks.acquire_owned().await else { return false };
    let check = move || {
        let is_right = verifier.accepts(hash, &password);
        drop(permit);
        is_right
    };
    task::spawn_blocking(check).await.unwrap_or_default()
}

fn check_token(context: &RequestContext, bearer: Bearer) -> MaybeFuture<LoginOutcome> {
    let Some(tokens) = context.connection.login.tokens().cloned() else {
        return fail(context, Mechanism::OauthBearer, &LoginError::TokensNotAccepted);
    };
    let context = context.clone();
    MaybeFuture::Pending(Box::pin(async move {
        match tokens.log_in(&bearer, || context.broker.cx.clock.now_ms() / 1000).await {
            Ok(claims) => {
                let expires_ms = claims.expires_seconds.saturating_mul(1000);
                succeed(&context, Mechanism::OauthBearer, &claims.user, String::new(), Some(expires_ms)).await
            }
            Err(error) => fail(&context, Mechanism::OauthBearer, &error).await,
        }
    }))
}

/// The client is `user`, with a token that is valid until `expires_ms`, or with a password.
fn succeed(
    context: &RequestContext,
    mechanism: Mechanism,
    user: &str,
    reply: String,
    expires_ms: Option<i64>,
) -> MaybeFuture<LoginOutcome> {
    // The other tokens are delegation tokens.
    let by_token = expires_ms.is_some() && mechanism != Mechanism::OauthBearer;
    let left_ms = expires_ms.map(|expires_ms| expires_ms.saturating_sub(context.broker.cx.clock.now_ms()));
    let valid_for = left_ms.map(|left_ms| Duration::from_millis(u64::try_from(left_ms).unwrap_or(0)));
    let sasl = context.listener().and_then(|listener| listener.security.sasl.as_ref());
    let limit = sasl.and_then(|sasl| sasl.max_sessions.get(&mechanism).copied());
    let session = limit.into_iter().chain(valid_for).min();
    // The client authenticates again between 85 % and 95 % of this time (KIP-368).
    let expires = session.map(|session| context.broker.cx.clock.moment() + session);
    let client = Client { by_token, expires, ..Principal::user(user).into() };
    if context.connection.login.succeed(client).is_err() {
        return fail(context, mechanism, &LoginError::ChangesUser);
    }
    let session_ms = session.map_or(0, |session| i64::try_from(session.as_millis()).unwrap_or(i64::MAX));
    let response = SaslAuthenticateResponse::default().with_auth_bytes(Bytes::from(reply));
    respond(if context.version >= 1 { response.with_session_lifetime_ms(session_ms) } else { response })
}

/// Refuses a client that has claimed to be `user`. A wrong password gets Kafka's sentence, which programs
/// search for.
fn refuse(
    context: &RequestContext,
    mechanism: Mechanism,
    user: Option<&str>,
    why: &LoginError,
) -> MaybeFuture<LoginOutcome> {
    if *why == LoginError::WrongPassword {
        return fail_with_message(context, mechanism, user, why, mechanism.wrong_password_message());
    }
    fail(context, mechanism, why)
}

fn fail(context: &RequestContext, mechanism: Mechanism, why: &dyn Error) -> MaybeFuture<LoginOutcome> {
    fail_with_message(context, mechanism, None, why, format!("Authentication failed with {mechanism}: {why}"))
}

/// Whether etcd or the connection's listener has a password for `user`.
fn exists(context: &RequestContext, user: &str) -> bool {
    let sasl = context.listener().and_then(|listener| listener.security.sasl.as_ref());
    let image = context.broker.image();
    sasl.is_some_and(|sasl| sasl.plain_users.contains_key(user))
        || Hash::ALL.into_iter().any(|hash| users::verifier(&image, hash, user).is_some())
}

/// The client gets `message` after a delay, and the log gets `why`. `ketcd clients` shows `user`, if it
/// exists.
fn fail_with_message(
    context: &RequestContext,
    mechanism: Mechanism,
    user: Option<&str>,
    why: &dyn Error,
    message: String,
) -> MaybeFuture<LoginOutcome> {
    let user = user.filter(|user| exists(context, user));
    let client_id = context.client_id.as_deref().unwrap_or_default();
    let host = context.connection.peer.ip();
    context.connection.client.count_failed_login(&context.broker.clients, user, host, client_id);
    context.connection.login.fail();

    let response = SaslAuthenticateResponse::default()
        .with_error_code(ErrorCode::SaslAuthenticationFailed.code())
        .with_error_message(Some(text(message)));
    let reason = CloseReason::AuthenticationFailed { mechanism: mechanism.name(), reason: why.to_string() };
    let delay: Duration = context.broker.broker_config().failed_authentication_delay;
    MaybeFuture::Pending(Box::pin(async move {
        tokio::time::sleep(delay).await;
        LoginOutcome { response, then_close: Some(reason) }
    }))
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn password_check_waits_for_a_permit_and_can_be_dropped() {
        let checks = Arc::new(Semaphore::new(1));
        let check = |password: &str| {
            let verifier = Verifier::of_password(Hash::Sha256, "secret", b"salt", 4096);
            accepts(Arc::clone(&checks), verifier, Hash::Sha256, password.into())
        };
        let permit = Arc::clone(&checks).acquire_owned().await.unwrap();
        assert_eq!(check("secret").now_or_never(), None);
        drop(permit);
        assert_eq!(checks.available_permits(), 1, "the dropped check does not wait any more");
        assert!(check("secret").await);
        assert!(!check("wrong").await);
        assert_eq!(checks.available_permits(), 1);
    }
}
