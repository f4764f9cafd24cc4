//! Interned names: many entries share a name, and each stores only its number.

use std::collections::BTreeMap;

use crate::group::command::Name;

/// Names by number and numbers by name. The number of an unused name is reused.
#[derive(Debug, Default)]
pub(super) struct Names<T> {
    numbers: BTreeMap<Name, u32>,
    slots: Vec<Option<InternedName<T>>>,
    free: Vec<u32>,
}

/// A name in use.
#[derive(Debug)]
pub(super) struct InternedName<T> {
    pub(super) name: Name,
    /// Data about the name.
    pub(super) about: T,
    uses: u32,
}

impl<T: Default> Names<T> {
    /// The number of `name`, if it is in use.
    pub(super) fn number(&self, name: &str) -> Option<u32> {
        self.numbers.get(name).copied()
    }

    /// The number of `name`; a new one if it has none. It stays in use only if [`Names::add_use`] follows.
    pub(super) fn number_or_new(&mut self, name: &Name) -> u32 {
        if let Some(number) = self.number(name) {
            return number;
        }
        let number = self.free.pop().unwrap_or_else(|| {
            self.slots.push(None);
            u32::try_from(self.slots.len() - 1).expect("fewer than 2^32 names fit into memory")
        });
        self.numbers.insert(name.clone(), number);
        if let Some(slot) = self.slots.get_mut(number as usize) {
            *slot = Some(InternedName { name: name.clone(), about: T::default(), uses: 0 });
        }
        number
    }

    /// Adds a use.
    pub(super) fn add_use(&mut self, number: u32) {
        if let Some(slot) = self.slot_mut(number) {
            slot.uses += 1;
        }
    }

    /// Removes a use; after the last one the name is dropped.
    pub(super) fn release(&mut self, number: u32) {
        let Some(slot) = self.slot_mut(number) else { return };
        slot.uses -= 1;
        if slot.uses > 0 {
            return;
        }
        if let Some(slot) = self.slots.get_mut(number as usize).and_then(Option::take) {
            self.numbers.remove(&slot.name);
            self.free.push(number);
        }
    }

    pub(super) fn slot(&self, number: u32) -> Option<&InternedName<T>> {
        self.slots.get(number as usize)?.as_ref()
    }

    pub(super) fn slot_mut(&mut self, number: u32) -> Option<&mut InternedName<T>> {
        self.slots.get_mut(number as usize)?.as_mut()
    }

    /// All names in use, in order, with their numbers.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&Name, u32)> {
        self.numbers.iter().map(|(name, number)| (name, *number))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn number_is_reused_after_the_last_use_of_a_name() {
        let mut names = Names::<()>::default();
        let a = names.number_or_new(&"a".into());
        names.add_use(a);
        names.add_use(a);
        assert_eq!(names.number_or_new(&"a".into()), a);
        names.release(a);
        assert_eq!(names.number("a"), Some(a));
        names.release(a);
        assert_eq!(names.number("a"), None);
        let b = names.number_or_new(&"b".into());
        assert_eq!(b, a);
        assert_eq!(&*names.slot(b).unwrap().name, "b");
    }
}
