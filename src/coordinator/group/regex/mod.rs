//! Subscriptions by pattern, in RE2's syntax (KIP-848), and the hash of a group's subscribed topics
//! (KIP-1101).
//!
//! Kafka compiles patterns with RE2/J and requires a match of the *whole* topic name; internal topics match
//! like all others. Like RE2, the `regex` crate is linear in the length of the name. [`translate`] bridges
//! the syntax differences.

#[cfg(test)]
mod tests;

use std::sync::Arc;

use ::regex::bytes::{Regex, RegexBuilder};
use ketcd_base::types::pattern::{Dialect, translate};
use ketcd_metadata::image::{ClusterImage, TopicImage};

use super::command::{Name, VisibleTopics};

/// Memory of a compiled pattern, in bytes.
const COMPILED_BYTES_MAX: usize = 4 << 20;
/// Memory of its lazily built automaton, in bytes.
const AUTOMATON_BYTES_MAX: usize = 1 << 20;
/// Maximum nesting of groups and repetitions (RE2's limit is 1000).
const NEST_MAX: u32 = 250;
/// Maximum total length of the topic names that a pattern matches, in bytes: they must fit into one record of
/// `__consumer_offsets`.
const RESOLVED_BYTES_MAX: usize = 900_000;

/// A compiled pattern. Cheap to clone. Matches in time linear in the name.
#[derive(Debug, Clone)]
pub struct TopicPattern(Arc<Regex>);

/// A pattern matches more topic names than a record can hold.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the pattern matches topics whose names have more than {RESOLVED_BYTES_MAX} bytes")]
pub struct TooManyTopics;

impl TopicPattern {
    /// Compiles `pattern`. The error is the message of INVALID_REGULAR_EXPRESSION.
    pub fn new(pattern: &str) -> Result<Self, String> {
        let invalid = |reason: String| {
            format!("SubscribedTopicRegex `{pattern}` is not a valid regular expression: {reason}.")
        };
        let translated = translate(pattern, Dialect::Re2).map_err(invalid)?;
        RegexBuilder::new(&format!(r"\A(?:{translated})\z"))
            .size_limit(COMPILED_BYTES_MAX)
            .dfa_size_limit(AUTOMATON_BYTES_MAX)
            .nest_limit(NEST_MAX)
            .build()
            .map(|regex| Self(Arc::new(regex)))
            .map_err(|error| invalid(reason(&error)))
    }

    /// Whether the whole of `topic` matches.
    pub fn matches(&self, topic: &str) -> bool {
        self.0.is_match(topic.as_bytes())
    }

    /// The names of the `visible` topics that match, ascending
    /// (`GroupMetadataManager.filterTopicDescribeAuthorizedTopics`).
    /// # Cost
    /// One match per topic of the cluster: some 10 ns per byte of name.
    pub fn resolve(&self, image: &ClusterImage, visible: &VisibleTopics) -> Result<Vec<Name>, TooManyTopics> {
        let mut matched = Vec::new();
        let mut bytes = 0;
        let names = image.topic_names.keys().map(|name| name.as_str());
        for name in names.filter(|name| self.matches(name) && visible.include(name)) {
            bytes += name.len();
            if bytes > RESOLVED_BYTES_MAX {
                return Err(TooManyTopics);
            }
            matched.push(name.into());
        }
        Ok(matched)
    }
}

/// The last line of the crate's message contains the reason; the lines before repeat the pattern.
fn reason(error: &::regex::Error) -> String {
    let text = error.to_string();
    let last = text.lines().next_back().unwrap_or_default();
    last.trim_start_matches("error: ").trim_end_matches('.').to_owned()
}

/// Hash of the metadata of a group's subscribed topics: id, name and number of partitions of each existing
/// topic. 0 if there is none.
///
/// `names` in any order, without duplicates: the hash is the sum of the topic hashes, and never 0 if a topic
/// exists. It is the same on every broker and in every version of ketcd. Kafka's hash (XXH3) differs, which
/// costs a migrated group one additional epoch. Unlike Kafka's hash it excludes racks: a rack is known only
/// while its broker is registered, so each restart of a broker would change every group.
pub fn metadata_hash<'a>(image: &ClusterImage, names: impl IntoIterator<Item = &'a str>) -> i64 {
    let hashes = names.into_iter().filter_map(|name| image.topic(name)).map(|topic| topic_hash(topic));
    match hashes.fold((false, 0_u64), |(_, sum), hash| (true, sum.wrapping_add(hash))) {
        (true, 0) => 1,
        (_, sum) => i64::from_be_bytes(sum.to_be_bytes()),
    }
}

/// 64-bit FNV-1a of a version byte, the topic's id, its name, a zero byte and its number of partitions, mixed
/// as in splitmix64. Without the mixing, two topics that grow by one partition each could leave the sum
/// unchanged, since the last byte changes an FNV hash only by ±prime.
fn topic_hash(topic: &TopicImage) -> u64 {
    const OFFSET_BASIS: u64 = 0xcbf2_9ce4_8422_2325;
    const PRIME: u64 = 0x0000_0100_0000_01b3;
    const VERSION: u8 = 0;
    let id = topic.id.uuid().into_bytes();
    let partitions = topic.partitions.len().to_be_bytes();
    let hash = [VERSION]
        .iter()
        .chain(&id)
        .chain(topic.name.as_str().as_bytes())
        .chain(&[0])
        .chain(&partitions)
        .fold(OFFSET_BASIS, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(PRIME));
    let hash = (hash ^ (hash >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let hash = (hash ^ (hash >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    hash ^ (hash >> 31)
}
