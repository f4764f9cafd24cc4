//! Kafka's `server.properties`: Java's format, with line numbers.

use encoding_rs::UTF_8;
use java_properties::{LineContent, PropertiesIter};

use super::origin::{Entry, Origin};
use crate::problem::Problem;

/// Reads every `key=value` of `text`. If a key occurs twice, the last one applies, as in Java, with a
/// warning.
pub fn read(path: &str, text: &str, problems: &mut Vec<Problem>) -> Vec<Entry> {
    let mut entries: Vec<Entry> = Vec::new();
    for line in PropertiesIter::new_with_encoding(text.as_bytes(), UTF_8) {
        match line {
            Ok(line) => {
                let origin = Origin::File { path: path.to_owned(), line: line.line_number() };
                if let LineContent::KVPair(name, value) = line.consume_content() {
                    if let Some(first) = entries.iter().find(|entry| entry.name == name) {
                        problems.push(
                            Problem::warning(format!("{name} is set twice"))
                                .at(&origin)
                                .detail(format!("also at {}; this one applies", first.origin))
                                .help("remove one of them"),
                        );
                    }
                    entries.push(Entry { name, value, origin });
                }
            }
            Err(error) => {
                let line = error.line_number().unwrap_or_default();
                let origin = Origin::File { path: path.to_owned(), line };
                problems.push(
                    Problem::error("this line is not `key=value` of a properties file").at(&origin).help(
                        "a backslash is written \\\\, other characters by \\u and four hexadecimal digits",
                    ),
                );
            }
        }
    }
    entries
}
