//! Changes of the same thing that clients send at the same time, and the limit of ACLs.

use futures_util::future::join_all;
use harness::client::{connect, named, text};
use ketcd::client::messages::create_acls_request::AclCreation;
use ketcd::client::messages::create_acls_response::AclCreationResult;
use ketcd::client::messages::create_partitions_request::CreatePartitionsTopic;
use ketcd::client::messages::{CreateAclsRequest, CreatePartitionsRequest};
use ketcd::protocol::error::ErrorCode;

use crate::broker::fixture::{LONG_MS, OwnBroker, topic};

const KEYS: [&str; 3] = [
    "dev.ephemeral=true",
    "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users=User:ANONYMOUS",
];

/// Lets these users read the topic `orders`.
async fn allow(address: &str, users: std::ops::Range<usize>) -> AclCreationResult {
    let creation = |user| {
        AclCreation::default()
            .with_resource_type(2)
            .with_resource_name(text("orders"))
            .with_resource_pattern_type(3)
            .with_principal(text(&format!("User:service-{user}")))
            .with_host(text("*"))
            .with_operation(3)
            .with_permission_type(3)
    };
    let request = CreateAclsRequest::default().with_creations(users.map(creation).collect());
    connect(address).await.call(&request).await.unwrap().results.remove(0)
}

fn acls(broker: &OwnBroker) -> usize {
    broker.node().broker().image().acls.values().map(|entries| entries.len()).sum()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn parallel_acls_of_one_resource_are_all_created_up_to_a_limit_that_the_refusal_names() {
    let data = harness::directory();
    let broker = OwnBroker::start(data.path(), &KEYS).await;
    for result in join_all((0..300).map(|user| allow(&broker.address, user..user + 1))).await {
        assert_eq!(result.error_code, 0, "{result:?}");
    }
    assert_eq!(acls(&broker), 300);
    assert_eq!(allow(&broker.address, 300..9_800).await.error_code, 0);
    let refused = allow(&broker.address, 9_800..14_000).await;
    assert_eq!(refused.error_code, ErrorCode::PolicyViolation.code());
    let message = refused.error_message.unwrap();
    assert!(message.contains("orders") && message.contains("about 9,800 ACLs"), "{message}");
    assert_eq!(acls(&broker), 9_800);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn of_parallel_extensions_of_a_topic_only_those_fail_that_would_not_add_partitions() {
    let data = harness::directory();
    let broker = OwnBroker::start(data.path(), &KEYS).await;
    let name = topic(&mut connect(&broker.address).await, "extended").await.name;
    let extend = async |count| {
        let topic = CreatePartitionsTopic::default().with_name(named(&name)).with_count(count);
        let request = CreatePartitionsRequest::default().with_timeout_ms(LONG_MS);
        let request = request.with_topics(vec![topic.with_assignments(None)]);
        connect(&broker.address).await.call(&request).await.unwrap().results[0].error_code
    };
    let codes = join_all((2..=20).map(extend)).await;
    assert!(codes.iter().all(|code| [0, ErrorCode::InvalidPartitions.code()].contains(code)), "{codes:?}");
    assert_eq!(broker.node().broker().image().topic(&name).unwrap().partitions.len(), 20);
    broker.stop().await;
}
