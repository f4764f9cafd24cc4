//! Numbers and lists as people read them in messages.

use std::fmt::Display;

/// A number of bytes for people: `1.2 MiB`.
pub fn bytes(count: u64) -> String {
    bytesize::ByteSize::b(count).display().iec().to_string()
}

/// A time in its two largest units, as one word: `3m10s`, `2d5h`.
pub fn seconds(count: u64) -> String {
    match count {
        0..60 => format!("{count}s"),
        60..3_600 => format!("{}m{}s", count / 60, count % 60),
        3_600..86_400 => format!("{}h{}m", count / 3_600, count / 60 % 60),
        _ => format!("{}d{}h", count / 86_400, count / 3_600 % 24),
    }
}

/// `1 broker`, `3 topics`: a count with its noun.
pub fn count(number: usize, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}

/// `1 partition (orders-0)`, `3 partitions (the first is orders-0)`.
pub fn count_with_first(number: usize, noun: &str, first: impl Display) -> String {
    let which = if number == 1 { "" } else { "the first is " };
    format!("{} ({which}{first})", count(number, noun))
}

/// Comma-separated items.
pub fn list<T: Display>(items: impl IntoIterator<Item = T>) -> String {
    items.into_iter().map(|item| item.to_string()).collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_have_plurals_and_sizes_have_units() {
        assert_eq!(count(1, "broker"), "1 broker");
        assert_eq!(count(0, "topic"), "0 topics");
        assert_eq!(count_with_first(1, "log", "a-0"), "1 log (a-0)");
        assert_eq!(count_with_first(2, "log", "a-0"), "2 logs (the first is a-0)");
        assert_eq!(bytes(1_258_291), "1.2 MiB");
        assert_eq!(list([1, 2]), "1,2");
    }
}
