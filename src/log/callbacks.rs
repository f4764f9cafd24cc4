//! Callbacks that the owner of a log or a log directory sets.

use std::sync::OnceLock;

/// A callback that is set once.
pub(super) struct Callback<F: ?Sized>(OnceLock<Box<F>>);

impl<F: ?Sized> Callback<F> {
    /// Only the first call has an effect.
    pub fn set(&self, listener: Box<F>) {
        let _ = self.0.set(listener);
    }

    pub fn get(&self) -> Option<&F> {
        self.0.get().map(AsRef::as_ref)
    }
}

impl<F: ?Sized> Default for Callback<F> {
    fn default() -> Self {
        Self(OnceLock::new())
    }
}

impl<F: ?Sized> std::fmt::Debug for Callback<F> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Listener")
    }
}
