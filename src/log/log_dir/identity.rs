//! Identity of a log directory, and whether its last run lost data: `meta.properties`, the clean shutdown
//! marker and the run marker (rules B1, B2, B4).

use std::collections::HashMap;
use std::io;
use std::path::Path;

use ketcd_base::sys::files::small_file;
use ketcd_base::sys::{Volume, host};
use ketcd_base::types::{BrokerId, TopicPartition, random};
use ketcd_base::warn;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::gate;
use crate::error::OpenError;
use crate::format::checkpoint::{self, MetaProperties};
use crate::format::clean_shutdown::{LogEnd, LogEnds};
use crate::format::file_names::{CLEAN_SHUTDOWN, ENDS_CHECKPOINT, META_PROPERTIES, RUN_MARKER};

/// Written during a run. It proves to the next run that the page cache still has all writes, if the machine
/// did not reboot, the device and the directory are the same (not a copy), and there was no I/O error.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RunMarker {
    pub node_id: i32,
    pub boot_id: String,
    pub device_id: u64,
    #[serde(default)]
    pub directory_inode: u64,
    /// [`NO_IO_ERRORS`], or the first error.
    pub io_errors: String,
    /// Incarnations (processes) of the broker since which this directory lost no data. If the last registered
    /// incarnation is not in the list, the directory missed a run (a stale disk) and proves nothing.
    #[serde(default, rename = "lifetimes")]
    pub incarnations: Vec<Uuid>,
    /// Ids of all log directories of the broker: one that is missing in the next run was removed from
    /// `log.dirs`.
    #[serde(default)]
    pub directories: Vec<Uuid>,
    /// What the logs of the directory may lack: a later start has to check for it as well.
    #[serde(default)]
    pub lost: PossibleLoss,
    /// [`LAYOUT_VERSION`] of the ketcd version that ran.
    #[serde(default)]
    pub form: u32,
    /// Only a `ketcd-segments` with this random value counts (rule S17). Earlier versions do not update those
    /// lists, and write the marker without it.
    #[serde(default)]
    pub stamp: Option<Uuid>,
}

/// What a run takes over from the earlier ones, and passes on in its markers.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Inherited {
    pub lost: PossibleLoss,
    pub stamp: Uuid,
}

/// What may be missing since the last time when all logs of a directory were recovered.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct PossibleLoss {
    /// Pages that were not synced: the machine has restarted. Otherwise a torn batch before a good one was
    /// damaged later.
    pub pages: bool,
    /// Whole logs: the directory was empty, or another one was removed.
    pub logs: bool,
}

/// Version of the set of files that ketcd keeps in addition to Kafka's. Increase it when a new file must
/// change together with another file: an earlier ketcd version that runs on the directory does not update the
/// new file. 1: checksums of the log start offsets ([`crate::format::file_names::LOG_START_SUMS`]).
const LAYOUT_VERSION: u32 = 1;

/// The most incarnations in a run marker. Each start that ends before it registers adds one.
const INCARNATIONS_MAX: usize = 16;

/// Value of [`RunMarker::io_errors`] for a run without I/O errors; with any other value data may be lost.
pub(crate) const NO_IO_ERRORS: &str = "none seen";
/// Value of [`RunMarker::io_errors`] after data was lost, until a registration of the broker has reported the
/// loss.
const NOT_REGISTERED: &str = "not registered since data was lost";

/// The identity of a log directory.
pub(crate) struct Identity {
    pub meta: MetaProperties,
    /// Whether the directory is new: it has no acknowledged records (rule B4).
    pub is_new: bool,
    /// Whether `meta.properties` already says this.
    is_stored: bool,
}

impl Identity {
    /// Writes `meta.properties` if it lacks something.
    pub fn store(&self, volume: &Volume) -> io::Result<()> {
        if self.is_stored {
            return Ok(());
        }
        volume.write_atomically(META_PROPERTIES, self.meta.encode().as_bytes())
    }
}

