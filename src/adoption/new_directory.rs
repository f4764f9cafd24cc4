//! Writes the new directories. They are marked as unfinished until all is on the disk, so an interrupted
//! adoption can be repeated.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ketcd_base::sys::files::owner::{continue_as_owner_of, create_for_owner_of};
use ketcd_base::sys::files::{read, small_file};
use ketcd_base::sys::{DirectoryLock, Volume};
use ketcd_embedded_etcd::{self as embedded_etcd, EmbeddedEtcd, EmbeddedOptions};
use ketcd_log::adopt::{Target, directory_id, directory_ids_of_broker, is_unfinished, mark_unfinished};
use ketcd_log::format::file_names::{CANARY, META_PROPERTIES};
use ketcd_metadata::backup::{self, Backup};
use ketcd_metadata::copy::{self, Purpose};
use ketcd_metadata::inspect::StoredCluster;
use ketcd_metadata::keys::Keys;
use ketcd_metadata::{ConnectionOptions, MetadataError};
use ketcd_node::stopped::lock_to_change;
use ketcd_operations::prelude::*;
use uuid::Uuid;

use super::disks::is_on_same_mount;
use super::old_directories;
use super::plan::Plan;
use super::reporter::Reporter;

/// The file that a process locks while it uses a directory.
const LOCK: &str = ".lock";
/// The entries that an unused directory may contain.
const UNUSED: [&str; 3] = ["lost+found", LOCK, "meta.properties.tmp"];

/// Writes a whole cluster into the `new` directories: its logs, and its metadata under `keys` in an embedded
/// etcd. Returns how many bytes were copied.
pub async fn write_cluster(
    plan: &Plan,
    old: &[PathBuf],
    new: &[PathBuf],
    keys: Keys,
    reporter: &dyn Reporter,
) -> Outcome<u64> {
    let mut directories = NewDirectories::take(old, new, reporter)?;
    let copied = directories.add_logs(plan).await?;
    directories.add_store(&plan.metadata, keys).await?;
    directories.finish()?;
    Ok(copied)
}

/// The directories of `--data`, locked. If this is dropped before [`NewDirectories::finish`], they are
/// emptied again.
pub struct NewDirectories<'a> {
    /// The first directory gets the metadata. Each has the path that the user has named.
    roots: Vec<(PathBuf, Arc<Volume>)>,
    /// The log directories of each broker, with its incarnation.
    brokers: Vec<(Vec<Target>, Uuid)>,
    is_finished: bool,
    _locks: Vec<DirectoryLock>,
    reporter: &'a dyn Reporter,
}

impl<'a> NewDirectories<'a> {
    /// Creates the `new` directories and locks them. Another adoption may have written them since the plan
    /// was made.
    pub fn take(old: &[PathBuf], new: &[PathBuf], reporter: &'a dyn Reporter) -> Outcome<Self> {
        // ORDER: after the first directory, root would continue as a user who may be unable to create the
        // others.
        for data in new {
            let like = old.iter().find(|old| is_on_same_mount(old, data)).or(old.first()).unwrap_or(data);
            create_for_owner_of(like, data).map_err(|error| Error::cannot_write(data, &error))?;
        }
        for data in new {
            continue_as_owner_of(data).map_err(|error| Error::cannot_write(data, &error))?;
            check_access(old, data)?;
        }
        let locks = new.iter().map(|data| lock_to_change(data)).collect::<Outcome<_>>()?;
        check_unused(new)?;

        // ORDER: the first directory proves that the others belong to an interrupted attempt.
        let mut roots = Vec::new();
        for data in new.iter().rev() {
            let volume = start_again(data).map_err(|error| Error::cannot_write(data, &error))?;
            roots.insert(0, (data.clone(), volume));
        }
        Ok(Self { roots, brokers: Vec::new(), is_finished: false, _locks: locks, reporter })
    }

    /// The directory that gets the metadata.
    pub fn first(&self) -> &Path {
        self.roots.first().map(|(path, _)| path).expect("--data names a directory")
    }

    /// Returns how many bytes were copied.
    pub async fn add_logs(&mut self, plan: &Plan) -> Outcome<u64> {
        let total = plan.logs().count();
        let mut progress = self.reporter.progress();
        let mut done = 0;
        let mut copied = 0;
        for broker in plan.brokers() {
            let mut targets = Vec::new();
            for path in plan.disks.log_dirs(broker) {
                let failed = |error: io::Error| Error::cannot_write(&path, &error);
                let cluster_id = Some(plan.original.cluster_id.clone());
                let mut target = Target::create(&path, broker, cluster_id).map_err(failed)?;
                let logs = plan.logs_of(broker);
                for (source, log) in
                    logs.filter(|(old, _)| plan.disks.log_dir_for(old).as_ref() == Some(&path))
                {
                    copied += target.add(source, log).map_err(failed)?;
                    done += 1;
                    progress(format_args!("{done} of {total} logs taken over"));
                    // The caller may be waiting for a signal.
                    tokio::task::yield_now().await;
                }

                old_directories::record(plan, broker, &path).map_err(failed)?;
                targets.push(target);
            }
            self.brokers.push((targets, plan.incarnation(broker)));
        }
        Ok(copied)
    }

    /// Writes the metadata into a new embedded etcd.
    pub async fn add_store(&self, metadata: &Backup, keys: Keys) -> Outcome {
        let path = self.first().join(embedded_etcd::FILE_NAME);
        let failed = |error: anyhow::Error| Error::failure(format!("{error:#}")).at(path.display());
        let options = EmbeddedOptions { path: Some(path.clone()), ..EmbeddedOptions::default() };
        let store = EmbeddedEtcd::start(options).await.map_err(|error| failed(error.into()))?;

        let connection = ConnectionOptions::new(vec![store.endpoint()]);
        let written: Result<_, MetadataError> = async {
            let stored = StoredCluster::new(connection, keys)?;
            copy::write(&stored, metadata, Purpose::Move).await
        }
        .await;
        store.shutdown().await;
        written.map(drop).map_err(|error| failed(error.into()))
    }

