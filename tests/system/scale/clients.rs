//! Many consumers, connections and ACLs.

use std::time::Instant;

use futures_util::future::join_all;
use harness::certificates::Authority;
use harness::client::{UniformTopic, create_topic, text};
use harness::{Ports, TIMEOUT, directory};
use ketcd::client::BrokerConn;
use ketcd::client::messages::create_acls_request::AclCreation;
use ketcd::client::messages::{CreateAclsRequest, MetadataRequest};
use ketcd::security::authorizer::{Operation, PatternType, Permission, ResourceType};
use ketcd::security::client::{ClientSecurity, ClientSettings};
use ketcd::security::tls::{Pem, TlsSettings};

use super::KIB;
use super::run::{at_two_sizes, print_cpu_time, print_time};

#[test]
fn each_waiting_consumer_gets_a_record_with_one_fetch() {
    const ROUNDS: usize = 20;

    at_two_sizes(60, "consumers of 3 partitions", async |run| {
        let broker = run.broker(1, &[]);
        create_topic(&broker.bootstrap(), "news", 3, &[]).await;
        let mut topic = UniformTopic::open(&broker.bootstrap(), "news", 3, 100).await;
        let mut consumers = join_all((0..run.size).map(|_| broker.peer())).await;

        let mut empty = 0;
        let rounds = async {
            for _ in 0..ROUNDS {
                let request = topic.fetch_at(topic.end).with_min_bytes(1).with_max_wait_ms(600_000);
                let fetches =
                    join_all(consumers.iter_mut().map(|peer| peer.call_at(&request, UniformTopic::VERSION)));
                let (responses, ()) = tokio::join!(fetches, topic.append(1));
                for response in responses {
                    let partitions = response.unwrap().responses.remove(0).partitions;
                    empty += usize::from(
                        partitions.into_iter().all(|one| one.records.unwrap_or_default().is_empty()),
                    );
                }
            }
        };
        print_cpu_time(&broker, "a fetch", ROUNDS * run.size, rounds).await;
        run.count("fetches without a record", empty, 0);
    });
}

#[test]
fn tls_clients_connect_at_once_after_a_restart() {
    at_two_sizes(200, "clients", async |run| {
        let folder = directory();
        let identity = Authority::new(folder.path(), "ca").identity("broker");
        let tls =
            TlsSettings { trust: Some(Pem::File(folder.path().join("ca.pem"))), ..TlsSettings::default() };
        let security = ClientSecurity::load(ClientSettings { tls: Some(tls), credentials: None }).unwrap();

        let port = Ports::reserve();
        let address = port.address();
        let mut broker = run.broker(
            1,
            &[
                &format!("ssl.keystore.location={}", identity.display()),
                "max.connections.per.ip.overrides=127.0.0.1:1000000",
            ],
        );
        assert!(broker.stop().success());
        broker.add_settings(&[format!("listeners=PLAINTEXT://{},SSL://{address}", broker.bootstrap())]);
        broker.start();

        // On a busy machine, this thread may be too slow for the time limit of a handshake.
        let connect = async || BrokerConn::connect_as(&security, &address, "tests", TIMEOUT).await.ok();
        let all = join_all((0..run.size).map(|_| harness::eventually("a connection", connect)));

        let heap = broker.memory_bytes("RssAnon");
        let begun = Instant::now();
        let clients = print_cpu_time(&broker, "a client", run.size, all).await;
        print_time("until all are connected", begun.elapsed());
        println!(
            "    {} connections were accepted",
            broker.metric("ketcd_server_connections_accepted_total")
        );
        run.count_bytes(
            "heap of a client",
            broker.memory_bytes("RssAnon").saturating_sub(heap) / clients.len(),
            48 * KIB,
        );
    });
}

fn may_read(user: &str, prefix: &str) -> AclCreation {
    AclCreation::default()
        .with_resource_type(ResourceType::Topic.code())
        .with_resource_pattern_type(PatternType::Prefixed.code())
        .with_resource_name(text(prefix))
        .with_principal(text(&format!("User:{user}")))
        .with_host(text("*"))
        .with_operation(Operation::Read.code())
        .with_permission_type(Permission::Allow.code())
}

#[test]
fn client_sees_its_topics_beside_many_acls() {
    const TOPICS: usize = 50;
    const REQUESTS: usize = 500;

    at_two_sizes(100, "ACLs, half of them on one prefix", async |run| {
        let broker = run.broker(
            1,
            &[
                "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
                "allow.everyone.if.no.acl.found=true",
            ],
        );
        for number in 0..TOPICS {
            create_topic(&broker.bootstrap(), &format!("{}-{number}", ["common", "own"][number % 2]), 1, &[])
                .await;
        }

        let of_user = |number| {
            ["common", &format!("own-{number}")].map(|prefix| may_read(&format!("user-{number}"), prefix))
        };
        let creations = (0..run.size / 2).flat_map(of_user).chain([may_read("ANONYMOUS", "common")]);
        let create = CreateAclsRequest::default().with_creations(creations.collect());
        let mut peer = broker.peer().await;
        let created =
            print_cpu_time(&broker, "the creation of an ACL", run.size, peer.call(&create)).await.unwrap();
        run.count(
            "ACLs that were refused",
            created.results.iter().filter(|one| one.error_code != 0).count(),
            0,
        );

        let list = async {
            for _ in 0..REQUESTS {
                let listed = peer.call(&MetadataRequest::default().with_topics(None)).await.unwrap();
                assert_eq!(listed.topics.len(), TOPICS / 2);
            }
        };
        print_cpu_time(&broker, "a list of the topics", REQUESTS, list).await;
    });
}
