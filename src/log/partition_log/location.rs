//! Says where the files of one log are, for the types that work on those files and do not know the log.

use std::io;
use std::sync::Arc;

use ketcd_base::sys::Volume;
use ketcd_base::sys::files::small_file::if_present;

use crate::format::file_names::SegmentFile;
use crate::log_dir::gate;
use crate::segment::rows::Header;

/// The directory that holds the files of one log.
///
/// A log can move to another log directory while it is closed. So a `Location` serves one operation, and is
/// not stored.
#[derive(Debug)]
pub(crate) struct Location {
    pub volume: Arc<Volume>,
    /// The name of the directory, relative to the volume, for example `orders-3`.
    pub directory: String,
    /// The first line that `ketcd-segments` must have here. A list with another header counts as empty.
    pub list_header: Header,
}

impl Location {
    /// Returns the path, relative to the volume, of the file of this `kind` that is named for `offset`.
    pub fn path(&self, kind: SegmentFile, offset: i64) -> String {
        kind.path(&self.directory, offset)
    }

    /// Reads an index or a producer snapshot. Returns no bytes if the file is missing or belongs to another
    /// user, because the caller can rebuild it from the records (rule S6).
    pub fn read_derived(&self, kind: SegmentFile, offset: i64) -> io::Result<Vec<u8>> {
        let file = if_readable(self.volume.read(&self.path(kind, offset)))?;
        Ok(file.flatten().unwrap_or_default())
    }

    /// Removes the producer snapshot at `offset`, if it exists. The directory is not synced.
    pub fn remove_snapshot(&self, offset: i64) -> io::Result<()> {
        gate::remove_other_file(&self.volume, &self.path(SegmentFile::Snapshot, offset))
    }

    /// Creates an empty directory for a log, which exists until the first value is dropped.
    #[cfg(test)]
    pub fn temporary() -> (tempfile::TempDir, Self) {
        let root = support::directory_in_memory();
        let volume = Volume::open(root.path()).unwrap();
        volume.create_directory("t-0").unwrap();

        let list_header = Header::new(crate::testing::topic_id(1), uuid::Uuid::from_u128(1));
        (root, Self { volume, directory: "t-0".to_owned(), list_header })
    }
}

/// Returns `None` for a file that is missing or belongs to another user. The broker can replace either.
pub(super) fn if_readable<T>(opened: io::Result<T>) -> io::Result<Option<T>> {
    match opened {
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Ok(None),
        opened => if_present(opened),
    }
}
