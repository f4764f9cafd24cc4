//! Texts of clients and files on terminals, in log lines and in the audit trail.

use std::borrow::Cow;

/// At most the first `chars_max` characters of `text`, with a `…` if some are missing. What a client sends
/// cannot flood the log (rule X13).
pub fn shortened(text: &str, chars_max: usize) -> Cow<'_, str> {
    match text.char_indices().nth(chars_max).and_then(|(end, _)| text.get(..end)) {
        Some(start) => Cow::Owned(format!("{start}…")),
        None => Cow::Borrowed(text),
    }
}

/// What is shown in the place of a secret.
pub const HIDDEN: &str = "(hidden)";

/// `url` with [`HIDDEN`] in the place of its login and its query, either of which may be a secret. It need
/// not be a valid URL: people do not escape their passwords, so the last `@` ends the login.
pub fn url_without_secrets(url: &str) -> String {
    if url.starts_with("file:") {
        return url.to_owned();
    }

    let is_scheme = |scheme: &str| scheme.bytes().all(|byte| byte.is_ascii_alphanumeric());
    let (scheme, rest) = match url.split_once("://") {
        Some((scheme, rest)) if is_scheme(scheme) => (format!("{scheme}://"), rest),
        _ => (String::new(), url),
    };
    let (address, query) = match rest.split_once('?') {
        // The `?` may be in a password, or the `@` in a query.
        Some((_, query)) if query.contains('@') => return format!("{scheme}{HIDDEN}"),
        Some((address, _)) => (address, format!("?{HIDDEN}")),
        None => (rest, String::new()),
    };
    match address.rsplit_once('@') {
        Some((_, server)) => format!("{scheme}{HIDDEN}@{server}{query}"),
        None => format!("{scheme}{address}{query}"),
    }
}

/// Whether a character can control a terminal, end a line, or reverse the direction of the text after it.
pub fn needs_escape(letter: char) -> bool {
    letter.is_control() || matches!(letter, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

fn escaped(text: &str, escape: impl Fn(char) -> Option<String>) -> Cow<'_, str> {
    if !text.contains(needs_escape) {
        return Cow::Borrowed(text);
    }
    let mut all = String::with_capacity(text.len());
    for letter in text.chars() {
        match Some(letter).filter(|letter| needs_escape(*letter)).and_then(&escape) {
            Some(sequence) => all.push_str(&sequence),
            None => all.push(letter),
        }
    }
    Cow::Owned(all)
}

/// `text` for one line of a terminal or a log, with sequences such as `\n` and `\u{1b}` for the characters
/// that need them (rule X13).
pub fn printable(text: &str) -> Cow<'_, str> {
    escaped(text, |letter| Some(letter.escape_debug().to_string()))
}

/// Returns `bytes` as text for one line of a terminal or a log. Valid UTF-8 is escaped by [`printable`], and
/// every other byte is written as `\xHH`.
pub fn printable_bytes(bytes: &[u8]) -> String {
    let chunk = |chunk: std::str::Utf8Chunk<'_>| {
        format!("{}{}", printable(chunk.valid()), chunk.invalid().escape_ascii())
    };
    bytes.utf8_chunks().map(chunk).collect()
}

/// The same JSON, in which strings also have escapes where JSON does not require them: some terminals take
/// U+009B for `ESC [`.
pub fn printable_json(json: &str) -> Cow<'_, str> {
    // Characters below the blank are escaped in strings already, and are the layout between them.
    escaped(json, |letter| (letter > ' ').then(|| format!("\\u{:04x}", u32::from(letter))))
}

#[cfg(test)]
mod tests {
    use super::*;

    const ODD: &str = "ä\u{1b}[2J\n\t\u{7f}\u{9b}\u{202e}\u{2028}";

    #[test]
    fn characters_that_control_a_terminal_are_escaped() {
        assert_eq!(printable(ODD), r"ä\u{1b}[2J\n\t\u{7f}\u{9b}\u{202e}\u{2028}");
        assert_eq!(printable("注文 \"a\\b\""), "注文 \"a\\b\"");
        assert_eq!(printable_bytes(b"\xc3\xa4\x9b\r"), r"ä\x9b\r");
    }

    #[test]
    fn printable_json_has_the_same_value() {
        let value = serde_json::json!({ ODD: [ODD, "\\\u{9b}"] });
        let json = serde_json::to_string_pretty(&value).unwrap();
        let printed = printable_json(&json);
        assert!(!printed.replace('\n', "").contains(needs_escape), "{printed:?}");
        assert_eq!(serde_json::from_str::<serde_json::Value>(&printed).unwrap(), value);
    }

    #[test]
    fn long_text_is_cut_between_characters() {
        assert_eq!(shortened("", 0), "");
        assert_eq!(shortened("äöü", 3), "äöü");
        assert_eq!(shortened("äöü", 2), "äö…");
    }
}
