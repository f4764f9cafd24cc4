//! `ketcd mirror`: the options and the output of the commands. [`ketcd_mirror`] does their work.

mod metrics;
pub mod promote;
pub mod repair;
pub mod run;
pub mod status;

use std::path::PathBuf;
use std::sync::OnceLock;

use ketcd_mirror::clusters::{Clusters, at_source};
use ketcd_mirror::selection::Selection;

use crate::client::other_cluster::OtherCluster;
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
        /// Let mirrors go on that a restore of the metadata has paused
        Resume(repair::ResumeArgs) => repair::resume,
        /// End the warnings about offsets that the source has deleted before they were copied
        Acknowledge(repair::AcknowledgeArgs) => repair::acknowledge,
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
    fn cluster(&self) -> OtherCluster<'_> {
        let Self { from, from_config, settings } = self;
        let brokers = from.as_deref();
        let config = from_config.as_ref();
        OtherCluster { role: "source", option: "from", brokers, config, settings, mark: at_source }
    }

    /// Connects to the source, and to the `target`.
    async fn connect(&self, target: &ConnectArgs) -> Outcome<Clusters> {
        let source = self.cluster().connection(target.timeout)?;
        let target = connect(target).await?;
        let source = source.await?;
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
