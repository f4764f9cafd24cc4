//! Writes the new directory. It is marked as unfinished until all is on the disk, so an interrupted adoption
//! can be repeated.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ketcd_base::sys::files::owner::create_for_owner_of;
use ketcd_base::sys::files::read;
use ketcd_base::sys::{DirectoryLock, Volume};
use ketcd_embedded_etcd::{self as embedded_etcd, EmbeddedEtcd, EmbeddedOptions};
use ketcd_log::adopt::{Target, is_unfinished, mark_unfinished};
use ketcd_log::format::file_names::{CANARY, META_PROPERTIES};
use ketcd_metadata::backup::{self, Backup};
use ketcd_metadata::copy::{self, Purpose};
use ketcd_metadata::inspect::StoredCluster;
use ketcd_metadata::keys::Keys;
use ketcd_metadata::{ConnectionOptions, MetadataError};
use uuid::Uuid;

use super::old_directories;
use super::plan::Plan;
use crate::log::lock_to_change;
use crate::prelude::*;

/// The file that a process locks while it uses a directory.
const LOCK: &str = ".lock";
/// The entries that an unused directory may contain.
const UNUSED: [&str; 3] = ["lost+found", LOCK, "meta.properties.tmp"];

/// The locked directory. If it is dropped before [`NewDirectory::finish`], it is emptied again.
pub struct NewDirectory {
    volume: Arc<Volume>,
    /// The log directories, each with the incarnation of its broker.
    targets: Vec<(Target, Uuid)>,
    is_finished: bool,
    _lock: DirectoryLock,
}

impl NewDirectory {
    /// Creates the directory and locks it. Another adoption may have written it since the plan was made.
    pub fn take(old: &[PathBuf], data: &Path) -> Outcome<Self> {
        let failed = |error: io::Error| Error::cannot_write(data, &error);
        create_for_owner_of(old.first().map_or(data, PathBuf::as_path), data).map_err(failed)?;
        let lock = lock_to_change(data)?;
        check_unused(data)?;
        old.iter().try_for_each(|path| check_readable(path, data))?;

        let volume = Volume::open(data).map_err(failed)?;
        empty(&volume).and_then(|()| mark_unfinished(&volume)).map_err(failed)?;
        Ok(Self { volume, targets: Vec::new(), is_finished: false, _lock: lock })
    }

    /// Returns how many bytes were copied.
    pub async fn add_logs(&mut self, plan: &Plan) -> Outcome<u64> {
        let total = plan.logs().count();
        let mut progress = Progress::start();
        let mut done = 0;
        let mut copied = 0;
        for broker in plan.brokers() {
            let path = plan.directory_of(broker);
            let failed = |error: io::Error| Error::cannot_write(&path, &error);
            let mut target =
                Target::create(&path, broker, Some(plan.original.cluster_id.clone())).map_err(failed)?;
            for (source, log) in plan.logs_of(broker) {
                copied += target.add(source, log).map_err(failed)?;
                done += 1;
                progress.show(|| format!("{done} of {total} logs taken over"));
                // The caller may be waiting for a signal.
                tokio::task::yield_now().await;
            }

            old_directories::record(plan, broker).map_err(failed)?;
            self.targets.push((target, plan.incarnation(broker)));
        }
        Ok(copied)
    }

    /// Writes the metadata into a new embedded etcd.
    pub async fn add_store(&self, metadata: &Backup, cluster: &str) -> Outcome {
        let path = self.volume.root().join(embedded_etcd::FILE_NAME);
        let failed = |error: anyhow::Error| Error::failure(format!("{error:#}")).at(path.display());
        let options = EmbeddedOptions { path: Some(path.clone()), ..EmbeddedOptions::default() };
        let store = EmbeddedEtcd::start(options).await.map_err(|error| failed(error.into()))?;

        let connection = ConnectionOptions::new(vec![store.endpoint()]);
        let written: Result<_, MetadataError> = async {
            let stored = StoredCluster::new(connection, Keys::of_cluster(cluster))?;
            copy::write(&stored, metadata, Purpose::Move).await
        }
        .await;
        store.shutdown().await;
        written.map(drop).map_err(|error| failed(error.into()))
    }

    pub fn finish(mut self) -> Outcome {
        let failed = |error: io::Error| Error::cannot_write(self.volume.root(), &error);
        for (target, incarnation) in self.targets.drain(..) {
            target.finish(incarnation).map_err(failed)?;
        }

        // The directory of a single broker has replaced the mark.
        if is_unfinished(self.volume.root()) {
            self.volume
                .remove_file(META_PROPERTIES)
                .and_then(|()| self.volume.sync_directory(""))
                .map_err(failed)?;
        }
        self.is_finished = true;
        Ok(())
    }
}

impl Drop for NewDirectory {
    fn drop(&mut self) {
        if self.is_finished {
            return;
        }

        match empty(&self.volume).and_then(|()| self.volume.remove_file(LOCK)) {
            Ok(()) => message!("everything that was written is removed again"),
            Err(error) => message!("remove {} yourself: {error}", self.volume.root().display()),
        }
    }
}

/// By now, root has become the owner of the new directory.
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

fn empty(volume: &Volume) -> io::Result<()> {
    for entry in volume.list("")?.unwrap_or_default() {
        if !["lost+found", LOCK, META_PROPERTIES].contains(&entry.name.as_str()) {
            volume.remove(&entry.name)?;
        }
    }
    // ORDER: the mark allows the next attempt to remove the rest.
    volume.remove_file(META_PROPERTIES)
}

/// Accepts what an interrupted adoption has left, unless a broker has run on a part of it.
pub fn check_unused(data: &Path) -> Outcome {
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
