//! The log: structured lines on stderr, in one of three formats. The level can be changed at runtime.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use serde_json::{Map, Value};
use tracing::field::{Field, Visit};
use tracing::{Event, Subscriber};
use tracing_serde::fields::AsMap as _;
use tracing_subscriber::field::{RecordFields, VisitOutput as _};
use tracing_subscriber::filter::{EnvFilter, ParseError, filter_fn};
use tracing_subscriber::fmt::format::{DefaultVisitor, Writer};
use tracing_subscriber::fmt::time::{FormatTime, SystemTime};
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields, MakeWriter};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::registry::LookupSpan;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{Layer, Registry, reload};

use super::loggers::{Level, LevelChange, Levels};
use super::stderr;
use crate::types::text::{needs_escape, printable, printable_json};

/// The format of a line (`log.format`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum LogFormat {
    /// For people: time, level, target, message, fields.
    #[default]
    Pretty,
    /// `ts=.. level=.. target=.. msg=".." key=value`.
    Logfmt,
    /// One JSON object per line, with the keys `ts level target msg` and the fields.
    Json,
}

/// Why the log could not be set up or changed.
#[derive(Debug, thiserror::Error)]
pub enum LoggingError {
    /// The text is not a level or a list of `target=level`.
    #[error("log level {level:?} is not understood: {reason}")]
    Level {
        /// The configured level.
        level: String,
        reason: String,
    },
    /// The log of this process was already set up.
    #[error("logging is already set up")]
    AlreadySetUp,
    /// The subscriber was dropped: the process is about to end.
    #[error("logging has ended")]
    Ended,
}

/// The target of the line that reports a change of levels. Every filter lets it pass, so the log always
/// records who has turned its other lines off.
const CHANGES_TARGET: &str = "ketcd::telemetry::logging";

static STARTED: OnceLock<LogLevel> = OnceLock::new();

/// Changes the levels of the running log.
///
/// `tracing` remembers at each line of code whether it is logged, and asks the filter again only after a
/// change. So a line that is off costs no more than with a fixed filter.
#[derive(Debug, Clone)]
pub struct LogLevel {
    filter: reload::Handle<EnvFilter, Registry>,
    /// Stays locked while the filter is replaced, so that both agree after concurrent changes.
    levels: Arc<Mutex<Levels>>,
}

impl LogLevel {
    /// The log that [`start`] has set up, which all brokers of this process share. `None` in a program that
    /// has a subscriber of its own, or none.
    pub fn of_process() -> Option<&'static Self> {
        STARTED.get()
    }

    /// Replaces all levels: `info`, or `info,ketcd::metadata=debug`.
    ///
    /// Errors: [`LoggingError::Level`] if the text is invalid. The level is unchanged then.
    pub fn set(&self, level: &str) -> Result<(), LoggingError> {
        self.replace(&mut self.levels.lock(), parse_level(level)?)
    }

    /// The present level.
    pub fn get(&self) -> String {
        self.levels.lock().filter()
    }

    /// Each logger with the level that applies to it.
    pub fn loggers(&self) -> BTreeMap<String, Level> {
        self.levels.lock().list()
    }

    /// Changes the levels of some of the [`LogLevel::loggers`], and logs that `who` did `what`.
    pub fn change(&self, changes: &[LevelChange<'_>], who: &str, what: &str) -> Result<(), LoggingError> {
        let mut levels = self.levels.lock();
        let mut changed = levels.clone();
        changed.change(changes);
        self.replace(&mut levels, changed)?;

        crate::warn!(target: CHANGES_TARGET, who, what, "the log levels were changed");
        Ok(())
    }

    fn replace(&self, levels: &mut Levels, new: Levels) -> Result<(), LoggingError> {
        self.filter.reload(filter_of(&new)?).map_err(|_| LoggingError::Ended)?;
        *levels = new;
        Ok(())
    }
}

