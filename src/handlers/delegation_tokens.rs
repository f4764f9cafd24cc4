//! CreateDelegationToken (key 38), v1-3, RenewDelegationToken (key 39), v1-2, ExpireDelegationToken (key 40),
//! v1-2, and DescribeDelegationToken (key 41), v1-3 (KIP-48). From v3 on, a client can create a token for
//! another user (KIP-373).

use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::describe_delegation_token_response::{
    DescribedDelegationToken, DescribedDelegationTokenRenewer,
};
use kafka_protocol::messages::{
    CreateDelegationTokenRequest, CreateDelegationTokenResponse, DescribeDelegationTokenRequest,
    DescribeDelegationTokenResponse, ExpireDelegationTokenRequest, ExpireDelegationTokenResponse,
    RenewDelegationTokenRequest, RenewDelegationTokenResponse,
};
use ketcd_base::types::{MaybeFuture, random};
use ketcd_broker::auth::permissions::Permissions;
use ketcd_broker::errors::of_metadata;
use ketcd_protocol::error::ErrorCode;
use ketcd_security::sasl::tokens::DelegationToken;
use ketcd_security::{Principal, Secret};

use super::dispatch::access::{Access, Operation, ResourceType};
use super::dispatch::endpoint::{Api, AsyncApi, RequestContext, Versions};
use super::dispatch::wire::text;

/// The only type of principals.
const USER: &str = "User";

impl RequestContext {
    /// The name of a client that may use delegation tokens, and the key that signs them.
    ///
    /// Fails if the client is anonymous or authenticated with a token, or if the broker has no key.
    fn token_user(&self) -> Result<(String, &Secret), ErrorCode> {
        let login = &self.connection.login;
        let user = match login.principal() {
            Some(principal) if *principal != Principal::anonymous() && !login.is_by_token() => {
                principal.name().to_owned()
            }
            _ => return Err(ErrorCode::DelegationTokenRequestNotAllowed),
        };
        let key = self.broker.broker_config().token_secret_key.as_ref();
        Ok((user, key.ok_or(ErrorCode::DelegationTokenAuthDisabled)?))
    }

    /// Makes a delegation token expire in `period_ms`, or at its maximum timestamp if that is earlier.
    /// Returns the new expiry timestamp.
    async fn extend_token(&self, hmac: &Bytes, period_ms: i64) -> Result<i64, ErrorCode> {
        let (user, key) = self.token_user()?;
        let tokens = self.broker.auth.tokens();
        let token = tokens.into_iter().find(|token| DelegationToken::hmac(&token.id, key) == **hmac);
        let token = token.ok_or(ErrorCode::DelegationTokenNotFound)?;
        if !token.is_managed_by(&user) {
            return Err(ErrorCode::DelegationTokenOwnerMismatch);
        }
        let now_ms = self.broker.cx.clock.now_ms();
        if token.expires_ms <= now_ms {
            return Err(ErrorCode::DelegationTokenExpired);
        }
        let expires_ms = now_ms.saturating_add(period_ms).min(token.ends_ms);
        let changed = self.broker.auth.set_token_expiry(&token.id, expires_ms, &self.who()).await;
        let is_changed = changed.map_err(|error| of_metadata(&error))?;
        if is_changed { Ok(expires_ms) } else { Err(ErrorCode::DelegationTokenExpired) }
    }
}

fn millis(time: Duration) -> i64 {
    i64::try_from(time.as_millis()).unwrap_or(i64::MAX)
}

/// Maximum number of tokens that one user may request, because etcd and the image of every broker hold all
/// tokens.
const TOKENS_MAX: usize = 10_000;
/// Maximum number of users that may renew a token.
const RENEWERS_MAX: usize = 100;

impl AsyncApi for CreateDelegationTokenRequest {
    const VERSIONS: Versions = 1..=3;

    async fn handle(self, context: RequestContext, access: Access) -> Self::Response {
        let created = create(&context, &access, &self).await;
        created.unwrap_or_else(|code| CreateDelegationTokenResponse::default().with_error_code(code.code()))
    }
}

async fn create(
    context: &RequestContext,
    access: &Access,
    request: &CreateDelegationTokenRequest,
) -> Result<CreateDelegationTokenResponse, ErrorCode> {
    let named = request.owner_principal_name.as_ref().filter(|name| !name.is_empty());
    if let Some(owner) = named.map(|name| Principal::user(name))
        && !access.quietly(|permissions| owner == *permissions.principal())
    {
        access.check(Operation::CreateTokens, ResourceType::User, owner.as_str())?;
    }
    let (requester, key) = context.token_user()?;
    let owner = named.map_or_else(|| requester.clone(), ToString::to_string);
    let owner_type = request.owner_principal_type.iter().filter(|kind| !kind.is_empty());
    let mut types = request.renewers.iter().map(|renewer| &renewer.principal_type).chain(owner_type);
    if types.any(|kind| kind.as_str() != USER) {
        return Err(ErrorCode::InvalidPrincipalType);
    }
    let broker = &context.broker;
    let now_ms = broker.cx.clock.now_ms();
    let who = context.who();
    // Expired tokens are deleted only when new ones are created, because only then their space matters.
    broker.auth.delete_expired_tokens().await.map_err(|error| of_metadata(&error))?;
    let own = broker.auth.tokens().iter().filter(|token| token.requester == requester).count();
    if own >= TOKENS_MAX || request.renewers.len() > RENEWERS_MAX {
        return Err(ErrorCode::PolicyViolation);
    }
    let keys = broker.broker_config();
    let longest_ms = millis(keys.token_max_lifetime);
    let lifetime_ms = if request.max_lifetime_ms > 0 { request.max_lifetime_ms } else { longest_ms };
    let ends_ms = now_ms.saturating_add(lifetime_ms.min(longest_ms));
    let token = DelegationToken {
        id: random::uuid().simple().to_string(),
        owner,
        requester,
        renewers: request.renewers.iter().map(|renewer| renewer.principal_name.to_string()).collect(),
        issued_ms: now_ms,
        expires_ms: now_ms.saturating_add(millis(keys.token_expiry)).min(ends_ms),
        ends_ms,
    };
    broker.auth.create_token(&token, &who).await.map_err(|error| of_metadata(&error))?;
    let response = CreateDelegationTokenResponse::default()
        .with_principal_type(text(USER))
        .with_principal_name(text(&token.owner))
        .with_issue_timestamp_ms(token.issued_ms)
        .with_expiry_timestamp_ms(token.expires_ms)
        .with_max_timestamp_ms(token.ends_ms)
        .with_token_id(text(&token.id))
        .with_hmac(DelegationToken::hmac(&token.id, key).into());
    Ok(if context.version >= 3 {
        response
            .with_token_requester_principal_type(text(USER))
            .with_token_requester_principal_name(text(&token.requester))
    } else {
        response
    })
}

