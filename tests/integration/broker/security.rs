//! Logins and access rules on a broker with four listeners.

use std::path::Path;
use std::time::{Duration, Instant};

use bytes::Bytes;
use harness::certificates::Authority;
use harness::client::{batch, fetch_partition, fetch_request, named, now_ms, produce, produce_request, text};
use harness::{TIMEOUT, eventually};
use ketcd::client::messages::alter_user_scram_credentials_request::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use ketcd::client::messages::create_acls_request::AclCreation;
use ketcd::client::messages::create_delegation_token_request::CreatableRenewers;
use ketcd::client::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use ketcd::client::messages::delete_topics_request::DeleteTopicState;
use ketcd::client::messages::describe_delegation_token_request::DescribeDelegationTokenOwner;
use ketcd::client::messages::metadata_request::MetadataRequestTopic;
use ketcd::client::messages::offset_fetch_request::OffsetFetchRequestGroup;
use ketcd::client::messages::{
    AddPartitionsToTxnRequest, AlterPartitionReassignmentsRequest, AlterUserScramCredentialsRequest,
    ApiVersionsRequest, BrokerId, ConsumerGroupHeartbeatRequest, CreateAclsRequest,
    CreateDelegationTokenRequest, CreateTopicsRequest, DeleteTopicsRequest, DescribeDelegationTokenRequest,
    ExpireDelegationTokenRequest, GroupId, LeaveGroupRequest, MetadataRequest, OffsetDeleteRequest,
    OffsetFetchRequest as FetchOffsets, RenewDelegationTokenRequest, SaslAuthenticateRequest,
    SaslHandshakeRequest,
};
use ketcd::client::{BrokerConn, ClientError, encode_frame};
use ketcd::handlers::REGISTRY;
use ketcd::protocol::apis;
use ketcd::protocol::error::ErrorCode;
use ketcd::protocol::messages::log_dirs::DescribeLogDirsRequest;
use ketcd::protocol::messages::offsets::OffsetFetchRequest;
use ketcd::protocol::messages::share_fetch::{AcknowledgedPartition, ShareAcknowledge, ShareFetch};
use ketcd::security::client::{ClientSecurity, ClientSettings};
use ketcd::security::sasl::scram::Hash;
use ketcd::security::sasl::{Credentials, Mechanism};
use ketcd::security::tls::{Pem, TlsSettings};
use ketcd::types::TopicId;

use crate::broker::fixture::{LONG_MS, OwnBroker, groups_are_served_to, topic};
use crate::broker::member::commit_request;
use crate::broker::registry::{body, error_code};
use crate::broker::sample::{self, Subject};
use crate::broker::wire;

const DENY: i8 = 2;
const ALLOW: i8 = 3;

const UNKNOWN_TOPIC_ID: i16 = 100;
const TOPIC_AUTHORIZATION_FAILED: i16 = 29;
const UNSUPPORTED_SASL_MECHANISM: i16 = 33;
const ILLEGAL_SASL_STATE: i16 = 34;
const GROUP_AUTHORIZATION_FAILED: i16 = 30;
const CLUSTER_AUTHORIZATION_FAILED: i16 = 31;
const TRANSACTIONAL_ID_AUTHORIZATION_FAILED: i16 = 53;
const REFUSED: [i16; 4] = [
    TOPIC_AUTHORIZATION_FAILED,
    GROUP_AUTHORIZATION_FAILED,
    CLUSTER_AUTHORIZATION_FAILED,
    TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
];

/// A broker with the listeners PLAINTEXT, SSL, SASL_PLAINTEXT and SASL_SSL, where only `admin` has rights.
pub struct SecureBroker {
    pub broker: OwnBroker,
    folder: tempfile::TempDir,
    authority: Authority,
}