/// Starts the log of this process. `colours`: whether stderr supports them (pretty format only).
pub fn start(format: LogFormat, level: &str, colours: bool) -> Result<LogLevel, LoggingError> {
    let levels = parse_level(level)?;
    let (filter, handle) = reload::Layer::new(filter_of(&levels)?);
    tracing_subscriber::registry()
        .with(filter)
        // This crate logs each repeated call. Its callers report what fails in the end.
        .with(filter_fn(|event| !event.target().starts_with("object_store")))
        .with(lines(format, || stderr::LineWriter, colours))
        .try_init()
        .map_err(|_| LoggingError::AlreadySetUp)?;

    Ok(STARTED.get_or_init(|| LogLevel { filter: handle, levels: Arc::new(Mutex::new(levels)) }).clone())
}

/// Writes events to `writer` in `format`.
fn lines<S, W>(format: LogFormat, writer: W, colours: bool) -> Box<dyn Layer<S> + Send + Sync>
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    W: for<'a> MakeWriter<'a> + Send + Sync + 'static,
{
    let lines = tracing_subscriber::fmt::layer().with_writer(writer).with_ansi(colours);
    match format {
        LogFormat::Pretty => lines.with_target(true).fmt_fields(PrettyFields).boxed(),
        LogFormat::Logfmt => lines.with_ansi(false).event_format(Lines::Logfmt).boxed(),
        LogFormat::Json => lines.with_ansi(false).event_format(Lines::Json).boxed(),
    }
}

fn parse_level(level: &str) -> Result<Levels, LoggingError> {
    Levels::parse(level).map_err(|error| not_understood(level, &error))
}

fn filter_of(levels: &Levels) -> Result<EnvFilter, LoggingError> {
    let filter = format!("{},{CHANGES_TARGET}=warn", levels.filter());
    EnvFilter::try_new(&filter).map_err(|error| not_understood(&filter, &error))
}

fn not_understood(level: &str, error: &ParseError) -> LoggingError {
    LoggingError::Level { level: level.to_owned(), reason: error.to_string() }
}

/// The message and fields of the pretty format, without control characters: data of clients can neither forge
/// a line nor control a terminal (rule X13).
struct PrettyFields;

impl<'writer> FormatFields<'writer> for PrettyFields {
    fn format_fields<R: RecordFields>(&self, writer: Writer<'writer>, fields: R) -> fmt::Result {
        let mut visitor = EscapingVisitor(DefaultVisitor::new(writer, true));
        fields.record(&mut visitor);
        visitor.0.finish()
    }
}

struct EscapingVisitor<'a>(DefaultVisitor<'a>);

impl Visit for EscapingVisitor<'_> {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.0.record_debug(field, &format_args!("{}", printable(&format!("{value:?}"))));
    }
}

/// The two machine-readable formats.
#[derive(Debug, Clone, Copy)]
enum Lines {
    Logfmt,
    Json,
}

impl<S, N> FormatEvent<S, N> for Lines
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(
        &self,
        _context: &FmtContext<'_, S, N>,
        mut writer: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        let mut time = String::new();
        SystemTime.format_time(&mut Writer::new(&mut time))?;
        // Sorted by name.
        let mut fields: Map<String, Value> =
            serde_json::from_value(serde_json::json!(event.field_map())).map_err(|_| fmt::Error)?;
        let metadata = event.metadata();
        let message = fields.remove("message").unwrap_or_else(|| "".into());
        let head = [
            ("ts", time.into()),
            ("level", metadata.level().as_str().to_ascii_lowercase().into()),
            ("target", metadata.target().into()),
            ("msg", message),
        ];
        let fields = head.into_iter().map(|(key, value)| (key.to_owned(), value)).chain(fields);
        match self {
            Self::Json => {
                writeln!(writer, "{}", printable_json(&Value::Object(fields.collect()).to_string()))
            }
            Self::Logfmt => {
                for (index, (key, value)) in fields.enumerate() {
                    let space = if index == 0 { "" } else { " " };
                    write!(writer, "{space}{key}={}", logfmt_value(&value))?;
                }
                writeln!(writer)
            }
        }
    }
}

