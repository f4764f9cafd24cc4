//! `ketcd group delete`: DeleteGroups, or OffsetDelete of some topics.

use ketcd_operations::client::coordinators::Kind;
use ketcd_operations::group::committed::Offsets;
use ketcd_operations::group::delete::delete;
use ketcd_operations::group::members::describe_existing;
use ketcd_operations::group::{group_id, share};

use crate::prelude::*;

/// Options of `ketcd group delete`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ketcd group delete billing --dry-run
  ketcd group delete billing reports --yes
  ketcd group delete billing --topic orders --yes      # only its offsets for one topic")]
pub struct DeleteArgs {
    /// Names of the groups
    #[arg(value_name = "GROUP", required = true)]
    groups: Vec<String>,
    /// Delete only the offsets of this topic, to which no member is subscribed (repeatable)
    #[arg(long, value_name = "TOPIC")]
    topic: Vec<String>,
    /// Only show what would be deleted
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation
    #[arg(short = 'y', long)]
    yes: bool,
    #[command(flatten)]
    common: CommonArgs,
}

/// A group, or one of its topics, as `-o json` prints it.
#[derive(Debug, Clone, Serialize)]
struct Deleted {
    group: String,
    topic: Option<String>,
    offsets: usize,
    deleted: bool,
}

/// Runs the command.
pub async fn run(args: DeleteArgs) -> Outcome {
    let mut cluster = if args.dry_run {
        connect(&args.common.connect).await?
    } else {
        let groups = args.groups.join(", ");
        let topics = args.topic.join(", ");
        let what = match topics.as_str() {
            "" => format!("delete {groups} and all committed offsets"),
            _ => format!("delete the offsets of {groups} in {topics}"),
        };
        connect_and_confirm(&args.common.connect, args.yes, &what).await?
    };
    let mut results = Vec::new();
    for group in &args.groups {
        results.push(if args.topic.is_empty() {
            delete_group(&mut cluster, group, args.dry_run).await.map(|one| vec![one])
        } else {
            delete_offsets(&mut cluster, group, &args.topic, args.dry_run).await
        });
    }
    let (deleted, ended) = successes(results);
    let deleted = deleted.concat();
    args.common.output.print(&deleted, |_| deleted.iter().map(line).collect())?;
    ended
}

fn line(row: &Deleted) -> String {
    let verb = if row.deleted { "deleted" } else { "would delete" };
    let offsets = count(row.offsets, "offset");
    match &row.topic {
        Some(topic) => format!("{verb} {offsets} of {} in {topic}", row.group),
        None => format!("{verb} {} with {offsets}", row.group),
    }
}

async fn delete_group(cluster: &mut Cluster, name: &str, dry_run: bool) -> Outcome<Deleted> {
    let offsets = delete(cluster, name, dry_run).await?;
    Ok(Deleted { group: name.to_owned(), topic: None, offsets, deleted: !dry_run })
}

async fn delete_offsets(
    cluster: &mut Cluster,
    name: &str,
    topics: &[String],
    dry_run: bool,
) -> Outcome<Vec<Deleted>> {
    let group = describe_existing(cluster, name).await?;
    if group.is_share() {
        group.refuse_if_active("deleted")?;
    }
    let mut committed = group.offsets(cluster).await?;
    committed.retain(|topic, _| topics.contains(topic));
    if !dry_run && group.is_share() {
        share::delete(cluster, name, topics).await?;
    } else if !dry_run && !committed.is_empty() {
        delete_committed(cluster, name, &committed).await?;
    }
    let rows = topics.iter().map(|topic| Deleted {
        group: name.to_owned(),
        topic: Some(topic.clone()),
        offsets: committed.get(topic).map_or(0, |partitions| partitions.len()),
        deleted: !dry_run,
    });
    Ok(rows.collect())
}

async fn delete_committed(cluster: &mut Cluster, name: &str, committed: &Offsets) -> Outcome {
    let partition = |index: &i32| {
        offset_delete_request::OffsetDeleteRequestPartition::default().with_partition_index(*index)
    };
    let request = |_| {
        let topics = committed.iter().map(|(topic, partitions)| {
            let partitions = partitions.keys().map(partition).collect();
            offset_delete_request::OffsetDeleteRequestTopic::default()
                .with_name(topic_name(topic))
                .with_partitions(partitions)
        });
        OffsetDeleteRequest::default().with_group_id(group_id(name)).with_topics(topics.collect())
    };
    let response =
        cluster.call_coordinator(Kind::Group, name, request, |response| response.error_code).await?;
    cluster.check(format_args!("offsets of group {name:?} were not deleted"), response.error_code, &None)?;
    for topic in &response.topics {
        for one in &topic.partitions {
            let partition = format_args!("{}-{}", topic.name.as_str(), one.partition_index);
            let what = format!("the offset of {partition} was not deleted");
            cluster.check(what, one.error_code, &None)?;
        }
    }
    Ok(())
}
