//! The owner of log directories: a broker, a cluster, a pod. Stored in their `meta.properties`.

use std::path::{Path, PathBuf};

use ketcd_base::sys::files::{read, small_file};
use ketcd_base::types::{BrokerId, TopicPartition};
use uuid::Uuid;

use super::LogDirs;
use crate::adopt::ADOPTED_FILE;
use crate::error::OpenError;
use crate::format::checkpoint::MetaProperties;
use crate::format::file_names::META_PROPERTIES;
use crate::log_dir::identity;

/// Log directories that `ketcd adopt` has written, and that no broker has opened since.
#[derive(Debug)]
pub struct UnopenedAdoption {
    pub cluster_id: String,
    pub broker: BrokerId,
    /// The incarnation that the adoption has also written to etcd, as the broker's last registration.
    pub incarnation: Uuid,
    pub has_logs: bool,
}

impl LogDirs {
    /// Describes the adoption that has written one of `dirs`, if no broker has opened that directory yet. It
    /// skips unreadable directories, which [`LogDirs::open`] reports.
    pub fn unopened_adoption(dirs: &[PathBuf]) -> Option<UnopenedAdoption> {
        let mut adopted = dirs.iter().filter(|directory| read::exists(&directory.join(ADOPTED_FILE)));
        adopted.find_map(|directory| {
            let incarnation = identity::incarnation_of_adoption(directory)?;
            let meta = meta_in(directory).ok()??;
            Some(UnopenedAdoption {
                cluster_id: meta.cluster_id?,
                broker: BrokerId(meta.node_id),
                incarnation,
                has_logs: dirs.iter().any(|directory| has_logs(directory)),
            })
        })
    }

    /// The broker id in the first `meta.properties` that exists: this keeps an automatic `node.id` across
    /// restarts. [`LogDirs::open`] reports unreadable directories.
    pub fn node_id_on_disk(dirs: &[PathBuf]) -> Result<Option<BrokerId>, OpenError> {
        for directory in dirs {
            if let Some(meta) = meta_in(directory)? {
                return Ok(Some(BrokerId(meta.node_id)));
            }
        }
        Ok(None)
    }

    /// Returns an error if a directory belongs to a pod of another name. Call it before [`LogDirs::open`],
    /// which changes files.
    pub fn check_pod(dirs: &[PathBuf], pod: &str) -> Result<(), OpenError> {
        for directory in dirs {
            let owner = meta_in(directory)?.and_then(|meta| meta.pod);
            if let Some(found) = owner.filter(|owner| owner != pod) {
                let directory = directory.clone();
                let expected = pod.to_owned();
                return Err(OpenError::Mismatch { directory, key: "pod", found, expected });
            }
        }
        Ok(())
    }

    /// Stores the name of the pod that the directories belong to.
    pub fn set_pod(&self, pod: &str) -> Result<(), OpenError> {
        for log_dir in &self.shared.log_dirs {
            let failed = |source| OpenError::Io { path: log_dir.path().join(META_PROPERTIES), source };
            let Some(meta) = meta_in(&log_dir.path())? else { continue };
            if meta.pod.as_deref() != Some(pod) {
                let meta = MetaProperties { pod: Some(pod.to_owned()), ..meta };
                log_dir.volume.write_atomically(META_PROPERTIES, meta.encode().as_bytes()).map_err(failed)?;
            }
        }
        Ok(())
    }

    /// Stores the id of the cluster that the directories belong to.
    ///
    /// Errors: [`OpenError::Mismatch`] if a directory belongs to another cluster.
    pub fn set_cluster_id(&self, cluster_id: &str) -> Result<(), OpenError> {
        for log_dir in &self.shared.log_dirs {
            let identity = identity::identify(&log_dir.volume, self.shared.node_id, Some(cluster_id))?;
            let failed = |source| OpenError::Io { path: log_dir.path().join(META_PROPERTIES), source };
            identity.store(&log_dir.volume).map_err(failed)?;
        }
        Ok(())
    }

    /// The stored id of the cluster, if there is one.
    pub fn cluster_id(&self) -> Option<String> {
        self.shared.log_dirs.iter().find_map(|log_dir| meta_in(&log_dir.path()).ok()??.cluster_id)
    }
}

/// A directory that cannot be listed may have logs.
fn has_logs(directory: &Path) -> bool {
    let entries = match read::directory(directory) {
        Ok(entries) => entries,
        Err(error) => return error.kind() != std::io::ErrorKind::NotFound,
    };
    let mut names = entries.iter().filter_map(|(path, _)| path.file_name()?.to_str());
    names.any(|name| {
        TopicPartition::from_directory_name(name).is_some() && read::is_directory(&directory.join(name))
    })
}

/// Reads `meta.properties`; `None` if the directory is new or cannot be read.
fn meta_in(directory: &Path) -> Result<Option<MetaProperties>, OpenError> {
    let path = directory.join(META_PROPERTIES);
    let bytes = small_file::read_if_present(&path).unwrap_or_default();
    let decoded = bytes.map(|bytes| MetaProperties::decode(&bytes)).transpose();
    decoded.map_err(|reason| OpenError::BadMetaProperties { path, reason })
}
