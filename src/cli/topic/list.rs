//! `ketcd topic list`: Metadata of all topics.

use std::collections::BTreeSet;

use super::undelete;
use super::usage::{Usage, UsageArgs, Usages};
use crate::cli::prelude::*;
use crate::types::ids::encode_uuid;

/// Options of `ketcd topic list`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ketcd topic list
  ketcd topic list --internal -o wide
  ketcd topic list --size --rate
  ketcd topic list -o json | jq -r '.[].name'")]
pub struct ListArgs {
    /// Include internal topics
    #[arg(long)]
    internal: bool,
    /// List the deleted topics that can come back instead
    #[arg(long, conflicts_with_all = ["internal", "size", "rate"])]
    deleted: bool,
    #[command(flatten)]
    usage: UsageArgs,
    #[command(flatten)]
    common: CommonArgs,
}

/// One topic, as `-o json` prints it.
#[derive(Debug, Serialize)]
struct ListedTopic {
    name: String,
    id: Option<String>,
    internal: bool,
    partitions: usize,
    replication_factor: usize,
    leaderless_partitions: usize,
    under_replicated_partitions: usize,
    #[serde(flatten)]
    usage: Usage,
}

impl ListedTopic {
    fn of(topic: &MetadataResponseTopic, usages: &Usages) -> Self {
        let partitions = &topic.partitions;
        Self {
            usage: usages.of(&name_of(topic), None),
            name: name_of(topic),
            id: (!topic.topic_id.is_nil()).then(|| encode_uuid(topic.topic_id)),
            internal: topic.is_internal,
            partitions: partitions.len(),
            replication_factor: partitions.iter().map(|p| p.replica_nodes.len()).max().unwrap_or_default(),
            leaderless_partitions: partitions.iter().filter(|p| p.leader_id.0 < 0).count(),
            under_replicated_partitions: partitions
                .iter()
                .filter(|p| is_under_replicated(&p.replica_nodes, &p.isr_nodes))
                .count(),
        }
    }
}

/// Whether at least one replica is not in sync.
pub fn is_under_replicated<T: Ord>(replicas: &[T], isr: &[T]) -> bool {
    let isr: BTreeSet<_> = isr.iter().collect();
    replicas.iter().any(|replica| !isr.contains(replica))
}

/// Runs the command.
pub async fn run(args: ListArgs) -> Outcome {
    let mut cluster = Cluster::connect(&args.common.connect).await?;
    if args.deleted {
        return undelete::list(&mut cluster, args.common.output).await;
    }
    cluster.all_topics().await?;
    let mut topics = std::mem::take(&mut cluster.metadata.topics);
    topics.retain(|topic| args.internal || !topic.is_internal);
    let usages = args.usage.measure(&mut cluster, &topics).await?;
    let mut topics: Vec<_> = topics.iter().map(|topic| ListedTopic::of(topic, &usages)).collect();
    topics.sort_by(|a, b| a.name.cmp(&b.name));
    let table = Table::new(&["NAME", "PARTITIONS", "REPLICAS", "HEALTH"]).wide(&["ID", "INTERNAL"]);
    let table = args.usage.columns(table).if_empty("no topics yet; create one: ketcd topic create NAME");
    args.common.output.list(&topics, table, |it| {
        let health = match (it.leaderless_partitions, it.under_replicated_partitions) {
            (0, 0) => "ok".to_owned(),
            (0, behind) => format!("{behind} under-replicated"),
            (none, _) => format!("{none} without leader"),
        };
        let cells = json!([it.name, it.partitions, it.replication_factor, health, it.id, it.internal]);
        args.usage.cells(cells, it.usage, args.common.output.format)
    })
}
