//! Parses Rust source as far as the source rules need it: separates code from comments, finds test code, and
//! expands paths.

use std::fs;
use std::path::{Path, PathBuf};

/// One source file.
pub struct Source {
    /// Relative to the root of the repository.
    pub path: String,
    /// Whether the whole file is a test module.
    pub is_test_file: bool,
    text: String,
    /// The text with everything except code blanked; same length as the text.
    code: String,
    /// The text with everything except comments blanked.
    comments: String,
    /// Byte ranges of code under `#[cfg(test)]`.
    tests: Vec<(usize, usize)>,
    /// Every path in the code with its position, and with groups expanded: `use a::{b, c::d}` gives `a::b`
    /// and `a::c::d`.
    paths: Vec<(usize, String)>,
}

impl Source {
    pub fn new(path: String, text: String) -> Self {
        let (code, comments) = split(&text);
        let tests = test_ranges(&code);
        let paths = paths(&code);
        Self { path, is_test_file: false, text, code, comments, tests, paths }
    }

    pub fn lines(&self) -> usize {
        self.text.lines().count()
    }

    /// The whole text.
    pub fn text(&self) -> &str {
        &self.text
    }

    fn line(&self, at: usize) -> usize {
        self.text[..at].matches('\n').count() + 1
    }

    fn is_test(&self, at: usize) -> bool {
        self.tests.iter().any(|(start, end)| (*start..*end).contains(&at))
    }

    /// Lines of code outside of tests that contain `name` (a name or a path).
    pub fn code_lines_with(&self, name: &str) -> Vec<usize> {
        let mut lines: Vec<usize> = self
            .paths
            .iter()
            .filter(|(at, path)| !self.is_test(*at) && has_words(path, name))
            .map(|(at, _)| self.line(*at))
            .collect();
        lines.dedup();
        lines
    }

    /// Lines of code that contain `word`, including tests.
    pub fn all_code_lines_with(&self, word: &str) -> Vec<usize> {
        find_words(&self.code, word).into_iter().map(|at| self.line(at)).collect()
    }

    /// Fields that an `info!`, `warn!` or `error!` outside of tests prints with `Debug`: `?name`,
    /// `field = ?name`.
    pub fn debug_fields(&self) -> Vec<(usize, &str)> {
        let mut fields = Vec::new();
        for (at, _) in self.code.match_indices('?').filter(|(at, _)| !self.is_test(*at)) {
            let before = &self.code[..at];
            let after = &self.code[at + 1..];
            let name = &after[..after.find(|c| !is_word(c)).unwrap_or(after.len())];
            // The operator `?` follows an expression without a space.
            let is_field = before.ends_with([' ', '\n', '(']) && !name.is_empty() && name != "Sized";
            let levels = ["trace!(", "debug!(", "info!(", "warn!(", "error!("];
            let level = levels.into_iter().max_by_key(|level| before.rfind(level));
            if is_field && !matches!(level, Some("trace!(" | "debug!(")) {
                fields.push((self.line(at), name));
            }
        }
        fields
    }

    /// Lines of comments that contain `word`.
    pub fn comment_lines_with(&self, word: &str) -> Vec<usize> {
        find_words(&self.comments, word).into_iter().map(|at| self.line(at)).collect()
    }

    /// The path of this file's module, beginning with its top folder.
    pub fn module(&self) -> Vec<&str> {
        self.path.trim_end_matches(".rs").trim_end_matches("/mod").split('/').collect()
    }

    /// What the code outside of tests names with `crate::` or `super::`, in the form of [`Source::module`].
    pub fn paths_used(&self) -> impl Iterator<Item = Vec<&str>> {
        self.paths.iter().filter(|(at, _)| !self.is_test(*at)).filter_map(|(_, path)| {
            let mut absolute = self.module();
            let mut segments = path.split("::").peekable();
            match *segments.peek()? {
                "crate" => absolute.truncate(2),
                "super" => absolute.truncate(absolute.len().saturating_sub(path.matches("super::").count())),
                _ => return None,
            }
            absolute.extend(segments.skip_while(|segment| ["crate", "super"].contains(segment)));
            Some(absolute)
        })
    }

    /// The last segment of `T` in every `name::<T>` of the code.
    pub fn generic_arguments_of(&self, name: &str) -> Vec<String> {
        self.types_after(&format!("{name}::<"))
    }

    /// The last segment of `T` in every `impl name for T` of the code.
    pub fn implementors_of(&self, name: &str) -> Vec<String> {
        self.types_after(&format!("impl {name} for "))
    }

    /// The `impl` blocks of the code. Each has the text between `impl` and its brace, and the number of its
    /// functions outside of tests.
    pub fn impl_blocks(&self) -> Vec<(&str, usize)> {
        // Elsewhere in a line, `impl` begins the type of a parameter or of a result.
        let begins_line = |at: &usize| self.code[..*at].rsplit('\n').next().unwrap().trim().is_empty();
        let block_at = |at: usize| {
            let start = at + "impl".len();
            let brace = start + self.code[start..].find('{')?;
            Some((&self.code[start..brace], self.functions_in_block(brace)))
        };
        let starts = find_words(&self.code, "impl").into_iter().filter(begins_line);
        starts.filter(|at| !self.is_test(*at)).filter_map(block_at).collect()
    }

