//! The options with which a command reaches its cluster.

pub mod bootstrap;
mod login;
pub mod other_cluster;
pub mod security;
mod settings;

use std::collections::BTreeSet;
use std::time::Duration;

use ketcd_operations::client::*;
use ketcd_operations::{Error, ErrorKind, Outcome};

use self::bootstrap::{Bootstrap, BootstrapParser, Source, VARIABLE};
use self::security::ClientSecurityArgs;
use super::terminal::input::{can_confirm, confirm};
use super::terminal::output::message;

/// How to reach a cluster: the options that every network command has.
#[derive(Debug, Clone, clap::Args)]
pub struct ConnectArgs {
    /// Brokers for the first connection: HOST[:PORT], separated by commas
    #[arg(
        short,
        long,
        value_name = "HOST:PORT",
        env = VARIABLE,
        default_value = "localhost:9092",
        value_parser = BootstrapParser
    )]
    pub bootstrap: Bootstrap,
    /// Timeout for connections and responses
    #[arg(
        long,
        value_name = "TIME",
        env = "KETCD_TIMEOUT",
        default_value = "10s",
        value_parser = humantime::parse_duration
    )]
    pub timeout: Duration,
    /// TLS and authentication
    #[command(flatten)]
    pub security: ClientSecurityArgs,
}

impl ConnectArgs {
    fn chosen_bootstrap(&self) -> Outcome<Bootstrap> {
        let of_settings = self.security.bootstrap()?.filter(|other| other.source > self.bootstrap.source);
        Ok(of_settings.unwrap_or_else(|| self.bootstrap.clone()))
    }
}

/// The brokers for the first connection.
pub fn addresses(args: &ConnectArgs) -> Outcome<Vec<String>> {
    args.chosen_bootstrap()?.addresses()
}

/// Connects to the cluster that the options name.
pub async fn connect(args: &ConnectArgs) -> Outcome<Cluster> {
    connect_to(args, addresses(args)?).await
}

async fn connect_to(args: &ConnectArgs, addresses: Vec<String>) -> Outcome<Cluster> {
    let security = args.security.load()?;
    let has_backslash = security.credentials().is_some_and(|login| login.password.reveal().contains('\\'));

    match Cluster::connect(security, addresses, args.timeout).await {
        Err(error) if has_backslash && error.kind == ErrorKind::Failed => Err(error.help(
            "the password has a backslash: in a file, two of them stand for one; -X sasl.password=... is \
             taken as it is",
        )),
        connected => connected,
    }
}

/// Connects for a command that deletes: names the cluster, and fails if another one may be meant.
pub async fn connect_to_delete(args: &ConnectArgs) -> Outcome<Cluster> {
    let mut cluster = connect(args).await?;
    check_before_deleting(args, &mut cluster).await?;
    Ok(cluster)
}

/// Connects for a command that deletes, with [`connect_to_delete`], and then asks the user whether to do
/// `what`.
pub async fn connect_and_confirm(args: &ConnectArgs, yes: bool, what: &str) -> Outcome<Cluster> {
    // A usage error is reported before an unreachable broker.
    can_confirm(yes, what)?;
    let cluster = connect_to_delete(args).await?;
    confirm(yes, what)?;
    Ok(cluster)
}

/// What [`connect_to_delete`] adds to [`connect`].
pub async fn check_before_deleting(args: &ConnectArgs, cluster: &mut Cluster) -> Outcome {
    if args.chosen_bootstrap()?.source == Source::Variable
        && let Some(of_file) = args.security.bootstrap()?
    {
        check_same_cluster(args, cluster, &of_file).await?;
    }

    let id = cluster.refresh(Some(&[]), false).await?.cluster_id.clone().unwrap_or_default();
    message!("cluster {id} at {}", cluster.address());
    Ok(())
}

async fn check_same_cluster(args: &ConnectArgs, cluster: &mut Cluster, of_file: &Bootstrap) -> Outcome {
    let compared =
        async { is_same_cluster(cluster, &mut connect_to(args, of_file.addresses()?).await?).await };
    let doubt = match compared.await {
        Ok(true) => return Ok(()),
        Ok(false) => "are different clusters".to_owned(),
        Err(error) => format!("may be different clusters ({})", error.cause),
    };

    let cause = format!(
        "{VARIABLE}={} and the file's bootstrap.servers={} {doubt}",
        args.bootstrap.list, of_file.list
    );
    Err(Error::invalid(cause).help("nothing was changed; choose one with -b HOST:PORT"))
}

/// Many clusters have the id of the same example, so the ids of their topics count too.
async fn is_same_cluster(one: &mut Cluster, other: &mut Cluster) -> Outcome<bool> {
    let one = one.all_topics().await?;
    let other = other.all_topics().await?;

    let [ids, other_ids] = [one, other]
        .map(|metadata| metadata.topics.iter().map(|topic| topic.topic_id).collect::<BTreeSet<_>>());
    Ok(one.cluster_id == other.cluster_id && (ids == other_ids || !ids.is_disjoint(&other_ids)))
}
