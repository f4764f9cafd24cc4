//! `ketcd topic list`: Metadata of all topics.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::undelete;
use super::usage::{Usage, UsageArgs, Usages};
use crate::cli::prelude::*;
use crate::client::admin::configs::{self, ConfigValue, Resource};
use crate::types::ids::encode_uuid;

/// Options of `ketcd topic list`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ketcd topic list
  ketcd topic list --internal -o wide
  ketcd topic list --size --rate --retention
  ketcd topic list -o json | jq -r '.[].name'")]
pub struct ListArgs {
    /// List the deleted topics that can be undeleted instead
    #[arg(long, conflicts_with_all = ["internal", "size", "rate", "retention"])]
    deleted: bool,
    #[command(flatten)]
    wanted: ListOptions,
    #[command(flatten)]
    common: CommonArgs,
}

/// What the list includes.
#[derive(Debug, Clone, Copy, clap::Args)]
pub struct ListOptions {
    /// Include internal topics
    #[arg(long)]
    pub internal: bool,
    #[command(flatten)]
    pub usage: UsageArgs,
    /// Add how long records are kept
    #[arg(long)]
    pub retention: bool,
}

/// The settings that decide how long records are kept. -1: no limit.
#[derive(Debug, Serialize)]
struct Retention {
    cleanup_policy: String,
    retention_ms: i64,
    retention_bytes: i64,
}

impl Retention {
    const KEYS: [&str; 3] = ["cleanup.policy", "retention.ms", "retention.bytes"];

    fn of(values: &[ConfigValue]) -> Option<Self> {
        let [policy, ms, bytes] =
            Self::KEYS.map(|key| values.iter().find(|value| value.key == key)?.value.as_deref());
        Some(Self {
            cleanup_policy: policy?.to_owned(),
            retention_ms: ms?.parse().ok()?,
            retention_bytes: bytes?.parse().ok()?,
        })
    }

    /// Such as `7days`, `compact,1h,1.0 GiB` or `forever`.
    fn text(&self) -> String {
        let limit = |limit: i64| u64::try_from(limit).ok().filter(|_| self.cleanup_policy.contains("delete"));
        let parts = [
            self.cleanup_policy.contains("compact").then(|| "compact".to_owned()),
            limit(self.retention_ms)
                .map(|ms| humantime::format_duration(Duration::from_millis(ms)).to_string()),
            limit(self.retention_bytes).map(output::bytes),
        ];
        parts.into_iter().flatten().reduce(|a, b| format!("{a},{b}")).unwrap_or_else(|| "forever".to_owned())
    }
}

/// One topic, as `-o json` prints it.
#[derive(Debug, Serialize)]
pub struct ListedTopic {
    name: String,
    id: Option<String>,
    internal: bool,
    partitions: usize,
    replication_factor: usize,
    leaderless_partitions: usize,
    under_replicated_partitions: usize,
    #[serde(flatten)]
    usage: Usage,
    #[serde(flatten)]
    retention: Option<Retention>,
}

impl ListedTopic {
    fn of(topic: &MetadataResponseTopic, usages: &Usages, retention: Option<Retention>) -> Self {
        let partitions = &topic.partitions;
        Self {
            usage: usages.of(&name_of(topic), None),
            retention,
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
    let ListOptions { usage, retention, .. } = args.wanted;
    let topics = list(&mut cluster, args.wanted).await?;
    let table = Table::new(&["NAME", "PARTITIONS", "REPLICAS", "HEALTH"]).wide(&["ID", "INTERNAL"]);
    let table = usage.columns(table).last(retention.then_some("RETENTION").as_slice());
    let table = table.if_empty("no topics yet; create one: ketcd topic create NAME");
    args.common.output.list(&topics, table, |it| {
        let health = match (it.leaderless_partitions, it.under_replicated_partitions) {
            (0, 0) => "ok".to_owned(),
            (0, behind) => format!("{behind} under-replicated"),
            (none, _) => format!("{none} without leader"),
        };
        let cells = json!([it.name, it.partitions, it.replication_factor, health, it.id, it.internal]);
        let mut cells = usage.cells(cells, it.usage, args.common.output.format);
        if let Some(cells) = cells.as_array_mut().filter(|_| retention) {
            cells.push(json!(it.retention.as_ref().map(Retention::text)));
        }
        cells
    })?;
    cluster.gaps.check()
}

/// The topics, sorted by name.
pub async fn list(cluster: &mut Cluster, wanted: ListOptions) -> Outcome<Vec<ListedTopic>> {
    cluster.all_topics().await?;
    let mut topics = std::mem::take(&mut cluster.metadata.topics);
    topics.retain(|topic| wanted.internal || !topic.is_internal);
    let mut settings = BTreeMap::new();
    if wanted.retention {
        let resources: Vec<_> = topics.iter().map(|topic| Resource::Topic(name_of(topic))).collect();
        settings = configs::describe_each(&mut cluster.first, &resources, Some(&Retention::KEYS)).await?;
    }
    let usages = wanted.usage.measure(cluster, &topics).await?;
    let listed = topics.iter().map(|topic| {
        let values = settings.remove(&name_of(topic)).map(|values| values.map_err(CliError::from));
        let retention = values.and_then(|values| Retention::of(&cluster.gaps.note(values).ok()?));
        ListedTopic::of(topic, &usages, retention)
    });
    let mut listed: Vec<_> = listed.collect();
    listed.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(listed)
}
