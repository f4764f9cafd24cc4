//! The assignment of a classic group's member, decoded and formatted.

use std::collections::BTreeMap;

use ketcd_base::types::words;
use ketcd_protocol::messages::consumer_protocol;

/// Partitions by topic; `None` if the bytes are not a consumer assignment. Empty bytes are an empty
/// assignment.
pub fn read(bytes: &[u8]) -> Option<BTreeMap<String, Vec<i32>>> {
    let mut topics: BTreeMap<String, Vec<i32>> = BTreeMap::new();
    if bytes.is_empty() {
        return Some(topics);
    }
    for (topic, partitions) in consumer_protocol::assignment(bytes).ok()?.0 {
        topics.entry(topic.to_string()).or_default().extend(partitions);
    }
    topics.values_mut().for_each(|partitions| partitions.sort_unstable());
    Some(topics)
}

/// Formats an assignment: `orders:0-2,5 payments:1`.
pub fn text(topics: &BTreeMap<String, Vec<i32>>) -> String {
    let ranges = topics.iter().map(|(topic, partitions)| format!("{topic}:{}", ranges(partitions)));
    ranges.collect::<Vec<_>>().join(" ")
}

/// Formats ascending numbers with ranges: `0-2,5`.
fn ranges(numbers: &[i32]) -> String {
    let mut runs: Vec<(i32, i32)> = Vec::new();
    for number in numbers {
        match runs.last_mut() {
            Some((_, last)) if i64::from(*number) == i64::from(*last) + 1 => *last = *number,
            _ => runs.push((*number, *number)),
        }
    }
    let text = |(first, last): &(i32, i32)| {
        if first == last { first.to_string() } else { format!("{first}-{last}") }
    };
    words::list(runs.iter().map(text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn assignment_is_formatted_in_ranges() {
        let bytes = b"\0\x01\0\0\0\x02\0\x01b\0\0\0\x01\0\0\0\x07\
            \0\x01a\0\0\0\x03\0\0\0\x02\0\0\0\x01\0\0\0\x05\xff\xff\xff\xff";
        assert_eq!(text(&read(bytes).unwrap()), "a:1-2,5 b:7");
        assert_eq!(read(b""), Some(BTreeMap::new()));
    }

    #[test]
    fn invalid_assignment_is_none() {
        assert_eq!(read(b"\xff\xff\0\0\0\0"), None);
        assert_eq!(read(b"x"), None);
    }
}