    /// Counts the functions outside of tests that lie directly in the block which opens at `brace`.
    fn functions_in_block(&self, brace: usize) -> usize {
        let mut depth = 0;
        let mut functions = 0;
        for (at, byte) in self.code.bytes().enumerate().skip(brace) {
            match byte {
                b'{' => depth += 1,
                b'}' if depth == 1 => break,
                b'}' => depth -= 1,
                b' ' if depth == 1 && self.code[at..].starts_with(" fn ") && !self.is_test(at) => {
                    functions += 1
                }
                _ => {}
            }
        }
        functions
    }

    fn types_after(&self, pattern: &str) -> Vec<String> {
        let type_at = |at: usize| {
            let rest = &self.code[at + pattern.len()..];
            let path: String = rest.chars().take_while(|c| is_word(*c) || *c == ':').collect();
            path.rsplit("::").next().unwrap_or_default().to_owned()
        };
        find_words(&self.code, pattern).into_iter().map(type_at).collect()
    }

    /// Whether this file is the module at `path` (without `.rs`), or a part of it.
    pub fn is_under(&self, path: &str) -> bool {
        self.path.strip_prefix(path).is_some_and(|rest| rest == ".rs" || rest.starts_with('/'))
    }
}

/// A path below the root of the repository.
pub fn repository(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(path)
}

/// Reads every Rust file under a folder of the repository.
pub fn read_tree(folder: &str) -> Vec<Source> {
    let mut sources = Vec::new();
    let Ok(entries) = fs::read_dir(repository(folder)) else { return sources };
    let mut names: Vec<_> = entries.map(|entry| entry.unwrap()).collect();
    names.sort_by_key(fs::DirEntry::file_name);
    for entry in names {
        let path = format!("{folder}/{}", entry.file_name().to_str().unwrap());
        if entry.file_type().unwrap().is_dir() {
            sources.extend(read_tree(&path));
        } else if path.ends_with(".rs") {
            sources.push(Source::new(path, fs::read_to_string(entry.path()).unwrap()));
        }
    }
    sources
}

/// Modules that are declared `#[cfg(test)] mod name;`, as paths without `.rs`.
pub fn test_modules(sources: &[Source]) -> Vec<String> {
    let mut modules = Vec::new();
    for source in sources {
        let folder = source.path.trim_end_matches(".rs");
        let folder = folder.strip_suffix("/mod").or_else(|| folder.strip_suffix("/lib")).unwrap_or(folder);
        for (start, end) in &source.tests {
            let item = source.code[*start..*end].trim();
            if let Some(name) = item.rsplit(' ').next().and_then(|name| name.strip_suffix(';'))
                && item.contains("mod ")
                && !item.contains('{')
            {
                modules.push(format!("{folder}/{name}"));
            }
        }
    }
    modules
}

fn is_word(c: char) -> bool {
    c.is_alphanumeric() || c == '_'
}

/// The positions of `word` in `text` where it is not part of a longer word.
fn find_words(text: &str, word: &str) -> Vec<usize> {
    let starts_wordy = word.starts_with(is_word);
    let ends_wordy = word.ends_with(is_word);
    text.match_indices(word)
        .map(|(at, _)| at)
        .filter(|at| {
            let before = text[..*at].chars().next_back();
            let after = text[at + word.len()..].chars().next();
            let is_part =
                starts_wordy && before.is_some_and(is_word) || ends_wordy && after.is_some_and(is_word);
            !is_part
        })
        .collect()
}

fn has_words(path: &str, name: &str) -> bool {
    !find_words(path, name).is_empty()
}

/// Splits a text into code and comments. In each, the other one and literals are blanked, so offsets stay the
/// same.
fn split(text: &str) -> (String, String) {
    let chars: Vec<(usize, char)> = text.char_indices().collect();
    let mut code = String::with_capacity(text.len());
    let mut comments = String::with_capacity(text.len());
    let put = |to_code: bool, to_comments: bool, c: char, code: &mut String, comments: &mut String| {
        for (wanted, out) in [(to_code, code), (to_comments, comments)] {
            if wanted || c == '\n' {
                out.push(c);
            } else {
                out.extend(std::iter::repeat_n(' ', c.len_utf8()));
            }
        }
    };
    let at = |i: usize| chars.get(i).map_or('\0', |(_, c)| *c);
    let mut i = 0;
    while i < chars.len() {
        let end = literal_or_comment_end(&at, i, chars.len());
        match end {
            Some((end, is_comment)) => {
                for k in i..end {
                    put(false, is_comment, at(k), &mut code, &mut comments);
                }
                i = end;
            }
            None => {
                // Read a whole word, so that the `r` of `for` does not start a raw string.
                let start = i;
                while i == start || (i < chars.len() && is_word(at(i)) && is_word(at(i - 1))) {
                    put(true, false, at(i), &mut code, &mut comments);
                    i += 1;
                }
            }
        }
    }
    (code, comments)
}

