//! `ketcd topic undelete` and `ketcd topic list --deleted`: deleted topics whose logs are kept.

use jiff::Timestamp;

use super::create::create;
use crate::admin::topics::new_topic;
use crate::broker::strays::TOPIC_ID_CONFIG;
use crate::broker::undelete::{CONFIG_ENTRY, DeletedTopic};
use crate::cli::prelude::*;
use crate::types::TopicId;

/// Options of `ketcd topic undelete`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ketcd topic list --deleted
  ketcd topic undelete orders
  ketcd topic undelete orders --as orders-before

It gets its records and its configuration back, and groups their offsets, unless they have committed to a newer topic of that name.
All brokers with replicas of it must be running.
To keep deleted topics for a day: ketcd config set delete.undo.ms=1d")]
pub struct UndeleteArgs {
    /// Name that the topic had
    #[arg(value_name = "TOPIC")]
    topic: String,
    /// Give it another name
    #[arg(long = "as", value_name = "NEW")]
    name: Option<String>,
    /// Which one of the deleted topics with that name, if there are several
    #[arg(long, value_name = "ID", allow_hyphen_values = true)]
    id: Option<TopicId>,
    #[command(flatten)]
    common: CommonArgs,
}

/// Runs the command.
pub async fn run(args: UndeleteArgs) -> Outcome {
    let mut cluster = Cluster::connect(&args.common.connect).await?;
    let mut named = deleted(&mut cluster).await?;
    named.retain(|topic| topic.name.as_str() == args.topic && args.id.is_none_or(|id| id == topic.id));
    let id = match named.as_slice() {
        [only] => only.id,
        [] => {
            return Err(CliError::failure(format!("no deleted topic {:?} is kept", args.topic))
                .help("see what there is: ketcd topic list --deleted")
                .help("topics are kept only if delete.undo.ms was set when they were deleted"));
        }
        several => {
            let error = CliError::failure(format!(
                "{} deleted topics had the name {:?}: choose one",
                several.len(),
                args.topic
            ));
            let choices = several
                .iter()
                .map(|topic| format!("--id {} was deleted at {}", topic.id, time(topic.deleted_ms)));
            return Err(choices.fold(error, CliError::help));
        }
    };
    let name = args.name.as_ref().unwrap_or(&args.topic);
    if cluster.topic(name).await.is_ok() {
        return Err(CliError::failure(format!("another topic has the name {name:?} now"))
            .help(format!("give this one another name: --as {name}-before"))
            .help(format!("or delete the other one first, and then name this one: --id {id}")));
    }
    let topic = new_topic(name, -1, -1, &[(TOPIC_ID_CONFIG.to_owned(), id.to_string())]);
    create(&mut cluster, vec![topic], false, false, args.common.output).await
}

/// Prints the topics that can come back.
pub async fn list(cluster: &mut Cluster, output: OutputArgs) -> Outcome {
    let table = Table::new(&["NAME", "PARTITIONS", "DELETED", "KEPT UNTIL", "ID"]);
    output.list(
        &deleted(cluster).await?,
        table.if_empty("no deleted topics are kept: see ketcd config explain delete.undo.ms"),
        |it| json!([it.name, it.partitions, time(it.deleted_ms), time(it.until_ms), it.id]),
    )
}

/// The topics that can come back.
pub async fn deleted(cluster: &mut Cluster) -> Outcome<Vec<DeletedTopic>> {
    let mut listed = Err(CliError::new(Exit::Temporary, "the cluster has no brokers"));
    for broker in cluster.brokers().await? {
        listed = cluster.listed_by(broker, CONFIG_ENTRY, "deleted topics").await;
        if listed.is_ok() {
            break;
        }
    }
    listed
}

fn time(ms: i64) -> String {
    format!("{:.0}", Timestamp::from_millisecond(ms).unwrap_or(Timestamp::MAX))
}
