//! `ketcd meta restore`.

mod bucket;
mod contents;
mod copied;
mod ownership;
mod plan;
mod summary;

use std::path::{Path, PathBuf};

use ketcd_base::sys::Volume;
use ketcd_base::sys::files::read;
use ketcd_base::types::Millis;
use ketcd_embedded_etcd::{self as embedded_etcd, EmbeddedEtcd, EmbeddedOptions};
use ketcd_metadata::backup::{Backup, FILE_NAME};
use ketcd_metadata::copy::TargetState;
use ketcd_metadata::image::ClusterImage;
use ketcd_metadata::inspect::StoredCluster;
use ketcd_metadata::{MetadataError, has_refused_rollback};
use ketcd_node::stopped::read_backup;
use ketcd_tier::Store;

use self::bucket::BucketArgs;
use self::contents::Contents;
use self::ownership::OwnershipArgs;
use self::plan::RestorePlan;
use super::backup::{describe, file_at};
use super::etcd::{DEV_CLUSTER, EtcdArgs};
use crate::prelude::*;

/// Backups of several brokers count as simultaneous if their times differ by at most this much.
const SAME_TIME_MS: i64 = 600_000;

/// Options of `ketcd meta restore`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ketcd meta restore prod.backup        # only checks the file and prints what would change
  # After a restore of etcd, bring the newer metadata back:
  ketcd meta restore /var/lib/ketcd --replace --yes
  # After a restore of etcd, go on with the older metadata:
  ketcd meta restore --accept --yes
  # After the loss of etcd and all disks, from the bucket of tiered storage:
  ketcd meta restore s3://bucket/prod --etcd http://etcd-0:2379 --cluster prod --take-over --yes

Name the directories or files of all brokers: the newest copy is used. Afterwards, the brokers compare the \
logs of each partition, and the one with the newest leader epoch, then the longest, leads. --yes confirms \
only the changes that are printed. If a broker has seen a longer retention or fewer permissions, those apply \
until --accept confirms the restored ones.")]
pub struct RestoreArgs {
    /// What to restore from: backup files, folders of backups, the first log directory of each broker, or the
    /// remote.storage.url of the cluster
    #[arg(value_name = "FILE|DIR|URL", required_unless_present = "accept")]
    from: Vec<PathBuf>,
    /// Replace the metadata if the etcd has the cluster already; brokers may run
    #[arg(long)]
    replace: bool,
    /// Continue with the metadata that is in etcd, although brokers have seen later changes; also confirms
    /// the restored values that brokers hold back
    #[arg(long, conflicts_with_all = ["from", "replace"])]
    accept: bool,
    /// Write it into the etcd; without this option, the changes are only printed
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    ownership: OwnershipArgs,
    /// Use the embedded etcd in this directory of a stopped broker instead of an etcd
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    #[command(flatten)]
    etcd: EtcdArgs,
    #[command(flatten)]
    bucket: BucketArgs,
}

impl RestoreArgs {
    fn place(&self) -> String {
        format!("{} at {}", self.etcd.keys().prefix(), self.etcd.endpoints())
    }
}

/// Metadata to restore, and where it comes from.
struct Source {
    backup: Backup,
    place: String,
    /// `None` for a file.
    store: Option<Store>,
    /// The folders in the store that lack objects.
    incomplete: Vec<String>,
}

impl Source {
    fn print_next_step(&self, present: &ClusterImage, args: &RestoreArgs) {
        let lacks_choice = args.ownership.lacks_choice(present, &self.backup.image(), self.store.is_some());
        let more = if lacks_choice { ", and --take-over or --rehearse" } else { "" };
        message!("Nothing was written. To write {} into an etcd, add --yes{more}.", self.place);
    }
}

/// Runs `ketcd meta restore`.
pub async fn restore(mut args: RestoreArgs) -> Outcome {
    let source = if args.accept { None } else { Some(read_source(&args).await?) };
    let Some(data) = &args.data else { return restore_from(source, &args).await };

    let embedded = open_embedded(data, args.yes && !args.accept).await?;
    args.etcd.endpoints = Some(embedded.endpoint());
    let outcome = restore_from(source, &args).await;
    embedded.shutdown().await;
    outcome
}