/// Reads `meta.properties`, or chooses the id of a new directory. Changes nothing: see [`Identity::store`].
pub(crate) fn identify(
    volume: &Volume,
    node_id: BrokerId,
    cluster_id: Option<&str>,
) -> Result<Identity, OpenError> {
    let path = volume.root().join(META_PROPERTIES);
    let failed = |source| OpenError::Io { path: path.clone(), source };
    let Some(bytes) = volume.read(META_PROPERTIES).map_err(failed)? else {
        let meta = MetaProperties::new(node_id, cluster_id.map(str::to_owned), random::uuid());
        return Ok(Identity { meta, is_new: true, is_stored: false });
    };
    let mut meta = MetaProperties::decode(&bytes)
        .map_err(|reason| OpenError::BadMetaProperties { path: path.clone(), reason })?;
    let mismatch = |key, found: String, expected: String| {
        Err(OpenError::Mismatch { directory: volume.root().to_owned(), key, found, expected })
    };
    if meta.node_id != node_id.get() {
        return mismatch("node.id", meta.node_id.to_string(), node_id.to_string());
    }
    let mut is_stored = true;
    match (&meta.cluster_id, cluster_id) {
        (Some(found), Some(expected)) if found != expected => {
            return mismatch("cluster.id", found.clone(), expected.to_owned());
        }
        (None, Some(expected)) => {
            meta.cluster_id = Some(expected.to_owned());
            is_stored = false;
        }
        _ => {}
    }
    Ok(Identity { meta, is_new: false, is_stored })
}

/// Removes the clean shutdown marker, durably, and returns the exact log ends that were written with it.
/// `None` if the last run did not stop cleanly, or the ends belong to another directory or shutdown
/// (rules B1, B2).
pub(crate) fn take_clean_ends(
    volume: &Volume,
    directory_id: Uuid,
) -> io::Result<Option<HashMap<TopicPartition, LogEnd>>> {
    let marker = volume.read(CLEAN_SHUTDOWN)?;
    let ends = volume.read(ENDS_CHECKPOINT)?;
    if marker.is_some() || ends.is_some() {
        // ORDER: removed durably before the first write of this run.
        gate::remove_other_file(volume, CLEAN_SHUTDOWN)?;
        gate::remove_other_file(volume, ENDS_CHECKPOINT)?;
        volume.sync_directory("")?;
    }
    let Some(marked) = marker.as_deref().and_then(checkpoint::decode_clean_shutdown) else { return Ok(None) };
    let ends = ends.and_then(|bytes| LogEnds::decode(&bytes, directory_id));
    let Some(ends) = ends.filter(|ends| ends.broker_epoch == marked) else {
        warn!(
            directory = %volume.root().display(),
            "clean shutdown marker without matching log end offsets; recovering all logs"
        );
        return Ok(None);
    };
    let by_partition = |end: LogEnd| end.partition().map(|partition| (partition, end));
    Ok(Some(ends.logs.into_iter().filter_map(by_partition).collect()))
}

/// Writes the exact ends and, last, the clean shutdown marker.
pub(crate) fn leave_clean_ends(volume: &Volume, ends: &LogEnds) -> io::Result<()> {
    // ORDER: the marker states that all earlier writes are on the disk (rule B1).
    volume.write_atomically(ENDS_CHECKPOINT, &ends.encode())?;
    volume.write_atomically(CLEAN_SHUTDOWN, checkpoint::encode_clean_shutdown(ends.broker_epoch).as_bytes())
}

impl RunMarker {
    /// The marker of this run on its machine: no error was seen, and nothing was lost.
    pub fn of_this_run(volume: &Volume, node_id: BrokerId) -> io::Result<Self> {
        Ok(Self {
            node_id: node_id.get(),
            boot_id: host::boot_id()?.unwrap_or_default(),
            device_id: volume.device_id()?,
            directory_inode: volume.directory_inode()?,
            io_errors: NO_IO_ERRORS.to_owned(),
            form: LAYOUT_VERSION,
            ..Self::default()
        })
    }

    /// Writes the run marker to the disk.
    pub fn write(&self, volume: &Volume) -> io::Result<()> {
        // A broker must start on a full disk: only it can delete records there. An incomplete file proves
        // nothing.
        volume.write_also_if_full(RUN_MARKER, &serde_json::to_vec(self)?)
    }
}

