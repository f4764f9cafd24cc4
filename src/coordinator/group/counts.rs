//! How often names occur.

use std::collections::BTreeMap;

use super::command::Name;

/// Counts by name. Names with count 0 are absent.
pub(super) type Counts = BTreeMap<Name, usize>;

pub(super) fn add(counts: &mut Counts, name: &Name) {
    match counts.get_mut(name) {
        Some(count) => *count += 1,
        None => drop(counts.insert(name.clone(), 1)),
    }
}

pub(super) fn remove(counts: &mut Counts, name: &Name) {
    if let Some(count) = counts.get_mut(name) {
        *count -= 1;
        if *count == 0 {
            counts.remove(name);
        }
    }
}