impl SecureBroker {
    pub async fn start(more: &[&str]) -> Self {
        let folder = harness::directory();
        let authority = Authority::new(folder.path(), "ca");
        let identity = format!("ssl.keystore.location={}", authority.identity("broker").display());
        let trust = format!("ssl.truststore.location={}", folder.path().join("ca.pem").display());
        let mut keys = vec![
            "listeners=PLAINTEXT://127.0.0.1:0,SSL://127.0.0.1:0,SASL_PLAINTEXT://127.0.0.1:0,SASL_SSL://\
             127.0.0.1:0",
            "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "super.users=User:admin;User:ann",
            "scram.initial.users=admin=secret,ann=pass,bob=builder",
            "sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256,SCRAM-SHA-512",
            "ssl.client.auth=requested",
            "ssl.principal.mapping.rules=RULE:^CN=(.*)$/$1/,DEFAULT",
            &identity,
            &trust,
        ];
        keys.extend(more);
        let broker = OwnBroker::start(&folder.path().join("data"), &keys).await;
        Self { broker, folder, authority }
    }

    pub fn address(&self, listener: &str) -> String {
        let listeners = self.broker.node().listeners();
        listeners.iter().find(|bound| *bound.name == *listener).unwrap().address.to_string()
    }

    pub async fn connect(
        &self,
        listener: &str,
        user: Option<(Mechanism, &str, &str)>,
    ) -> Result<BrokerConn, ClientError> {
        self.connect_with(listener, user, None).await
    }

    async fn connect_with(
        &self,
        listener: &str,
        user: Option<(Mechanism, &str, &str)>,
        identity: Option<&Path>,
    ) -> Result<BrokerConn, ClientError> {
        let tls = TlsSettings {
            trust: Some(Pem::File(self.folder.path().join("ca.pem"))),
            identity: identity.map(|path| Pem::File(path.to_owned())),
            ..TlsSettings::default()
        };
        let credentials = user.map(|(mechanism, user, password)| Credentials {
            mechanism,
            user: user.to_owned(),
            password: password.into(),
        });
        let keys = ClientSettings { tls: listener.ends_with("SSL").then_some(tls), credentials };
        let security = ClientSecurity::load(keys).unwrap();
        BrokerConn::connect_as(&security, &self.address(listener), "tests", TIMEOUT).await
    }

    pub async fn admin(&self) -> BrokerConn {
        let admin = (Mechanism::Scram(Hash::Sha512), "admin", "secret");
        self.connect("SASL_SSL", Some(admin)).await.unwrap()
    }

    /// Allows `operation` on a resource.
    pub async fn allow(&self, user: &str, operation: i8, resource_type: i8, name: &str) {
        self.add_acl(ALLOW, user, operation, resource_type, name).await;
    }

    pub async fn deny(&self, user: &str, operation: i8, resource_type: i8, name: &str) {
        self.add_acl(DENY, user, operation, resource_type, name).await;
    }

    async fn add_acl(&self, permission: i8, user: &str, operation: i8, resource_type: i8, name: &str) {
        let creation = AclCreation::default()
            .with_resource_type(resource_type)
            .with_resource_name(text(name))
            .with_resource_pattern_type(3)
            .with_principal(text(&format!("User:{user}")))
            .with_host(text("*"))
            .with_operation(operation)
            .with_permission_type(permission);
        let request = CreateAclsRequest::default().with_creations(vec![creation]);
        let response = self.admin().await.call(&request).await.unwrap();
        assert_eq!(response.results[0].error_code, 0, "{response:?}");
    }
}

#[tokio::test]
async fn users_log_in_with_every_mechanism() {
    let secured = SecureBroker::start(&[]).await;
    let sha256 = Mechanism::Scram(Hash::Sha256);
    let sha512 = Mechanism::Scram(Hash::Sha512);
    for listener in ["SASL_PLAINTEXT", "SASL_SSL"] {
        for user in [
            (Mechanism::Plain, "ann", "pass"),
            (Mechanism::Plain, "bob", "builder"),
            (sha256, "bob", "builder"),
            (sha512, "bob", "builder"),
        ] {
            let mut peer = secured.connect(listener, Some(user)).await.unwrap();
            assert_eq!(peer.call(&MetadataRequest::default()).await.unwrap().brokers.len(), 1);
        }
        for user in [
            (Mechanism::Plain, "ann", "wrong"),
            (Mechanism::Plain, "bob", "wrong"),
            (sha256, "bob", "wrong"),
            (sha256, "nobody", "builder"),
            (sha512, "ann", "wrong"),
        ] {
            let error = secured.connect(listener, Some(user)).await.unwrap_err();
            let has_reason = error.to_string().contains("wrong user or password");
            assert!(has_reason && matches!(error, ClientError::Login { .. }), "{user:?}: {error}");
        }
    }
    secured.broker.stop().await;
}