/// Keeps the first incarnation, which has registered, and the newest ones, of which one may have registered
/// without storing that.
pub(crate) fn newest_incarnations(incarnations: &[Uuid]) -> Vec<Uuid> {
    let surplus = incarnations.len().saturating_sub(INCARNATIONS_MAX);
    incarnations.iter().take(1).chain(incarnations.iter().skip(1 + surplus)).copied().collect()
}

/// The content of the last run's marker.
#[derive(Debug, Default)]
pub(crate) struct LastRun {
    /// The run lost no data, even if it did not stop cleanly.
    pub lost_nothing: bool,
    /// [`RunMarker::incarnations`]; valid only with `lost_nothing`.
    pub incarnations: Vec<Uuid>,
    /// [`RunMarker::directories`]
    pub directories: Vec<Uuid>,
    /// [`RunMarker::lost`]
    pub lost: PossibleLoss,
    /// [`RunMarker::stamp`]
    pub stamp: Option<Uuid>,
    /// An earlier ketcd version ran, which does not update all files of this version.
    pub was_earlier_version: bool,
}

/// Reads the marker of the last run.
pub(crate) fn last_run(volume: &Volume, node_id: BrokerId) -> LastRun {
    let read = || -> io::Result<LastRun> {
        let Some(bytes) = volume.read(RUN_MARKER)? else { return Ok(LastRun::default()) };
        let marker: RunMarker = serde_json::from_slice(&bytes)?;
        let here = RunMarker::of_this_run(volume, node_id)?;
        let is_here = (marker.node_id, &marker.boot_id, marker.device_id, marker.directory_inode)
            == (here.node_id, &here.boot_id, here.device_id, here.directory_inode);
        Ok(LastRun {
            // Without a boot id, the power may have failed.
            lost_nothing: is_here && !here.boot_id.is_empty() && marker.io_errors == NO_IO_ERRORS,
            incarnations: marker.incarnations,
            directories: marker.directories,
            lost: marker.lost,
            stamp: marker.stamp,
            was_earlier_version: marker.form < LAYOUT_VERSION,
        })
    };
    read().unwrap_or_else(|error| {
        warn!(directory = %volume.root().display(), %error, "the run marker of the last run cannot be read");
        LastRun::default()
    })
}

/// Returns the incarnation in the run marker of an adopted directory, unless a broker has replaced it.
pub(crate) fn incarnation_of_adoption(directory: &Path) -> Option<Uuid> {
    let bytes = small_file::read_if_present(&directory.join(RUN_MARKER)).ok()??;
    let marker: RunMarker = serde_json::from_slice(&bytes).ok()?;
    // A broker writes a stamp into its markers, and an adoption does not.
    if marker.stamp.is_none() { marker.incarnations.first().copied() } else { None }
}

/// The stamp that the lists of this directory must have.
pub(crate) fn read_stamp(volume: &Volume) -> io::Result<Option<Uuid>> {
    let file = volume.read(RUN_MARKER)?.unwrap_or_default();
    Ok(serde_json::from_slice(&file).ok().and_then(|marker: RunMarker| marker.stamp))
}

/// Invalidates the run marker after a loss of data: until a registration has reported the loss, no start may
/// claim intact data (rule B2).
pub(crate) fn revoke_run_marker(
    volume: &Volume,
    node_id: BrokerId,
    directories: &[Uuid],
    Inherited { lost, stamp }: Inherited,
) -> io::Result<()> {
    let io_errors = NOT_REGISTERED.to_owned();
    let directories = directories.to_vec();
    RunMarker { io_errors, directories, lost, stamp: Some(stamp), ..RunMarker::of_this_run(volume, node_id)? }
        .write(volume)
}

/// Makes every `ketcd-segments` of a stopped broker's directory count as empty, because another program will
/// change the logs (rule S17).
pub fn invalidate_segment_lists(volume: &Volume) -> io::Result<()> {
    let file = volume.read(RUN_MARKER)?.unwrap_or_default();
    // A marker that cannot be read has no stamp.
    let Ok(marker) = serde_json::from_slice(&file) else { return Ok(()) };
    RunMarker { stamp: None, ..marker }.write(volume)
}
