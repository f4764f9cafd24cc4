//! The steps of `ketcd doctor` that try to write and to read records.
//!
//! Only a temporary topic gets test records. In a user's topic they would reach consumers that cannot decode
//! them, so there the steps check only what a write and a read need.

use ketcd_base::types::{Clock, random};
use ketcd_client::requests::topics::{self, new_topic};
use ketcd_config::REPLICATION_FACTOR;
use ketcd_operations::client::by_leader;
use ketcd_operations::client::offsets::END;
use ketcd_operations::client::records::{Acks, produce_request, version_max};
use ketcd_operations::topic::in_sync::InSyncNeeds;
use ketcd_perf::batch::Batch;
use ketcd_perf::reader::PartitionReader;
use ketcd_protocol::records::compression::Codec;
use ketcd_security::authorizer::Operation;

use super::{Report, with_key};
use crate::perf::setup;
use crate::prelude::*;
use crate::topic::delete::purge_deleted;

/// Creates a topic, writes and reads one record with each of its leaders, and deletes the topic.
pub(super) async fn check_temporary(report: &mut Report, cluster: &mut Cluster, brokers: usize) {
    let name = format!("ketcd-doctor-{}", random::uuid().simple());
    let created = create(cluster, &name, brokers).await.map(|topic| (topic, name.clone()));
    if let Some(topic) = report.note("topic", created) {
        let begun = Clock::system().moment();
        let produced = produce(cluster, &topic).await.map(|written| {
            let took = (Clock::system().moment() - begun).as_secs_f64() * 1000.0;
            let detail = format!("{} with acks=all in {took:.0} ms", count(written.len(), "record"));
            (written, detail)
        });
        if let Some(written) = report.note("produce", without_key(produced)) {
            let read = consume(cluster, &topic, &written).await;
            let detail = format!("{} read", count(written.len(), "record"));
            report.note("consume", without_key(read.map(|()| ((), detail))));
        }
    }
    if let Err(error) = delete_permanently(cluster, &name).await {
        print_error(&error);
    }
}

/// Checks that the topic would take a write, and that its leaders respond to a fetch.
pub(super) async fn check_existing(report: &mut Report, cluster: &mut Cluster, name: &str) {
    let found = cluster.topic(name).await.map(|topic| (topic, name.to_owned()));
    let Some(topic) = report.note("topic", without_key(found)) else { return };

    let writable = check_writable(cluster, &topic).await;
    let detail = "allowed, with enough in-sync replicas; no record was written".to_owned();
    report.note("produce", without_key(writable.map(|()| ((), detail))));

    let fetched = fetch_at_ends(cluster, &topic).await;
    let detail = |leaders| format!("fetched from {}", count(leaders, "broker"));
    report.note("consume", without_key(fetched.map(|leaders| ((), detail(leaders)))));
}

fn without_key<T>(outcome: Outcome<T>) -> Outcome<T> {
    outcome.map_err(|error| with_key(error, None))
}

async fn create(cluster: &mut Cluster, name: &str, brokers: usize) -> Outcome<MetadataResponseTopic> {
    let partitions = i32::try_from(brokers).unwrap_or(1);
    // Its records have no keys, and the cluster's default may be compaction.
    let policy = [("cleanup.policy".to_owned(), "delete".to_owned())];
    setup::ensure(cluster, new_topic(name, partitions, -1, &policy)).await.map_err(|error| {
        let is_factor = error.is(ErrorCode::InvalidReplicationFactor);
        let error = error.help("to test with an existing topic instead, add --topic NAME");
        with_key(error, is_factor.then_some(REPLICATION_FACTOR))
    })
}

async fn check_writable(cluster: &mut Cluster, topic: &MetadataResponseTopic) -> Outcome {
    let name = name_of(topic);
    if !may_write(cluster, topic).await? {
        return cluster.check("produce", ErrorCode::TopicAuthorizationFailed.code(), &None);
    }

    let needs = InSyncNeeds::of(cluster, std::slice::from_ref(topic)).await?;
    for partition in &topic.partitions {
        let lacks = if partition.leader_id.0 < 0 {
            "no leader"
        } else if needs.is_under_min_isr(&name, partition) {
            "fewer in-sync replicas than min.insync.replicas"
        } else {
            continue;
        };
        let what = format!("partition {} has {lacks}", partition.partition_index);
        return Err(Error::failure(what).help("ketcd cluster health"));
    }
    Ok(())
}

/// Whether the ACLs allow a write, as the broker computes them for this client.
async fn may_write(cluster: &mut Cluster, topic: &MetadataResponseTopic) -> Outcome<bool> {
    let asked = metadata_request::MetadataRequestTopic::default().with_name(topic.name.clone());
    let request = MetadataRequest::default()
        .with_topics(Some(vec![asked]))
        .with_allow_auto_topic_creation(false)
        .with_include_topic_authorized_operations(true);
    let topics = cluster.first.call(&request).await?.topics;
    Ok(topics.iter().any(|topic| topic.topic_authorized_operations & (1 << Operation::Write as i32) != 0))
}

/// Fetches from the end of one partition of each leader. Returns the number of leaders.
async fn fetch_at_ends(cluster: &mut Cluster, topic: &MetadataResponseTopic) -> Outcome<usize> {
    let ends = cluster.offsets(topic, END).await?;
    let leaders = by_leader(topic);
    for partition in leaders.values().filter_map(|partitions| partitions.first()) {
        let end = ends.get(partition).copied().unwrap_or_default();
        PartitionReader::connect(cluster, topic, *partition, end).await?.fetch().await?;
    }
    Ok(leaders.len())
}

/// Logs that are kept for an undelete would hold back the removal of a broker.
async fn delete_permanently(cluster: &mut Cluster, topic: &str) -> Outcome {
    let response = topics::delete(&mut cluster.first, &[topic.to_owned()], &[]).await?;
    purge_deleted(cluster, &response).await
}

/// Writes a record with each broker that leads a partition. Returns the partitions with the offsets of the
/// records.
async fn produce(cluster: &mut Cluster, topic: &MetadataResponseTopic) -> Outcome<Vec<(i32, i64)>> {
    let batch = Batch::fill(16, 1, Codec::None)?;
    let timeout_ms = cluster.timeout_ms();
    let firsts = by_leader(topic).into_iter().filter_map(|(leader, them)| Some((leader, *them.first()?)));
    let requests = firsts.map(|(leader, partition)| {
        (leader, produce_request(topic, Acks::All, timeout_ms, [(partition, batch.bytes.clone())]))
    });
    let mut written = Vec::new();
    for (leader, response) in cluster.call_brokers(requests.collect(), version_max(topic)).await {
        for result in response?.responses.iter().flat_map(|topic| &topic.partition_responses) {
            let checked = cluster.check("produce", result.error_code, &result.error_message);
            checked.map_err(|error| error.at(format!("broker {leader}")))?;
            written.push((result.index, result.base_offset));
        }
    }
    if written.is_empty() {
        return Err(
            Error::new(ErrorKind::Temporary, "no partition has a leader").help("ketcd cluster health")
        );
    }
    Ok(written)
}

async fn consume(cluster: &Cluster, topic: &MetadataResponseTopic, written: &[(i32, i64)]) -> Outcome {
    for (partition, offset) in written {
        let mut reader = PartitionReader::connect(cluster, topic, *partition, *offset).await?;
        if reader.fetch().await?.records == 0 {
            let what = format!("partition {partition} does not return the record that was written");
            return Err(Error::failure(what));
        }
    }
    Ok(())
}
