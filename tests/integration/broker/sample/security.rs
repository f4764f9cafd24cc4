//! Valid requests of the APIs for logins, users and access rules.

use bytes::Bytes;
use harness::client::text;
use ketcd::client::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use ketcd::client::messages::alter_user_scram_credentials_request::ScramCredentialUpsertion;
use ketcd::client::messages::create_acls_request::AclCreation;
use ketcd::client::messages::delete_acls_request::DeleteAclsFilter;
use ketcd::client::messages::describe_client_quotas_request::ComponentData;
use ketcd::client::messages::describe_user_scram_credentials_request::UserName;
use ketcd::client::messages::{
    AlterClientQuotasRequest, AlterUserScramCredentialsRequest, CreateAclsRequest,
    CreateDelegationTokenRequest, DeleteAclsRequest, DescribeClientQuotasRequest,
    DescribeDelegationTokenRequest, DescribeUserScramCredentialsRequest, ExpireDelegationTokenRequest,
    RenewDelegationTokenRequest, SaslAuthenticateRequest, SaslHandshakeRequest,
};
use ketcd::client::{Request, encode_frame};
use ketcd::protocol::apis;

use crate::broker::sample::Subject;

/// The APIs whose requests this module builds.
pub const APIS: &[&str] = &[
    "SaslHandshake",
    "CreateAcls",
    "DeleteAcls",
    "SaslAuthenticate",
    "CreateDelegationToken",
    "RenewDelegationToken",
    "ExpireDelegationToken",
    "DescribeDelegationToken",
    "DescribeClientQuotas",
    "AlterClientQuotas",
    "DescribeUserScramCredentials",
    "AlterUserScramCredentials",
];

/// The complete frame of a valid request.
pub fn frame(key: i16, version: i16, correlation_id: i32, subject: &Subject) -> Bytes {
    let name = subject.topic.name.as_str();
    match apis::name(key) {
        "SaslHandshake" => {
            encoded(&SaslHandshakeRequest::default().with_mechanism(text("PLAIN")), version, correlation_id)
        }
        "CreateAcls" => {
            let creation = AclCreation::default()
                .with_resource_type(2)
                .with_resource_name(text(name))
                .with_resource_pattern_type(3)
                .with_principal(text("User:alice"))
                .with_host(text("*"))
                .with_operation(3)
                .with_permission_type(3);
            encoded(&CreateAclsRequest::default().with_creations(vec![creation]), version, correlation_id)
        }
        "DeleteAcls" => {
            let filter = DeleteAclsFilter::default()
                .with_resource_type_filter(2)
                .with_resource_name_filter(Some(text(name)))
                .with_pattern_type_filter(3)
                .with_operation(1)
                .with_permission_type(1);
            encoded(&DeleteAclsRequest::default().with_filters(vec![filter]), version, correlation_id)
        }
        "SaslAuthenticate" => {
            let request = SaslAuthenticateRequest::default().with_auth_bytes(Bytes::from_static(b"\0a\0b"));
            encoded(&request, version, correlation_id)
        }
        "CreateDelegationToken" => encoded(
            &CreateDelegationTokenRequest::default().with_max_lifetime_ms(-1),
            version,
            correlation_id,
        ),
        "RenewDelegationToken" => encoded(&RenewDelegationTokenRequest::default(), version, correlation_id),
        "ExpireDelegationToken" => encoded(&ExpireDelegationTokenRequest::default(), version, correlation_id),
        "DescribeDelegationToken" => {
            encoded(&DescribeDelegationTokenRequest::default(), version, correlation_id)
        }
        "DescribeClientQuotas" => {
            let component =
                ComponentData::default().with_entity_type(text("user")).with_match_type(2).with_match(None);
            let request = DescribeClientQuotasRequest::default().with_components(vec![component]);
            encoded(&request, version, correlation_id)
        }
        "AlterClientQuotas" => {
            let user =
                EntityData::default().with_entity_type(text("user")).with_entity_name(Some(text(name)));
            let quota = OpData::default().with_key(text("producer_byte_rate")).with_value(1e12);
            let entry = EntryData::default().with_entity(vec![user]).with_ops(vec![quota]);
            let request = AlterClientQuotasRequest::default().with_entries(vec![entry]);
            encoded(&request, version, correlation_id)
        }
        "DescribeUserScramCredentials" => {
            let user = UserName::default().with_name(text("nobody"));
            let request = DescribeUserScramCredentialsRequest::default().with_users(Some(vec![user]));
            encoded(&request, version, correlation_id)
        }
        _ => {
            let credential = ScramCredentialUpsertion::default()
                .with_name(text(name))
                .with_mechanism(1)
                .with_iterations(4096)
                .with_salt(Bytes::from_static(b"salt"))
                .with_salted_password(Bytes::from_static(b"salted"));
            let request = AlterUserScramCredentialsRequest::default().with_upsertions(vec![credential]);
            encoded(&request, version, correlation_id)
        }
    }
}

fn encoded<R: Request>(request: &R, version: i16, correlation_id: i32) -> Bytes {
    encode_frame(request, version, correlation_id, "sample").unwrap()
}
