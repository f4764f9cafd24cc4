//! The log directories in a container's settings, and ketcd's folders in them.

use std::collections::BTreeSet;
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};

use ketcd_adoption::new_directory::remove_if_empty;
use ketcd_base::sys::Volume;
use ketcd_base::sys::files::owner::owner_of;
use ketcd_base::sys::files::{read, small_file};
use ketcd_config::{self as config, Settings};
use ketcd_log::adopt::{is_unfinished, only_used_by_kafka};
use ketcd_log::format::checkpoint::MetaProperties;
use ketcd_log::format::file_names::{META_PROPERTIES, RUN_MARKER};

use super::{UNDO_COMMAND, refusal};
use crate::prelude::*;

/// The name of ketcd's log directory inside of Kafka's.
pub const FOLDER: &str = "ketcd";
/// That image names its log directory after the container, as in `/kafka/kafka-logs-HOST`.
const VOLUME_OF_WURSTMEISTER: &str = "/kafka";

/// What the log directories of a container hold.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum State {
    /// No broker has used them.
    Empty,
    /// They are ketcd's own log directories, without a folder for it.
    OfKetcd,
    /// Kafka has used them, and they are not adopted.
    OfKafka,
    /// An adoption has begun, and did not finish.
    Interrupted,
    Adopted,
}

impl State {
    pub const fn needs_adoption(self) -> bool {
        matches!(self, Self::OfKafka | Self::Interrupted)
    }

    /// Whether the broker serves ketcd's folders instead of the configured directories.
    pub const fn uses_folders(self) -> bool {
        !matches!(self, Self::Empty | Self::OfKetcd)
    }
}

pub struct LogDirectories {
    /// The value of `log.dirs` in the container's settings.
    configured: Vec<PathBuf>,
    /// Kafka's `metadata.log.dir`, unless it is one of the log directories.
    metadata: Option<PathBuf>,
}

impl LogDirectories {
    pub fn of(settings: &Settings) -> Self {
        let configured = config::log_dirs(settings);
        let metadata = settings.text("metadata.log.dir").filter(|text| !text.is_empty()).map(PathBuf::from);
        let metadata = metadata.filter(|path| !configured.iter().any(|other| read::is_within(path, other)));
        Self { configured, metadata }
    }

    pub fn iter(&self) -> impl Iterator<Item = &Path> {
        self.configured.iter().map(PathBuf::as_path)
    }

    /// Fails if only some of Kafka's log directories are adopted.
    pub fn state(&self) -> Outcome<State> {
        if self.iter().any(|path| is_unfinished(&path.join(FOLDER))) {
            return Ok(State::Interrupted);
        }

        let unadopted = self.iter().find(|path| is_of_kafka(path) && !is_adopted(path));
        match (unadopted, self.iter().any(is_adopted)) {
            (Some(path), true) => {
                Err(refusal("this log directory of Kafka is not adopted, but another one is")
                    .at(path.display())
                    .help(format!("if the return to Kafka was interrupted, repeat it: {UNDO_COMMAND}"))
                    .help("if you have added this directory to log.dirs, remove it again"))
            }
            (Some(_), false) => Ok(State::OfKafka),
            (None, true) => Ok(State::Adopted),
            (None, false) if self.iter().any(has_identity) => Ok(State::OfKetcd),
            (None, false) => Ok(State::Empty),
        }
    }

    /// The value of `log.dirs` for the broker. A directory that was added after the adoption has no folder.
    pub fn for_broker(&self) -> String {
        let served = |path: &Path| {
            if is_adopted(path) || is_of_kafka(path) { path.join(FOLDER) } else { path.to_owned() }
        };
        joined(self.iter().map(served))
    }

    /// All directories that the adoption reads.
    pub fn of_kafka(&self) -> Vec<PathBuf> {
        self.configured.iter().chain(&self.metadata).cloned().collect()
    }