/// KIP-368. librdkafka and the Java client log in again on the same connection.
#[tokio::test]
async fn connection_is_served_after_its_session_only_if_client_logs_in_again() {
    const SESSION: Duration = Duration::from_millis(400);
    let secured = SecureBroker::start(&[&format!("connections.max.reauth.ms={}", SESSION.as_millis())]).await;
    let credentials =
        Credentials { mechanism: Mechanism::Plain, user: "ann".to_owned(), password: "pass".into() };
    let security =
        ClientSecurity::load(ClientSettings { tls: None, credentials: Some(credentials) }).unwrap();
    let user = Some((Mechanism::Plain, "ann", "pass"));
    // If the last session has also ended before its request, the test needs new connections.
    let mut renewed = eventually("a request within the renewed session", async || {
        let mut renewed = secured.connect("SASL_PLAINTEXT", user).await.unwrap();
        let mut other = secured.connect("SASL_PLAINTEXT", user).await.unwrap();
        let mut logged_in = Instant::now();
        eventually("the session without a new login ends", async || {
            // A typed call would log in again by itself.
            let frame = encode_frame(&MetadataRequest::default(), 1, 1, "tests").unwrap();
            let has_ended = other.call_bytes(&frame).await.is_err();
            logged_in = Instant::now();
            renewed.log_in(&security).await.unwrap();
            has_ended
        })
        .await;
        let frame = encode_frame(&MetadataRequest::default(), 1, 1, "tests").unwrap();
        let is_served = renewed.call_bytes(&frame).await.is_ok();
        assert!(is_served || logged_in.elapsed() >= SESSION);
        is_served.then_some(renewed)
    })
    .await;
    let bob = Credentials { mechanism: Mechanism::Plain, user: "bob".to_owned(), password: "builder".into() };
    let bob = ClientSecurity::load(ClientSettings { tls: None, credentials: Some(bob) }).unwrap();
    let error = renewed.log_in(&bob).await.unwrap_err();
    assert!(error.to_string().contains("another user"), "{error}");
    secured.broker.stop().await;
}

#[tokio::test]
async fn tokens_have_no_header_after_handshake_v0() {
    let secured = SecureBroker::start(&[]).await;
    let handshake = SaslHandshakeRequest::default().with_mechanism(text("PLAIN"));
    for (token, is_right) in [("\0ann\0pass", true), ("\0ann\0wrong", false)] {
        let mut socket = wire::open(&secured.address("SASL_PLAINTEXT")).await;
        let frame = encode_frame(&handshake, 0, 1, "tests").unwrap();
        let accepted = body::<SaslHandshakeRequest>(0, 1, wire::exchange(&mut socket, &frame).await.answer());
        assert_eq!(accepted.error_code, 0);
        let response = wire::exchange(&mut socket, &wire::framed(token.as_bytes())).await;
        if !is_right {
            assert_eq!(response, wire::Outcome::Closed);
            continue;
        }
        assert!(response.answer().is_empty());
        let frame = encode_frame(&MetadataRequest::default(), 9, 2, "tests").unwrap();
        let metadata = body::<MetadataRequest>(9, 2, wire::exchange(&mut socket, &frame).await.answer());
        assert_eq!(metadata.brokers.len(), 1);
    }
    secured.broker.stop().await;
}

#[tokio::test]
async fn requests_before_login_close_the_connection() {
    let secured = SecureBroker::start(&[]).await;
    let mut peer = secured.connect("SASL_PLAINTEXT", None).await.unwrap();
    let error = peer.call(&MetadataRequest::default()).await.unwrap_err();
    assert!(matches!(error, ClientError::Closed { .. }), "{error}");
    // An announced length that only authenticated clients may use.
    let mut socket = wire::open(&secured.address("SASL_PLAINTEXT")).await;
    let announced = Bytes::from_static(&[0, 3, 0, 0, 0, 18, 0, 0]);
    assert_eq!(wire::exchange(&mut socket, &announced).await, wire::Outcome::Closed);
    secured.broker.stop().await;
}