/// The token then expires after the requested period, or after `delegation.token.expiry.time.ms` if that is
/// shorter or the request has no period above 0.
impl AsyncApi for RenewDelegationTokenRequest {
    const VERSIONS: Versions = 1..=2;

    async fn handle(self, context: RequestContext, _: Access) -> Self::Response {
        let response = RenewDelegationTokenResponse::default();
        let longest_ms = millis(context.broker.broker_config().token_expiry);
        let asked_ms = self.renew_period_ms;
        let period_ms = if asked_ms > 0 { asked_ms.min(longest_ms) } else { longest_ms };
        match context.extend_token(&self.hmac, period_ms).await {
            Ok(expires_ms) => response.with_expiry_timestamp_ms(expires_ms),
            Err(code) => response.with_error_code(code.code()),
        }
    }
}

/// A negative period ends the token immediately.
impl AsyncApi for ExpireDelegationTokenRequest {
    const VERSIONS: Versions = 1..=2;

    async fn handle(self, context: RequestContext, _: Access) -> Self::Response {
        let response = ExpireDelegationTokenResponse::default();
        match context.extend_token(&self.hmac, self.expiry_time_period_ms.max(0)).await {
            Ok(expires_ms) => response.with_expiry_timestamp_ms(expires_ms),
            // Kafka never refuses to end a token because it has expired, so clients do not expect that error.
            Err(ErrorCode::DelegationTokenExpired) if self.expiry_time_period_ms < 0 => {
                response.with_error_code(ErrorCode::DelegationTokenNotFound.code())
            }
            Err(code) => response.with_error_code(code.code()),
        }
    }
}

impl Api for DescribeDelegationTokenRequest {
    const VERSIONS: Versions = 1..=3;

    fn handle(self, context: RequestContext, access: Access) -> MaybeFuture<Self::Response> {
        let response = DescribeDelegationTokenResponse::default();
        MaybeFuture::Ready(match tokens(&context, &access, &self) {
            Ok(tokens) => response.with_tokens(tokens),
            Err(code) => response.with_error_code(code.code()),
        })
    }
}

/// Whether the client may describe the token. Each may describe its own.
fn sees(permissions: &Permissions, token: &DelegationToken) -> bool {
    let owner = || Principal::user(&token.owner);
    token.involves(permissions.principal().name())
        || permissions.allows(Operation::Describe, ResourceType::DelegationToken, &token.id)
        || permissions.allows(Operation::DescribeTokens, ResourceType::User, owner().as_str())
}

fn tokens(
    context: &RequestContext,
    access: &Access,
    request: &DescribeDelegationTokenRequest,
) -> Result<Vec<DescribedDelegationToken>, ErrorCode> {
    let (_, key) = context.token_user()?;
    // Kafka's tool asks for all tokens with an empty list.
    let owners = request.owners.as_deref().filter(|owners| !owners.is_empty());
    // As in Kafka, the "owners" of the request also find the tokens that they have requested or may renew.
    let is_asked = |token: &DelegationToken| {
        owners.is_none_or(|owners| {
            let mut users = owners.iter().filter(|owner| owner.principal_type.as_str() == USER);
            users.any(|user| token.involves(&user.principal_name))
        })
    };

    let now_ms = context.broker.cx.clock.now_ms();
    let tokens = context.broker.auth.tokens().into_iter();
    let tokens = tokens.filter(|token| token.expires_ms > now_ms && is_asked(token));
    let tokens = tokens.filter(|token| access.quietly(|permissions| sees(permissions, token)));
    Ok(tokens.map(|token| described(&token, key, context.version)).collect())
}

fn described(token: &DelegationToken, key: &Secret, version: i16) -> DescribedDelegationToken {
    let renewers = token.renewers.iter().map(|renewer| {
        let renewer = DescribedDelegationTokenRenewer::default().with_principal_name(text(renewer));
        renewer.with_principal_type(text(USER))
    });
    let described = DescribedDelegationToken::default()
        .with_principal_type(text(USER))
        .with_principal_name(text(&token.owner))
        .with_issue_timestamp(token.issued_ms)
        .with_expiry_timestamp(token.expires_ms)
        .with_max_timestamp(token.ends_ms)
        .with_token_id(text(&token.id))
        .with_hmac(DelegationToken::hmac(&token.id, key).into())
        .with_renewers(renewers.collect());
    if version < 3 {
        return described;
    }
    let described = described.with_token_requester_principal_type(text(USER));
    described.with_token_requester_principal_name(text(&token.requester))
}
