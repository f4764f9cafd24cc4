//! `ketcd adopt --check`: runs the checks of the adoption and of a broker's start while Kafka still serves
//! clients. It writes, locks and binds nothing.
//!
//! The check takes the steps of [`Adoption`], [`Disks`] and [`Start`], so a new refusal there needs no change
//! here. It lists the steps that it has to skip.

use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

use ketcd_base::sys::files::owner::continue_as_owner_of;
use ketcd_base::sys::files::read;
use ketcd_base::types::BrokerId;
use ketcd_log::format::file_names::META_PROPERTIES;
use ketcd_metadata::image::ClusterImage;
use ketcd_migration::mode::MetadataSource;
use ketcd_migration::replicas::{self, Difference, brokers_with_replicas};
use ketcd_operations::prelude::*;

use super::disks::{Disks, check_creatable, is_on_same_mount};
use super::in_etcd;
use super::new_directory::check_access;
use super::source::{Brokers, SourceCluster};
use super::start::{self, Start};
use super::steps::{Adoption, Options};

/// The pause between two readings of a cluster whose logs and metadata disagree.
const READING_INTERVAL: Duration = Duration::from_secs(2);
/// The number of such pauses that a busy Kafka gets to create or delete the logs that its metadata has
/// announced.
const PAUSES_WHILE_RUNNING: usize = 8;

/// The result of a check that has passed.
#[derive(Default)]
pub struct Report {
    /// What will differ from Kafka.
    pub differences: Vec<Difference>,
    /// The steps that were skipped, each with its reason.
    pub unchecked: Vec<Difference>,
}

/// Runs the checks. Returns `None` if `--wait` would find the new directories ready, and so do nothing.
pub async fn run(options: &Options<'_>) -> Outcome<Option<Report>> {
    let mut adoption = options.adoption()?;
    let mut report = Report::default();
    if options.waits {
        adoption.old = in_etcd::find_directories(&options.directories)?;
        if in_etcd::is_ready(&options.data, &adoption.old, options.reporter)? {
            return Ok(None);
        }
    } else if adoption.old.is_empty() {
        adoption.old = readable(adoption.settings.directories_of_kafka());
    }

    let adoption = adoption.with_metadata_directory();
    let original = read_cluster(&adoption, options.is_part, &mut report).await?;
    let start = Start::check(&adoption.settings.ketcd, options.reporter).await?;
    if options.waits {
        in_etcd::endpoints(&start.config)?;
    }
    let cluster_id = original.as_ref().map_or("", |original| &original.cluster_id);
    if let Some(why) = start.check_etcd(cluster_id).await? {
        report.skip("etcd", why);
    }

    if let Some(original) = &original {
        let image = original.metadata.image();
        check_other_brokers(original, &image, &adoption.dead, options.waits, &mut report)?;
        if !adoption.old.is_empty() {
            check_own_brokers(options, &adoption, original, &start, &mut report)?;
        }
    }

    report.differences.extend(start.warnings);
    report.skip(
        "ports",
        "Kafka still uses them, so ketcd does not try to bind its listeners and its admin port",
    );
    Ok(Some(report))
}

/// Returns the directories that Kafka's file names, if they are on this machine and this user may read them.
fn readable(directories: Vec<PathBuf>) -> Vec<PathBuf> {
    let is_here = directories.iter().any(|path| read::exists(&path.join(META_PROPERTIES)));
    let is_forbidden = |path: &PathBuf| {
        read::directory(path).is_err_and(|error| error.kind() == io::ErrorKind::PermissionDenied)
    };
    if is_here && !directories.iter().any(is_forbidden) { directories } else { Vec::new() }
}

/// Reads as much of the cluster as is here, and compares the settings. Returns `None` if neither a directory
/// nor ZooKeeper has the cluster's metadata.
async fn read_cluster(
    adoption: &Adoption<'_>,
    is_part: bool,
    report: &mut Report,
) -> Outcome<Option<SourceCluster>> {
    if adoption.old.is_empty() {
        report.skip(
            "Kafka's log directories",
            "they are not here, or this user may not read them. Run the check on each broker's machine",
        );
        if adoption.configured_source() != Some(MetadataSource::ZooKeeper) {
            report.skip("topics, ACLs and dynamic settings", "the metadata log is in those directories");
            report.differences = adoption.settings.compare(&ClusterImage::default(), adoption.reporter)?;
            return Ok(None);
        }
    }

    let mut original = read_settled(adoption).await?;
    adoption.examine(&mut original, is_part && !adoption.old.is_empty())?;
    report.differences.append(&mut original.differences);
    Ok(Some(original))
}

