//! `ketcd adopt`: takes over the data directories of a stopped cluster of Apache Kafka, or of a ketcd cluster
//! that lost its etcd.
//!
//! This module has the options and the output of the command. Its steps are in [`ketcd_adoption`].

mod text;

use std::path::PathBuf;
use std::time::Duration;

use ketcd_adoption::in_etcd::{self, Etcd};
use ketcd_adoption::new_directory::write_cluster;
use ketcd_adoption::plan::Plan;
use ketcd_adoption::reporter::{ProgressLine, Reporter};
use ketcd_adoption::settings::SettingsSources;
use ketcd_adoption::steps::Options;
use ketcd_adoption::summary::Summary;
use ketcd_adoption::zookeeper::ZooKeeperAccess;
use ketcd_adoption::{check, container, old_directories, part};
use ketcd_base::sys::files::read;
use ketcd_base::types::BrokerId;
use ketcd_base::types::words::bytes;
use ketcd_config::{ConfigErrors, LoadOptions, Mode};
use ketcd_log::adopt::Depth;
use ketcd_metadata::keys::Keys;

use super::config::{load_options, refuse};
use super::prelude::*;
use super::signals::StopSignals;

/// How long `--wait` goes on after its work. The operator may run `--join` in the same container, which ends
/// when this process exits, so that command needs time to finish.
const TIME_FOR_JOIN: Duration = Duration::from_secs(1);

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

#[derive(Debug, clap::Args)]
struct ZooKeeperArgs {
    /// Read the metadata from this ZooKeeper, which must run [default: zookeeper.connect of --kafka-config]
    #[arg(long, value_name = "HOSTS[/CHROOT]")]
    zookeeper: Option<String>,
    /// File with Kafka's settings zookeeper.ssl.*; the login is the section Client of the JAAS file in
    /// KAFKA_OPTS [default: --kafka-config]
    #[arg(long, value_name = "FILE")]
    zookeeper_config: Option<PathBuf>,
}

#[derive(Debug, clap::Args)]
struct SettingsArgs {
    /// Kafka's server.properties: stop if ketcd's settings would shorten a retention, or not enforce ACLs or
    /// logins
    #[arg(long, value_name = "FILE")]
    kafka_config: Option<PathBuf>,
    /// In the place of --kafka-config: Kafka has run with its default retention of 7 days
    #[arg(long, conflicts_with = "kafka_config")]
    kafka_default_retention: bool,
    /// The settings that ketcd will run with, as for `ketcd broker`; its variables count too
    #[arg(short, long, value_name = "FILE", env = "KETCD_CONFIG")]
    config: Option<PathBuf>,
    /// One more of those settings (repeatable)
    #[arg(long, value_name = "KEY=VALUE", value_parser = key_value)]
    set: Vec<(String, String)>,
}

/// Prints what the steps of an adoption or an export report.
pub(crate) struct Stderr;

impl Reporter for Stderr {
    fn note(&self, line: &str) {
        message!("{line}");
    }

    fn progress(&self) -> ProgressLine {
        let mut progress = Progress::start();
        Box::new(move |state| progress.show(|| state.to_string()))
    }

    fn refuse(&self, errors: &ConfigErrors) -> Error {
        refuse(errors)
    }
}

impl AdoptArgs {
    fn options(&self) -> Options<'static> {
        let SettingsArgs { kafka_config, kafka_default_retention, config, set } = &self.settings;
        let ZooKeeperArgs { zookeeper, zookeeper_config } = &self.zookeeper;
        let zookeeper_files = kafka_config.iter().chain(zookeeper_config).cloned().collect();
        Options {
            directories: self.directories.clone(),
            data: self.data.clone(),
            dead: self.without_broker.iter().copied().map(BrokerId).collect(),
            depth: if self.verify { Depth::EveryBatch } else { Depth::Quick },
            is_part: self.part || self.wait,
            waits: self.wait,
            settings: SettingsSources {
                kafka_config: kafka_config.clone(),
                had_default_retention: *kafka_default_retention,
                ketcd: load_options(Mode::Broker, config.clone(), set.clone()),
            },
            zookeeper: ZooKeeperAccess::of_command(zookeeper.clone(), zookeeper_files),
            reporter: &Stderr,
        }
    }

    fn print_plan(&self, plan: &Plan) -> Outcome {
        text::print_plan(&Summary::of(plan), &self.data, self.output)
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
    let options = args.options();
    if args.check {
        check::run(&options).await?.map_or(Ok(()), |report| text::print_report(&report, args.output))
    } else if args.join {
        join_in_etcd(&args, &options).await
    } else if args.remove_old {
        remove_old(&args)
    } else if args.wait {
        wait(&args, &options).await
    } else if args.directories.iter().all(|path| read::is_file(path)) {
        join_files(&args, &options).await
    } else {
        adopt(&args, &options).await
    }
}

