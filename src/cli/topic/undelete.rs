//! `ketcd topic undelete` and `ketcd topic list --deleted`: deleted topics whose logs are kept.

use std::time::Duration;

use ketcd_base::types::TopicId;
use ketcd_broker::admin::adoption::TOPIC_ID_CONFIG;
use ketcd_broker::admin::undelete::UNCLEAN_CONFIG;
use ketcd_client::reports::KeptLogs;
use ketcd_client::requests::topics::new_topic;
use ketcd_operations::topic::deleted::deleted;
use ketcd_operations::topic::deleted::time;

use super::create::create;
use crate::prelude::*;

/// How long the command waits for brokers that are still setting the logs aside.
const KEPT_WITHIN: Duration = Duration::from_secs(5);

/// Options of `ketcd topic undelete`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ketcd topic list --deleted
  ketcd topic undelete orders
  ketcd topic undelete orders --as orders-before

The topic gets its records and its configuration back. Groups get their offsets back, unless they have \
committed to a newer topic of that name. \
A broker may be offline, unless it has the only complete log of a partition. \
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
    /// Continue without logs that may have the only copy of some records: their broker is offline, or their
    /// disk has failed
    #[arg(long)]
    unclean: bool,
    #[command(flatten)]
    common: CommonArgs,
}

/// Runs the command.
pub async fn run(args: UndeleteArgs) -> Outcome {
    let mut cluster = connect(&args.common.connect).await?;
    let mut named = deleted(&mut cluster).await?;
    named.retain(|topic| topic.name.as_str() == args.topic && args.id.is_none_or(|id| id == topic.id));
    let id =
        match named.as_slice() {
            [only] => only.id,
            [] => {
                return Err(Error::failure(format!("no deleted topic {:?} is kept", args.topic))
                .help("list the deleted topics: ketcd topic list --deleted")
                .help("topics are kept only if delete.undo.ms was set when they were deleted, and only while \
                     their disks have space"));
            }
            several => {
                let error = Error::failure(format!(
                    "{} deleted topics had the name {:?}: choose one",
                    several.len(),
                    args.topic
                ));
                let choices = several
                    .iter()
                    .map(|topic| format!("--id {} was deleted at {}", topic.id, time(topic.deleted_ms)));
                return Err(choices.fold(error, Error::help));
            }
        };
    let name = args.name.as_ref().unwrap_or(&args.topic);
    if cluster.topic(name).await.is_ok() {
        return Err(Error::failure(format!("another topic has the name {name:?} now"))
            .help(format!("give this one another name: --as {name}-before"))
            .help(format!("or delete the other one first, and then name this one: --id {id}")));
    }

    let logs = settled_logs(&mut cluster, id).await?;
    if !args.unclean {
        check_logs(&args.topic, &logs)?;
    }

    let mut configs = vec![(TOPIC_ID_CONFIG.to_owned(), id.to_string())];
    if args.unclean && !logs.offline.is_empty() {
        configs.push((UNCLEAN_CONFIG.to_owned(), true.to_string()));
    }
    let topic = new_topic(name, -1, -1, &configs);
    create(&mut cluster, vec![topic], false, false, args.common.output).await?;
    if !logs.missing.is_empty() {
        message!("warning: {name} may lack records: it came back without logs of {}", brokers(&logs.missing));
    } else if logs.may_be_incomplete {
        message!(
            "warning: {name} may lack records: its in-sync brokers have had a new disk or a power failure"
        );
    }
    Ok(())
}

/// Where the records of a deleted topic are. Just after the deletion, this waits briefly until the running
/// brokers have reported their logs.
async fn settled_logs(cluster: &mut Cluster, id: TopicId) -> Outcome<KeptLogs> {
    let mut logs = None;
    let settled = retry(Some(KEPT_WITHIN), async || {
        let topic = deleted(cluster).await?.into_iter().find(|topic| topic.id == id);
        let listed = logs.insert(topic.map(|topic| topic.logs).unwrap_or_default());
        match listed.pending.first() {
            Some(broker) => {
                Err(Error::new(ErrorKind::Temporary, format!("broker {broker} has not set its logs aside")))
            }
            None => Ok(()),
        }
    })
    .await;

    // A broker that stays late is named by the refusal of the request.
    logs.map_or_else(|| settled.map(|()| KeptLogs::default()), Ok)
}

/// Fails if the topic might be undeleted with only a part of its records.
fn check_logs(topic: &str, logs: &KeptLogs) -> Outcome {
    let Some(first) = logs.missing.first() else {
        let cause = format!(
            "the brokers that were in sync for {topic} have had another disk or a power failure since"
        );
        let error = Error::failure(cause)
            .help(
                "if a volume was only missing, start its broker with it first: a log that returns later is \
                 cut to the others",
            )
            .help("--unclean brings back the records that the brokers have now");
        return if logs.may_be_incomplete { Err(error) } else { Ok(()) };
    };
    let cause = format!(
        "the only complete logs of {topic} may be on {}: offline, or with an offline log directory",
        brokers(&logs.missing)
    );
    Err(Error::failure(cause)
        .help(format!("start broker {first} with its disks, then repeat the command"))
        .help("if those logs are permanently gone, --unclean brings back the records that are left"))
}

fn brokers(ids: &[ketcd_base::types::BrokerId]) -> String {
    ids.iter().map(|id| format!("broker {id}")).collect::<Vec<_>>().join(", ")
}

/// Prints the topics that can be undeleted.
pub async fn list(cluster: &mut Cluster, output: OutputArgs) -> Outcome {
    let table = Table::new(&["NAME", "PARTITIONS", "DELETED", "KEPT UNTIL", "ID"]);
    output.list(
        &deleted(cluster).await?,
        table.if_empty("no deleted topics are kept: see ketcd config explain delete.undo.ms"),
        |it| json!([it.name, it.partitions, time(it.deleted_ms), time(it.until_ms), it.id]),
    )
}