/// Reads the cluster. Logs and metadata disagree for a moment when Kafka creates or deletes a topic, so a
/// mismatch counts only if all further readings have it too.
async fn read_settled(adoption: &Adoption<'_>) -> Outcome<SourceCluster> {
    let mut cluster = adoption.read(Brokers::MayRun).await?;
    let mut lasting = cluster.mismatches.clone();
    let mut pauses_left = if cluster.running.is_empty() { 1 } else { PAUSES_WHILE_RUNNING };
    while let Some(mismatch) = lasting.first() {
        if pauses_left == 0 {
            return Err(mismatch.clone());
        }
        pauses_left -= 1;
        tokio::time::sleep(READING_INTERVAL).await;
        cluster = adoption.read(Brokers::MayRun).await?;
        lasting.retain(|mismatch| cluster.mismatches.contains(mismatch));
    }
    Ok(cluster)
}

/// Reports on the brokers whose directories are not here. With `waits_for_all`, as with `--wait`, a broker
/// that is down blocks the move.
fn check_other_brokers(
    original: &SourceCluster,
    image: &ClusterImage,
    dead: &BTreeSet<BrokerId>,
    waits_for_all: bool,
    report: &mut Report,
) -> Outcome {
    let others = &(&brokers_with_replicas(image) - &original.brokers) - dead;
    if !others.is_empty() && !original.brokers.is_empty() {
        report.skip(
            format!("the log directories of the other brokers ({})", words::list(&others)),
            "run the check on each broker's machine",
        );
    }

    // If no broker runs, Kafka has been stopped for the move.
    let down = if original.running.is_empty() { BTreeSet::new() } else { &others - &original.running };
    if waits_for_all && !down.is_empty() {
        let why = format!(
            "the move would wait for brokers that have replicas and are down: {}",
            words::list(&down)
        );
        return Err(Error::failure(why).help("start all brokers").help(in_etcd::without_broker_help(&down)));
    }

    report.differences.extend(down.iter().map(|broker| Difference {
        what: format!("broker {broker}"),
        why: format!("is down. Adopt its directories too, or see what --without-broker {broker} loses"),
    }));
    report.differences.extend(dead.intersection(&original.running).map(|broker| Difference {
        what: format!("broker {broker}"),
        why: "still runs, although --without-broker names it".to_owned(),
    }));
    report.differences.extend(replicas::losses(image, dead));
    Ok(())
}

/// Checks the new directories and the id of the brokers whose old directories are here.
fn check_own_brokers(
    options: &Options<'_>,
    adoption: &Adoption<'_>,
    original: &SourceCluster,
    start: &Start,
    report: &mut Report,
) -> Outcome {
    if original.directories.iter().any(|directory| !directory.was_clean) {
        report.skip(
            "the ends of the logs, and which replicas are complete",
            "that needs a stopped Kafka. After a kill, the active segments also need space for a copy",
        );
    }

    let keys = start.config.broker();
    // If ketcd has Kafka's own file, its `log.dirs` says nothing about the new directories.
    let of_kafka = [adoption.old.clone(), adoption.settings.directories_of_kafka()].concat();
    let has_own_log_dirs = adoption.settings.sets_log_dirs()
        && !keys.log_dirs.iter().all(|path| start::is_among(path, &of_kafka));
    let mut new = &options.data;
    if let [broker] = *Vec::from_iter(&original.brokers) {
        start::check_node_id(keys, *broker)?;
        if has_own_log_dirs && new.is_empty() {
            new = &keys.log_dirs;
        }
        if has_own_log_dirs || options.waits {
            start::check_log_dirs(keys, new)?;
        }
    }

    if new.is_empty() {
        report.skip("the new directory, and the free space for it", name_new_directories(original));
    } else {
        report.differences.extend(Disks::new(original, &original.metadata.image(), new)?.differences());
    }
    check_permissions(&adoption.old, new, options.waits)?;
    report.unchecked.extend(start.doubt_about_files());
    Ok(())
}

fn name_new_directories(original: &SourceCluster) -> &'static str {
    let with_logs: Vec<_> = original.directories.iter().filter(|old| !old.logs.is_empty()).collect();
    if with_logs.is_sorted_by(|one, next| is_on_same_mount(one.path(), next.path())) {
        "name it with --data NEW"
    } else {
        "Kafka has several disks, so name a new directory on each with --data NEW,NEW"
    }
}

/// Fails if the user who would write the `new` directories may not do so, or may not read the `old` ones. If
/// root runs the check, the process continues as that user, as the adoption does.
///
/// With `accepts_read_only`, a read-only mount passes, because the pod of a check mounts Kafka's volume so.
fn check_permissions(old: &[PathBuf], new: &[PathBuf], accepts_read_only: bool) -> Outcome {
    for path in new {
        match check_creatable(path) {
            Err(error) if accepts_read_only && error.kind() == io::ErrorKind::ReadOnlyFilesystem => {}
            checked => checked.map_err(|error| Error::cannot_write(path, &error))?,
        }
    }

    let Some(owned) = new.first().filter(|path| read::exists(path)).or(old.first()) else { return Ok(()) };
    continue_as_owner_of(owned).map_err(|error| Error::cannot_read(owned, &error))?;
    new.iter().try_for_each(|data| check_access(old, data))
}

impl Report {
    fn skip(&mut self, what: impl Into<String>, why: impl Into<String>) {
        self.unchecked.push(Difference { what: what.into(), why: why.into() });
    }
}
