//! The size on disk and the records per second of partitions.

use std::collections::BTreeSet;
use std::time::Duration;

use ketcd_base::types::Clock;
use ketcd_client::messages::describe_log_dirs_request::DescribableLogDirTopic;

use crate::client::offsets::{ByPartition, END};
use crate::prelude::*;

/// For more topics than this, or for none, brokers are asked for the sizes of all.
const NAMED_TOPICS_MAX: usize = 100;

/// What is measured.
#[derive(Debug, Clone, Copy, Default)]
pub struct UsageQuery {
    /// The size on disk, of all replicas together.
    pub size: bool,
    /// The records per second, counted for this time.
    pub rate: Option<Duration>,
}

impl UsageQuery {
    /// Asks the brokers about these topics.
    pub async fn measure(self, cluster: &mut Cluster, topics: &[MetadataResponseTopic]) -> Outcome<Usages> {
        let mut usages = Usages::default();
        if self.size {
            usages.add_sizes(cluster, topics).await?;
        }
        if let Some(time) = self.rate {
            let clock = Clock::system();
            let begun = clock.moment();
            let before = cluster.known_offsets(topics, END).await;
            tokio::time::sleep(time).await;
            let seconds = (clock.moment() - begun).as_secs_f64();
            let rates =
                cluster.known_offsets(topics, END).await.into_iter().filter_map(|(partition, end)| {
                    let records = (end.ok()? - before.get(&partition)?.as_ref().ok()?).max(0);
                    Some((partition, records as f64 / seconds))
                });
            usages.rates = rates.collect();
        }
        Ok(usages)
    }
}

/// What was asked for and is known, as `-o json` prints it.
#[derive(Debug, Clone, Copy, Default, Serialize)]
pub struct Usage {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub size_bytes: Option<u64>,
    /// A broker with a replica has not told its size.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub size_is_incomplete: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub records_per_second: Option<f64>,
}

#[derive(Debug, Default)]
pub struct Usages {
    sizes: ByPartition<u64>,
    largest_replicas: ByPartition<u64>,
    incomplete_sizes: BTreeSet<(String, i32)>,
    rates: ByPartition<f64>,
}

impl Usages {
    /// Of one partition, or of all.
    pub fn of(&self, topic: &str, partition: Option<i32>) -> Usage {
        let keys =
            || (topic.to_owned(), partition.unwrap_or(0))..=(topic.to_owned(), partition.unwrap_or(i32::MAX));
        Usage {
            size_bytes: self.sizes.range(keys()).map(|(_, size)| *size).reduce(|a, b| a + b),
            size_is_incomplete: self.incomplete_sizes.range(keys()).next().is_some(),
            records_per_second: self.rates.range(keys()).map(|(_, rate)| *rate).reduce(|a, b| a + b),
        }
    }

    /// The size of the largest replica of a partition, among those whose brokers have responded.
    pub fn largest_replica(&self, partition: &(String, i32)) -> Option<u64> {
        self.largest_replicas.get(partition).copied()
    }

    async fn add_sizes(&mut self, cluster: &mut Cluster, topics: &[MetadataResponseTopic]) -> Outcome {
        let is_few = (1..=NAMED_TOPICS_MAX).contains(&topics.len());
        let request = DescribeLogDirsRequest::default()
            .with_topics(is_few.then(|| topics.iter().map(all_partitions).collect()));
        let running = cluster.brokers().await?;
        for topic in topics {
            let offline = topic
                .partitions
                .iter()
                .filter(|it| it.replica_nodes.iter().any(|id| !running.contains(&id.0)));
            self.incomplete_sizes.extend(offline.map(|it| (name_of(topic), it.partition_index)));
        }

        let requests = running.into_iter().map(|broker| (broker, request.clone())).collect();
        for (broker, response) in cluster.poll_brokers(requests).await {
            let checked = response.and_then(|response| {
                check(format_args!("the sizes of broker {broker}"), response.error_code, None)
                    .map(|()| response)
            });
            let Ok(response) = cluster.gaps.note(checked) else {
                self.incomplete_sizes.extend(topics.iter().flat_map(|topic| replicas_on(broker, topic)));
                continue;
            };
            for topic in response.results.iter().flat_map(|directory| &directory.topics) {
                for one in &topic.partitions {
                    let partition = (topic.name.to_string(), one.partition_index);
                    let size = one.partition_size.max(0).unsigned_abs();
                    let largest = self.largest_replicas.entry(partition.clone()).or_default();
                    *largest = size.max(*largest);
                    *self.sizes.entry(partition).or_default() += size;
                }
            }
        }
        Ok(())
    }
}

fn all_partitions(topic: &MetadataResponseTopic) -> DescribableLogDirTopic {
    let partitions = topic.partitions.iter().map(|partition| partition.partition_index).collect();
    DescribableLogDirTopic::default()
        .with_topic(topic.name.clone().unwrap_or_default())
        .with_partitions(partitions)
}

fn replicas_on(broker: i32, topic: &MetadataResponseTopic) -> impl Iterator<Item = (String, i32)> {
    let partitions = topic.partitions.iter().filter(move |one| one.replica_nodes.contains(&BrokerId(broker)));
    partitions.map(|one| (name_of(topic), one.partition_index))
}
