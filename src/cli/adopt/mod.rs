//! `ketcd adopt`: takes over the data directories of a stopped cluster of Apache Kafka, or of a ketcd cluster
//! that lost its etcd.
//!
//! The old directories stay unchanged: the new ones link to their segments. Everything is checked before the
//! first file is written.
//!
//! Read first: [`adoption`] (the steps), [`source`] (what is there), [`plan`] (what is imported), and
//! [`new_directory`] (how it is written). [`check`] runs the same steps while Kafka still runs.

mod adoption;
mod check;
mod disks;
mod dynamic;
pub mod export;
mod in_etcd;
mod new_directory;
mod old_directories;
mod part;
mod plan;
mod settings;
mod source;
mod start;
mod summary;
mod zookeeper;

use std::collections::BTreeSet;
use std::path::PathBuf;

use ketcd_base::sys::files::read;
use ketcd_base::types::BrokerId;
use ketcd_base::types::words::bytes;
use ketcd_config::LoadOptions;
use ketcd_log::adopt::Depth;
use ketcd_metadata::keys::Keys;
use ketcd_migration::replicas::brokers_with_replicas;

use self::adoption::Adoption;
use self::new_directory::NewDirectories;
pub(crate) use self::new_directory::remove_if_empty;
use self::plan::Plan;
use self::settings::{BothSettings, SettingsArgs};
use self::start::Start;
use self::summary::Summary;
use self::zookeeper::{ZooKeeperAccess, ZooKeeperArgs};
use super::prelude::*;

/// Options of `ketcd adopt`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ketcd adopt --check --kafka-config server.properties -c ketcd.toml   # while Kafka runs
  # Three brokers on this machine; without --yes, this only prints the plan:
  ketcd adopt kafka-1 kafka-2 kafka-3 --data ./ketcd-cluster --kafka-config server.properties
  # A broker with two disks:
  ketcd adopt /a/kafka /b/kafka --data /a/ketcd,/b/ketcd --kafka-config server.properties --yes
  # One of several machines, with ketcd's settings:
  ketcd adopt /srv/kafka --data /srv/ketcd --part --kafka-config server.properties -c ketcd.toml

Stop all brokers first. Name the directories in log.dirs and metadata.log.dir of every broker that you want \
to adopt. With --part, run this on each machine, and then once with the files ketcd-part that it has \
written. To serve the data with an etcd of your own: ketcd meta copy --data NEW --etcd http://HOST:2379 \
--cluster NAME")]
pub struct AdoptArgs {
    /// Data directories of the stopped brokers; or the files that --part has written
    #[arg(
        value_name = "DIR|FILE",
        value_delimiter = ',',
        required_unless_present_any = ["join", "remove_old", "check"]
    )]
    directories: Vec<PathBuf>,
    /// The new data directory, which must be empty or not exist; for several brokers it gets a directory
    /// node-ID for each. For several disks, name one on each, separated by commas
    #[arg(long, value_name = "NEW", value_delimiter = ',', required_unless_present_any = ["join", "check"])]
    data: Vec<PathBuf>,
    /// Do it; without this option, only the plan is printed
    #[arg(long)]
    yes: bool,
    /// While Kafka still runs, check all that the adoption and a broker's start will check; DIR is optional
    /// [default: the directories in --kafka-config]
    #[arg(
        long,
        requires = "kafka_config",
        conflicts_with_all = ["yes", "join", "remove_old", "kafka_default_retention"]
    )]
    check: bool,
    /// Adopt only this machine's broker, and describe its logs in the file ketcd-part
    #[arg(long)]
    part: bool,
    /// Like --part, but report the broker's logs to the etcd in ketcd's settings, and wait until --join --yes
    /// confirms the plan; DIR may also be the parent of Kafka's log directory
    #[arg(
        long,
        requires = "kafka_config",
        conflicts_with_all = ["yes", "cluster", "kafka_default_retention"]
    )]
    wait: bool,
    /// Print the plan for all brokers that wait because of --wait; with --yes, confirm it
    #[arg(long, conflicts_with_all = ["directories", "data", "part", "wait", "cluster", "kafka_config"])]
    join: bool,
    /// Go on without a broker that is dead for good; partitions that only it had begin empty (repeatable)
    #[arg(
        long,
        value_name = "ID",
        value_delimiter = ',',
        value_parser = clap::value_parser!(i32).range(0..),
        conflicts_with = "remove_old"
    )]
    without_broker: Vec<i32>,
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
    fn adoption(&self) -> Outcome<Adoption> {
        Ok(Adoption {
            old: self.directories.clone(),
            dead: self.dead_brokers(),
            depth: if self.verify { Depth::EveryBatch } else { Depth::Quick },
            settings: self.settings.read()?,
            zookeeper: self.zookeeper.access(self.settings.kafka_config.as_deref()),
        })
    }

    fn dead_brokers(&self) -> BTreeSet<BrokerId> {
        self.without_broker.iter().copied().map(BrokerId).collect()
    }

    /// Reads and checks the cluster in the `old` directories, and prints the plan.
    async fn plan(&self, old: &[PathBuf]) -> Outcome<Plan> {
        let adoption = Adoption { old: old.to_vec(), ..self.adoption()? }.with_metadata_directory();
        let plan = adoption.plan(&self.data, self.part || self.wait).await?;
        Summary::of(&plan).print(&self.data, self.output)?;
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
    if args.check {
        check::run(&args).await
    } else if args.join {
        in_etcd::join(&args).await
    } else if args.remove_old {
        old_directories::remove(&args.data, args.yes)
    } else if args.wait {
        in_etcd::wait(&args).await
    } else if args.directories.iter().all(|path| read::is_file(path)) {
        part::join_files(&args).await
    } else {
        adopt(&args).await
    }
}

