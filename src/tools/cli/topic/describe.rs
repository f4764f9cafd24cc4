//! `ketcd topic describe`: combines Metadata, ListOffsets and DescribeConfigs.

use std::collections::BTreeMap;

use super::list::is_under_replicated;
use super::tiers;
use super::usage::{Usage, UsageArgs, Usages};
use crate::cli::client::broker_ids;
use crate::cli::client::offsets::{ByPartition, END, START};
use crate::cli::prelude::*;
use crate::client::admin::configs::Resource;
use crate::client::reports::TierReport;
use crate::config::ConfigSource;
use crate::metadata::tiers::ENABLE;
use crate::types::ids::encode_uuid;

/// Options of `ketcd topic describe`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ketcd topic describe orders
  ketcd topic describe orders --all-configs --size --rate
  ketcd topic describe orders -o json | jq '.[0].partitions[].end_offset'")]
pub struct DescribeArgs {
    /// Names of the topics
    #[arg(value_name = "TOPIC", required = true)]
    topics: Vec<String>,
    /// Show all configurations, not only those that are set for the topic
    #[arg(long)]
    all_configs: bool,
    #[command(flatten)]
    usage: UsageArgs,
    #[command(flatten)]
    common: CommonArgs,
}

/// One topic, as `-o json` prints it.
#[derive(Debug, Serialize)]
pub struct Topic {
    name: String,
    id: Option<String>,
    internal: bool,
    replication_factor: usize,
    partitions: Vec<Partition>,
    configs: BTreeMap<String, Option<String>>,
}

#[derive(Debug, Serialize)]
struct Partition {
    partition: i32,
    leader: Option<i32>,
    leader_epoch: Option<i32>,
    replicas: Vec<i32>,
    isr: Vec<i32>,
    offline_replicas: Vec<i32>,
    start_offset: Option<i64>,
    end_offset: Option<i64>,
    #[serde(flatten)]
    usage: Usage,
    #[serde(skip_serializing_if = "Option::is_none")]
    tiers: Option<TierReport>,
    /// Why its leader has not told the offsets.
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
}

/// Runs the command.
pub async fn run(args: DescribeArgs) -> Outcome {
    let mut cluster = Cluster::connect(&args.common.connect).await?;
    let topics = describe(&mut cluster, &args.topics, args.all_configs, args.usage).await?;
    args.common.output.print(&topics, |format| match format {
        Format::Plain => partitions_table(&topics, args.usage, format).render(format),
        _ => Screen::pages(topics.iter().map(|topic| page(topic, args.usage, format))),
    })?;
    cluster.gaps.check()
}

/// The topics with these names, which must exist.
pub async fn describe(
    cluster: &mut Cluster,
    names: &[String],
    all_configs: bool,
    usage: UsageArgs,
) -> Outcome<Vec<Topic>> {
    let (mut named, mut topics) = (Vec::new(), Vec::new());
    for name in names {
        named.push(cluster.topic(name).await?);
    }
    let usages = usage.measure(cluster, &named).await?;
    for topic in &named {
        topics.push(describe_topic(cluster, topic, all_configs, &usages).await?);
    }
    Ok(topics)
}

async fn describe_topic(
    cluster: &mut Cluster,
    topic: &MetadataResponseTopic,
    all_configs: bool,
    usages: &Usages,
) -> Outcome<Topic> {
    let name = &name_of(topic);
    let starts = cluster.known_offsets(std::slice::from_ref(topic), START).await;
    let ends = cluster.known_offsets(std::slice::from_ref(topic), END).await;
    let configs = cluster.describe_configs(&Resource::Topic(name.to_owned())).await;
    let configs = cluster.gaps.note(configs).unwrap_or_default();
    let is_tiered = configs.iter().any(|entry| {
        entry.key == ENABLE
            && entry.value.as_ref().is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
    });
    let mut reports = if is_tiered { tiers::reports(cluster, topic).await } else { BTreeMap::new() };
    let of = |offsets: &ByPartition<Result<i64, String>>, index| offsets.get(&(name.clone(), index)).cloned();
    let mut partitions: Vec<Partition> = topic
        .partitions
        .iter()
        .map(|partition| Partition {
            partition: partition.partition_index,
            leader: Some(partition.leader_id.0).filter(|id| *id >= 0),
            leader_epoch: Some(partition.leader_epoch).filter(|epoch| *epoch >= 0),
            replicas: broker_ids(&partition.replica_nodes),
            isr: broker_ids(&partition.isr_nodes),
            offline_replicas: broker_ids(&partition.offline_replicas),
            start_offset: of(&starts, partition.partition_index).and_then(Result::ok),
            end_offset: of(&ends, partition.partition_index).and_then(Result::ok),
            error: [&ends, &starts].iter().find_map(|all| of(all, partition.partition_index)?.err()),
            tiers: reports.remove(&partition.partition_index),
            usage: usages.of(name, Some(partition.partition_index)),
        })
        .collect();
    partitions.sort_by_key(|partition| partition.partition);
    Ok(Topic {
        name: name.to_owned(),
        id: (!topic.topic_id.is_nil()).then(|| encode_uuid(topic.topic_id)),
        internal: topic.is_internal,
        replication_factor: partitions.iter().map(|p| p.replicas.len()).max().unwrap_or_default(),
        partitions,
        configs: configs
            .into_iter()
            .filter(|entry| all_configs || entry.source == ConfigSource::Topic)
            .map(|entry| (entry.key, entry.value))
            .collect(),
    })
}