    /// The id of the adopted cluster, which can differ from `CLUSTER_ID`. Kafka's images use that variable
    /// only to format a volume for KRaft, and some versions then store another spelling of the id.
    pub fn cluster_id(&self) -> Option<String> {
        self.iter().find_map(|path| identity(&path.join(FOLDER)).or_else(|| identity(path))?.cluster_id)
    }

    /// Kafka writes to each of its log directories, so one without its files is probably not mounted.
    pub fn check_all_are_of_kafka(&self) -> Outcome {
        let Some(path) = self.iter().find(|path| !is_of_kafka(path)) else { return Ok(()) };
        Err(refusal("Apache Kafka has not used this log directory")
            .at(path.display())
            .help("mount all volumes that Kafka had, and keep its log.dirs until they are adopted"))
    }

    /// Returns the log directories of Kafka that the settings do not name, as a value for `log.dirs`. They
    /// may lie one level below the named directories, or where wurstmeister's image has put them.
    pub fn unnamed_of_kafka(&self) -> Option<String> {
        let parents = self.iter().chain([Path::new(VOLUME_OF_WURSTMEISTER)]);
        let entries = parents.flat_map(|parent| read::directory(parent).unwrap_or_default());
        let found: BTreeSet<PathBuf> =
            entries.map(|(path, _)| path).filter(|path| is_of_kafka(path)).collect();
        if found.is_empty() { None } else { Some(joined(found.into_iter())) }
    }

    /// Creates ketcd's folders for the user of this container. If the adoption created them, a container of
    /// root would continue as the owner of Kafka's directory.
    pub fn create_folders(&self) -> Outcome<Folders> {
        let mut folders = Folders(Vec::new());
        for path in self.iter() {
            let folder = path.join(FOLDER);
            Volume::open(&folder).map_err(|error| cannot_write(path, &error))?;
            folders.0.push(folder);
        }
        Ok(folders)
    }
}

impl fmt::Display for LogDirectories {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&joined(self.configured.iter().cloned()))
    }
}

/// ketcd's folders during an adoption. When this is dropped, the empty folders are removed, so that Kafka
/// still starts after a refusal.
pub struct Folders(Vec<PathBuf>);

impl Folders {
    pub fn paths(&self) -> &[PathBuf] {
        &self.0
    }
}

impl Drop for Folders {
    fn drop(&mut self) {
        for folder in &self.0 {
            if let Err(error) = remove_if_empty(folder) {
                message!("Kafka does not start until {} is removed: {error}", folder.display());
            }
        }
    }
}

/// The error for a log directory of Kafka that cannot be written. Bitnami's image has another user than
/// ketcd's, and its directory belongs to root, so the help names the owner of a file.
pub fn cannot_write(directory: &Path, error: &io::Error) -> Error {
    let failed = Error::cannot_write(directory, error);
    match owner_of(&directory.join(META_PROPERTIES)) {
        Ok(owner) if error.kind() == io::ErrorKind::PermissionDenied => {
            failed.help(format!("run the container as Kafka's user: add `user: \"{owner}\"` to its service"))
        }
        _ => failed,
    }
}

/// The content of a directory's `meta.properties`. `None` if no broker can start with that file.
pub fn identity(directory: &Path) -> Option<MetaProperties> {
    let bytes = small_file::read_if_present(&directory.join(META_PROPERTIES)).ok()??;
    MetaProperties::decode_any_version(&bytes).ok()
}

pub fn is_of_kafka(directory: &Path) -> bool {
    only_used_by_kafka(directory).is_some()
}

/// A directory that ketcd has served itself stays its log directory, whatever folders it has.
fn is_adopted(directory: &Path) -> bool {
    has_identity(&directory.join(FOLDER)) && !read::exists(&directory.join(RUN_MARKER))
}

fn has_identity(directory: &Path) -> bool {
    read::exists(&directory.join(META_PROPERTIES))
}

fn joined(paths: impl Iterator<Item = PathBuf>) -> String {
    paths.map(|path| path.display().to_string()).collect::<Vec<_>>().join(",")
}
