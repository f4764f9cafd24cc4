//! `ketcd adopt`: takes over the data directories of a stopped cluster of Apache Kafka, or of a ketcd cluster that lost its etcd.
//!
//! The old directories stay unchanged: the new ones link to their segments. Everything is checked before the first file is written.
//!
//! Read first: [`source`] (what is there), then [`plan`] (what is imported), then [`run`].

pub mod export;
mod part;
mod plan;
mod source;

use std::path::PathBuf;

use self::plan::{Plan, empty, take_new_directory};
use self::source::SourceCluster;
use super::prelude::*;
use crate::embedded_etcd::{self, EmbeddedEtcd, EmbeddedOptions};
use crate::log::adopt::Target;
use crate::metadata::backup::Backup;
use crate::metadata::copy::{self, Purpose};
use crate::metadata::inspect::StoredCluster;
use crate::metadata::keys::Keys;
use crate::metadata::{ConnectionOptions, MetadataError};
use crate::sys::files::read;
use crate::types::words::bytes;

/// Options of `ketcd adopt`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ketcd adopt /var/lib/kafka/data --data ./ketcd-data        # only prints what would happen
  ketcd adopt /var/lib/kafka/data --data ./ketcd-data --yes
  ketcd adopt kafka-1 kafka-2 kafka-3 --data ./ketcd-cluster --yes
  # One of several machines:
  ketcd adopt /var/lib/kafka/data --data /var/lib/ketcd --part --yes

Stop all brokers first. Name the directories in log.dirs and metadata.log.dir of every broker that you want to take over. \
With --part, run this on each machine, and then once with the files ketcd-part that it has written. \
To serve the data with an etcd of your own: ketcd meta copy --data NEW --etcd http://HOST:2379 --cluster NAME")]
pub struct AdoptArgs {
    /// Data directories of the stopped brokers; or the files that --part has written
    #[arg(value_name = "DIR|FILE", required = true)]
    directories: Vec<PathBuf>,
    /// The new data directory, which must be empty or not exist; for several brokers it gets a directory node-ID for each
    #[arg(long, value_name = "NEW")]
    data: PathBuf,
    /// Write the new directory; without this option, only the plan is printed
    #[arg(long)]
    yes: bool,
    /// Take over one broker of a cluster on several machines, and write a file that describes it: ketcd-part
    #[arg(long)]
    part: bool,
    /// Also read and check every record; otherwise brokers check them when they are read, and in the background
    #[arg(long)]
    verify: bool,
    /// Name of the new cluster (cluster.name); `ketcd dev` uses the default
    #[arg(long, value_name = "NAME", default_value = "dev")]
    cluster: String,
    #[command(flatten)]
    output: OutputArgs,
}

/// Runs the command.
pub async fn run(args: AdoptArgs) -> Outcome {
    if args.directories.iter().all(|path| read::is_file(path)) {
        return part::join(&args).await;
    }
    let original = SourceCluster::read(&args.directories)?;
    if args.verify {
        original.verify()?;
    }
    let plan = Plan::new(original, &args.data, args.part)?;
    plan.print(args.output)?;
    if !args.yes {
        message!("");
        message!("Nothing was written. Add --yes to do this.");
        return Ok(());
    }
    let _lock = take_new_directory(&args.directories, &args.data)?;
    match write(&plan, &args).await {
        Ok(copied) => {
            let copied = if copied > 0 { format!("; {} were copied", bytes(copied)) } else { String::new() };
            let next = if args.part {
                part::next_step(&args.data)
            } else {
                format!("Start it: {}", plan.start_command())
            };
            message!("");
            message!("Done{copied}. The old directories are unchanged. {next}");
            Ok(())
        }
        Err(error) => Err(match empty(&args.data, &[]) {
            Ok(()) => error.help("everything that was written is removed again"),
            Err(left) => error.help(format!("remove {} yourself: {left}", args.data.display())),
        }),
    }
}

/// Writes the new directories. Returns how many bytes were copied.
async fn write(plan: &Plan, args: &AdoptArgs) -> Outcome<u64> {
    let total = plan.logs().count();
    let mut progress = Progress::start();
    let mut done = 0;
    let mut copied = 0;
    let mut targets = Vec::new();
    for broker in plan.brokers() {
        let path = plan.directory_of(broker);
        let failed = |error: std::io::Error| Error::cannot_write(&path, &error);
        let mut target =
            Target::create(&path, broker, Some(plan.original.cluster_id.clone())).map_err(failed)?;
        for (source, log) in plan.logs().filter(|(source, _)| source.meta.node_id == broker.get()) {
            copied += target.add(source, log).map_err(failed)?;
            done += 1;
            progress.show(|| format!("{done} of {total} logs taken over"));
        }
        targets.push((broker, path, target));
    }
    if args.part {
        part::write(plan, &args.data)?;
    } else {
        store(&plan.metadata, args).await?;
    }
    for (broker, path, target) in targets {
        target.finish(plan.incarnation(broker)).map_err(|error| Error::cannot_write(&path, &error))?;
    }
    Ok(copied)
}

/// Writes the metadata into a new embedded store.
async fn store(metadata: &Backup, args: &AdoptArgs) -> Outcome {
    let path = args.data.join(embedded_etcd::FILE_NAME);
    let failed = |error: anyhow::Error| Error::failure(format!("{error:#}")).at(path.display());
    let options = EmbeddedOptions { path: Some(path.clone()), ..EmbeddedOptions::default() };
    let store = EmbeddedEtcd::start(options).await.map_err(|error| failed(error.into()))?;
    let connection = ConnectionOptions::new(vec![store.endpoint()]);
    let written: Result<_, MetadataError> = async {
        let stored = StoredCluster::new(connection, Keys::of_cluster(&args.cluster))?;
        copy::write(&stored, metadata, Purpose::Move).await
    }
    .await;
    store.shutdown().await;
    written.map(drop).map_err(|error| failed(error.into()))
}
