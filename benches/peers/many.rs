//! Requests and commands about thousands of things, on one broker. ketcd has a real etcd.
//!
//! Each case runs [`PASSES`] times with new names, and only the last pass counts, so that Kafka's JVM has
//! compiled its code. The figures are wall-clock times.

use std::path::Path;
use std::time::{Duration, Instant};

use harness::client::{batch, named, new_topic, text};
use harness::{Broker, Etcd, TIMEOUT, eventually, groups};
use ketcd::client::BrokerConn;
use ketcd::client::messages::delete_acls_request::DeleteAclsFilter;
use ketcd::client::messages::produce_request::{PartitionProduceData, TopicProduceData};
use ketcd::client::messages::{
    DeleteAclsRequest, DeleteGroupsRequest, DescribeGroupsRequest, ProduceRequest,
};
use ketcd::client::requests::configs::{self, Resource};
use ketcd::client::requests::{acls, topics};
use ketcd::security::authorizer::{
    AclEntry, Operation, PatternType, Permission, ResourcePattern, ResourceType,
};

use crate::Subject;
use crate::cluster::start_etcd;
use crate::table::{Figure, Table};

pub const NAME: &str = "many";

const PASSES: usize = 2;
const ACLS: usize = 2_000;
const TOPICS: usize = 2_000;
const GROUPS: usize = 3_000;
/// The partitions that get a record in turn are those of [`TOPICS`] topics with this many each.
const PARTITIONS: i32 = 5;
/// The limit of open files of both brokers.
const OPEN_FILES: &str = "--nofile=20000";
/// Kafka needs this long to create the logs of one request.
const SLOW_REQUEST: Duration = Duration::from_secs(600);
/// The code of filters that matches every value.
const ANY: i8 = 1;

pub fn measure(subject: Subject, data: &Path, table: &mut Table) {
    let etcd = (subject != Subject::Kafka).then(start_etcd);
    let mut broker = start(subject, data, etcd.as_ref());
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    let figures = runtime.block_on(async {
        let mut peer = broker.peer().await;
        peer.set_timeout(SLOW_REQUEST);
        harness::measure::create(&mut peer, groups::TOPIC, 10).await;
        groups::find_coordinator(&mut peer).await;

        let mut figures = Vec::new();
        for pass in 0..PASSES {
            let mut cases = Cases { broker: &broker, peer: &mut peer, pass, figures: Vec::new() };
            cases.acls().await;
            cases.groups().await;
            cases.topics().await;
            figures = cases.figures;
        }
        figures
    });
    figures.into_iter().for_each(|figure| table.add(subject.name(), figure));
    broker.kill();
}

fn start(subject: Subject, data: &Path, etcd: Option<&Etcd>) -> Broker {
    let mut broker = match etcd {
        Some(etcd) => {
            let mut broker = Broker::on_etcd(data, &etcd.endpoint(), &["node.id=1", "etcd.insecure=true"]);
            broker.set_program(subject.program());
            broker
        }
        None => Broker::kafka(data, &[]),
    };
    broker.add_settings(&[
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users=User:ANONYMOUS",
        "offsets.topic.replication.factor=1",
    ]);
    broker.under(&["prlimit", OPEN_FILES]).started()
}

/// One pass through all cases.
struct Cases<'a> {
    broker: &'a Broker,
    peer: &'a mut BrokerConn,
    pass: usize,
    figures: Vec<Figure>,
}

