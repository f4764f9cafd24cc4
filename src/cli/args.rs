//! The top level of the command line.

use clap::Parser;

use super::security::{acl, quota, user};
use super::{
    adopt, apply, clients, cluster, config, doctor, export_kraft, group, history, limit, log, meta, mirror,
    perf, run, shell, topic, txn, version, why,
};
use crate::prelude::*;

/// The first screen: at most 24 lines of 80 columns (a test checks the size and that every command is
/// listed).
const FIRST_SCREEN: &str = "\
{name} {version}: a Kafka broker whose cluster metadata lives in etcd
Usage: {usage}
  dev      run one broker with an embedded etcd and a web UI, for development
  broker   run a broker of a cluster
Use a cluster of ketcd or Apache Kafka
  topic    create, list, describe, alter, delete, produce, consume, copy
  group, txn   groups: list, describe, lag, seek; transactions: list, abort
  user, acl, quota, limit   SCRAM users, ACLs, client quotas, limits of topics
  apply, export      topics, users, ACLs, quotas and limits as YAML files
  cluster  brokers and health; rebalance, drain, elect, unregister, features
  clients, history   who uses the cluster, and who has changed it
  perf     measure throughput and latency: produce, consume, e2e
  doctor   find out why a client cannot use its cluster: DNS, TLS, SASL, ACLs
Inspect and migrate
  config   keys: list, explain, check, show; of a cluster: describe, set, unset
  log      segment files: dump, verify, repair
  meta     metadata in etcd: get, watch, copy, backup, restore
  mirror   a live copy of another Kafka, with its offsets: run, status, promote
  adopt, export-kraft   move a stopped Kafka cluster's data to ketcd, and back
  why      leader and ISR of a partition, and why they changed last
  version, man, completions   build of this program, manual pages, bash/zsh/fish
Options: -h, --help (with a command: its options and examples); -V, --version
Try: ketcd dev, and in another terminal: echo hi | ketcd topic produce hello
Exit: 0 done, 1 failed, 2 usage, 69 unreachable, 70 bug, 75 try later, 78 config
";

/// The whole command line.
#[derive(Debug, Parser)]
#[command(
    name = "ketcd",
    version,
    about = "A Kafka broker whose cluster metadata lives in etcd",
    help_template = FIRST_SCREEN,
    override_usage = "ketcd <COMMAND> [OPTIONS]",
    disable_help_subcommand = true,
    subcommand_required = true,
    arg_required_else_help = true,
    max_term_width = 100
)]
pub struct Cli {
    /// What to do.
    #[command(subcommand)]
    pub command: Command,
}

commands! {
    /// The commands.
    Command(web_ui: run::WebUi) {
        /// Run one broker with an embedded etcd, for development
        Dev(run::dev::DevArgs) => run::dev::run [web_ui],
        /// Run a broker of a cluster
        Broker(run::BrokerArgs) => run::broker [web_ui],
        /// Manage topics, write and read records
        #[command(subcommand)]
        Topic(topic::TopicCommand) => topic::TopicCommand::run,
        /// Manage consumer groups and their offsets
        #[command(subcommand)]
        Group(group::GroupCommand) => group::GroupCommand::run,
        /// Show transactions, and abort hanging ones
        #[command(subcommand)]
        Txn(txn::TxnCommand) => txn::TxnCommand::run,
        /// Manage SCRAM users, for SASL authentication
        #[command(subcommand)]
        User(user::UserCommand) => user::UserCommand::run,
        /// Manage ACLs: the permissions of users
        #[command(subcommand)]
        Acl(acl::AclCommand) => acl::AclCommand::run,
        /// Manage client quotas: byte rates, request time, connection rates
        #[command(subcommand)]
        Quota(quota::QuotaCommand) => quota::QuotaCommand::run,
        /// Limit the partitions, replicas, retention and bytes of the topics with a prefix
        #[command(subcommand)]
        Limit(limit::LimitCommand) => limit::LimitCommand::run,
        /// Create and update topics, users, ACLs, quotas and limits from YAML files
        Apply(apply::ApplyArgs) => apply::apply,
        /// Print the topics, users, ACLs, quotas and limits of a cluster as YAML for ketcd apply
        Export(apply::ExportArgs) => apply::export,
        /// Show brokers and health; rebalance, drain or remove brokers
        Cluster(cluster::ClusterArgs) => cluster::run,
        /// List the clients of all brokers, with their traffic and their topics
        Clients(clients::ClientsArgs) => clients::run,
        /// Show who has changed topics, settings, ACLs, users and groups
        History(history::HistoryArgs) => history::run,
        /// Measure the throughput and latency of a broker
        #[command(subcommand)]
        Perf(perf::PerfCommand) => perf::PerfCommand::run,
        /// Find out why a client cannot use its cluster, and which setting to change
        Doctor(doctor::DoctorArgs) => doctor::run,
        /// List, explain, check and show configuration keys
        #[command(subcommand)]
        Config(config::ConfigCommand) => run_config,
        /// Print, verify and repair segment files, without a broker
        #[command(subcommand)]
        Log(log::LogCommand) => log::LogCommand::run,
        /// Print, copy, back up and restore the metadata in etcd
        #[command(subcommand)]
        Meta(meta::MetaCommand) => meta::MetaCommand::run,
        /// Keep a live copy of another cluster's topics, with the same offsets
        #[command(subcommand)]
        Mirror(mirror::MirrorCommand) => mirror::MirrorCommand::run,
        /// Adopt the logs and the metadata of a stopped Apache Kafka or ketcd cluster
        Adopt(adopt::AdoptArgs) => adopt::run,
        /// Prepare the data directories of a stopped cluster for Apache Kafka
        ExportKraft(export_kraft::ExportArgs) => export_kraft::run,
        /// Show the leader and ISR of a partition, and why they changed last
        Why(why::WhyArgs) => why::run,
        /// Print the completion script of a shell
        Completions(shell::CompletionsArgs) => shell::completions,
        /// Print the manual page of a command
        Man(shell::ManArgs) => shell::man,
        /// Print the version and build of this program
        Version(version::VersionArgs) => version::run,
    }
}

async fn run_config(command: config::ConfigCommand) -> Outcome {
    command.run(run::image::separation_problem).await
}
