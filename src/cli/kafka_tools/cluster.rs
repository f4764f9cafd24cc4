//! `kafka-broker-api-versions`, `kafka-cluster cluster-id`, `kafka-metadata-quorum describe --status` and
//! `cub kafka-ready`.

use std::time::Duration;

use ketcd_base::types::text::printable;
use ketcd_client::BrokerConn;
use ketcd_operations::client::address_of;
use ketcd_protocol::apis;

use super::connection::{API_TIMEOUT, ServerArgs};
use crate::prelude::*;

/// A health check has only a few seconds, and an advertised address may be one for clients outside of the
/// container.
const BROKER_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug, clap::Args)]
#[command(mut_arg("command_config", |option| option.alias("config")))]
pub struct ClusterIdArgs {
    #[arg(value_parser = ["cluster-id"])]
    command: String,
    #[command(flatten)]
    server: ServerArgs,
}

#[derive(Debug, clap::Args)]
pub struct QuorumArgs {
    #[arg(value_parser = ["describe"])]
    command: String,
    /// Print the id of the cluster and its controller
    #[arg(long, required = true)]
    status: bool,
    #[command(flatten)]
    server: ServerArgs,
}

#[derive(Debug, clap::Args)]
#[command(mut_arg("command_config", |option| option.alias("config")))]
pub struct ReadyArgs {
    #[arg(value_parser = ["kafka-ready"])]
    command: String,
    /// How many brokers to wait for
    brokers: usize,
    /// How long to wait
    seconds: u32,
    #[command(flatten)]
    server: ServerArgs,
}

/// As with Kafka's tool, a broker that cannot be reached gets a line and is no failure.
pub async fn api_versions(args: ServerArgs) -> Outcome {
    let mut cluster = args.connect().await?;
    cluster.timeout = BROKER_TIMEOUT;

    for broker in cluster.refresh(Some(&[]), false).await?.brokers.clone() {
        let id = broker.node_id.0;
        let node = format!(
            "{} (id: {id} rack: {} isFenced: false)",
            address_of(&broker),
            broker.rack.as_deref().unwrap_or("null")
        );
        match cluster.open(id).await {
            Ok(peer) => output::file(&format!("{} -> (\n{}\n)\n", printable(&node), lines_of_apis(&peer)))?,
            Err(error) => output::line(format!("{node} -> ERROR: {}", error.cause))?,
        }
    }
    Ok(())
}

fn lines_of_apis(peer: &BrokerConn) -> String {
    let lines = peer.versions().iter().map(|(key, (min, max))| {
        let versions = if min == max { min.to_string() } else { format!("{min} to {max}") };
        format!("\t{}({key}): {versions} [usable: {max}]", apis::name(*key))
    });
    lines.collect::<Vec<_>>().join(",\n")
}

pub async fn cluster_id(args: ClusterIdArgs) -> Outcome {
    let mut cluster = args.server.connect().await?;
    let metadata = cluster.refresh(Some(&[]), false).await?;
    output::line(format!("Cluster ID: {}", metadata.cluster_id.as_deref().unwrap_or_default()))
}

/// The other lines of Kafka's tool are about its metadata log, which ketcd does not have.
pub async fn quorum_status(args: QuorumArgs) -> Outcome {
    let mut cluster = args.server.connect().await?;
    retry(Some(API_TIMEOUT), async || {
        let metadata = cluster.refresh(Some(&[]), false).await?;
        if metadata.controller_id.0 < 0 {
            return Err(Error::new(ErrorKind::Temporary, "the cluster has no controller"));
        }

        output::line(format!("{:<24}{}", "ClusterId:", metadata.cluster_id.as_deref().unwrap_or_default()))?;
        output::line(format!("{:<24}{}", "LeaderId:", metadata.controller_id.0))
    })
    .await
}

pub async fn until_ready(args: ReadyArgs) -> Outcome {
    let limit = Duration::from_secs(args.seconds.into());
    let options = ConnectArgs { timeout: limit.max(BROKER_TIMEOUT), ..args.server.options() };

    retry(Some(limit), async || {
        let found = connect(&options).await?.brokers().await?.len();
        if found < args.brokers {
            return Err(Error::new(
                ErrorKind::Temporary,
                format!("Expected {} brokers but found only {found}.", args.brokers),
            ));
        }
        Ok(())
    })
    .await
}
