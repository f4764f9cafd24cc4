//! `ketcd kafka-tool NAME`: what health checks and topic jobs call in Kafka's images, with the output and the
//! exit codes of those tools.
//!
//! An option that is not implemented is an error, because a script would take another output for its answer.

mod acls;
mod cluster;
mod configs;
mod connection;
mod console;
mod groups;
mod topic_description;
mod topics;

use std::ffi::OsString;
use std::time::Duration;

use clap::error::{ContextKind, ErrorKind as UsageError};
use clap::{FromArgMatches as _, Subcommand as _};
use ketcd_records::runtime::block_on;

use super::exit::{self, Exit};
use super::prelude::*;
use super::signals::StopSignals;

/// The time after a signal in which a consumer commits and leaves its group.
const LEAVES_GROUP_WITHIN: Duration = Duration::from_secs(1);

commands! {
    /// The tools, by the names of their scripts.
    Tool {
        /// Lists, creates, describes, extends and deletes topics
        #[command(after_help = "For all else: ketcd topic --help, ketcd cluster health")]
        KafkaTopics(topics::TopicsArgs) => topics::run,
        /// Lists the brokers and their APIs
        #[command(after_help = "For all else: ketcd cluster --help")]
        KafkaBrokerApiVersions(connection::ServerArgs) => cluster::api_versions,
        /// Prints the id of the cluster
        #[command(after_help = "For all else: ketcd cluster --help")]
        KafkaCluster(cluster::ClusterIdArgs) => cluster::cluster_id,
        /// Prints the id of the cluster and its controller
        #[command(after_help = "For all else: ketcd cluster health --help")]
        KafkaMetadataQuorum(cluster::QuorumArgs) => cluster::quorum_status,
        /// Waits for brokers
        #[command(after_help = "For all else: ketcd cluster health --help")]
        Cub(cluster::ReadyArgs) => cluster::until_ready,
        /// Writes a record for each line
        #[command(after_help = "For all else: ketcd topic produce --help")]
        KafkaConsoleProducer(console::ProducerArgs) => console::produce,
        /// Prints a line for each record
        #[command(after_help = "For all else: ketcd topic consume --help")]
        KafkaConsoleConsumer(console::ConsumerArgs) => console::consume,
        /// Lists groups, or the offsets of some
        #[command(after_help = "For all else: ketcd group --help")]
        KafkaConsumerGroups(groups::GroupsArgs) => groups::run,
        /// Changes and describes settings, quotas and passwords
        #[command(after_help = "For all else: ketcd config --help, ketcd quota --help, ketcd user --help")]
        KafkaConfigs(configs::ConfigsArgs) => configs::run,
        /// Adds, removes and lists ACLs
        #[command(after_help = "For all else: ketcd acl --help")]
        KafkaAcls(acls::AclsArgs) => acls::run,
    }
}

/// The first argument is the name of the tool.
pub fn main(arguments: &[OsString]) -> Exit {
    let ended = parse(arguments)
        .and_then(|tool| tool.map_or(Ok(()), |tool| block_on(Box::pin(run_until_signal(tool)))));
    let Err(error) = ended else { return Exit::Done };

    if !exit::is_silent(&error) {
        print_error(&error);
    }
    if error.kind == ErrorKind::OutputClosed { Exit::Done } else { Exit::Failure }
}

/// As process 1 of a container, a tool would ignore the signals that it has no handler for.
async fn run_until_signal(tool: Tool) -> Outcome {
    let mut signals = StopSignals::new()?;
    let mut running = tool.run();
    tokio::select! {
        ended = &mut running => ended,
        _ = signals.recv() => {
            let ended = tokio::time::timeout(LEAVES_GROUP_WITHIN, running).await;
            ended.unwrap_or_else(|_| Err(Error::reported(ErrorKind::Failed)))
        }
    }
}

/// `None` after `--help` and `--version`.
fn parse(arguments: &[OsString]) -> Outcome<Option<Tool>> {
    let tools = clap::Command::new("kafka-tool").multicall(true).subcommand_required(true);
    let mut tools =
        Tool::augment_subcommands(tools).mut_subcommands(|tool| tool.version(env!("CARGO_PKG_VERSION")));

    let mut arguments: Vec<OsString> = arguments.iter().map(with_two_dashes).collect();
    if arguments.first().is_some_and(|tool| tool == "kafka-configs") {
        arguments = configs::normalize(arguments);
    }

    let matches = tools.try_get_matches_from_mut(&arguments);
    match matches.and_then(|matches| Tool::from_arg_matches(&matches)) {
        Ok(tool) => Ok(Some(tool)),
        Err(help) if !help.use_stderr() => output::file(&help.to_string()).map(|()| None),
        Err(error) => {
            let own_command =
                arguments.first().and_then(|name| tools.find_subcommand(name)?.get_after_help());
            let mut refusal = Error::invalid(cause_of(&error));
            refusal.remedies.extend(own_command.map(|own| format!("--help lists the options. {own}")));
            Err(refusal)
        }
    }
}

/// Kafka's tools take `-list` for `--list`.
fn with_two_dashes(argument: &OsString) -> OsString {
    let is_long = |name: &str| name.bytes().take_while(u8::is_ascii_lowercase).count() > 1;
    match argument.to_str().and_then(|text| text.strip_prefix('-')) {
        Some(name) if is_long(name) => format!("--{name}").into(),
        _ => argument.clone(),
    }
}

fn cause_of(error: &clap::Error) -> String {
    let option = error.get(ContextKind::InvalidArg).map(ToString::to_string).unwrap_or_default();
    match error.kind() {
        UsageError::UnknownArgument if option == "--zookeeper" => {
            "zookeeper is not a recognized option: use --bootstrap-server".to_owned()
        }
        UsageError::UnknownArgument => format!("ketcd's version of this tool has no {option}"),
        _ => {
            let text = error.to_string();
            let first_paragraph =
                text.trim_start_matches("error: ").lines().take_while(|line| !line.is_empty());
            first_paragraph.map(str::trim).collect::<Vec<_>>().join(" ")
        }
    }
}
