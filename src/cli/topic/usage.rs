//! The options and columns for sizes and rates in `ketcd topic list` and `ketcd topic describe`.

use std::time::Duration;

use ketcd_operations::topic::usage::Usage;
use ketcd_operations::topic::usage::UsageQuery;
use serde_json::Value;

use crate::prelude::*;

#[derive(Debug, Clone, Copy, Default, clap::Args)]
pub struct UsageArgs {
    /// Add the size on disk, of all replicas together
    #[arg(long)]
    pub size: bool,
    /// Add the records per second, counted for TIME [default: 2s]
    #[arg(
        long,
        value_name = "TIME",
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "2s",
        value_parser = humantime::parse_duration
    )]
    pub rate: Option<Duration>,
}

impl UsageArgs {
    pub const fn query(self) -> UsageQuery {
        UsageQuery { size: self.size, rate: self.rate }
    }

    /// Adds the columns that were asked for.
    pub fn columns(self, table: Table) -> Table {
        let headings = [self.size.then_some("SIZE"), self.rate.map(|_| "RECORDS/S")];
        table.last(&headings.into_iter().flatten().collect::<Vec<_>>())
    }

    /// Adds their cells to a row.
    pub fn cells(self, mut row: Value, usage: Usage, format: Format) -> Value {
        let size = if format == Format::Plain {
            json!(usage.size_bytes)
        } else {
            let more = if usage.size_is_incomplete { " or more" } else { "" };
            json!(usage.size_bytes.map(|size| words::bytes(size) + more))
        };
        let rate = json!(usage.records_per_second.map(|rate| format!("{rate:.1}")));
        if let Value::Array(cells) = &mut row {
            cells.extend(self.size.then_some(size).into_iter().chain(self.rate.map(|_| rate)));
        }
        row
    }
}
