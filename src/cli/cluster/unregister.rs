//! `ketcd cluster unregister`: removes a broker that will not come back from the metadata.

use ketcd_operations::topic::deleted::{deleted, logs_to_undelete};

use super::drain::replicas_on;
use crate::prelude::*;

/// Options of `ketcd cluster unregister`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ketcd cluster unregister 7
  ketcd cluster unregister 7 -b kafka-0:9092

A broker with replicas is refused: ketcd cluster drain ID --replicas gives them to others, and then \
unregisters the broker. The command asks for \
confirmation if the broker may have the only complete logs of a deleted topic that could still be \
undeleted.")]
pub struct UnregisterArgs {
    /// Id of the broker, which must be stopped
    #[arg(value_name = "ID")]
    broker: i32,
    /// Do not ask, even if its logs may be needed to undelete a topic
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    connect: ConnectArgs,
}

/// Runs the command.
pub async fn run(args: UnregisterArgs) -> Outcome {
    let mut cluster = connect_to_delete(&args.connect).await?;
    // Once it is unregistered, it is unknown and cannot be drained.
    let replicas = replicas_on(cluster.all_topics().await?, args.broker);
    if replicas > 0 {
        let cause = format!("broker {} still has {}", args.broker, count(replicas, "replica"));
        let drain = format!("ketcd cluster drain {} --replicas", args.broker);
        return Err(Error::failure(cause)
            .at(cluster.address())
            .help(format!("give them to other brokers, also if it is permanently gone: {drain}"))
            .help("a partition without another replica cannot move: delete its topic"));
    }
    // Apache Kafka has no such list.
    if let Some(logs) = logs_to_undelete(&deleted(&mut cluster).await.unwrap_or_default(), args.broker) {
        confirm(args.yes, &format!("unregister broker {}, which may have {logs}", args.broker))?;
    }
    let request = UnregisterBrokerRequest::default().with_broker_id(BrokerId(args.broker));
    let response = cluster.ask(&request).await?;
    let what = format_args!("broker {} was not unregistered", args.broker);
    cluster.check(what, response.error_code, &response.error_message)?;
    message!("broker {} is unregistered", args.broker);
    Ok(())
}
