//! The option that chooses the format of records.

/// The formats of records.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum RecordFormat {
    /// Text
    Plain,
    /// One JSON document per line
    Json,
}
