//! Tests of the log module as a whole, one behaviour per file. Unit tests are in the files that they test.

mod adopting;
pub mod compacting;
mod directories;
mod failing_disks;
mod guards;
mod model;
mod moving;
mod points;
mod reading;
mod reading_behind;
mod recovery;
mod retaining;
mod transactions;
mod write;
