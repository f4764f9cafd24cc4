//! The output of `kafka-topics --describe`.

use ketcd_base::types::ids::encode_uuid;
use ketcd_base::types::text::printable;
use ketcd_client::requests::configs::{self, ConfigValue, Resource};
use ketcd_config::ConfigSource;
use ketcd_operations::client::broker_ids;
use ketcd_operations::topic::eligible::eligible_replicas;

use crate::prelude::*;

pub async fn print(cluster: &mut Cluster, topics: &[MetadataResponseTopic]) -> Outcome {
    for topic in topics {
        let name = name_of(topic);
        let settings =
            configs::describe_one(&mut cluster.first, &Resource::Topic(name.clone()), None).await?;
        let eligible = eligible_replicas(cluster, &name).await?;

        let mut partitions: Vec<_> = topic.partitions.iter().collect();
        partitions.sort_by_key(|partition| partition.partition_index);
        print_fields(
            "",
            &[
                ("Topic", name.clone()),
                ("TopicId", encode_uuid(topic.topic_id)),
                ("PartitionCount", partitions.len().to_string()),
                (
                    "ReplicationFactor",
                    partitions.first().map_or(0, |first| first.replica_nodes.len()).to_string(),
                ),
                ("Configs", without_defaults(settings)),
            ],
        )?;

        for partition in partitions {
            let leader = partition.leader_id.0;
            let eligible = eligible.get(&partition.partition_index);
            print_fields(
                "\t",
                &[
                    ("Topic", name.clone()),
                    ("Partition", partition.partition_index.to_string()),
                    ("Leader", if leader < 0 { "none".to_owned() } else { leader.to_string() }),
                    ("Replicas", list(&partition.replica_nodes)),
                    ("Isr", list(&partition.isr_nodes)),
                    ("Elr", eligible.map_or_else(|| "N/A".to_owned(), |replicas| list(&replicas.present))),
                    (
                        "LastKnownElr",
                        eligible.map_or_else(|| "N/A".to_owned(), |replicas| list(&replicas.last_known)),
                    ),
                ],
            )?;
        }
    }
    Ok(())
}

fn print_fields(indent: &str, fields: &[(&str, String)]) -> Outcome {
    let fields: Vec<_> = fields.iter().map(|(name, value)| format!("{name}: {}", printable(value))).collect();
    output::file(&format!("{indent}{}\n", fields.join("\t")))
}

fn list(brokers: &[BrokerId]) -> String {
    broker_ids(brokers).iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
}

fn without_defaults(mut settings: Vec<ConfigValue>) -> String {
    settings.retain(|setting| setting.source != ConfigSource::Default);
    settings.sort_by_key(|setting| bucket_in_java(&setting.key));

    let pairs = settings
        .iter()
        .map(|setting| format!("{}={}", setting.key, setting.value.as_deref().unwrap_or("null")));
    pairs.collect::<Vec<_>>().join(",")
}

/// Kafka's tool prints the settings in the order of a `HashMap` with 64 buckets.
fn bucket_in_java(key: &str) -> u32 {
    let hash = key.encode_utf16().fold(0_u32, |hash, unit| hash.wrapping_mul(31).wrapping_add(unit.into()));
    (hash ^ (hash >> 16)) % 64
}
