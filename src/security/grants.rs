//! Caches the operations that the client of a connection was allowed, so that most requests need not search
//! the ACLs.

use std::sync::Arc;

use parking_lot::Mutex;

use super::authorizer::{Acls, Operation, ResourceType};

/// Maximum number of remembered decisions. They are searched one by one.
const GRANTS_MAX: usize = 32;

type Grant = (Operation, ResourceType, Box<str>);

/// The cached decisions of one connection. They are valid as long as the ACLs do not change.
#[derive(Debug, Default)]
pub struct Grants(Mutex<Option<(Arc<Acls>, Vec<Grant>)>>);

impl Grants {
    /// Whether the client was allowed this with the same `acls`.
    pub fn has(&self, acls: &Arc<Acls>, operation: Operation, kind: ResourceType, name: &str) -> bool {
        let known = self.0.lock();
        let same = known.as_ref().filter(|(of, _)| Arc::ptr_eq(of, acls));
        let is_it = |grant: &Grant| (grant.0, grant.1, &*grant.2) == (operation, kind, name);
        same.is_some_and(|(_, grants)| grants.iter().any(is_it))
    }

    /// Caches that this operation is allowed.
    pub fn add(&self, acls: &Arc<Acls>, operation: Operation, kind: ResourceType, name: &str) {
        let mut known = self.0.lock();
        let (of, grants) = known.get_or_insert_with(|| (Arc::clone(acls), Vec::new()));
        if !Arc::ptr_eq(of, acls) {
            *of = Arc::clone(acls);
            grants.clear();
        }
        if grants.len() < GRANTS_MAX {
            grants.push((operation, kind, name.into()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn grants_end_with_a_change_of_the_acls() {
        let grants = Grants::default();
        let before = Arc::<Acls>::default();
        let after = Arc::<Acls>::default();
        let has = |acls, name| grants.has(acls, Operation::Read, ResourceType::Topic, name);
        grants.add(&before, Operation::Read, ResourceType::Topic, "a");
        assert!(has(&before, "a") && !has(&before, "b") && !has(&after, "a"));
        grants.add(&after, Operation::Read, ResourceType::Topic, "b");
        assert!(has(&after, "b") && !has(&after, "a") && !has(&before, "a"));
        for number in 0..100 {
            grants.add(&after, Operation::Read, ResourceType::Topic, &number.to_string());
        }
        assert!(has(&after, "5") && !has(&after, "99"), "their number is bounded");
    }
}