/// `kafka-configs` can set the credentials of one mechanism only.
#[tokio::test]
async fn old_password_is_invalid_for_plain_after_a_change_of_one_credential() {
    let secured = SecureBroker::start(&[]).await;
    let mut admin = secured.admin().await;
    let change = async |admin: &mut BrokerConn, mechanism: i8, hash: Hash, password: &str| {
        let credential = ScramCredentialUpsertion::default()
            .with_name(text("bob"))
            .with_mechanism(mechanism)
            .with_iterations(4096)
            .with_salt(Bytes::from_static(b"salt"))
            .with_salted_password(hash.salted(password, b"salt", 4096).into());
        let request = AlterUserScramCredentialsRequest::default().with_upsertions(vec![credential]);
        assert_eq!(admin.call(&request).await.unwrap().results[0].error_code, 0);
    };
    for (mechanism, hash, password) in [(2, Hash::Sha512, "new"), (1, Hash::Sha256, "newer")] {
        change(&mut admin, mechanism, hash, password).await;
        let log_in = |password| secured.connect("SASL_PLAINTEXT", Some((Mechanism::Plain, "bob", password)));
        assert!(log_in(password).await.is_ok(), "{password}");
        assert!(log_in("builder").await.is_err());
    }

    let last = ScramCredentialDeletion::default().with_name(text("bob")).with_mechanism(1);
    let request = AlterUserScramCredentialsRequest::default().with_deletions(vec![last]);
    assert_eq!(admin.call(&request).await.unwrap().results[0].error_code, 0);
    let log_in = |password| secured.connect("SASL_PLAINTEXT", Some((Mechanism::Plain, "bob", password)));
    assert!(log_in("new").await.is_ok(), "the remaining credential counts");
    assert!(log_in("newer").await.is_err());
    secured.broker.stop().await;
}

/// Logs without a topic in etcd can hold records that a client has no right to read.
#[tokio::test]
async fn only_administrators_delete_or_adopt_logs_without_topic() {
    let secured = SecureBroker::start(&[]).await;
    secured.allow("bob", 5, 2, "mine").await;
    let bob = Some((Mechanism::Plain, "bob", "builder"));
    let mut bob = secured.connect("SASL_PLAINTEXT", bob).await.unwrap();
    let id = uuid::Uuid::from_u128(7);
    let asked = DeleteTopicState::default().with_topic_id(id).with_name(None);
    let deleted = bob.call(&DeleteTopicsRequest::default().with_topics(vec![asked])).await.unwrap();
    assert_eq!(deleted.responses[0].error_code, UNKNOWN_TOPIC_ID);
    let config = CreatableTopicConfig::default().with_name(text("ketcd.topic.id"));
    let config = config.with_value(Some(text("AAAAAAAAAAAAAAAAAAAABw")));
    let topic = CreatableTopic::default().with_name(named("mine")).with_configs(vec![config]);
    let topic = topic.with_num_partitions(-1).with_replication_factor(-1);
    let created = bob.call(&CreateTopicsRequest::default().with_topics(vec![topic])).await.unwrap();
    assert_eq!(created.topics[0].error_code, TOPIC_AUTHORIZATION_FAILED);
    secured.broker.stop().await;
}

