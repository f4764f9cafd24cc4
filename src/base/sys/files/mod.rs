//! Files: maps, locks, and small files that are replaced as a whole.

pub mod lock;
pub mod map;
pub mod owner;
pub mod pages;
pub mod presence;
pub mod private;
pub mod read;
pub mod scratch;
pub mod sendfile;
pub mod small_file;
pub mod text_file;
