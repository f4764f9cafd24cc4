//! Compares the output that a page shows with what a command has printed.

use std::sync::LazyLock;

use regex::Regex;

/// In a page, this line stands for any number of lines.
const OMISSION: &str = "...";

/// The parts of an output that differ from run to run, and the word that takes the place of each.
static CHANGING: LazyLock<Vec<(Regex, &str)>> = LazyLock::new(|| {
    let patterns = [
        (r"\d{4}-?\d\d-?\d\d[T ][\d:.]+Z?|\b\d{13}\b", "TIME"),
        (r"[0-9a-f]{32,}|[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}", "ID"),
        (r#"(^|[ "=/.])[\w-]{22}($|[ ",/.:])"#, "${1}ID${2}"),
        (r"\b([\d.]+ ?(µs|ms|s|m|h|d)\b ?)+", "DURATION "),
        // `ketcd group lag` adds this only after a second.
        (r"\(DURATION behind\)", ""),
        (r"\b[\d.,]+ (B|KiB|MiB|GiB|TiB)\b", "SIZE"),
        (r":\d{5}\b", ":PORT"),
    ];
    patterns.map(|(pattern, word)| (Regex::new(pattern).unwrap(), word)).into()
});

static NUMBER: LazyLock<Regex> = LazyLock::new(|| Regex::new(r"\d+([.,]\d+)*").unwrap());

/// Whether `shown` is `printed`, apart from ids, times, sizes, free ports and the width of columns. If
/// `numbers_vary`, all numbers may differ.
pub fn matches(shown: &str, printed: &str, numbers_vary: bool) -> bool {
    let lines = |text: &str| -> Vec<String> {
        let filled = text.lines().filter(|line| !line.trim().is_empty());
        filled.map(|line| without_changing_parts(line, numbers_vary)).collect()
    };
    lines_match(&lines(shown), &lines(printed))
}

fn without_changing_parts(line: &str, numbers_vary: bool) -> String {
    let mut line = line.to_owned();
    for (pattern, word) in CHANGING.iter() {
        line = pattern.replace_all(&line, *word).into_owned();
    }
    if numbers_vary {
        line = NUMBER.replace_all(&line, "N").into_owned();
    }
    line.split_whitespace().collect::<Vec<_>>().join(" ")
}

fn lines_match(shown: &[String], printed: &[String]) -> bool {
    match shown.split_first() {
        None => printed.is_empty(),
        Some((first, rest)) if first == OMISSION => {
            (0..=printed.len()).any(|omitted| lines_match(rest, &printed[omitted..]))
        }
        Some((first, rest)) => printed.first() == Some(first) && lines_match(rest, &printed[1..]),
    }
}