#[tokio::test]
async fn client_gets_its_part_of_a_request_and_an_error_for_the_others() {
    let secured = SecureBroker::start(&[]).await;
    let mut admin = secured.admin().await;
    groups_are_served_to(&mut admin).await;
    let own = topic(&mut admin, "own").await.name;
    let other = topic(&mut admin, "other").await.name;
    secured.allow("bob", 3, 2, &own).await;
    secured.allow("bob", 3, 3, "readers").await;
    let bob = Some((Mechanism::Plain, "bob", "builder"));
    let mut bob = secured.connect("SASL_PLAINTEXT", bob).await.unwrap();

    let named_topics =
        [&own, &other].map(|name| MetadataRequestTopic::default().with_name(Some(named(name))));
    for (asked, expected) in [
        (Some(named_topics.to_vec()), vec![(&own, 0), (&other, TOPIC_AUTHORIZATION_FAILED)]),
        (None, vec![(&own, 0)]),
    ] {
        let response = bob.call(&MetadataRequest::default().with_topics(asked)).await.unwrap();
        let topics =
            response.topics.iter().map(|topic| (topic.name.as_ref().unwrap().to_string(), topic.error_code));
        let expected: Vec<_> = expected.into_iter().map(|(name, code)| (name.clone(), code)).collect();
        assert_eq!(topics.collect::<Vec<_>>(), expected);
    }

    let group = GroupId(text("readers"));
    let mut commit = commit_request(&group, &own, &[(0, 1)]);
    commit.topics.extend(commit_request(&group, &other, &[(0, 1)]).topics);
    for (peer, codes) in [(&mut admin, [0, 0]), (&mut bob, [0, TOPIC_AUTHORIZATION_FAILED])] {
        let response = peer.call_at(&commit, 9).await.unwrap();
        let answered: Vec<_> = response.topics.iter().map(|topic| topic.partitions[0].error_code).collect();
        assert_eq!(answered, codes);
    }
    let all = OffsetFetchRequestGroup::default().with_group_id(group).with_topics(None);
    let all = FetchOffsets::default().with_groups(vec![all]);
    for (peer, count) in [(&mut admin, 2), (&mut bob, 1)] {
        assert_eq!(peer.call_at(&all, 9).await.unwrap().groups[0].topics.len(), count);
    }

    let topic = DeleteTopicState::default().with_name(Some(named(&other)));
    let deleted = bob.call(&DeleteTopicsRequest::default().with_topics(vec![topic])).await.unwrap();
    assert_eq!(deleted.responses[0].error_code, TOPIC_AUTHORIZATION_FAILED);
    assert_eq!(deleted.responses[0].error_message, Some(text("Topic authorization failed.")));
    secured.broker.stop().await;
}

#[tokio::test]
async fn renewed_token_is_valid_for_the_configured_period_at_most() {
    const DAY_MS: i64 = 86_400_000;
    let secured = SecureBroker::start(&["delegation.token.secret.key=key"]).await;
    let mut admin = secured.admin().await;
    let token = admin.call(&CreateDelegationTokenRequest::default().with_max_lifetime_ms(-1)).await.unwrap();
    assert_eq!(token.error_code, 0);
    for (period_ms, expected_ms) in [(0, DAY_MS), (-1, DAY_MS), (i64::MAX, DAY_MS), (60_000, 60_000)] {
        let request = RenewDelegationTokenRequest::default().with_hmac(token.hmac.clone());
        let before_ms = now_ms();
        let renewed = admin.call(&request.with_renew_period_ms(period_ms)).await.unwrap();
        let valid_from_ms = renewed.expiry_timestamp_ms - expected_ms;
        assert_eq!(renewed.error_code, 0, "{period_ms}");
        assert!((before_ms..=now_ms()).contains(&valid_from_ms), "{period_ms}: {valid_from_ms}");
    }
    secured.broker.stop().await;
}

#[tokio::test]
async fn token_is_found_under_the_name_of_its_owner_its_requester_and_its_renewer() {
    let secured = SecureBroker::start(&["delegation.token.secret.key=key"]).await;
    let mut admin = secured.admin().await;
    let renewer = CreatableRenewers::default().with_principal_type(text("User"));
    let request = CreateDelegationTokenRequest::default()
        .with_owner_principal_type(Some(text("User")))
        .with_owner_principal_name(Some(text("ann")))
        .with_renewers(vec![renewer.with_principal_name(text("bob"))]);
    assert_eq!(admin.call(&request).await.unwrap().error_code, 0);

    for (kind, name, count) in [
        ("User", "ann", 1),
        ("User", "admin", 1),
        ("User", "bob", 1),
        ("User", "carl", 0),
        ("Group", "ann", 0),
    ] {
        let owner = DescribeDelegationTokenOwner::default().with_principal_type(text(kind));
        let owners = Some(vec![owner.with_principal_name(text(name))]);
        let found = admin.call(&DescribeDelegationTokenRequest::default().with_owners(owners)).await.unwrap();
        assert_eq!((found.error_code, found.tokens.len()), (0, count), "{kind}:{name}");
    }
    secured.broker.stop().await;
}

