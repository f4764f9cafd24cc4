//! The expected responses to the requests of `sample::security`.

use bytes::Bytes;
use ketcd::client::messages::{
    AlterClientQuotasRequest, AlterUserScramCredentialsRequest, CreateAclsRequest,
    CreateDelegationTokenRequest, DeleteAclsRequest, DescribeClientQuotasRequest,
    DescribeDelegationTokenRequest, DescribeUserScramCredentialsRequest, ExpireDelegationTokenRequest,
    RenewDelegationTokenRequest, SaslAuthenticateRequest, SaslHandshakeRequest,
};
use ketcd::protocol::apis;

use crate::broker::registry::body;

const ILLEGAL_SASL_STATE: i16 = 34;
const SECURITY_DISABLED: i16 = 54;
const DELEGATION_TOKEN_REQUEST_NOT_ALLOWED: i16 = 64;
const RESOURCE_NOT_FOUND: i16 = 91;

/// The first error code of a response.
pub fn error_code(key: i16, v: i16, id: i32, response: Bytes) -> i16 {
    match apis::name(key) {
        "SaslHandshake" => body::<SaslHandshakeRequest>(v, id, response).error_code,
        "CreateAcls" => body::<CreateAclsRequest>(v, id, response).results[0].error_code,
        "DeleteAcls" => body::<DeleteAclsRequest>(v, id, response).filter_results[0].error_code,
        "SaslAuthenticate" => body::<SaslAuthenticateRequest>(v, id, response).error_code,
        "CreateDelegationToken" => body::<CreateDelegationTokenRequest>(v, id, response).error_code,
        "RenewDelegationToken" => body::<RenewDelegationTokenRequest>(v, id, response).error_code,
        "ExpireDelegationToken" => body::<ExpireDelegationTokenRequest>(v, id, response).error_code,
        "DescribeDelegationToken" => body::<DescribeDelegationTokenRequest>(v, id, response).error_code,
        "DescribeClientQuotas" => body::<DescribeClientQuotasRequest>(v, id, response).error_code,
        "AlterClientQuotas" => body::<AlterClientQuotasRequest>(v, id, response).entries[0].error_code,
        "DescribeUserScramCredentials" => {
            let response = body::<DescribeUserScramCredentialsRequest>(v, id, response);
            response.results.first().map_or(response.error_code, |result| result.error_code)
        }
        _ => body::<AlterUserScramCredentialsRequest>(v, id, response).results[0].error_code,
    }
}

/// The error code that a sample request gets on a broker without SASL and without an authorizer.
pub fn expected(key: i16) -> i16 {
    match apis::name(key) {
        "SaslHandshake" | "SaslAuthenticate" => ILLEGAL_SASL_STATE,
        "CreateAcls" | "DeleteAcls" => SECURITY_DISABLED,
        "CreateDelegationToken"
        | "RenewDelegationToken"
        | "ExpireDelegationToken"
        | "DescribeDelegationToken" => DELEGATION_TOKEN_REQUEST_NOT_ALLOWED,
        "DescribeUserScramCredentials" => RESOURCE_NOT_FOUND,
        _ => 0,
    }
}
