//! How the fields of messages are read, written and checked.

pub mod apis;
mod field_types;
pub mod fields;
pub mod guard;
pub mod header;
pub(crate) mod message;
pub(crate) mod reader;
pub mod varint;
pub(crate) mod writer;
