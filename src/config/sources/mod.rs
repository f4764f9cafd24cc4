//! Where values come from: files, variables, placeholders and the machine.

pub(super) mod advertised;
pub mod convert;
pub mod environment;
pub mod machine;
pub mod origin;
pub mod placeholder;
pub mod properties;
pub(super) mod template;
pub(super) mod toml_file;
