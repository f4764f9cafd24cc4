//! The macros of `tracing`, with targets that do not depend on the crate that a module is in.
//!
//! Operators filter by target, as in `ketcd::log=debug`, and each line shows it. So the target is the module's path in the library `ketcd`,
//! where `tracing` would take `ketcd_storage::log`.

const LIBRARY: &str = "ketcd";

#[macro_export]
macro_rules! error {
    ($($arguments:tt)+) => { $crate::event!(ERROR, $($arguments)+) };
}

#[macro_export]
macro_rules! warn {
    ($($arguments:tt)+) => { $crate::event!(WARN, $($arguments)+) };
}

#[macro_export]
macro_rules! info {
    ($($arguments:tt)+) => { $crate::event!(INFO, $($arguments)+) };
}

#[macro_export]
macro_rules! debug {
    ($($arguments:tt)+) => { $crate::event!(DEBUG, $($arguments)+) };
}

#[doc(hidden)]
#[macro_export]
macro_rules! event {
    ($level:ident, $($arguments:tt)+) => {{
        const TARGET: &str = const { &$crate::log_macros::Target::of(module_path!()) }.as_str();
        ::tracing::event!(target: TARGET, ::tracing::Level::$level, $($arguments)+)
    }};
}

/// A target, put together at compile time. A module whose path is too long for it does not compile.
pub struct Target {
    bytes: [u8; 80],
    length: usize,
}

impl Target {
    /// `module_path`, with the name of the library in the place of its crate's.
    pub const fn of(module_path: &str) -> Self {
        let mut modules = module_path.as_bytes();
        while let [first, rest @ ..] = modules
            && *first != b':'
        {
            modules = rest;
        }
        Self { bytes: [0; _], length: 0 }.followed_by(LIBRARY.as_bytes()).followed_by(modules)
    }

    const fn followed_by(mut self, text: &[u8]) -> Self {
        let free = self.bytes.split_at_mut(self.length).1;
        free.split_at_mut(text.len()).0.copy_from_slice(text);
        self.length += text.len();
        self
    }

    pub const fn as_str(&self) -> &str {
        match str::from_utf8(self.bytes.split_at(self.length).0) {
            Ok(text) => text,
            Err(_) => LIBRARY,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn target_names_the_library_instead_of_the_crate() {
        assert_eq!(Target::of("ketcd_storage::log::cleaner").as_str(), "ketcd::log::cleaner");
        assert_eq!(Target::of("ketcd_base").as_str(), "ketcd");
    }
}
