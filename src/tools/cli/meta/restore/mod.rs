//! `ketcd meta restore`.

mod bucket;
mod ownership;
mod summary;

use std::path::{Path, PathBuf};

use self::bucket::{BucketArgs, Contents};
use self::ownership::OwnershipArgs;
use super::backup::{describe, file_at, read_backup};
use super::etcd::EtcdArgs;
use crate::cli::prelude::*;
use crate::embedded_etcd::{self, EmbeddedEtcd, EmbeddedOptions};
use crate::metadata::backup::Backup;
use crate::metadata::backup::difference::{self, TopicDefaults};
use crate::metadata::copy::{self, Purpose, TargetState};
use crate::metadata::inspect::StoredCluster;
use crate::metadata::keys::{ConfigEntity, Key};
use crate::metadata::restore::held;
use crate::sys::Volume;
use crate::sys::files::read;
use crate::tier::{Marker, Store};

/// Backups of several brokers count as simultaneous if their times differ by at most this much.
const SAME_TIME_MS: i64 = 600_000;

/// What the brokers do about changes that only they have seen.
const BROKERS_COMPARE: &str = "Brokers compare it with their own copies, if they have any. Where those have a longer retention or fewer permissions, their values apply: see ketcd cluster health.";

const BUCKET_NOT_COMPARED: &str = "If the brokers' disks went back too, an older retention can delete records in the bucket: run ketcd meta restore URL --replace --take-over instead.";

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

Name the directories or files of all brokers: the newest copy is used. Afterwards, the brokers compare the logs of each partition, and the most \
complete one leads. --yes confirms only the changes that are printed. If a broker has seen a longer retention or fewer permissions, those apply until \
--accept confirms the restored ones.")]
pub struct RestoreArgs {
    /// Backups, directories of backups, or the first of log.dirs of brokers; or their remote.storage.url
    #[arg(value_name = "FILE|DIR|URL", required_unless_present = "accept")]
    from: Vec<PathBuf>,
    /// Replace the metadata if the etcd has the cluster already; brokers may run
    #[arg(long)]
    replace: bool,
    /// Accept the metadata that the etcd has, although brokers have seen later changes, and the restored values that they hold back
    #[arg(long, conflicts_with_all = ["from", "replace"])]
    accept: bool,
    /// Write it into the etcd; without this option, the changes are only printed
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    ownership: OwnershipArgs,
    /// Use the embedded store in this directory of a stopped broker instead of an etcd
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    #[command(flatten)]
    etcd: EtcdArgs,
    #[command(flatten)]
    bucket: BucketArgs,
}

/// Metadata to restore, and where it comes from.
struct Source {
    backup: Backup,
    place: String,
    /// `None` for a file.
    store: Option<Store>,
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
    let Some(url) = args.from.iter().filter_map(|from| from.to_str()).find(|from| from.contains("://"))
    else {
        if args.bucket.backup.is_some() {
            return Err(Error::invalid("--backup names an object, so it needs the URL of a bucket"));
        }
        let (backup, path) = newest(&args.from)?;
        return Ok(Source { backup, place: path.display().to_string(), store: None });
    };
    if args.from.len() > 1 {
        return Err(Error::invalid("name either one bucket, or files and directories"));
    }
    let store = args.bucket.store(url)?;
    let contents = Contents::read(&store, args.bucket.backup.as_deref()).await?;
    message!("{url}: {}", describe(&contents.backup));
    summary::print(&contents);
    Ok(Source { backup: contents.backup, place: url.to_owned(), store: Some(store) })
}

/// Starts the embedded store of a data directory. A missing one is created only if `creates` is set.
async fn open_embedded(data: &Path, creates: bool) -> Outcome<EmbeddedEtcd> {
    if creates {
        Volume::open(data).map_err(|error| Error::cannot_write(data, &error))?;
    }
    let path = Some(data.join(embedded_etcd::FILE_NAME)).filter(|file| creates || read::exists(file));
    EmbeddedEtcd::start(EmbeddedOptions { path, ..EmbeddedOptions::default() }).await.map_err(|error| {
        Error::failure(format!("{:#}", anyhow::Error::new(error)))
            .at(data.display())
            .help("stop the broker first")
    })
}

/// Prints the changes, and with --yes writes them.
async fn restore_from(source: Option<Source>, args: &RestoreArgs) -> Outcome {
    let Some(source) = source else { return accept(args).await };
    let Source { backup, place, .. } = &source;
    let stored = args.etcd.stored()?;
    let present = TargetState::read(&stored).await;
    match &present {
        Ok(present) if !["", &backup.cluster_id].contains(&&*present.image.cluster_id) => {
            message!(
                "This etcd has another cluster ({}), which no restore replaces.",
                present.image.cluster_id
            );
        }
        Ok(present) => print_changes(present, backup),
        Err(error) if !args.yes => {
            message!("It was not compared with the etcd at {}: {error}", args.etcd.endpoints())
        }
        Err(_) => {}
    }
    if !args.yes {
        let more = if backup.image().store_id().is_some() { ", and --take-over or --rehearse" } else { "" };
        message!("Nothing was written. To write {place} into an etcd, add --yes{more}.");
        return Ok(());
    }
    write(source, &stored, &present.map_err(|error| args.etcd.error(&error))?, args).await
}

