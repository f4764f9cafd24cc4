//! The set of keys that a request covers.

use std::ops::{Bound, RangeBounds};

/// Both ends of a range over the ordered index.
pub type KeyRange<'a> = (Bound<&'a [u8]>, Bound<&'a [u8]>);

/// Converts etcd's pair: an empty `range_end` means only `key`, a single zero byte means no upper bound.
pub fn key_range<'a>(key: &'a [u8], range_end: &'a [u8]) -> KeyRange<'a> {
    let end = match range_end {
        [] => Bound::Included(key),
        [0] => Bound::Unbounded,
        // An ordered map panics on inverted bounds.
        _ => Bound::Excluded(range_end.max(key)),
    };
    (Bound::Included(key), end)
}

/// Whether the set contains `key`.
pub fn contains(range: &KeyRange<'_>, key: &[u8]) -> bool {
    RangeBounds::<[u8]>::contains(range, key)
}

/// Whether the set is always empty.
pub fn is_empty(range: &KeyRange<'_>) -> bool {
    matches!(range, (Bound::Included(from), Bound::Excluded(end)) if from == end)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn range_end_of_one_zero_byte_has_no_upper_bound() {
        let range = key_range(b"b", &[0]);
        assert!(!contains(&range, b"a") && contains(&range, b"b") && contains(&range, &[0xff, 0xff]));
    }

    #[test]
    fn interval_excludes_its_end_and_is_empty_if_inverted() {
        let range = key_range(b"b", b"d");
        assert!(contains(&range, b"b") && contains(&range, b"c") && !contains(&range, b"d"));
        let inverted = key_range(b"d", b"b");
        assert!(is_empty(&inverted) && !is_empty(&range) && !contains(&inverted, b"c"));
    }
}