/// Adopts the directories on this machine: a whole cluster, or with `--part` one broker.
async fn adopt(args: &AdoptArgs, options: &Options<'_>) -> Outcome {
    let plan = options.plan(&args.directories).await?;
    args.print_plan(&plan)?;
    if !args.is_confirmed() {
        return Ok(());
    }

    let (copied, next) = if args.part {
        let written = part::write(options, &plan).await?;
        let next = format!(
            "When all brokers are taken over, collect their files on one machine: {}. Then: ketcd adopt \
             FILE... --data NEW --yes",
            written.file.display()
        );
        (written.copied_bytes, next)
    } else {
        let keys = Keys::of_cluster(&args.cluster);
        let copied = write_cluster(&plan, &args.directories, &args.data, keys, &Stderr).await?;
        (copied, format!("Start it: {}", plan.start_command()))
    };

    let copied = if copied > 0 { format!("; {} were copied", bytes(copied)) } else { String::new() };
    message!("Done{copied}. The old directories are unchanged. {next}");
    Ok(())
}

/// Merges the files that `--part` has written, and writes the cluster's metadata into an embedded etcd.
async fn join_files(args: &AdoptArgs, options: &Options<'_>) -> Outcome {
    let [data] = args.data.as_slice() else {
        return Err(Error::invalid("the parts become metadata without logs, so --data takes one directory"));
    };
    let joined = part::join_files(options)?;
    text::print_plan(&joined.summary, &args.data, args.output)?;
    if !args.is_confirmed() {
        return Ok(());
    }

    part::write_store(options, &joined, Keys::of_cluster(&args.cluster)).await?;

    let data = data.display();
    message!(
        "Done. Copy the metadata to your etcd: ketcd meta copy --data {data} --etcd ADDRESS --cluster NAME"
    );
    message!(
        "Then start each broker on its new directory, with its old settings, that etcd and cluster.name."
    );
    Ok(())
}

/// Runs `--wait`. Succeeds as soon as a broker may start on the new log directories. It changes nothing if
/// they are ready already, so it can run before each start of the broker.
async fn wait(args: &AdoptArgs, options: &Options<'_>) -> Outcome {
    let old = in_etcd::find_directories(&args.directories)?;
    if in_etcd::is_ready(&args.data, &old, &Stderr)? {
        return Ok(());
    }

    // In a container this process may be PID 1, which ignores SIGTERM unless it has a handler.
    let mut signals = StopSignals::new()?;
    let mut etcd = Etcd::new(options)?;
    let adopt = async {
        if old.is_empty() {
            message!("there is no log directory of Kafka here: this broker starts empty, after the others");
            return etcd.wait_for_others().await;
        }

        let plan = options.plan(&old).await?;
        args.print_plan(&plan)?;
        let copied = etcd.adopt_when_confirmed(&plan, &old).await?;
        message!("Done; {} were copied. The old directories are unchanged.", bytes(copied));
        tokio::time::sleep(TIME_FOR_JOIN).await;
        Ok(())
    };
    let result = tokio::select! {
        result = adopt => result,
        signal = signals.recv() => Err(Error::failure(format!("{signal}: stopped"))),
    };

    etcd.withdraw_part().await;
    result
}

/// Runs `--join`: prints the plan for the published parts, and with `--yes` confirms it.
async fn join_in_etcd(args: &AdoptArgs, options: &Options<'_>) -> Outcome {
    let etcd = Etcd::new(options)?;
    if let Some(cluster_id) = etcd.cluster_id().await? {
        message!("cluster {cluster_id} is under {} already: nothing was changed", etcd.prefix());
        return Ok(());
    }

    let joined = etcd.join().await?;
    text::print_plan(&joined.summary, &[etcd.prefix()], args.output)?;
    if args.is_confirmed() {
        etcd.confirm(&joined).await?;
        message!("Done. Each part now writes its new directory.");
    }
    Ok(())
}

/// Runs `--remove-old`.
fn remove_old(args: &AdoptArgs) -> Outcome {
    old_directories::remove(&args.data, args.yes, &Stderr)?;
    if args.yes {
        message!("Done.");
    } else {
        message!("Nothing was deleted. Add --yes, and the old broker cannot return.");
    }
    Ok(())
}

/// Adopts a Kafka cluster of one broker from its `old` log directories, for a broker that will start with
/// `options`, an embedded etcd and the log directories `new`.
pub(crate) async fn adopt_single_broker(options: &LoadOptions, old: &[PathBuf], new: &[PathBuf]) -> Outcome {
    let (plan, keys) = container::plan(options, old, new, &Stderr).await?;
    output::messages(&text::plan(&Summary::of(&plan), new));
    write_cluster(&plan, old, new, keys, &Stderr).await.map(drop)
}
