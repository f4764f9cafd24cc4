//! The operating system: files, directories, memory maps, limits, signals. The only module with `unsafe`, `memmap2` and file system
//! calls.
//!
//! Other modules use volumes, data files and maps, not descriptors. Calls that may wait for a disk report this to [`blocking`], which
//! detects them on threads that must not block. This module does not depend on Kafka's formats.
//!
//! Read first: [`volume`], then [`map`].

pub mod blocking;
pub mod child;
pub mod faults;
pub mod file;
pub mod host;
pub mod lock;
pub mod map;
pub mod owner;
pub mod pending;
pub mod read;
pub mod scratch;
pub mod share;
pub mod sigbus;
pub mod small_file;
pub mod socket;
mod stores;
pub mod text_file;
pub mod timer;
pub mod volume;

pub use blocking::{blocked_calls, forbid_blocking};
pub use faults::Faults;
pub use file::DataFile;
pub use lock::DirectoryLock;
pub use map::Map;
pub use volume::{Space, Volume};
