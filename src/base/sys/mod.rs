//! ketcd's access to the operating system: files, directories, memory maps, limits and signals.
//!
//! This is the only module with `unsafe` code, and the only user of `memmap2`. It also makes all file system
//! calls, except that the metrics read `/proc` themselves. It knows nothing of Kafka's formats.
//!
//! Other code does not handle file descriptors. It uses a [`Volume`] for a log directory, a [`DataFile`] for
//! a file in that directory, and a [`Map`] to read a file. Each call that may wait for a disk reports that to
//! [`blocking`], which detects such calls on threads that must not block.
//!
//! | module | subject |
//! |---|---|
//! | [`volume`] | one log directory: its files and its free space |
//! | [`files`] | maps, locks, and small files that are replaced as a whole |
//! | [`descriptors`] | how connections and logs share the limit of open files |
//! | [`sigbus`] | what happens when a mapped file fails |
//! | [`signals`], [`group_signals`], [`child`] | signals and child processes |
//! | [`host`], [`program`], [`socket`] | the machine's limits; the program's own pages; operations on sockets |
//! | `os` | the calls that only Linux has, and their counterparts for macOS |
//!
//! Begin reading at [`volume`], and then read [`files::map`].

pub mod blocking;
pub mod child;
pub mod descriptors;
pub mod files;
pub mod group_signals;
pub mod host;
mod os;
pub mod program;
pub mod sigbus;
pub mod signals;
pub mod socket;
pub mod volume;

pub use blocking::{blocked_calls, forbid_blocking, is_control_thread, mark_control_thread};
pub use files::lock::DirectoryLock;
pub use files::map::Map;
pub use files::sendfile::{FilesOfSlices, MappedFile, SendableFile};
pub use os::{PreciseTimer, may_have_reflinks};
pub use volume::data_file::DataFile;
#[cfg(any(test, feature = "testing"))]
pub use volume::faults::Faults;
pub use volume::{Space, Volume};
