//! The operating system: files, directories, memory maps, limits, signals. The only module with `unsafe`,
//! `memmap2` and file system calls.
//!
//! Other modules use volumes, data files and maps, not descriptors. Calls that may wait for a disk report
//! this to [`blocking`], which detects them on threads that must not block. This module does not depend on
//! Kafka's formats.
//!
//! Read first: [`volume`], then [`files::map`].

pub mod blocking;
pub mod child;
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