/// Plain if possible, otherwise quoted and escaped as JSON (rule X13: data of clients cannot forge a line).
fn logfmt_value(value: &Value) -> String {
    match value {
        Value::String(text)
            if !text.is_empty()
                && text.chars().all(|c| !c.is_whitespace() && !needs_escape(c) && c != '"' && c != '=') =>
        {
            text.clone()
        }
        other => printable_json(&other.to_string()).into_owned(),
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    #[derive(Clone, Default)]
    struct Sink(Arc<Mutex<Vec<u8>>>);

    impl Write for Sink {
        fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
            self.0.lock().extend_from_slice(bytes);
            Ok(bytes.len())
        }

        fn flush(&mut self) -> std::io::Result<()> {
            Ok(())
        }
    }

    fn logged(format: LogFormat, log: impl FnOnce()) -> String {
        let sink = Sink::default();
        let writer = sink.clone();
        let lines = lines(format, move || writer.clone(), false);
        tracing::subscriber::with_default(tracing_subscriber::registry().with(lines), log);
        let bytes = sink.0.lock().clone();
        String::from_utf8(bytes).unwrap()
    }

    #[test]
    fn a_json_line_is_one_object_with_the_known_keys() {
        let line =
            logged(LogFormat::Json, || tracing::info!(partition = 3, topic = %"a b", "log \"opened\""));
        let value: Value = serde_json::from_str(&line).unwrap();
        assert_eq!(value["level"], "info");
        assert_eq!(value["msg"], "log \"opened\"");
        assert_eq!(value["partition"], 3);
        assert_eq!(value["topic"], "a b");
        assert!(value["ts"].as_str().unwrap().starts_with("20"));
        assert_eq!(line.lines().count(), 1);
    }

    #[test]
    fn a_logfmt_line_cannot_be_forged_by_a_newline_in_a_field() {
        let line =
            logged(LogFormat::Logfmt, || tracing::warn!(client_id = "x\nlevel=error msg=forged", "closed"));
        assert_eq!(line.lines().count(), 1);
        assert!(line.contains("level=warn"), "{line}");
        assert!(line.contains(r#"client_id="x\nlevel=error msg=forged""#), "{line}");
    }

    #[test]
    fn a_pretty_line_cannot_be_forged_by_control_characters_in_a_field() {
        let forged = "x\n2026-01-01 ERROR forged\u{1b}[2J\u{9b}1m\r";
        let line = logged(LogFormat::Pretty, || tracing::warn!(member = %forged, group = forged, "left"));
        assert_eq!(line.lines().count(), 1, "{line}");
        assert!(!line.trim_end_matches('\n').contains(char::is_control), "{line:?}");
        assert!(line.contains(r"left member=x\n2026-01-01 ERROR forged\u{1b}[2J\u{9b}1m\r group="), "{line}");
    }

    #[test]
    fn no_format_has_control_characters_of_a_message_or_a_field() {
        let odd = "x\nforged\u{1b}[2J\u{9b}\u{202e}";
        for format in [LogFormat::Pretty, LogFormat::Logfmt, LogFormat::Json] {
            let line =
                logged(format, || tracing::info!(name = %odd, reversed = "\u{202e}", "cannot read {odd}"));
            assert!(!line.strip_suffix('\n').unwrap().contains(needs_escape), "{line:?}");
            assert!(line.contains(r"cannot read x\nforged"), "{line}");
        }
    }

    #[test]
    fn error_for_an_invalid_level_contains_the_reason() {
        assert!(matches!(parse_level("ketcd=loud"), Err(LoggingError::Level { .. })));
        assert!(parse_level("info,ketcd::metadata=debug").is_ok());
    }
}
