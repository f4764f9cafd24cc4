//! Wrappers around the macros of `tracing` that give each log line a stable target.
//!
//! Operators filter by target, as in `ketcd::log=debug`, so a target must not change when code moves to
//! another crate. The target is therefore the module's path in the library `ketcd`: `ketcd::log::cleaner`,
//! where `tracing` would take `ketcd_log::cleaner`. A line that has moved to another module names its
//! released target with `target:`.

/// The library re-exports the modules of this crate one by one, and every other crate as a whole.
const BASE: &[u8] = b"ketcd_base";
/// The path of a module whose logger has another name, and that name.
const LOG_MANAGER: (&[u8], &[u8]) = (b"ketcd_log::manager", b"::log::dirs");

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
    ($level:ident, target: $target:expr, $($arguments:tt)+) => {
        ::tracing::event!(target: $target, ::tracing::Level::$level, $($arguments)+)
    };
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
    /// Turns the path of a module in its crate into its path in the library.
    pub const fn of(module_path: &str) -> Self {
        let path = module_path.as_bytes();
        let library = Self { bytes: [0; _], length: 0 }.followed_by(b"ketcd");

        if let Some(modules) = strip_prefix(path, BASE) {
            return library.followed_by(modules);
        }

        if let Some(modules) = strip_prefix(path, LOG_MANAGER.0) {
            return library.followed_by(LOG_MANAGER.1).followed_by(modules);
        }

        match strip_prefix(path, b"ketcd_") {
            Some(modules) => library.followed_by(b"::").followed_by(modules),
            None => panic!("only the crates of the library can use its log macros"),
        }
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
            Err(_) => panic!("a module path is cut only after ASCII characters"),
        }
    }
}

/// Does what `<[u8]>::strip_prefix` does, which cannot be called at compile time.
const fn strip_prefix<'a>(text: &'a [u8], prefix: &[u8]) -> Option<&'a [u8]> {
    match (text, prefix) {
        (_, []) => Some(text),
        ([first, text @ ..], [expected, prefix @ ..]) if *first == *expected => strip_prefix(text, prefix),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn target_is_the_path_in_the_library() {
        assert_eq!(Target::of("ketcd_log::cleaner").as_str(), "ketcd::log::cleaner");
        assert_eq!(Target::of("ketcd_log::manager::stop").as_str(), "ketcd::log::dirs::stop");
        assert_eq!(Target::of("ketcd_embedded_etcd").as_str(), "ketcd::embedded_etcd");
        assert_eq!(Target::of("ketcd_base::sys::volume").as_str(), "ketcd::sys::volume");
    }
}
