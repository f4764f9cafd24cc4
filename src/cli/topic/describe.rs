//! `ketcd topic describe`: shows partitions, offsets and configuration.

use ketcd_operations::topic::describe::{Topic, describe};
use ketcd_operations::topic::in_sync::is_under_replicated;

use super::usage::UsageArgs;
use super::{mirror, tiers};
use crate::prelude::*;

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

/// Runs the command.
pub async fn run(args: DescribeArgs) -> Outcome {
    let mut cluster = connect(&args.common.connect).await?;
    let topics = describe(&mut cluster, &args.topics, args.all_configs, args.usage.query()).await?;
    args.common.output.print(&topics, |format| match format {
        Format::Plain => partitions_table(&topics, args.usage, format).render(format),
        _ => Screen::pages(topics.iter().map(|topic| page(topic, args.usage, format))),
    })?;
    cluster.gaps.check()
}

fn page(topic: &Topic, usage: UsageArgs, format: Format) -> Screen {
    let behind = topic.partitions.iter().filter(|p| is_under_replicated(&p.replicas, &p.isr)).count();
    let mut head = format!(
        "topic {}  id {}  {}  replication factor {}  {behind} under-replicated",
        topic.name,
        topic.id.as_deref().unwrap_or("-"),
        count(topic.partitions.len(), "partition"),
        topic.replication_factor,
    );
    let refusing = topic.partitions.iter().filter(|partition| partition.under_min_isr).count();
    if refusing > 0 {
        head += &format!("  {refusing} refusing writes with acks=all");
    }

    let mut page = Screen::line(head);
    page += topic.mirror.iter().map(mirror::source).collect();
    page += partitions_table(std::slice::from_ref(topic), usage, format).render(format);
    page += topic.mirror.as_ref().map(mirror::problems).unwrap_or_default();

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
            let start = it.start_offset;
            let end = it.end_offset;
            let offline = &it.offline_replicas;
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
    use std::collections::BTreeMap;

    use ketcd_operations::topic::describe::Partition;
    use ketcd_operations::topic::usage::Usage;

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
                under_min_isr: false,
                offline_replicas: vec![],
                start_offset: Some(3),
                end_offset: Some(10),
                usage: Usage::default(),
                tiers: None,
                error: None,
            }],
            configs: BTreeMap::from([("retention.ms".to_owned(), Some("1000".to_owned()))]),
            mirror: None,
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
            concat!(
                r#"[{"name":"orders","id":"ASNFZ4mrze_-3LqYdlQyEA","internal":false,"replication_factor":2,"#,
                r#""partitions":[{"partition":0,"leader":1,"leader_epoch":4,"replicas":[1,2],"isr":[1],"#,
                r#""offline_replicas":[],"start_offset":3,"end_offset":10}],"#,
                r#""configs":{"retention.ms":"1000"}}]"#,
            )
        );
    }
}
