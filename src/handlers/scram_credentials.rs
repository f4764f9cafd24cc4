//! AlterUserScramCredentials (key 51) and DescribeUserScramCredentials (key 50), both v0 (KIP-554). The
//! client sends the salted password, of which only a verifier is stored.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::messages::alter_user_scram_credentials_response::AlterUserScramCredentialsResult;
use kafka_protocol::messages::describe_user_scram_credentials_response::{
    CredentialInfo, DescribeUserScramCredentialsResult,
};
use kafka_protocol::messages::{
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse, DescribeUserScramCredentialsRequest,
    DescribeUserScramCredentialsResponse,
};
use ketcd_base::types::MaybeFuture;
use ketcd_broker::auth::users::{self, CredentialChange};
use ketcd_broker::errors::ApiError;
use ketcd_broker::requests::elements::{Deadline, each};
use ketcd_protocol::error::ErrorCode;
use ketcd_security::sasl::scram::{Hash, ITERATIONS, Verifier};

use super::dispatch::access::{Access, Operation};
use super::dispatch::endpoint::{Api, AsyncApi, RequestContext, Versions};
use super::dispatch::outcome::with_outcome;
use super::dispatch::wire::{repeated, text};

/// `ScramMechanism.maxIterations`.
const ITERATIONS_MAX: i32 = 16_384;

impl AsyncApi for AlterUserScramCredentialsRequest {
    const VERSIONS: Versions = 0..=0;

    async fn handle(self, context: RequestContext, access: Access) -> Self::Response {
        let changes = changes(&self);
        let context = &context;
        let access = &access;
        let deadline = Deadline::without_timeout();
        let results = each(changes, |(user, changes)| async move {
            let altered = async {
                access.cluster(Operation::Alter)?;
                deadline.start_element()?;
                context.broker.auth.alter_user(&user, changes?, &context.who()).await
            };
            let result = AlterUserScramCredentialsResult::default().with_user(text(&user));
            with_outcome!(result, altered.await)
        });
        AlterUserScramCredentialsResponse::default().with_results(results.await)
    }
}

/// The changes of each user, or why they are refused. One invalid change refuses all of its user.
fn changes(
    request: &AlterUserScramCredentialsRequest,
) -> BTreeMap<String, Result<Vec<CredentialChange>, ApiError>> {
    let named = request.deletions.iter().map(|one| (one.name.as_str(), one.mechanism));
    let named = named.chain(request.upsertions.iter().map(|one| (one.name.as_str(), one.mechanism)));
    let twice = repeated(named);
    let mut changes: BTreeMap<String, Result<Vec<CredentialChange>, ApiError>> = BTreeMap::new();
    let mut add = |user: &str, mechanism, change: Result<CredentialChange, ApiError>| {
        let change = if user.is_empty() {
            Err(ApiError::new(ErrorCode::UnacceptableCredential, "the user has no name"))
        } else if twice.contains(&(user, mechanism)) {
            Err(ApiError::new(ErrorCode::DuplicateResource, "the request changes a credential twice"))
        } else {
            change
        };
        let all = changes.entry(user.to_owned()).or_insert_with(|| Ok(Vec::new()));
        match (all.as_mut(), change) {
            (Ok(all), Ok(change)) => all.push(change),
            (Ok(_), Err(failure)) => *all = Err(failure),
            (Err(_), _) => {}
        }
    };
    let unknown = || ApiError::new(ErrorCode::UnsupportedSaslMechanism, "unknown SCRAM mechanism");
    for one in &request.deletions {
        let change = Hash::from_code(one.mechanism).map(CredentialChange::Delete).ok_or_else(unknown);
        add(one.name.as_str(), one.mechanism, change);
    }
    let least = i32::try_from(ITERATIONS).unwrap_or(i32::MAX);
    for one in &request.upsertions {
        let change = match Hash::from_code(one.mechanism) {
            None => Err(unknown()),
            Some(_) if !(least..=ITERATIONS_MAX).contains(&one.iterations) => {
                let message =
                    format!("{} iterations: from {least} to {ITERATIONS_MAX} are allowed", one.iterations);
                Err(ApiError::new(ErrorCode::UnacceptableCredential, message))
            }
            Some(_) if one.salt.is_empty() || one.salted_password.is_empty() => {
                Err(ApiError::new(ErrorCode::UnacceptableCredential, "the salt or the password is missing"))
            }
            Some(hash) => {
                let iterations = one.iterations.unsigned_abs();
                let verifier = Verifier::of_salted(hash, &one.salted_password, &one.salt, iterations);
                Ok(CredentialChange::Set(hash, verifier))
            }
        };
        add(one.name.as_str(), one.mechanism, change);
    }
    changes
}

impl Api for DescribeUserScramCredentialsRequest {
    const VERSIONS: Versions = 0..=0;

    fn handle(self, context: RequestContext, access: Access) -> MaybeFuture<Self::Response> {
        let response = DescribeUserScramCredentialsResponse::default();
        if let Err(code) = access.cluster(Operation::Describe) {
            return MaybeFuture::Ready(response.with_error_code(code.code()));
        }
        let image = context.broker.image();
        let all: BTreeMap<&str, _> =
            users::users(&image).filter(|(_, credentials)| !credentials.is_empty()).collect();
        let named = self.users.unwrap_or_default();
        let results = if named.is_empty() {
            all.iter().map(|(user, credentials)| described(user, credentials)).collect()
        } else {
            let twice = repeated(named.iter().map(|user| user.name.as_str()));
            let names: BTreeSet<&str> = named.iter().map(|user| user.name.as_str()).collect();
            let one = |name: &str| {
                let refused = |code: ErrorCode, why: &str| {
                    let result = DescribeUserScramCredentialsResult::default().with_user(text(name));
                    result.with_error_code(code.code()).with_error_message(Some(text(why)))
                };
                match all.get(name) {
                    _ if twice.contains(name) => {
                        refused(ErrorCode::DuplicateResource, "the request names the user twice")
                    }
                    Some(credentials) => described(name, credentials),
                    None => refused(
                        ErrorCode::ResourceNotFound,
                        &format!("Attempt to describe a user credential that does not exist: {name:.1000}"),
                    ),
                }
            };
            names.into_iter().map(one).collect()
        };
        MaybeFuture::Ready(response.with_results(results))
    }
}

fn described(user: &str, credentials: &BTreeMap<Hash, Verifier>) -> DescribeUserScramCredentialsResult {
    let infos = credentials.iter().map(|(hash, verifier)| {
        let iterations = i32::try_from(verifier.iterations).unwrap_or(i32::MAX);
        CredentialInfo::default().with_mechanism(hash.code()).with_iterations(iterations)
    });
    DescribeUserScramCredentialsResult::default().with_user(text(user)).with_credential_infos(infos.collect())
}
