//! Takes over the logs of a stopped broker, of Apache Kafka or of ketcd, into a new log directory. The old
//! directories stay unchanged: both use the same segments, through reflinks or hard links
//! ([`ketcd_base::sys::volume::hard_links`]).
//!
//! The new directory looks as if its broker was stopped cleanly, so the broker's first start opens no log.
//! Each log continues in a new segment. Segments with the message formats 0 and 1 are converted into new
//! files.

mod convert;
mod kafka;
mod old_directory;
mod source;
mod target;

pub use kafka::{KafkaMode, only_used_by_kafka};
pub use old_directory::{ADOPTED_FILE, OldDirectory};
pub use source::{Depth, SourceDirectory, SourceError, SourceLog};
pub use target::{Target, directory_id, directory_ids_of_broker, is_unfinished, mark_unfinished};