    pub fn finish(mut self) -> Outcome {
        for (targets, incarnation) in std::mem::take(&mut self.brokers) {
            Target::finish_all(targets, incarnation)
                .map_err(|error| Error::cannot_write(self.first(), &error))?;
        }

        // The log directories of a single broker have replaced the mark.
        for (path, volume) in self.roots.iter().rev().filter(|(path, _)| is_unfinished(path)) {
            volume
                .remove_file(META_PROPERTIES)
                .and_then(|()| volume.sync_directory(""))
                .map_err(|error| Error::cannot_write(path, &error))?;
        }
        self.is_finished = true;
        Ok(())
    }
}

impl Drop for NewDirectories<'_> {
    fn drop(&mut self) {
        if self.is_finished {
            return;
        }

        let mut is_removed = true;
        for (path, volume) in self.roots.iter().rev() {
            // ORDER: the mark allows the next attempt to remove the rest.
            let removed = remove_content(volume).and_then(|()| volume.remove_file(META_PROPERTIES));
            if let Err(error) = removed.and_then(|()| volume.remove_file(LOCK)) {
                self.reporter.note(&format!("remove {} yourself: {error}", path.display()));
                is_removed = false;
            }
        }
        if is_removed {
            self.reporter.note("everything that was written is removed again");
        }
    }
}

/// Fails if this process may not reach the new directory `data`, or may not read the `old` ones. If root runs
/// the command, the process has become the owner of `data` by now.
pub fn check_access(old: &[PathBuf], data: &Path) -> Outcome {
    let absolute = std::path::absolute(data).map_err(|error| Error::cannot_write(data, &error))?;
    if !read::exists(&absolute) && !read::is_absent(&absolute) {
        return Err(Error::failure("the owner of the new directory may not enter a directory above it")
            .at(absolute.display())
            .help("the new directory belongs to Kafka's user: choose a place beside Kafka's directory"));
    }
    old.iter().try_for_each(|path| check_readable(path, data))
}

fn check_readable(old: &Path, data: &Path) -> Outcome {
    match read::directory(old) {
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
            Err(Error::failure("the owner of the new directory may not read the old one")
                .at(old.display())
                .help(format!(
                    "give it the same group: chgrp --reference {} {}",
                    old.display(),
                    data.display()
                )))
        }
        _ => Ok(()),
    }
}

/// Marks a directory as unfinished, and removes what an interrupted attempt has left in it.
fn start_again(data: &Path) -> io::Result<Arc<Volume>> {
    let volume = Volume::open(data)?;
    // On a disk that the last attempt has filled, there is no room to write the mark again.
    if !is_unfinished(data) {
        mark_unfinished(&volume)?;
    }
    remove_content(&volume)?;
    Ok(volume)
}

/// Removes all but the lock and `meta.properties`.
fn remove_content(volume: &Volume) -> io::Result<()> {
    for entry in volume.list("")?.unwrap_or_default() {
        if !["lost+found", LOCK, META_PROPERTIES].contains(&entry.name.as_str()) {
            volume.remove(&entry.name)?;
        }
    }
    Ok(())
}

/// Removes a new directory if it has nothing but its lock, and no process holds that lock.
pub fn remove_if_empty(data: &Path) -> io::Result<()> {
    let Some(_lock) = DirectoryLock::take_to_read(data)? else { return Ok(()) };
    let entries = small_file::if_present(read::directory(data))?;
    let is_empty = entries.is_some_and(|entries| entries.iter().all(|(path, _)| path.ends_with(LOCK)));

    match data.parent().zip(data.file_name()) {
        Some((parent, name)) if is_empty => {
            Volume::open_existing(parent)?.remove_directory(&name.to_string_lossy())
        }
        _ => Ok(()),
    }
}

/// Fails unless the `new` directories are empty or absent. Accepts what an interrupted adoption has left,
/// unless a broker has run on a part of it.
pub fn check_unused(new: &[PathBuf]) -> Outcome {
    // An adoption finishes its first directory last. Until then, the others belong to the attempt.
    let interrupted = new.first().filter(|first| is_unfinished(first));
    let of_attempt = interrupted.map(|first| directory_ids_of_broker(first)).unwrap_or_default();
    let is_of_attempt =
        |data: &Path| directory_id(data).is_some_and(|id| of_attempt.contains(&id)) && !was_served(data);

    new.iter().filter(|data| !is_of_attempt(data)).try_for_each(|data| check_one_unused(data))
}

fn check_one_unused(data: &Path) -> Outcome {
    let refused = |why: &str| Error::failure(why).at(data.display()).help("name a new directory: --data NEW");
    if !read::exists(data) {
        return Ok(());
    }

    let entries = read::directory(data)
        .map_err(|error| refused(&format!("the new directory cannot be used: {error}")))?;
    let mut paths = entries.iter().map(|(path, _)| path);
    let is_unused = if is_unfinished(data) {
        !paths.any(|path| was_served(path))
    } else {
        paths.all(|path| UNUSED.iter().any(|name| path.ends_with(name)) || is_unfinished(path))
    };
    if is_unused {
        return Ok(());
    }

    old_directories::check_adopted(data, &[])?;
    Err(refused("the new directory is not empty"))
}

/// Whether a broker of ketcd has run on this log directory.
fn was_served(directory: &Path) -> bool {
    [CANARY, backup::FILE_NAME].iter().any(|name| read::exists(&directory.join(name)))
}