impl Cases<'_> {
    fn names(&self, kind: &str, count: usize) -> Vec<String> {
        (0..count).map(|number| format!("{kind}-{}-{number}", self.pass)).collect()
    }

    async fn time<T>(&mut self, title: &str, work: impl AsyncFnOnce(&mut BrokerConn) -> T) -> T {
        let begun = Instant::now();
        let result = work(self.peer).await;
        self.figures.push(Figure::new(title, "ms", harness::measure::ms(begun.elapsed())));
        result
    }

    /// Times a command of ketcd, which works with both brokers.
    async fn time_command(&mut self, title: &str, arguments: &[&str], input: &str) {
        let broker = self.broker;
        self.time(title, async |_| broker.run_with(arguments, input).ok()).await;
    }

    async fn acls(&mut self) {
        let names = self.names("guarded", ACLS);
        let rule = |name: &String| {
            let resource = ResourcePattern {
                kind: ResourceType::Topic,
                pattern: PatternType::Literal,
                name: name.clone(),
            };
            let (principal, host) = ("User:reader".to_owned(), "*".to_owned());
            (
                resource,
                AclEntry { principal, host, operation: Operation::Read, permission: Permission::Allow },
            )
        };
        let rules = Vec::from_iter(names.iter().map(rule));
        self.time("CreateAcls, 2,000 ACLs", async |peer| acls::create(peer, &rules).await.expect("ACLs"))
            .await;

        let of_user = DeleteAclsFilter::default()
            .with_resource_type_filter(ANY)
            .with_resource_name_filter(None)
            .with_pattern_type_filter(ANY)
            .with_principal_filter(Some(text("User:reader")))
            .with_host_filter(None)
            .with_operation(ANY)
            .with_permission_type(ANY);
        let request = DeleteAclsRequest::default().with_filters(vec![of_user]);
        let deleted =
            self.time("DeleteAcls, one user's 2,000 ACLs", async |peer| peer.call(&request).await).await;
        assert_eq!(deleted.expect("a response").filter_results[0].matching_acls.len(), ACLS);

        let rule =
            |name: &String| format!("  - {{resource: {{type: topic, name: {name}}}, operations: [Read]}}\n");
        let head = format!(
            "kind: KafkaUser\nmetadata: {{name: user-{}}}\nspec:\n authorization:\n  acls:\n",
            self.pass
        );
        let file = head + &String::from_iter(names.iter().map(rule));
        self.time_command("ketcd apply, 2,000 new ACLs", &["apply", "-f", "-"], &file).await;
    }

    async fn groups(&mut self) {
        let names = self.names("group", GROUPS);
        for name in &names {
            groups::commit(self.peer, name, 0..10, 0).await;
        }
        let ids = Vec::from_iter(names.iter().map(|name| groups::group(name)));

        let request = DescribeGroupsRequest::default().with_groups(ids.clone());
        let described =
            self.time("DescribeGroups, 3,000 groups", async |peer| peer.call(&request).await).await;
        assert!(described.expect("a response").groups.iter().all(|group| group.error_code == 0));
        self.time_command("ketcd group lag, 3,000 groups", &["group", "lag"], "").await;

        let request = DeleteGroupsRequest::default().with_groups_names(ids);
        let deleted = self.time("DeleteGroups, 3,000 groups", async |peer| peer.call(&request).await).await;
        assert!(deleted.expect("a response").results.iter().all(|group| group.error_code == 0));
    }

    async fn topics(&mut self) {
        let names = self.names("topic", TOPICS);
        self.time("CreateTopics and a first record, 10,000 partitions", async |peer| {
            for names in names.chunks(500) {
                let new = names.iter().map(|name| new_topic(name, PARTITIONS, 1, &[]));
                topics::create(peer, new.collect(), false).await.expect("a response");
            }
            write_in_turn(peer, &names).await;
        })
        .await;
        self.time("a record to each of 10,000 partitions", async |peer| write_in_turn(peer, &names).await)
            .await;

        let resources = Vec::from_iter(names.iter().cloned().map(Resource::Topic));
        let changes =
            Vec::from_iter(resources.iter().map(|topic| (topic, vec![("segment.ms", Some("3600000"))])));
        let alter = async |peer: &mut BrokerConn| configs::alter_each(peer, &changes, false).await;
        let altered = self.time("IncrementalAlterConfigs, 2,000 topics", alter).await;
        assert!(altered.expect("a response").iter().all(Result::is_ok));

        let document = |name| {
            format!(
                "---\nkind: KafkaTopic\nmetadata: {{name: {name}}}\nspec: {{config: {{segment.ms: 2h}}}}\n"
            )
        };
        let file = String::from_iter(names.iter().map(document));
        self.time_command("ketcd apply, changes of 2,000 topics", &["apply", "-f", "-"], &file).await;

        let deleted =
            self.time("DeleteTopics, 2,000 topics", async |peer| topics::delete(peer, &names, &[]).await);
        assert!(deleted.await.expect("a response").responses.iter().all(|topic| topic.error_code == 0));
    }
}

/// Writes a record to each partition, with 100 partitions in a request. It repeats a request until the
/// broker serves all of these.
async fn write_in_turn(peer: &mut BrokerConn, topics: &[String]) {
    let record = batch(&["value"]);
    let partition =
        |index| PartitionProduceData::default().with_index(index).with_records(Some(record.clone()));
    let topic = |name: &String| {
        TopicProduceData::default()
            .with_name(named(name))
            .with_partition_data((0..PARTITIONS).map(partition).collect())
    };
    for topics in topics.chunks(20) {
        let request = ProduceRequest::default().with_acks(1).with_timeout_ms(30_000);
        let request = request.with_topic_data(topics.iter().map(topic).collect());
        eventually("the partitions take records", async || {
            // Later versions name topics by their ids.
            let response = peer.call_within(&request, 12, TIMEOUT).await.expect("a response");
            let mut partitions = response.responses.iter().flat_map(|topic| &topic.partition_responses);
            partitions.all(|partition| partition.error_code == 0).then_some(())
        })
        .await;
    }
}
