//! Files: data files and their maps, locks, and small files that are replaced as a whole.

pub mod data_file;
pub mod hard_links;
pub mod lock;
pub mod map;
mod mmap_appender;
pub mod owner;
pub mod read;
pub mod scratch;
pub mod small_file;
pub mod text_file;
