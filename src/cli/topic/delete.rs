//! `ketcd topic delete`: DeleteTopics, after a confirmation.

use std::collections::BTreeSet;

use ketcd_base::types::TopicId;
use ketcd_base::types::ids::encode_uuid;
use ketcd_client::requests::topics::{self, DELETES_BY_ID};
use ketcd_operations::topic::deleted::deleted;
use ketcd_operations::topic::usage::UsageQuery;

use super::strays;
use crate::prelude::*;
use crate::terminal::input::can_confirm;

/// Options of `ketcd topic delete`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ketcd topic delete orders
  ketcd topic delete orders payments --now --yes
  ketcd topic delete maybe --if-exists --yes
  # The id may also be from ketcd topic strays or ketcd topic list --deleted:
  ketcd topic delete --id ASNFZ4mrze_-3LqYdlQyEA")]
pub struct DeleteArgs {
    /// Names of the topics
    #[arg(value_name = "TOPIC", required_unless_present = "ids")]
    topics: Vec<String>,
    /// Delete the topic with this id (repeatable)
    #[arg(long = "id", value_name = "ID", allow_hyphen_values = true)]
    ids: Vec<TopicId>,
    /// Delete the logs at once, so that ketcd topic undelete cannot bring back this topic or earlier topics
    /// of that name
    #[arg(long)]
    now: bool,
    /// Do not ask for confirmation
    #[arg(short = 'y', long)]
    yes: bool,
    /// Succeed if the topic does not exist
    #[arg(long)]
    if_exists: bool,
    #[command(flatten)]
    common: CommonArgs,
}

/// One topic, as `-o json` prints it.
#[derive(Debug, Serialize)]
struct Deleted {
    name: String,
    deleted: bool,
}

/// Runs the command.
pub async fn run(mut args: DeleteArgs) -> Outcome {
    // A broker refuses a request that names a topic twice.
    let mut named = BTreeSet::new();
    args.topics.retain(|topic| named.insert(topic.clone()));

    let all: Vec<String> =
        args.topics.iter().cloned().chain(args.ids.iter().map(ToString::to_string)).collect();
    let pronoun = if all.len() == 1 { "it" } else { "them" };
    let what = format!("delete {} and all records in {pronoun}", all.join(", "));
    // A usage error is reported before an unreachable broker.
    let connected = connect_to_delete(&args.common.connect).await;
    let mut cluster = connected.or_else(|error| can_confirm(args.yes, &what).and(Err(error)))?;
    if !args.ids.is_empty() && cluster.first.version_of::<DeleteTopicsRequest>()? < DELETES_BY_ID {
        return Err(Error::failure("this broker deletes topics only by name").at(cluster.address()));
    }
    let mut names = args.topics;
    let mut ids = args.ids;
    if args.now {
        // Apache Kafka has no such list.
        let mut kept = deleted(&mut cluster).await.unwrap_or_default();
        kept.retain(|topic| names.iter().any(|name| name == topic.name.as_str()) && !ids.contains(&topic.id));
        ids.extend(kept.iter().map(|topic| topic.id));
        for topic in kept {
            if cluster.topic(topic.name.as_str()).await.is_err() {
                names.retain(|name| name != topic.name.as_str());
            }
        }
    }
    for line in describe(&mut cluster, &names, &ids).await {
        message!("{line}");
    }
    confirm(args.yes, &what)?;
    let response = topics::delete(&mut cluster.first, &names, &ids).await?;
    if args.now {
        purge_deleted(&mut cluster, &response).await?;
    }
    let results = response.responses.iter().map(|result| {
        let id = || encode_uuid(result.topic_id);
        let name = result.name.as_ref().map_or_else(id, |name| name.to_string());
        let is_missing = result.error_code == ErrorCode::UnknownTopicOrPartition.code();
        if !is_missing || !args.if_exists {
            let what = format_args!("topic {name:?} was not deleted");
            cluster.check(what, result.error_code, &result.error_message)?;
        }
        Ok(Deleted { name, deleted: !is_missing })
    });
    let (deleted, ended) = successes(results);
    args.common.output.print(&deleted, |_| {
        let verb = |topic: &Deleted| if topic.deleted { "deleted" } else { "not there:" };
        deleted.iter().map(|topic| format!("{} {}", verb(topic), topic.name)).collect()
    })?;
    ended
}

/// What a deletion removes. `bytes` is `None` if the brokers have not told it.
pub fn size_line(what: &str, partitions: usize, bytes: Option<u64>) -> String {
    let size = match bytes {
        Some(bytes) => format!("{} in all replicas", words::bytes(bytes)),
        None => "size unknown".to_owned(),
    };
    format!("{what}: {}, {size}", count(partitions, "partition"))
}

/// One line for each topic that these names and ids mean. A client may delete what it may not describe, so
/// what is unknown is left out.
async fn describe(cluster: &mut Cluster, names: &[String], ids: &[TopicId]) -> Vec<String> {
    let mut topics = cluster.all_topics().await.map(|all| all.topics.clone()).unwrap_or_default();
    topics.retain(|topic| {
        names.contains(&name_of(topic)) || TopicId::new(topic.topic_id).is_some_and(|id| ids.contains(&id))
    });
    let query = UsageQuery { size: !topics.is_empty(), rate: None };
    let sizes = query.measure(cluster, &topics).await.unwrap_or_default();

    let mut lines = Vec::new();
    for topic in &topics {
        let name = name_of(topic);
        lines.push(size_line(
            &format!("topic {name}"),
            topic.partitions.len(),
            sizes.of(&name, None).size_bytes,
        ));
    }
    super::tiers::mention_bucket(cluster, &topics).await;

    let kept = if ids.is_empty() { Vec::new() } else { strays::all(cluster).await.unwrap_or_default() };
    for id in ids {
        let logs: Vec<_> =
            kept.iter().map(|stray| &stray.log).filter(|log| log.topic_id == Some(*id)).collect();
        let Some(first) = logs.first() else { continue };
        let kind = if first.is_of_deleted_topic { "deleted topic" } else { "stray logs of" };
        let name = first.topic.as_ref().map_or("an unknown topic", |name| name.as_str());
        let partitions: BTreeSet<i32> = logs.iter().map(|log| log.partition).collect();
        lines.push(size_line(
            &format!("{kind} {name} ({id})"),
            partitions.len(),
            Some(logs.iter().map(|log| log.size_bytes).sum()),
        ));
    }
    lines
}

/// Makes the deletion of these topics final, where the cluster has kept them. Others have nothing left, and
/// report the topics as unknown.
pub(crate) async fn purge_deleted(cluster: &mut Cluster, response: &DeleteTopicsResponse) -> Outcome {
    let deleted = response.responses.iter().filter(|result| result.error_code == ErrorCode::None.code());
    let ids: Vec<TopicId> = deleted.filter_map(|result| TopicId::new(result.topic_id)).collect();
    if ids.is_empty() {
        return Ok(());
    }
    let results = topics::delete(&mut cluster.first, &[], &ids).await?.responses;
    let known = results.iter().filter(|result| result.error_code != ErrorCode::UnknownTopicId.code());
    first_error(known.map(|result| {
        let what =
            format_args!("topic {} is deleted, but its logs may be kept", encode_uuid(result.topic_id));
        cluster.check(what, result.error_code, &result.error_message)
    }))
}
