//! Lets one heartbeat at a time create the internal topics of a streams group. All heartbeats of a group
//! arrive at its coordinator, and each would otherwise send the same writes to etcd.

use std::collections::BTreeSet;
use std::sync::Arc;

use parking_lot::Mutex;

/// The groups whose topics this broker is creating.
#[derive(Debug, Default)]
pub struct CreatingGroups(Mutex<BTreeSet<Arc<str>>>);

/// The right to create the topics of one group. It ends when it is dropped.
pub struct Turn<'a> {
    groups: &'a CreatingGroups,
    group: Arc<str>,
}

impl CreatingGroups {
    /// Returns `None` while another heartbeat has the turn of `group`.
    pub fn take_turn(&self, group: &Arc<str>) -> Option<Turn<'_>> {
        let is_free = self.0.lock().insert(Arc::clone(group));
        is_free.then(|| Turn { groups: self, group: Arc::clone(group) })
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        self.groups.0.lock().remove(&self.group);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_group_has_one_turn_at_a_time() {
        let groups = CreatingGroups::default();
        let first = groups.take_turn(&"a".into());
        assert!(first.is_some() && groups.take_turn(&"b".into()).is_some());
        assert!(groups.take_turn(&"a".into()).is_none() && groups.take_turn(&"a".into()).is_none());
        drop(first);
        assert!(groups.take_turn(&"a".into()).is_some());
    }
}