fn page(topic: &Topic, usage: UsageArgs, format: Format) -> Screen {
    let behind = topic.partitions.iter().filter(|p| is_under_replicated(&p.replicas, &p.isr)).count();
    let head = format!(
        "topic {}  id {}  {}  replication factor {}  {behind} under-replicated",
        topic.name,
        topic.id.as_deref().unwrap_or("-"),
        count(topic.partitions.len(), "partition"),
        topic.replication_factor,
    );
    let mut page =
        Screen::line(head) + partitions_table(std::slice::from_ref(topic), usage, format).render(format);
    let reports: Vec<_> = topic.partitions.iter().filter_map(|partition| partition.tiers.as_ref()).collect();
    if !reports.is_empty() {
        page = page.and("") + tiers::table(&reports).render(format);
    }
    if !topic.configs.is_empty() {
        let table = Table::new(&["CONFIG", "VALUE"]);
        let cells = |(key, value): (_, &Option<String>)| json!([key, value.as_deref().unwrap_or("(hidden)")]);
        page = page.and("") + table.rows(&topic.configs, cells).render(format);
    }
    page
}

fn partitions_table(topics: &[Topic], usage: UsageArgs, format: Format) -> Table {
    let table = Table::new(&["PARTITION", "LEADER", "REPLICAS", "ISR", "START", "END", "RECORDS"]);
    usage.columns(table.wide(&["EPOCH", "OFFLINE"])).rows(
        topics.iter().flat_map(|topic| &topic.partitions),
        |it| {
            let (start, end, offline) = (it.start_offset, it.end_offset, &it.offline_replicas);
            let records = end.zip(start).map(|(end, start)| end - start);
            let cells = json!([
                it.partition,
                it.leader,
                it.replicas,
                it.isr,
                start,
                end,
                records,
                it.leader_epoch,
                offline
            ]);
            usage.cells(cells, it.usage, format)
        },
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn topic() -> Topic {
        Topic {
            name: "orders".to_owned(),
            id: Some("ASNFZ4mrze_-3LqYdlQyEA".to_owned()),
            internal: false,
            replication_factor: 2,
            partitions: vec![Partition {
                partition: 0,
                leader: Some(1),
                leader_epoch: Some(4),
                replicas: vec![1, 2],
                isr: vec![1],
                offline_replicas: vec![],
                start_offset: Some(3),
                end_offset: Some(10),
                usage: Usage::default(),
                tiers: None,
                error: None,
            }],
            configs: BTreeMap::from([("retention.ms".to_owned(), Some("1000".to_owned()))]),
        }
    }

    #[test]
    fn page_shows_partitions_and_configs() {
        assert_eq!(
            page(&topic(), UsageArgs::default(), Format::Table),
            "\
topic orders  id ASNFZ4mrze_-3LqYdlQyEA  1 partition  replication factor 2  1 under-replicated
PARTITION  LEADER  REPLICAS  ISR  START  END  RECORDS
0          1       1,2       1    3      10   7

CONFIG        VALUE
retention.ms  1000
"
        );
    }

    #[test]
    fn topic_json_shape_is_stable() {
        assert_eq!(
            serde_json::to_string(&[topic()]).unwrap(),
            r#"[{"name":"orders","id":"ASNFZ4mrze_-3LqYdlQyEA","internal":false,"replication_factor":2,"partitions":[{"partition":0,"leader":1,"leader_epoch":4,"replicas":[1,2],"isr":[1],"offline_replicas":[],"start_offset":3,"end_offset":10}],"configs":{"retention.ms":"1000"}}]"#
        );
    }
}
