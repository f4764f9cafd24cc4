//! `ketcd mirror`: the options and the output of the commands. [`ketcd_mirror`] does their work.

mod metrics;
pub mod promote;
pub mod run;
pub mod status;

use std::path::PathBuf;
use std::sync::OnceLock;

use ketcd_mirror::clusters::{Clusters, at_source};
use ketcd_mirror::selection::Selection;

use crate::client::bootstrap::{Bootstrap, Source};
use crate::client::security::ClientSecurityArgs;
use crate::prelude::*;

commands! {
    /// The commands of `ketcd mirror`.
    MirrorCommand {
        /// Copy topics and the offsets of groups from another cluster, and keep following them
        Run(run::RunArgs) => run::run,
        /// Show the state and the lag of mirrors
        Status(status::StatusArgs) => status::run,
        /// Make mirrors writable, once they have every record of their source
        Promote(promote::PromoteArgs) => promote::run,
    }
}

/// How to reach the source.
#[derive(Debug, clap::Args)]
pub struct SourceArgs {
    /// Brokers of the source: HOST[:PORT], separated by commas
    #[arg(long, value_name = "HOST:PORT")]
    from: Option<String>,
    /// File with the client settings for the source: bootstrap.servers, security.protocol, sasl.*, ssl.*
    #[arg(long, value_name = "FILE")]
    from_config: Option<PathBuf>,
    /// The file may be a pipe, which can be read only once.
    #[arg(skip)]
    settings: OnceLock<ClientSecurityArgs>,
}

impl SourceArgs {
    const fn is_given(&self) -> bool {
        self.from.is_some() || self.from_config.is_some()
    }

    fn settings(&self) -> &ClientSecurityArgs {
        self.settings.get_or_init(|| ClientSecurityArgs::new(self.from_config.clone()))
    }

    fn addresses(&self) -> Outcome<Vec<String>> {
        let named = self.from.as_deref().map(|list| Bootstrap::of_kafka(list, Source::CommandLine));
        let bootstrap = named.or(self.settings().bootstrap()?);
        let addresses = bootstrap.map(|bootstrap| bootstrap.addresses()).transpose().map_err(at_source)?;
        addresses.filter(|addresses| !addresses.is_empty()).ok_or_else(|| {
            Error::invalid("the source is not named")
                .help("add --from HOST:PORT, or --from-config with a file that has bootstrap.servers")
        })
    }

    /// Connects to the source, and to the `target`.
    async fn connect(&self, target: &ConnectArgs) -> Outcome<Clusters> {
        let addresses = self.addresses()?;
        let security = self.settings().load().map_err(at_source)?;
        let target = connect(target).await?;

        let connected = async {
            let mut source = Cluster::connect(security, addresses, target.timeout).await?;
            // A listener that wants a login closes the connection only at this request.
            source.brokers().await?;
            Ok(source)
        };
        let source = connected.await.map_err(|error| {
            at_source(error)
                .help("--from names the source, and --from-config FILE has its TLS and SASL settings")
        })?;
        Clusters::new(source, target).await
    }
}

/// The groups whose offsets are copied.
#[derive(Debug, clap::Args)]
pub struct GroupArgs {
    /// Groups whose offsets are copied: a regular expression for whole names (repeatable)
    #[arg(long, value_name = "REGEX", default_value = ".*")]
    groups: Vec<String>,
    /// Groups to leave out (repeatable)
    #[arg(long, value_name = "REGEX")]
    exclude_groups: Vec<String>,
}

impl GroupArgs {
    fn selection(&self) -> Outcome<Selection> {
        Selection::new(&self.groups, &self.exclude_groups)
    }
}

/// Prints a problem that does not end the command.
fn print_warning(problem: &Error) {
    let mut screen = Screen::line(format!("warning: {}", problem.cause));
    screen += problem.details.iter().map(|line| format!("         {line}")).collect();
    screen += problem.remedies.iter().map(|remedy| format!("   help: {remedy}")).collect();
    output::messages(&screen);
}
