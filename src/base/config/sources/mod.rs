//! Where values come from: files, variables, placeholders and the machine.

pub(super) mod advertised;
pub mod convert;
pub mod environment;
pub(super) mod machine;
pub mod origin;
pub(super) mod placeholder;
pub(super) mod properties;
pub(super) mod template;
pub(super) mod toml_file;