async fn read_source(args: &RestoreArgs) -> Outcome<Source> {
    match args.from.iter().filter_map(|from| from.to_str()).find(|from| from.contains("://")) {
        Some(url) => read_bucket(url, args).await,
        None => read_files(args),
    }
}

fn read_files(args: &RestoreArgs) -> Outcome<Source> {
    if args.bucket.backup.is_some() {
        return Err(Error::invalid("--backup names an object, so it needs the URL of a bucket"));
    }
    if args.bucket.give_up_missing {
        return Err(Error::invalid("--give-up-missing needs the URL of a bucket"));
    }

    let (backup, path) = newest(&args.from)?;
    Ok(Source { backup, place: path.display().to_string(), store: None, incomplete: Vec::new() })
}

async fn read_bucket(url: &str, args: &RestoreArgs) -> Outcome<Source> {
    if args.from.len() > 1 {
        return Err(Error::invalid("name either one bucket, or files and directories"));
    }

    let store = args.bucket.store(url)?;
    let contents = Contents::read(&store, args.bucket.backup.as_deref()).await?;
    message!("{url}: {}", describe(&contents.backup));
    summary::print(&contents);

    Ok(Source {
        incomplete: contents.incomplete_folders(),
        backup: contents.backup,
        place: url.to_owned(),
        store: Some(store),
    })
}

/// Starts the embedded etcd of a data directory. A missing one is created only if `creates` is set.
async fn open_embedded(data: &Path, creates: bool) -> Outcome<EmbeddedEtcd> {
    if creates {
        Volume::open(data).map_err(|error| Error::cannot_write(data, &error))?;
    }

    let file = data.join(embedded_etcd::FILE_NAME);
    let path = (creates || read::exists(&file)).then_some(file);
    EmbeddedEtcd::start(EmbeddedOptions { path, ..EmbeddedOptions::default() }).await.map_err(|error| {
        Error::failure(format!("{:#}", anyhow::Error::new(error)))
            .at(data.display())
            .help("stop the broker first")
    })
}

/// Prints the plan, and with --yes applies it.
async fn restore_from(source: Option<Source>, args: &RestoreArgs) -> Outcome {
    let stored = args.etcd.stored()?;
    let etcd_error = |error| args.etcd.error(&error);
    let present = match TargetState::read(&stored).await {
        Ok(present) => present,
        Err(error) if args.yes => return Err(etcd_error(error)),
        Err(error) => {
            print_not_compared(source.as_ref(), args, &error);
            return Ok(());
        }
    };

    if let Some(source) = &source
        && !args.etcd.names_cluster()
    {
        check_default_name(&stored, &source.backup.cluster_id, args).await?;
    }

    let plan = RestorePlan::new(source, present).map_err(etcd_error)?;
    plan.print(args);
    if args.yes {
        return plan.apply(&stored, args).await;
    }
    plan.print_next_step(args);
    Ok(())
}

/// Without `--cluster`, the metadata may go where no broker reads it.
async fn check_default_name(stored: &StoredCluster, cluster_id: &str, args: &RestoreArgs) -> Outcome {
    let names = match stored.names_of(cluster_id).await {
        // The user of etcd may be allowed to read only its own prefix.
        Err(MetadataError::Refused { .. }) => Vec::new(),
        names => names.map_err(|error| args.etcd.error(&error))?,
    };
    if let Some(other) = names.first()
        && !names.iter().any(|name| name == DEV_CLUSTER)
    {
        return Err(Error::failure(format!(
            "this etcd has the cluster {cluster_id} under the name {}",
            names.join(" and ")
        ))
        .at(args.etcd.endpoints())
        .help(format!("restore it there: --cluster {other}"))
        .help(format!("or write a copy beside it: --cluster {DEV_CLUSTER}")));
    }

    if args.etcd.endpoints.is_some() && args.data.is_none() {
        message!(
            "warning: without --cluster NAME, this restores the cluster \"{DEV_CLUSTER}\". Brokers read only \
             that of their cluster.name."
        );
    }
    Ok(())
}

