//! Warns of the prefixes that are near their limit of bytes on this broker, or over it.

use ketcd_base::types::words::bytes;
use ketcd_client::reports::{Message, Problem, ProblemKind};

use crate::context::prefix_sizes::PrefixSize;

/// Health warns when a prefix has used this many percent of its limit.
const WARNED_PERCENT: u64 = 80;

/// Returns one warning for each such prefix. A full prefix is no failure of the cluster: its limit works.
pub(super) fn of_prefixes(sizes: &[PrefixSize]) -> Vec<Problem> {
    let is_near = |size: &&PrefixSize| size.bytes > size.most_bytes / 100 * WARNED_PERCENT;
    sizes.iter().filter(is_near).map(warning).collect()
}

fn warning(size: &PrefixSize) -> Problem {
    let prefix = &size.prefix;
    let (kind, consequence) = if size.is_full() {
        (ProblemKind::PrefixFull, "their partitions with a replica on this broker refuse writes")
    } else {
        (
            ProblemKind::PrefixNearlyFull,
            "above the limit, their partitions with a replica on this broker will refuse writes",
        )
    };
    Message {
        fact: &format!(
            "the topics of prefix {prefix} have {} of their {}",
            bytes(size.bytes),
            bytes(size.most_bytes)
        ),
        consequence,
        repair: &format!(
            "shorten their retention, run `ketcd topic trim`, or run `ketcd limit set {prefix} bytes=SIZE`"
        ),
    }
    .of(kind, 1)
}