#[tokio::test]
async fn expired_token_is_not_found_by_a_request_to_end_it() {
    let secured = SecureBroker::start(&["delegation.token.secret.key=key"]).await;
    let mut admin = secured.admin().await;
    let token = admin.call(&CreateDelegationTokenRequest::default().with_max_lifetime_ms(1)).await.unwrap();
    let renew = RenewDelegationTokenRequest::default().with_hmac(token.hmac.clone());
    eventually("the token has expired", async || {
        admin.call(&renew).await.unwrap().error_code == ErrorCode::DelegationTokenExpired.code()
    })
    .await;

    let end = ExpireDelegationTokenRequest::default().with_hmac(token.hmac).with_expiry_time_period_ms(-1);
    assert_eq!(admin.call(&end).await.unwrap().error_code, ErrorCode::DelegationTokenNotFound.code());
    secured.broker.stop().await;
}

#[tokio::test]
async fn api_versions_is_refused_between_the_handshake_and_the_login() {
    let secured = SecureBroker::start(&[]).await;
    let mut peer = secured.connect("SASL_PLAINTEXT", None).await.unwrap();
    let handshake = SaslHandshakeRequest::default().with_mechanism(text("PLAIN"));
    assert_eq!(peer.call_at(&handshake, 1).await.unwrap().error_code, 0);
    assert_eq!(peer.call_at(&ApiVersionsRequest::default(), 0).await.unwrap().error_code, ILLEGAL_SASL_STATE);

    let login = SaslAuthenticateRequest::default().with_auth_bytes(Bytes::from_static(b"\0ann\0pass"));
    assert_eq!(peer.call(&login).await.unwrap().error_code, 0);
    assert_eq!(peer.call_at(&ApiVersionsRequest::default(), 0).await.unwrap().error_code, 0);
    secured.broker.stop().await;
}

/// As Kafka, so that a client cannot ask again on the same connection.
#[tokio::test]
async fn mechanism_that_is_not_enabled_closes_the_connection_after_the_response() {
    let secured = SecureBroker::start(&[]).await;
    let mut socket = wire::open(&secured.address("SASL_PLAINTEXT")).await;
    let handshake = SaslHandshakeRequest::default().with_mechanism(text("GSSAPI"));
    let frame = encode_frame(&handshake, 1, 1, "tests").unwrap();
    let response = body::<SaslHandshakeRequest>(1, 1, wire::exchange(&mut socket, &frame).await.answer());
    assert_eq!((response.error_code, response.mechanisms.len()), (UNSUPPORTED_SASL_MECHANISM, 3));
    assert_eq!(wire::receive(&mut socket).await, wire::Outcome::Closed);
    secured.broker.stop().await;
}

#[tokio::test]
async fn silent_client_is_disconnected_before_its_login() {
    let secured = SecureBroker::start(&[]).await;
    let outcome = async |listener| wire::receive(&mut wire::open(&secured.address(listener)).await).await;
    let outcomes = tokio::join!(outcome("SSL"), outcome("SASL_PLAINTEXT"));
    assert_eq!(outcomes, (wire::Outcome::Closed, wire::Outcome::Closed));
    secured.broker.stop().await;
}

#[tokio::test]
async fn login_without_a_mechanism_closes_the_connection() {
    let secured = SecureBroker::start(&[]).await;
    let mut peer = secured.connect("SASL_PLAINTEXT", None).await.unwrap();
    let response = peer.call(&SaslAuthenticateRequest::default()).await.unwrap();
    assert_eq!(response.error_code, ILLEGAL_SASL_STATE);
    assert!(peer.call(&ApiVersionsRequest::default()).await.is_err());
    secured.broker.stop().await;
}

#[tokio::test]
async fn certificate_names_the_client() {
    let secured = SecureBroker::start(&[]).await;
    let topic = topic(&mut secured.admin().await, "certificates").await.name;
    secured.allow("carl", 4, 2, &topic).await;
    for (name, code) in [("carl", 0), ("dora", TOPIC_AUTHORIZATION_FAILED)] {
        let identity = secured.authority.identity(name);
        let mut peer = secured.connect_with("SSL", None, Some(&identity)).await.unwrap();
        assert_eq!(produce(&mut peer, &topic, 0, batch(&["a"])).await.error_code, code, "{name}");
    }
    let folder = harness::directory();
    let unknown = Authority::new(folder.path(), "other").identity("carl");
    let refused = async {
        // With TLS 1.3, the client sees the refusal when it reads.
        let mut peer = secured.connect_with("SSL", None, Some(&unknown)).await?;
        peer.call(&MetadataRequest::default()).await
    };
    assert!(refused.await.is_err());
    secured.broker.stop().await;
}

