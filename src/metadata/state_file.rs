//! The state file of the session: data that is needed before the first request to etcd.
//!
//! It contains the lease id for a fast restart, the cluster id, and the highest revision and the last write
//! seen. It is not synced: a lease is ended only within one boot of the host, where the page cache survives
//! the process, and with a slightly older revision a rollback is only detected a little later.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use ketcd_base::sys::files::presence::Presence;
use ketcd_base::sys::files::small_file;
use ketcd_base::types::{RestoreId, task};
use ketcd_base::warn;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::error::MetadataError;
use super::image::ClusterImage;
use super::keys::Position;
use super::restore::last_write::LastWrite;

const FILE_NAME: &str = "etcd-session.json";

/// The content of the file.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PersistedSession {
    /// The cluster this node belongs to.
    pub cluster_id: Option<String>,
    /// The highest revision of etcd that this node has seen in this `restore_generation`.
    pub highest_revision: i64,
    /// As in the cluster's record when this node last registered.
    pub restore_generation: u32,
    /// The `restored_revision` in the cluster's record when this node last registered.
    pub restored_revision: i64,
    /// The lease of the last registration.
    pub lease: i64,
    /// The process that has sent the last registration from this directory.
    pub incarnation: Option<Uuid>,
    /// Device and inode of this file's directory: a copy of the directory does not own the lease.
    #[serde(rename = "home")]
    pub directory_identity: (u64, u64),
    /// Producer ids below this one must not be assigned again.
    pub producer_ids_end: i64,
    pub last_write: Option<LastWrite>,
    /// This node has found that etcd lacks changes of this `restore_generation`.
    pub has_refused_rollback: bool,
}

impl PersistedSession {
    /// The highest revision that this node has seen in this generation of the metadata.
    pub const fn revision_in(&self, restore_generation: u32) -> i64 {
        if restore_generation > self.restore_generation { 0 } else { self.highest_revision }
    }

    /// The last write that this node has seen, unless the metadata at `position` has been marked as restored
    /// since.
    pub fn last_write_before(&self, position: Position) -> Option<&LastWrite> {
        if position.restore() == RestoreId::new(self.restore_generation, self.restored_revision) {
            self.last_write.as_ref()
        } else {
            None
        }
    }

    /// The refusal of a rollback, unless an operator has begun a later generation.
    pub fn refusal_in(&self, restore_generation: u32) -> Option<MetadataError> {
        let lost = "was older than this node, and no operator has decided since".to_owned();
        (self.has_refused_rollback && restore_generation <= self.restore_generation)
            .then_some(MetadataError::ChangeRolledBack { lost })
    }

    /// An image without keys, with the position that this node has reached.
    pub fn outline(&self) -> ClusterImage {
        ClusterImage {
            cluster_id: self.cluster_id.as_deref().unwrap_or_default().into(),
            restore_generation: self.restore_generation,
            restored_revision: self.restored_revision,
            revision: self.highest_revision,
            ..ClusterImage::default()
        }
    }

    fn add(&mut self, image: &ClusterImage) {
        self.highest_revision = self.revision_in(image.restore_generation).max(image.revision);
        self.restore_generation = image.restore_generation;
        self.restored_revision = image.restored_revision;
        self.producer_ids_end = self.producer_ids_end.max(image.producer_ids_next);
        if !image.cluster_id.is_empty() && self.cluster_id.as_deref() != Some(&*image.cluster_id) {
            self.cluster_id = Some(image.cluster_id.to_string());
        }
    }
}

/// The file and its content. Cheap to clone.
#[derive(Debug, Clone)]
pub struct StateFile(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    path: PathBuf,
    directory_identity: (u64, u64),
    presence: Presence,
    state: Mutex<PersistedSession>,
    /// What the file contains. Locked during a write.
    written: Mutex<PersistedSession>,
}

/// How long [`StateFile::update_soon`] waits for the disk.
const WRITE_MAX: Duration = Duration::from_millis(500);

/// An empty file, which a power failure can leave behind, counts as missing.
fn read(path: &Path) -> io::Result<PersistedSession> {
    match small_file::read_if_present(path)? {
        Some(bytes) if bytes.iter().any(|byte| *byte != 0) => Ok(serde_json::from_slice(&bytes)?),
        _ => Ok(PersistedSession::default()),
    }
}

/// Whether the broker with this first log directory refuses etcd after a rollback. False for any other
/// directory.
pub fn has_refused_rollback(directory: &Path) -> bool {
    read(&directory.join(FILE_NAME)).is_ok_and(|state| state.has_refused_rollback)
}

/// Whether a broker with this first log directory has ever tried to register.
pub fn exists(directory: &Path) -> bool {
    ketcd_base::sys::files::read::exists(&directory.join(FILE_NAME))
}

