//! Writes the lines of a long output. Control characters are escaped.

use std::fmt::Display;
use std::io::{self, BufWriter, Write};

use ketcd_base::types::text::{printable, printable_json};
use ketcd_operations::Outcome;
use serde::Serialize;

/// A buffered stdout. Flush it before the command ends.
pub type Stdout = BufWriter<io::StdoutLock<'static>>;

/// Writes one line of a long output.
pub fn text_line(text: impl Display, out: &mut impl Write) -> Outcome {
    Ok(writeln!(out, "{}", printable(&text.to_string()))?)
}

/// Writes one JSON document in a line.
pub fn json_line<T: Serialize>(value: &T, out: &mut impl Write) -> Outcome {
    Ok(writeln!(out, "{}", printable_json(&serde_json::to_string(value)?))?)
}