#[tokio::test]
async fn client_that_poses_as_follower_gets_no_records_and_moves_nothing() {
    let secured = SecureBroker::start(&[]).await;
    let mut admin = secured.admin().await;
    let topic = topic(&mut admin, "follower").await.name;
    assert_eq!(produce(&mut admin, &topic, 0, batch(&["a"])).await.error_code, 0);
    secured.allow("bob", 3, 2, &topic).await;
    let bob = (Mechanism::Scram(Hash::Sha256), "bob", "builder");
    let mut bob = secured.connect("SASL_SSL", Some(bob)).await.unwrap();
    let request = fetch_request(&topic, vec![fetch_partition(0, 0)]);
    let read = bob.call_at(&request, 12).await.unwrap();
    assert!(read.responses[0].partitions[0].records.as_ref().is_some_and(|records| !records.is_empty()));
    let posing = request.with_replica_id(BrokerId(0));
    let refused = bob.call_at(&posing, 12).await.unwrap();
    assert_eq!((refused.error_code, refused.responses.len()), (CLUSTER_AUTHORIZATION_FAILED, 0));
    secured.broker.stop().await;
}

/// Rule X10. There is no broker 7, so a request that is forwarded closes the connection.
#[tokio::test]
async fn request_is_forwarded_to_another_broker_only_with_the_permissions_of_a_broker() {
    const CLUSTER_ACTION: i8 = 9;
    const ALTER: i8 = 7;
    let secured = SecureBroker::start(&[]).await;
    let topic = topic(&mut secured.admin().await, "relayed").await.name;
    let bob = (Mechanism::Scram(Hash::Sha256), "bob", "builder");
    let mut bob = secured.connect("SASL_SSL", Some(bob)).await.unwrap();
    bob.set_client_id("ketcd-relay-to-7");

    for missing in [CLUSTER_ACTION, ALTER] {
        let refused = produce(&mut bob, &topic, 0, batch(&["a"])).await;
        assert_eq!(refused.error_code, ErrorCode::TopicAuthorizationFailed.code());
        secured.allow("bob", missing, 4, "kafka-cluster").await;
    }

    let forwarded = bob.call_at(&produce_request(&topic, 0, -1, Some(batch(&["a"]))), 12).await;
    assert!(matches!(forwarded, Err(ClientError::Closed { .. })), "{forwarded:?}");
    secured.broker.stop().await;
}

#[tokio::test]
async fn subscribed_pattern_matches_only_topics_that_the_member_may_describe() {
    let secured = SecureBroker::start(&[]).await;
    let mut admin = secured.admin().await;
    groups_are_served_to(&mut admin).await;
    let visible = topic(&mut admin, "pattern").await;
    topic(&mut admin, "pattern").await;
    secured.allow("bob", 3, 3, "readers").await;
    secured.allow("bob", 8, 2, &visible.name).await;
    let bob = (Mechanism::Scram(Hash::Sha256), "bob", "builder");
    let mut bob = secured.connect("SASL_SSL", Some(bob)).await.unwrap();
    let join = ConsumerGroupHeartbeatRequest::default()
        .with_group_id(GroupId(text("readers")))
        .with_member_id(text("bob"))
        .with_rebalance_timeout_ms(LONG_MS)
        .with_subscribed_topic_regex(Some(text("pattern.*")))
        .with_topic_partitions(Some(Vec::new()));
    let assigned = eventually("the member has an assignment", async || {
        let response = bob.call_at(&join, 1).await.unwrap();
        assert_eq!(response.error_code, 0, "{response:?}");
        response.assignment.map(|assignment| assignment.topic_partitions).filter(|topics| !topics.is_empty())
    });
    assert_eq!(assigned.await.iter().map(|topic| topic.topic_id).collect::<Vec<_>>(), [visible.id]);
    secured.broker.stop().await;
}

