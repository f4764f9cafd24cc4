//! The size on disk and the records per second of partitions, for `ketcd topic list` and `ketcd topic describe`.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::Value;

use crate::cli::client::offsets::{ByPartition, END};
use crate::cli::prelude::*;
use crate::types::Clock;

#[derive(Debug, Clone, Copy, Default, clap::Args)]
pub struct UsageArgs {
    /// Add the size on disk, of all replicas together
    #[arg(long)]
    pub size: bool,
    /// Add the records per second, counted for TIME [default: 2s]
    #[arg(long, value_name = "TIME", num_args = 0..=1, require_equals = true, default_missing_value = "2s", value_parser = humantime::parse_duration)]
    pub rate: Option<Duration>,
}

/// What was asked for and is known, as `-o json` prints it.
#[derive(Debug, Clone, Copy, Default, Serialize)]
pub struct Usage {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub size_bytes: Option<u64>,
    /// A broker with a replica has not told its size.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    size_is_incomplete: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    records_per_second: Option<f64>,
}

#[derive(Debug, Default)]
pub struct Usages {
    sizes: ByPartition<u64>,
    incomplete_sizes: BTreeSet<(String, i32)>,
    rates: ByPartition<f64>,
}

impl UsageArgs {
    /// Asks the brokers about these topics.
    pub async fn measure(self, cluster: &mut Cluster, topics: &[MetadataResponseTopic]) -> Outcome<Usages> {
        let mut usages = Usages::default();
        if self.size {
            usages.add_sizes(cluster, topics).await?;
        }
        if let Some(time) = self.rate {
            let clock = Clock::system();
            let (begun, before) = (clock.elapsed(), cluster.known_offsets(topics, END).await);
            tokio::time::sleep(time).await;
            let seconds = (clock.elapsed() - begun).as_secs_f64();
            let rates =
                cluster.known_offsets(topics, END).await.into_iter().filter_map(|(partition, end)| {
                    let records = (end.ok()? - before.get(&partition)?.as_ref().ok()?).max(0);
                    Some((partition, records as f64 / seconds))
                });
            usages.rates = rates.collect();
        }
        Ok(usages)
    }

    /// Adds the columns that were asked for.
    pub fn columns(self, table: Table) -> Table {
        let headings = [self.size.then_some("SIZE"), self.rate.map(|_| "RECORDS/S")];
        table.last(&headings.into_iter().flatten().collect::<Vec<_>>())
    }

    /// Adds their cells to a row.
    pub fn cells(self, mut row: Value, usage: Usage, format: Format) -> Value {
        let size = if format == Format::Plain {
            json!(usage.size_bytes)
        } else {
            let more = if usage.size_is_incomplete { " or more" } else { "" };
            json!(usage.size_bytes.map(|size| output::bytes(size) + more))
        };
        let rate = json!(usage.records_per_second.map(|rate| format!("{rate:.1}")));
        if let Value::Array(cells) = &mut row {
            cells.extend(self.size.then_some(size).into_iter().chain(self.rate.map(|_| rate)));
        }
        row
    }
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

    async fn add_sizes(&mut self, cluster: &mut Cluster, topics: &[MetadataResponseTopic]) -> Outcome {
        let request = DescribeLogDirsRequest::default().with_topics(None);
        let requests = cluster.brokers().await?.into_iter().map(|broker| (broker, request.clone())).collect();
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
                    *self.sizes.entry((topic.name.to_string(), one.partition_index)).or_default() +=
                        one.partition_size.max(0).unsigned_abs();
                }
            }
        }
        Ok(())
    }
}

fn replicas_on(broker: i32, topic: &MetadataResponseTopic) -> impl Iterator<Item = (String, i32)> {
    let partitions = topic.partitions.iter().filter(move |one| one.replica_nodes.contains(&BrokerId(broker)));
    partitions.map(|one| (name_of(topic), one.partition_index))
}