/// The end of the comment (true) or literal (false) that starts at `i`; `None` if there is code at `i`.
fn literal_or_comment_end(at: &impl Fn(usize) -> char, i: usize, end: usize) -> Option<(usize, bool)> {
    match (at(i), at(i + 1)) {
        ('/', '/') => Some(((i..end).find(|k| at(*k) == '\n').unwrap_or(end), true)),
        ('/', '*') => {
            let mut depth = 1;
            let mut k = i + 2;
            while k < end && depth > 0 {
                match (at(k), at(k + 1)) {
                    ('/', '*') => (depth, k) = (depth + 1, k + 2),
                    ('*', '/') => (depth, k) = (depth - 1, k + 2),
                    _ => k += 1,
                }
            }
            Some((k.min(end), true))
        }
        ('"', _) => Some((string_end(at, i + 1, end), false)),
        ('b' | 'c', '"') => Some((string_end(at, i + 2, end), false)),
        ('r', '"' | '#') => raw_end(at, i + 1, end),
        ('b' | 'c', 'r') if matches!(at(i + 2), '"' | '#') => raw_end(at, i + 2, end),
        // A character literal, not a lifetime: it ends after one character or an escape.
        ('\'', '\\') => Some(((i + 3..end).find(|k| at(*k) == '\'').map_or(end, |k| k + 1), false)),
        ('\'', _) if at(i + 2) == '\'' => Some((i + 3, false)),
        _ => None,
    }
}

fn string_end(at: &impl Fn(usize) -> char, mut k: usize, end: usize) -> usize {
    while k < end && at(k) != '"' {
        k += if at(k) == '\\' { 2 } else { 1 };
    }
    (k + 1).min(end)
}

fn raw_end(at: &impl Fn(usize) -> char, start: usize, end: usize) -> Option<(usize, bool)> {
    let hashes = (start..end).take_while(|k| at(*k) == '#').count();
    if at(start + hashes) != '"' {
        return None; // a raw identifier
    }
    let mut k = start + hashes + 1;
    while k < end && !(at(k) == '"' && (1..=hashes).all(|n| at(k + n) == '#')) {
        k += 1;
    }
    Some(((k + 1 + hashes).min(end), false))
}

/// The items that only tests have, also those of the feature `testing`: up to their `;`, or to their closing
/// brace.
fn test_ranges(code: &str) -> Vec<(usize, usize)> {
    let mut ranges: Vec<(usize, usize)> = Vec::new();
    let conditions = code.match_indices("#[cfg(");
    let is_for_tests =
        |at: usize| ["#[cfg(test)]", "#[cfg(any(test,"].iter().any(|form| code[at..].starts_with(form));
    for (start, _) in conditions.filter(|(at, _)| is_for_tests(*at)) {
        if ranges.last().is_some_and(|(_, end)| start < *end) {
            continue;
        }
        let mut depth = 0;
        let end = code[start..].char_indices().find(|(_, c)| {
            match c {
                '{' => depth += 1,
                '}' => depth -= 1,
                _ => {}
            }
            depth == 0 && matches!(c, ';' | '}')
        });
        ranges.push((start, end.map_or(code.len(), |(at, _)| start + at + 1)));
    }
    ranges
}

/// Every path and name in `code`, with groups in braces after `::` expanded.
fn paths(code: &str) -> Vec<(usize, String)> {
    let mut found = Vec::new();
    // Open groups: the path before the brace; `None` for braces that are not a group.
    let mut groups: Vec<Option<String>> = Vec::new();
    let mut path = String::new();
    let mut start = 0;
    let mut flush = |path: &mut String, start: usize, groups: &[Option<String>]| {
        if !path.is_empty() {
            let prefix = groups.last().and_then(Option::as_deref).unwrap_or_default();
            found.push((start, format!("{prefix}{path}")));
            path.clear();
        }
    };
    let mut previous = ' ';
    let mut chars = code.char_indices().peekable();
    while let Some((at, c)) = chars.next() {
        if is_word(c) {
            if !is_word(previous) && !path.is_empty() && !path.ends_with("::") {
                flush(&mut path, start, &groups);
            }
            if path.is_empty() {
                start = at;
            }
            path.push(c);
        } else if c == ':' && chars.peek().is_some_and(|(_, next)| *next == ':') {
            chars.next();
            path.push_str("::");
        } else if c == '{' {
            let prefix = groups.last().and_then(Option::as_deref).unwrap_or_default();
            if path.ends_with("::") {
                groups.push(Some(format!("{prefix}{path}")));
                path.clear();
            } else {
                flush(&mut path, start, &groups);
                groups.push(None);
            }
        } else if c == '}' {
            flush(&mut path, start, &groups);
            groups.pop();
        } else if !c.is_whitespace() {
            flush(&mut path, start, &groups);
        }
        previous = c;
    }
    flush(&mut path, start, &groups);
    found
}