/// Rule X9.
#[tokio::test]
async fn share_member_needs_the_right_to_read_each_topic() {
    let secured = SecureBroker::start(&[]).await;
    let topic =
        TopicId::new(crate::broker::fixture::topic(&mut secured.admin().await, "hidden").await.id).unwrap();
    // READ on the group.
    secured.allow("ANONYMOUS", 3, 3, "g").await;
    let mut peer = secured.connect("PLAINTEXT", None).await.unwrap();
    let group = Some("g".into());
    let member = Some("m".into());
    let topics = vec![(topic, vec![AcknowledgedPartition::default()])];
    let fetch = ShareFetch { group, member, max_records: 1, topics, ..ShareFetch::default() };
    assert_eq!(peer.call(&fetch).await.unwrap().topics[0].1[0].error, ErrorCode::TopicAuthorizationFailed);
    let ShareFetch { group, member, topics, .. } = fetch;
    let acknowledge = ShareAcknowledge { group, member, session_epoch: 1, renews: false, topics };
    assert_eq!(
        peer.call(&acknowledge).await.unwrap().topics[0].1[0].error,
        ErrorCode::TopicAuthorizationFailed
    );
    secured.broker.stop().await;
}

#[tokio::test]
async fn every_api_refuses_client_without_rights_at_every_version() {
    let secured = SecureBroker::start(&[]).await;
    let mut admin = secured.admin().await;
    crate::broker::transactions::are_served(&mut admin).await;
    let subject = Subject {
        topic: topic(&mut admin, "refused").await,
        new_name: "refused-new".to_owned(),
        old_name: topic(&mut admin, "refused-old").await.name,
        changes: true,
    };
    let mut socket = wire::open(&secured.address("PLAINTEXT")).await;
    for endpoint in REGISTRY {
        // Free for all: logins, versions, their own delegation tokens, and the addresses of the brokers.
        if matches!(endpoint.key, 17 | 18 | 36 | 38..=41 | 60) {
            continue;
        }
        for version in endpoint.min..=endpoint.max {
            let frame = sample::frame(endpoint.key, version, 5, &subject);
            let wire::Outcome::Answered(response) = wire::exchange(&mut socket, &frame).await else {
                panic!("{} v{version}: the connection was closed", endpoint.name);
            };
            let code = refusal(endpoint.key, version, response);
            assert!(
                code.is_none_or(|code| REFUSED.contains(&code)),
                "{} v{version}: {code:?}",
                endpoint.name
            );
        }
    }
    secured.broker.stop().await;
}

/// The error code of a refused request; `None` for lists that are empty instead.
fn refusal(key: i16, v: i16, response: Bytes) -> Option<i16> {
    Some(match apis::name(key) {
        "OffsetFetch" if v < 2 => {
            body::<OffsetFetchRequest>(v, 5, response).topics[0].partitions[0].error.code()
        }
        "OffsetFetch" if v < 8 => body::<OffsetFetchRequest>(v, 5, response).error.code(),
        "OffsetFetch" => body::<OffsetFetchRequest>(v, 5, response).groups[0].error.code(),
        "LeaveGroup" => body::<LeaveGroupRequest>(v, 5, response).error_code,
        "ListGroups" | "ListTransactions" => {
            assert_eq!(error_code(key, v, response), 0);
            return None;
        }
        "AddPartitionsToTxn" if v >= 4 => body::<AddPartitionsToTxnRequest>(v, 5, response).error_code,
        "DescribeLogDirs" => {
            let response = body::<DescribeLogDirsRequest>(v, 5, response);
            assert!(response.results.is_empty());
            return (v >= 3).then_some(response.error.code());
        }
        "AlterPartitionReassignments" => {
            body::<AlterPartitionReassignmentsRequest>(v, 5, response).error_code
        }
        "OffsetDelete" => body::<OffsetDeleteRequest>(v, 5, response).error_code,
        _ => error_code(key, v, response),
    })
}

#[tokio::test]
async fn new_certificates_are_used_without_closing_connections() {
    let secured = SecureBroker::start(&[]).await;
    let mut before = secured.admin().await;
    let other = Authority::new(secured.folder.path(), "next");
    let path = secured.folder.path().join("broker.pem");
    std::fs::write(&path, "not a certificate").unwrap();
    std::fs::copy(other.identity("renamed"), &path).unwrap();
    // The new certificate is from an authority that the client does not know.
    eventually("the new certificate is used", async || secured.connect("SSL", None).await.is_err()).await;
    assert_eq!(before.call(&MetadataRequest::default()).await.unwrap().brokers.len(), 1);
    secured.broker.stop().await;
}
