//! The option that chooses the format of records.

use ketcd_records::format::{Header, Pattern, RecordView, Text};

/// The formats of records.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum RecordFormat {
    /// Text
    Plain,
    /// One JSON document per line
    Json,
}