async fn adopt(args: &AdoptArgs) -> Outcome {
    let plan = args.plan(&args.directories).await?;
    if !args.is_confirmed() {
        return Ok(());
    }

    let mut new = NewDirectories::take(&args.directories, &args.data)?;
    let copied = new.add_logs(&plan).await?;
    let next = if args.part {
        part::write_file(&plan, new.first())?
    } else {
        new.add_store(&plan.metadata, Keys::of_cluster(&args.cluster)).await?;
        format!("Start it: {}", plan.start_command())
    };
    new.finish()?;

    let copied = if copied > 0 { format!("; {} were copied", bytes(copied)) } else { String::new() };
    message!("Done{copied}. The old directories are unchanged. {next}");
    Ok(())
}

/// Adopts a Kafka cluster of one broker from its `old` log directories, for a broker that will start with
/// `options` and an embedded etcd. `options` count as Kafka's settings too, and their `log.dirs` are `new`.
pub(crate) async fn adopt_single_broker(options: &LoadOptions, old: &[PathBuf], new: &[PathBuf]) -> Outcome {
    let start = Start::check(options).await?;
    let adoption = Adoption {
        old: old.to_vec(),
        dead: BTreeSet::new(),
        depth: Depth::Quick,
        settings: BothSettings::same(options),
        zookeeper: ZooKeeperAccess::of_container(options),
    };
    let mut plan = adoption.plan(new, false).await?;
    // The new directories lie in the old ones, but are not among Kafka's data that is left out.
    for name in new.iter().filter_map(|path| path.file_name()) {
        plan.differences.retain(|difference| difference.what != format!("directory {}", name.display()));
    }

    let others = &brokers_with_replicas(&plan.original.metadata.image()) - &plan.original.brokers;
    if !others.is_empty() {
        let why = format!("this Kafka has other brokers with replicas: {}", words::list(others));
        return Err(Error::failure(why).help("adopt such a cluster with `ketcd adopt`: docs/migration.md"));
    }
    let keys = start.config.broker();
    plan.brokers().try_for_each(|broker| start::check_node_id(keys, broker))?;
    output::messages(&Summary::of(&plan).text(new));

    let mut directories = NewDirectories::take(old, new)?;
    directories.add_logs(&plan).await?;
    directories.add_store(&plan.metadata, Keys::under(&keys.etcd.prefix)).await?;
    directories.finish()
}
