//! `kafka-consumer-groups`.

use ketcd_operations::group::lag::{GroupLag, lags};
use ketcd_operations::group::list::list;
use ketcd_operations::group::members::describe;
use ketcd_operations::group::partition_lag::PartitionLag;

use super::connection::ServerArgs;
use crate::prelude::*;

/// The headings, each with the least width of its column.
const COLUMNS: [(&str, usize); 9] = [
    ("GROUP", 15),
    ("TOPIC", 15),
    ("PARTITION", 10),
    ("CURRENT-OFFSET", 15),
    ("LOG-END-OFFSET", 15),
    ("LAG", 15),
    ("CONSUMER-ID", 15),
    ("HOST", 15),
    ("CLIENT-ID", 0),
];

#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("action").required(true))]
pub struct GroupsArgs {
    /// Print the names of the consumer groups
    #[arg(long, group = "action")]
    list: bool,
    /// Print the offsets and lags of groups
    #[arg(long, group = "action", requires = "group")]
    describe: bool,
    /// The group to describe (repeatable)
    #[arg(long, conflicts_with = "list")]
    group: Vec<String>,
    #[command(flatten)]
    server: ServerArgs,
}

pub async fn run(args: GroupsArgs) -> Outcome {
    let mut cluster = args.server.connect().await?;
    if args.list {
        let of_consumers = list(&mut cluster)
            .await?
            .into_iter()
            .filter(|group| matches!(&*group.protocol_type, "consumer" | ""));
        output::text(&of_consumers.map(|listed| listed.group).collect())?;
    }

    for name in args.group {
        output::line("")?;
        if describe(&mut cluster, &name).await?.is_none() {
            // Kafka's tool ends with code 0 here.
            let exception = "org.apache.kafka.common.errors.GroupIdNotFoundException";
            return output::line(format!(
                "Error: Executing consumer group command failed due to {exception}: Group {name} not found."
            ));
        }
        lags(&mut cluster, &[name], &[]).await?.iter().try_for_each(print_offsets)?;
    }
    cluster.gaps.check()
}

fn print_offsets(group: &GroupLag) -> Outcome {
    if group.state == "Empty" {
        message!("Consumer group '{}' has no active members.", group.group);
    }

    let mut rows = vec![COLUMNS.map(|(heading, _)| heading.to_owned())];
    // Kafka's tool lists only the partitions that have a commit or a member.
    let listed = group.partitions.iter().filter(|it| it.committed.is_some() || it.consumer.member.is_some());
    rows.extend(listed.map(|partition| row(&group.group, partition)));

    let mut widths = COLUMNS.map(|(_, width)| width);
    for row in &rows {
        for (width, cell) in widths.iter_mut().zip(row) {
            *width = cell.chars().count().max(*width);
        }
    }

    rows.iter().try_for_each(|row| {
        let cells: Vec<_> = row.iter().zip(widths).map(|(cell, width)| format!("{cell:width$}")).collect();
        output::line(cells.join(" ").trim_end())
    })
}

fn row(group: &str, of: &PartitionLag) -> [String; COLUMNS.len()] {
    let number = |number: Option<i64>| number.map(|number| number.to_string());
    let cells = [
        Some(group.to_owned()),
        Some(of.topic.clone()),
        Some(of.partition.to_string()),
        number(of.committed),
        number(of.end),
        number(of.committed.and(of.lag)),
        of.consumer.member.clone(),
        of.consumer.host.clone(),
        of.consumer.client.clone(),
    ];
    cells.map(|cell| cell.unwrap_or_else(|| "-".to_owned()))
}