fn print_not_compared(source: Option<&Source>, args: &RestoreArgs, error: &MetadataError) {
    match source {
        Some(source) => {
            message!(
                "The backup is readable. It was not compared with the etcd at {}: {error}",
                args.etcd.endpoints()
            );
            message!("If that etcd runs, check the options --ca and --user.");
            source.print_next_step(&ClusterImage::default(), args);
        }
        None => message!("Nothing was written. The metadata under {} cannot be read: {error}", args.place()),
    }
}

/// Sorts backups, the newest last.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    generation: u32,
    /// The copy of a broker that has followed a rollback lacks changes, however high its revision is.
    has_refused_rollback: bool,
    revision: i64,
    /// One state may have been saved at very different times: the cluster was idle, or a clock was wrong.
    taken_ms: Millis,
}

fn rank(backup: &Backup, path: &Path) -> Rank {
    let is_copy = path.ends_with(FILE_NAME);
    let position = backup.position();
    Rank {
        generation: position.generation,
        has_refused_rollback: is_copy && path.parent().is_some_and(has_refused_rollback),
        revision: position.revision,
        taken_ms: backup.taken_ms,
    }
}

/// The newest one of these backups, and its file.
fn newest(from: &[PathBuf]) -> Outcome<(Backup, PathBuf)> {
    let mut newest: Option<(Backup, PathBuf)> = None;
    let mut last_taken_ms = 0;
    for path in from {
        let path = file_at(path)?;
        let backup = read_backup(&path)?;
        message!("{}: {}", path.display(), describe(&backup));
        if let Some((other, at)) = &newest
            && other.cluster_id != backup.cluster_id
        {
            return Err(Error::failure(format!(
                "backups of different clusters: {} and {}",
                other.cluster_id, backup.cluster_id
            ))
            .at(format!("{} and {}", at.display(), path.display())));
        }

        last_taken_ms = backup.taken_ms.max(last_taken_ms);
        if newest.as_ref().is_none_or(|(newest, at)| rank(&backup, &path) > rank(newest, at)) {
            newest = Some((backup, path));
        }
    }

    let Some((backup, path)) = newest else { return Err(Error::invalid("name a backup")) };
    if last_taken_ms.saturating_sub(backup.taken_ms) > SAME_TIME_MS {
        return Err(Error::failure(
            "the backup with the highest revision is not the last one: etcd went back to an older state in \
             between",
        )
        .at(path.display())
        .help("name only backups from after that, or only from before")
        .help("if a clock was wrong instead, name only this backup"));
    }
    Ok((backup, path))
}

#[cfg(test)]
mod tests {
    use ketcd_metadata::keys::ClusterValue;

    use super::*;

    const MUCH_LATER_MS: Millis = 2 * SAME_TIME_MS;

    fn write_backup(directory: &Path, revision: i64, taken_ms: Millis) -> PathBuf {
        let path = directory.join(format!("{revision}-{taken_ms}"));
        let backup = Backup::new(ClusterValue::new("cluster".to_owned(), 0), revision, taken_ms);
        std::fs::write(&path, backup.encode()).unwrap();
        path
    }

    #[test]
    fn backups_of_one_revision_are_accepted_in_any_order_whatever_their_times() {
        let directory = support::directory();
        let early = write_backup(directory.path(), 59, 0);
        let late = write_backup(directory.path(), 59, MUCH_LATER_MS);

        for files in [[early.clone(), late.clone()], [late.clone(), early]] {
            let (_, chosen) = newest(&files).unwrap();
            assert_eq!(chosen, late);
        }
    }

    #[test]
    fn later_backup_with_a_lower_revision_needs_a_decision() {
        let directory = support::directory();
        let highest = write_backup(directory.path(), 59, 0);
        let last = write_backup(directory.path(), 58, MUCH_LATER_MS);

        let error = newest(&[last, highest.clone()]).err().unwrap();
        assert_eq!(error.place, Some(highest.display().to_string()));
        assert!(error.remedies.iter().any(|remedy| remedy.contains("clock was wrong")), "{error:?}");
    }
}
