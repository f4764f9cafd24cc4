//! Writes to stdout: tables for people, JSON for programs. Messages go to stderr.

use std::fmt::Display;
use std::io::{self, BufWriter, Write};
use std::time::Duration;

use serde::Serialize;
use serde_json::Value;
use unicode_width::UnicodeWidthStr;

use super::exit::Outcome;
use crate::telemetry::logging::write_printable;
use crate::types::Clock;

/// The output formats.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, clap::ValueEnum)]
pub enum Format {
    /// Aligned columns with headings.
    #[default]
    Table,
    /// As table, with more columns.
    Wide,
    /// One JSON document; its fields are stable.
    Json,
    /// One row per line, with tabs between the fields and no headings.
    Plain,
}

/// The `-o` option, which all commands with output have.
#[derive(Debug, Clone, Copy, clap::Args)]
pub struct OutputArgs {
    /// Output format
    #[arg(
        short = 'o',
        long = "output",
        value_name = "table|wide|json|plain",
        value_enum,
        hide_possible_values = true,
        default_value_t = Format::Table
    )]
    pub format: Format,
}

impl OutputArgs {
    /// Prints a result: as JSON, or as the text that `text` makes of it for another format.
    pub fn print<T: Serialize + ?Sized>(self, result: &T, text: impl FnOnce(Format) -> String) -> Outcome {
        match self.format {
            Format::Json => json(result),
            format => self::text(&text(format)),
        }
    }

    /// Prints a list: as JSON, or as a table to which `cells` gives the cells of each item.
    pub fn list<T: Serialize>(self, items: &[T], table: Table, cells: impl Fn(&T) -> Value) -> Outcome {
        match self.format {
            Format::Json => json(items),
            format => table.rows(items, cells).print(format),
        }
    }
}

/// A buffered stdout. Flush it before the command ends.
pub type Stdout = BufWriter<io::StdoutLock<'static>>;

/// Locks stdout and buffers it.
pub fn stdout() -> Stdout {
    BufWriter::with_capacity(64 << 10, io::stdout().lock())
}

/// Prints one JSON document.
pub fn json<T: Serialize + ?Sized>(value: &T) -> Outcome {
    text(&(serde_json::to_string_pretty(value)? + "\n"))
}

/// Prints lines of text.
pub fn text(text: &str) -> Outcome {
    let mut out = stdout();
    out.write_all(text.as_bytes())?;
    Ok(out.flush()?)
}

/// Writes one JSON document in a line.
pub fn json_line<T: Serialize>(value: &T, out: &mut impl Write) -> Outcome {
    serde_json::to_writer(&mut *out, value)?;
    Ok(out.write_all(b"\n")?)
}

/// Rows under headings. Wide columns appear only in `-o wide` and `-o plain`.
#[derive(Debug, Default)]
pub struct Table {
    headings: Vec<&'static str>,
    narrow: usize,
    rows: Vec<Vec<String>>,
    if_empty: String,
}

