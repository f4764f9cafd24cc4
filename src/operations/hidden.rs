//! Finds the topics that a text names, so that a user of the web UI learns no name that the ACLs hide.

/// Whether `text` names a hidden topic: alone, or at the beginning of the name of a partition or a directory.
/// `is_hidden` returns `None` for a name that no topic has.
pub fn names_hidden_topic(text: &str, is_hidden: impl Fn(&str) -> Option<bool>) -> bool {
    let is_in_name = |it: char| it.is_ascii_alphanumeric() || matches!(it, '.' | '_' | '-');
    text.split(|it| !is_in_name(it)).any(|word| {
        let beginnings = word.rmatch_indices(['-', '.']).filter_map(|(end, _)| word.get(..end));
        // The longest name counts, because one topic's name may begin with another's.
        std::iter::once(word).chain(beginnings).find_map(&is_hidden).unwrap_or(false)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hidden_topic_is_found_in_partitions_and_paths_but_not_in_longer_names() {
        let is_hidden = |name: &str| ["pay", "pay-eu"].contains(&name).then_some(name == "pay");
        for text in ["topic pay.", "see `ketcd why pay-0`", "/data/pay-12.9f-stray/0.log", "{pay=3}"] {
            assert!(names_hidden_topic(text, is_hidden), "{text}");
        }
        for text in ["pay-eu-0 is offline", "payments-0", "repay"] {
            assert!(!names_hidden_topic(text, is_hidden), "{text}");
        }
    }
}
