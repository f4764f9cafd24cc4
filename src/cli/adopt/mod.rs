//! `ketcd adopt`: takes over the data directories of a stopped cluster of Apache Kafka, or of a ketcd cluster
//! that lost its etcd.
//!
//! The old directories stay unchanged: the new ones link to their segments. Everything is checked before the
//! first file is written.
//!
//! Read first: [`source`] (what is there), then [`plan`] (what is imported), then [`new_directory`].

pub mod export;
mod in_etcd;
mod new_directory;
mod old_directories;
mod part;
mod plan;
mod settings;
mod source;
mod summary;
mod zookeeper;

use std::path::{Path, PathBuf};

use ketcd_base::sys::files::read;
use ketcd_base::types::words::bytes;
use ketcd_log::adopt::Depth;

use self::new_directory::NewDirectory;
use self::plan::Plan;
use self::settings::SettingsArgs;
use self::source::{SourceCluster, SourceKind};
use self::summary::Summary;
use self::zookeeper::ZooKeeperArgs;
use super::prelude::*;

/// Options of `ketcd adopt`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ketcd adopt /var/lib/kafka/data --data ./ketcd-data        # only prints what would happen
  ketcd adopt /var/lib/kafka/data --data ./ketcd-data --zookeeper zk-1:2181,zk-2:2181/kafka --yes
  ketcd adopt kafka-1 kafka-2 kafka-3 --data ./ketcd-cluster --yes
  # One of several machines, with a check of the settings:
  ketcd adopt /srv/kafka --data /srv/ketcd --part --kafka-config server.properties -c ketcd.toml

Stop all brokers first. Name the directories in log.dirs and metadata.log.dir of every broker that you want \
to adopt. With --part, run this on each machine, and then once with the files ketcd-part that it has \
written. To serve the data with an etcd of your own: ketcd meta copy --data NEW --etcd http://HOST:2379 \
--cluster NAME")]
pub struct AdoptArgs {
    /// Data directories of the stopped brokers; or the files that --part has written
    #[arg(value_name = "DIR|FILE", required_unless_present_any = ["join", "remove_old", "check"])]
    directories: Vec<PathBuf>,
    /// The new data directory, which must be empty or not exist; for several brokers it gets a directory
    /// node-ID for each
    #[arg(long, value_name = "NEW", required_unless_present_any = ["join", "check"])]
    data: Option<PathBuf>,
    /// Do it; without this option, only the plan is printed
    #[arg(long)]
    yes: bool,
    /// Only compare the settings with --kafka-config, and try to read ZooKeeper; Kafka may still run
    #[arg(
        long,
        requires = "kafka_config",
        conflicts_with_all = ["directories", "data", "yes", "part", "wait", "join", "remove_old"]
    )]
    check: bool,
    /// Adopt only this machine's broker, and describe its logs in the file ketcd-part
    #[arg(long)]
    part: bool,
    /// Like --part, but report the broker's logs to the etcd in ketcd's settings, and wait until --join --yes
    /// confirms the plan; DIR may also be the parent of Kafka's log directory
    #[arg(long, requires = "kafka_config", conflicts_with_all = ["yes", "cluster"])]
    wait: bool,
    /// Print the plan for all brokers that wait because of --wait; with --yes, confirm it
    #[arg(long, conflicts_with_all = ["directories", "data", "part", "wait", "cluster", "kafka_config"])]
    join: bool,
    /// Free disk space: delete Kafka's copies of the logs that were adopted into NEW
    #[arg(long, conflicts_with_all = ["directories", "part", "wait", "join"])]
    remove_old: bool,
    /// Also read and check every record; otherwise brokers check them when they are read, and in the
    /// background
    #[arg(long)]
    verify: bool,
    /// Name of the new cluster (cluster.name); `ketcd dev` uses the default
    #[arg(long, value_name = "NAME", default_value = "dev")]
    cluster: String,
    #[command(flatten)]
    zookeeper: ZooKeeperArgs,
    #[command(flatten)]
    settings: SettingsArgs,
    #[command(flatten)]
    output: OutputArgs,
}

impl AdoptArgs {
    /// Reads and checks the old cluster, and prints the plan.
    async fn plan(&self, directories: &[PathBuf], data: &Path) -> Outcome<Plan> {
        let zookeeper = self.zookeeper.read(directories, self.settings.kafka_config.as_deref()).await?;
        let depth = if self.verify { Depth::EveryBatch } else { Depth::Quick };
        let mut original = SourceCluster::read(directories, depth, zookeeper)?;
        if original.system != SourceKind::Ketcd {
            original.differences.extend(self.settings.check(&original.metadata)?);
        }
        if self.verify {
            original.verify()?;
        }

        let plan = Plan::new(original, data, self.part || self.wait)?;
        Summary::of(&plan).print(data, self.output)?;
        Ok(plan)
    }

    /// Without `--yes`, this says that the command ends here.
    fn is_confirmed(&self) -> bool {
        message!("");
        if !self.yes {
            message!("Nothing was written. Add --yes to do this.");
        }
        self.yes
    }
}

/// Runs the command.
pub async fn run(args: AdoptArgs) -> Outcome {
    match &args.data {
        None if args.check => check(&args).await,
        None => in_etcd::join(&args).await,
        Some(data) if args.remove_old => old_directories::remove(data, args.yes),
        Some(data) if args.wait => in_etcd::wait(&args, data).await,
        Some(data) if args.directories.iter().all(|path| read::is_file(path)) => {
            part::join_files(&args, data).await
        }
        Some(data) => adopt(&args, data).await,
    }
}

async fn check(args: &AdoptArgs) -> Outcome {
    args.settings.print_check(args.output)?;
    args.zookeeper.check(args.settings.kafka_config.as_deref()).await
}

async fn adopt(args: &AdoptArgs, data: &Path) -> Outcome {
    let plan = args.plan(&args.directories, data).await?;
    if !args.is_confirmed() {
        return Ok(());
    }

    let mut new = NewDirectory::take(&args.directories, data)?;
    let copied = new.add_logs(&plan).await?;
    if args.part {
        part::write_file(&plan, data)?;
    } else {
        new.add_store(&plan.metadata, &args.cluster).await?;
    }
    new.finish()?;

    let copied = if copied > 0 { format!("; {} were copied", bytes(copied)) } else { String::new() };
    let next = if args.part { part::next_step(data) } else { format!("Start it: {}", plan.start_command()) };
    message!("Done{copied}. The old directories are unchanged. {next}");
    Ok(())
}