impl StateFile {
    /// Reads the file in `directory`, which is created if missing.
    ///
    /// Errors: [`MetadataError::StateFile`] if it cannot be read or has another format.
    pub fn open(directory: &Path) -> Result<Self, MetadataError> {
        let path = directory.join(FILE_NAME);
        let failed =
            |error: io::Error| MetadataError::StateFile { path: path.clone(), why: error.to_string() };
        let mut state = read(&path).map_err(failed)?;
        let written = Mutex::new(state.clone());
        let directory_identity = small_file::directory_identity(directory).map_err(failed)?;
        if state.directory_identity != directory_identity {
            state.lease = 0;
        }
        let presence = Presence::of(directory);
        Ok(Self(Arc::new(Inner { path, directory_identity, presence, state: Mutex::new(state), written })))
    }

    /// The present content.
    pub fn state(&self) -> PersistedSession {
        self.0.state.lock().clone()
    }

    /// Notes what an image shows, together with another `change`. The next update writes both.
    pub fn note(&self, image: &ClusterImage, change: impl FnOnce(&mut PersistedSession)) {
        let mut state = self.0.state.lock();
        state.add(image);
        change(&mut state);
    }

    /// Whether the file has the last write, or is being written.
    pub fn has_last_write(&self) -> bool {
        let state = self.state();
        self.0.written.try_lock().is_none_or(|written| written.last_write == state.last_write)
    }

    /// Changes the state and rewrites the file if the state differs. Blocks on the disk: must not run on the
    /// session's thread. If another caller writes at the moment, that one also writes this change.
    pub fn update(&self, change: impl FnOnce(&mut PersistedSession)) -> Result<(), MetadataError> {
        {
            let mut state = self.0.state.lock();
            change(&mut state);
            state.directory_identity = self.0.directory_identity;
        }
        let failed = |why: String| MetadataError::StateFile { path: self.0.path.clone(), why };
        loop {
            let state = self.state();
            let Some(mut written) = self.0.written.try_lock() else { return Ok(()) };
            if *written != state {
                let bytes = serde_json::to_vec(&state).map_err(|error| failed(error.to_string()))?;
                // The broker may have other log directories, so it goes on with the state in memory.
                if !self.0.presence.has_vanished() {
                    small_file::replace_unsynced(&self.0.path, &bytes)
                        .map_err(|error| failed(error.to_string()))?;
                }
                written.clone_from(&state);
            }
            drop(written);
            // A change during the write may not have been written by its caller.
            if self.state() == state {
                return Ok(());
            }
        }
    }

    /// [`StateFile::update`] on a blocking thread. Waits only briefly: a slow disk must not cost the lease or
    /// stop the image.
    pub async fn update_soon(&self, change: impl FnOnce(&mut PersistedSession) + Send + 'static) {
        let file = self.clone();
        let written = task::spawn_blocking(move || file.update(change));
        match tokio::time::timeout(WRITE_MAX, written).await {
            Ok(Ok(Ok(()))) => {}
            Ok(Ok(Err(error))) => warn!(%error, "cannot write the session state file"),
            Ok(Err(_)) | Err(_) => warn!("writing the session state file timed out"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn state_survives_a_restart() {
        let directory = support::directory();
        let file = StateFile::open(&directory.path().join("new")).unwrap();
        assert_eq!(file.state(), PersistedSession::default());
        file.update(|state| state.lease = 7).unwrap();
        let again = StateFile::open(&directory.path().join("new")).unwrap();
        assert_eq!(again.state().lease, 7);
    }

    #[test]
    fn copy_of_the_directory_has_no_lease() {
        let directory = support::directory();
        let original = directory.path().join("a");
        let copy = directory.path().join("b");
        let file = StateFile::open(&original).unwrap();
        file.update(|state| (state.lease, state.highest_revision) = (7, 9)).unwrap();
        std::fs::create_dir(&copy).unwrap();
        std::fs::copy(original.join(FILE_NAME), copy.join(FILE_NAME)).unwrap();
        let copied = StateFile::open(&copy).unwrap().state();
        assert_eq!((copied.lease, copied.highest_revision), (0, 9));
        assert_eq!(StateFile::open(&original).unwrap().state().lease, 7);
    }

    #[test]
    fn empty_file_counts_as_missing_and_an_invalid_one_is_an_error() {
        let directory = support::directory();
        let path = directory.path().join(FILE_NAME);
        small_file::replace_unsynced(&path, &[0; 64]).unwrap();
        assert_eq!(StateFile::open(directory.path()).unwrap().state(), PersistedSession::default());
        small_file::replace_unsynced(&path, b"not ours").unwrap();
        assert!(matches!(StateFile::open(directory.path()), Err(MetadataError::StateFile { .. })));
    }
}
