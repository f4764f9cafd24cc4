//! The one place that prints: tables for people and JSON for programs on stdout, messages on stderr. Control
//! characters are escaped.

use std::borrow::Cow;
use std::fmt::Display;
use std::io::{self, BufWriter, IsTerminal as _, Write};
use std::ops::Range;
use std::time::Duration;

use ketcd_base::telemetry::stderr;
use ketcd_base::types::text::{printable, printable_json};
use ketcd_base::types::{Clock, Moment};
use ketcd_operations::Outcome;
use ketcd_records::output::Stdout;
use serde::Serialize;
use serde_json::Value;
use unicode_width::{UnicodeWidthChar, UnicodeWidthStr};

use super::screen::Screen;

/// Blanks between two columns.
const GAP: usize = 2;
/// No column is cut below this: numbers stay whole.
const COLUMN_WIDTH_MIN: usize = 13;

/// The output formats.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, clap::ValueEnum)]
pub enum Format {
    /// Aligned columns with headings.
    #[default]
    Table,
    /// As table, with more columns, and never cut to the width of a terminal.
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
    pub fn print<T: Serialize + ?Sized>(self, result: &T, text: impl FnOnce(Format) -> Screen) -> Outcome {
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

/// Locks stdout and buffers it.
pub fn stdout() -> Stdout {
    BufWriter::with_capacity(64 << 10, io::stdout().lock())
}

/// Prints one JSON document.
pub fn json<T: Serialize + ?Sized>(value: &T) -> Outcome {
    write(&printable_json(&(serde_json::to_string_pretty(value)? + "\n")))
}

/// Prints lines of text.
pub fn text(screen: &Screen) -> Outcome {
    write(screen)
}

/// Prints lines of text on another thread and ignores errors, because a broker must serve even if stdout is
/// full or closed.
pub fn without_waiting(screen: Screen) {
    let _ = std::thread::Builder::new().spawn(move || text(&screen));
}

/// Prints one line.
pub fn line(text: impl Display) -> Outcome {
    write(&Screen::line(text))
}

/// Prints the content of a file, which has the escapes of its own format. Only a terminal gets further ones.
pub fn file(content: &str) -> Outcome {
    if io::stdout().is_terminal() { text(&Screen::lines(content)) } else { write(content) }
}

fn write(text: &str) -> Outcome {
    let mut out = stdout();
    out.write_all(text.as_bytes())?;
    Ok(out.flush()?)
}

/// Prints lines on stderr.
pub fn messages(screen: &Screen) {
    stderr::write(screen.as_bytes());
}

/// Prints a question on stderr, and stays in its line.
pub fn question(text: &str) {
    let _ = io::stderr().write_all(printable(text).as_bytes());
}

/// Prints one line on stderr. It takes the arguments of `format!`.
macro_rules! message {
    ($($arguments:tt)+) => {
        $crate::terminal::output::messages(&$crate::terminal::screen::Screen::line(
            format_args!($($arguments)+)
        ))
    };
}
pub(crate) use message;

/// Rows under headings. Wide columns appear only in `-o wide` and `-o plain`.
#[derive(Debug, Default)]
pub struct Table {
    headings: Vec<&'static str>,
    /// The columns that `-o table` leaves out.
    wide: Range<usize>,
    rows: Vec<Vec<String>>,
    if_empty: String,
}

impl Table {
    pub fn new(headings: &[&'static str]) -> Self {
        Self { headings: headings.to_vec(), ..Self::default() }
    }

    /// Adds headings that only `-o wide` and `-o plain` show.
    pub fn wide(mut self, headings: &[&'static str]) -> Self {
        self.wide = self.headings.len()..self.headings.len() + headings.len();
        self.last(headings)
    }

    /// Adds headings after the wide ones, so that no column gets another place in any format.
    pub fn last(mut self, headings: &[&'static str]) -> Self {
        self.headings.extend_from_slice(headings);
        self
    }

    /// A message that people get on stderr instead of a table without rows.
    pub fn if_empty(mut self, message: &str) -> Self {
        self.if_empty = message.to_owned();
        self
    }

    /// Adds a row: a JSON array with one cell for each heading. Lists in it get commas. Cells are escaped
    /// here already, because that changes their width.
    pub fn row(&mut self, cells: &Value) {
        let text = |cell| {
            Some(printable(&plain(cell)).into_owned())
                .filter(|text| !text.is_empty())
                .unwrap_or_else(|| "-".to_owned())
        };
        self.rows.push(cells.as_array().into_iter().flatten().map(text).collect());
    }

    /// Adds a row for each item.
    pub fn rows<T>(mut self, items: impl IntoIterator<Item = T>, cells: impl Fn(T) -> Value) -> Self {
        items.into_iter().for_each(|item| self.row(&cells(item)));
        self
    }

    /// Formats the table; empty cells are printed as `-`. On a terminal, `-o table` fits its width.
    pub fn render(&self, format: Format) -> Screen {
        let terminal =
            if format == Format::Table { terminal_size::terminal_size_of(io::stdout()) } else { None };
        self.render_within(format, terminal.map(|(width, _)| width.0.into()))
    }

    fn render_within(&self, format: Format, width: Option<usize>) -> Screen {
        if format == Format::Plain {
            return self.rows.iter().fold(Screen::default(), |screen, row| screen + Screen::fields(row));
        }
        let headings: Vec<String> = self.headings.iter().map(|heading| (*heading).to_owned()).collect();
        let rows = || std::iter::once(&headings).chain(&self.rows);
        let columns =
            || (0..headings.len()).filter(|column| format != Format::Table || !self.wide.contains(column));
        let widest =
            |column| rows().filter_map(|row| row.get(column).map(|cell: &String| cell.width())).max();
        let mut widths: Vec<usize> = columns().filter_map(widest).collect();
        width.into_iter().for_each(|width| fit(&mut widths, width));
        let mut screen = Screen::default();
        for row in rows() {
            let mut text = String::new();
            for (cell, width) in columns().filter_map(|column| row.get(column)).zip(&widths) {
                let cell = cut(cell, *width);
                text.push_str(&cell);
                text.extend(std::iter::repeat_n(' ', (width + GAP).saturating_sub(cell.width())));
            }
            screen.push(text.trim_end_matches(' '));
        }
        screen
    }

    /// Prints the table, or the message for a table without rows.
    pub fn print(&self, format: Format) -> Outcome {
        if self.rows.is_empty() && !self.if_empty.is_empty() && format != Format::Plain {
            message!("{}", self.if_empty);
            return Ok(());
        }
        text(&self.render(format))
    }
}

/// Narrows the widest columns until all fit into `total` with their gaps, but none below
/// [`COLUMN_WIDTH_MIN`].
fn fit(widths: &mut [usize], total: usize) {
    let needed = widths.iter().sum::<usize>() + GAP * widths.len().saturating_sub(1);
    for _ in total..needed {
        match widths.iter_mut().max() {
            Some(widest) if *widest > COLUMN_WIDTH_MIN => *widest -= 1,
            _ => return,
        }
    }
}

/// A text that is too wide loses its middle: names differ at their ends too.
fn cut(text: &str, width: usize) -> Cow<'_, str> {
    if text.width() <= width {
        return text.into();
    }
    let within = |most: usize| {
        let mut used = 0;
        move |letter: &char| {
            used += letter.width().unwrap_or(0);
            used <= most
        }
    };
    let start: String = text.chars().take_while(within(width / 2)).collect();
    let end: Vec<char> =
        text.chars().rev().take_while(within(width.saturating_sub(start.width() + 1))).collect();
    format!("{start}…{}", end.iter().rev().collect::<String>()).into()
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
    last: Option<(Moment, String)>,
}

impl Progress {
    /// Starts now: the first message is a second away.
    pub fn start() -> Self {
        let clock = Clock::system();
        Self { last: Some((clock.moment(), String::new())), clock }
    }

    pub fn show(&mut self, message: impl FnOnce() -> String) {
        let now = self.clock.moment();
        if self.last.as_ref().is_some_and(|(at, _)| now - *at < Duration::from_secs(1)) {
            return;
        }
        let message = message();
        if self.last.as_ref().is_none_or(|(_, last)| *last != message) {
            message!("{message}");
            self.last = Some((now, message));
        }
    }
}

/// The state of a broker or of a replica's data in Kafka's terms. `-o plain` keeps the values of `-o json`,
/// because scripts read them.
pub fn state_label(state: &str, format: Format) -> &str {
    match state {
        _ if format == Format::Plain => state,
        "away" => "offline",
        "counts" => "intact",
        "refuted" => "maybe lost",
        _ => state,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn widest_columns_lose_their_middle_on_a_narrow_terminal() {
        let mut table = Table::new(&["NAME", "END"]).wide(&["ID"]).last(&["SIZE"]);
        table.row(&serde_json::json!(["company.billing.invoices.v2", 1_234_567, "x", "1 GiB"]));
        table.row(&serde_json::json!(["注文注文注文注文注文注文", 7, "y", "0 B"]));
        let fitted =
            "NAME            END      SIZE\ncompany…ces.v2  1234567  1 GiB\n注文注…文注文   7        0 B\n";
        assert_eq!(table.render_within(Format::Table, Some(30)), fitted);
        assert!(table.render_within(Format::Table, Some(80)).contains("company.billing.invoices.v2"));
    }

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
}