async fn write(source: Source, stored: &StoredCluster, present: &TargetState, args: &RestoreArgs) -> Outcome {
    let (Source { mut backup, place, store }, failed) = (source, |error| args.etcd.error(&error));
    let purpose = if args.replace { Purpose::Replace } else { Purpose::Restore };
    if !copy::admits(stored, present, &backup, purpose).await.map_err(failed)? {
        return Err(Error::failure("this etcd has the cluster already: nothing was changed")
            .help("to replace its metadata by that of the backup, add --replace"));
    }
    args.ownership.check(&present.image, &backup.image(), store.is_some())?;
    let store_id = match &store {
        Some(store) if args.ownership.take_over => {
            copy::check_writable(stored).await.map_err(failed)?;
            // ORDER: the earlier cluster is fenced before this one exists.
            let marker = Marker::new(&backup.cluster_id);
            bucket::take_over(store, &marker).await?;
            message!("The bucket is taken over: brokers with the earlier metadata no longer change it.");
            Some(marker.store_id)
        }
        Some(store) => Some(bucket::store_id(store, &backup.cluster_id).await?),
        None => None,
    };
    args.ownership.apply(&present.image, &mut backup, store_id.as_deref());
    let keys = copy::write_over(stored, present, &backup, purpose).await.map_err(failed)?.keys;
    message!(
        "{} written from {place}. Start the brokers that are not running.",
        count(keys.unwrap_or(0), "key")
    );
    Ok(())
}

/// The newest one of these backups, and its file.
fn newest(from: &[PathBuf]) -> Outcome<(Backup, PathBuf)> {
    let mut newest: Option<(Backup, PathBuf)> = None;
    let mut last_taken_ms = 0;
    for path in from {
        let path = file_at(path)?;
        let backup = read_backup(&path)?;
        message!("{}: {}", path.display(), describe(&backup));
        if let Some((other, at)) =
            newest.as_ref().filter(|(newest, _)| newest.cluster_id != backup.cluster_id)
        {
            return Err(Error::failure(format!(
                "backups of different clusters: {} and {}",
                other.cluster_id, backup.cluster_id
            ))
            .at(format!("{} and {}", at.display(), path.display())));
        }
        last_taken_ms = backup.taken_ms.max(last_taken_ms);
        if newest.as_ref().is_none_or(|(newest, _)| backup.age() > newest.age()) {
            newest = Some((backup, path));
        }
    }
    let Some((backup, path)) = newest else { return Err(Error::invalid("name a backup")) };
    if last_taken_ms.saturating_sub(backup.taken_ms) > SAME_TIME_MS {
        return Err(Error::failure("the backup with the highest revision is not the last one: etcd went back to an older state in between")
            .at(path.display())
            .help("name only backups from after that, or only from before"));
    }
    Ok((backup, path))
}

/// Prints how the backup differs from the metadata in etcd.
fn print_changes(present: &TargetState, backup: &Backup) {
    if present.image.cluster_id.is_empty() {
        message!(
            "This etcd does not have the cluster, so there is nothing to compare the backup with. The logs of topics that it lacks become stray logs. {BROKERS_COMPARE}"
        );
        return;
    }
    let mut differences = difference::between(&present.image, &backup.image(), &TopicDefaults::new());
    // The brokers that etcd knows stay, and so do the newer owners of `ketcd apply`.
    differences.retain(|one| !matches!(one.key, Key::BrokerMeta(_) | Key::Config(ConfigEntity::Applied(_))));
    // The flags decide about the store, and restored offsets apply only where their log is lost.
    differences.retain(|one| {
        !matches!(one.key, Key::Config(ConfigEntity::RemoteStore | ConfigEntity::RestoredOffsets(..)))
    });
    let (harmful, others): (Vec<_>, Vec<_>) = differences.iter().partition(|one| one.harm.is_some());
    print_list("These changes can delete records or grant access:", harmful.iter().map(|one| &one.what));
    print_list("Other changes:", others.iter().map(|one| &one.what));
    if differences.is_empty() {
        message!("The backup has the same topics, settings and ACLs as this etcd.");
    }
    if present.was_restored() {
        message!("This etcd was itself restored, so the backup may lack more. {BROKERS_COMPARE}");
    }
}

fn print_list<'l>(heading: &str, lines: impl Iterator<Item = &'l String>) {
    for (number, line) in lines.enumerate() {
        if number == 0 {
            message!("{heading}");
        }
        // Names of users and resources may contain anything.
        message!("  {line}");
    }
}

/// Confirms the restored values that brokers hold back. If there are none, accepts an etcd that was restored from its own backup.
async fn accept(args: &RestoreArgs) -> Outcome {
    let place = format!("{} at {}", args.etcd.keys().prefix(), args.etcd.endpoints());
    let (stored, failed) = (args.etcd.stored()?, |error| args.etcd.error(&error));
    let present = match TargetState::read(&stored).await {
        Ok(present) => present,
        Err(error) if args.yes => return Err(failed(error)),
        Err(error) => {
            message!("Nothing was written. The metadata under {place} cannot be read: {error}");
            return Ok(());
        }
    };
    present.check_whole().map_err(failed)?;
    let held: Vec<&String> = held::in_force(&present.image).flat_map(|(_, value)| &value.what).collect();
    let confirms = !held.is_empty() && !present.was_restored();
    if confirms {
        print_list("These restored values can delete records or grant access:", held.iter().copied());
    } else {
        message!("The logs of topics that the metadata lacks become stray logs. {BROKERS_COMPARE}");
        if present.image.store_id().is_some() {
            message!("{BUCKET_NOT_COMPARED}");
        }
    }
    if !args.yes {
        message!("Nothing was written. To go on with the metadata under {place}, add --yes.");
    } else if confirms {
        copy::confirm(&stored, &present).await.map_err(failed)?;
        message!("{} confirmed.", count(held.len(), "restored value"));
    } else {
        copy::accept(&stored, &present).await.map_err(failed)?;
        let cluster_id = &present.image.cluster_id;
        message!(
            "cluster {cluster_id} goes on with the metadata under {place}. Start the brokers that are not running."
        );
    }
    Ok(())
}