impl Table {
    pub fn new(headings: &[&'static str]) -> Self {
        Self { headings: headings.to_vec(), narrow: headings.len(), ..Self::default() }
    }

    /// Adds headings that only `-o wide` and `-o plain` show.
    pub fn wide(mut self, headings: &[&'static str]) -> Self {
        self.headings.extend_from_slice(headings);
        self
    }

    /// A message that people get on stderr instead of a table without rows.
    pub fn if_empty(mut self, message: &str) -> Self {
        self.if_empty = message.to_owned();
        self
    }

    /// Adds a row: a JSON array with one cell for each heading. Lists in it get commas. Control characters are escaped: names and messages
    /// may come from clients.
    pub fn row(&mut self, cells: &Value) {
        let printable = |cell: &Value| {
            let mut text = String::new();
            let _ = write_printable(&plain(cell), &mut text);
            if text.is_empty() { "-".to_owned() } else { text }
        };
        self.rows.push(cells.as_array().into_iter().flatten().map(printable).collect());
    }

    /// Adds a row for each item.
    pub fn rows<T>(mut self, items: impl IntoIterator<Item = T>, cells: impl Fn(T) -> Value) -> Self {
        items.into_iter().for_each(|item| self.row(&cells(item)));
        self
    }

    /// Formats the table; empty cells are printed as `-`.
    pub fn render(&self, format: Format) -> String {
        if format == Format::Plain {
            return self.rows.iter().map(|row| row.join("\t") + "\n").collect();
        }
        let shown = if format == Format::Table { self.narrow } else { self.headings.len() };
        let headings: Vec<String> = self.headings.iter().map(|heading| (*heading).to_owned()).collect();
        let rows = || std::iter::once(&headings).chain(&self.rows);
        let widest =
            |column| rows().filter_map(|row| row.get(column).map(|cell: &String| cell.width())).max();
        let widths: Vec<usize> = (0..shown).filter_map(widest).collect();
        let mut text = String::new();
        for row in rows() {
            for (cell, width) in row.iter().zip(&widths) {
                text.push_str(cell);
                text.extend(std::iter::repeat_n(' ', width + 2 - cell.width()));
            }
            text.truncate(text.trim_end_matches(' ').len());
            text.push('\n');
        }
        text
    }

    /// Prints the table, or the message for a table without rows.
    pub fn print(&self, format: Format) -> Outcome {
        if self.rows.is_empty() && !self.if_empty.is_empty() && format != Format::Plain {
            eprintln!("{}", self.if_empty);
            return Ok(());
        }
        text(&self.render(format))
    }
}

/// A JSON value as people read it.
fn plain(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        Value::Array(items) => items.iter().map(plain).collect::<Vec<_>>().join(","),
        other => other.to_string(),
    }
}

/// Prints on stderr how far a long operation is: when that has changed, at most once a second.
#[derive(Debug, Default)]
pub struct Progress {
    clock: Clock,
    /// The last message, and when it was printed.
    last: Option<(Duration, String)>,
}

impl Progress {
    /// Starts now: the first message is a second away.
    pub fn start() -> Self {
        let clock = Clock::system();
        Self { last: Some((clock.elapsed(), String::new())), clock }
    }

    pub fn show(&mut self, message: impl FnOnce() -> String) {
        let now = self.clock.elapsed();
        if self.last.as_ref().is_some_and(|(at, _)| now.saturating_sub(*at) < Duration::from_secs(1)) {
            return;
        }
        let message = message();
        if self.last.as_ref().is_none_or(|(_, last)| *last != message) {
            eprintln!("{message}");
            self.last = Some((now, message));
        }
    }
}

/// A number of bytes for people: `1.2 MiB`.
pub fn bytes(count: u64) -> String {
    bytesize::ByteSize::b(count).display().iec().to_string()
}

/// `1 broker`, `3 topics`: a count with its noun.
pub fn count(number: usize, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}

/// Comma-separated items.
pub fn list<T: Display>(items: impl IntoIterator<Item = T>) -> String {
    items.into_iter().map(|item| item.to_string()).collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn table_is_aligned_without_trailing_blanks() {
        let mut table = Table::new(&["ID", "ADDRESS"]).wide(&["RACK"]);
        table.row(&json!([0, "localhost:9092", "a"]));
        table.row(&json!([10, "h:1", None::<&str>]));
        assert_eq!(table.render(Format::Table), "ID  ADDRESS\n0   localhost:9092\n10  h:1\n");
        assert_eq!(
            table.render(Format::Wide),
            "ID  ADDRESS         RACK\n0   localhost:9092  a\n10  h:1             -\n"
        );
        assert_eq!(table.render(Format::Plain), "0\tlocalhost:9092\ta\n10\th:1\t-\n");
    }

    #[test]
    fn control_characters_of_clients_are_escaped() {
        let mut table = Table::new(&["CLIENT", "STATE"]);
        table.row(&json!(["\u{1b}[2Jgone\nx\ty", "ok"]));
        assert_eq!(table.render(Format::Plain), "\\u{1b}[2Jgone\\nx\\ty\tok\n");
    }

    #[test]
    fn counts_have_plurals_and_sizes_have_units() {
        assert_eq!(count(1, "broker"), "1 broker");
        assert_eq!(count(0, "topic"), "0 topics");
        assert_eq!(bytes(1_258_291), "1.2 MiB");
        assert_eq!(list([1, 2]), "1,2");
    }
}
