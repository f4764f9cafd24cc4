//! How the fields of messages are read and written.

mod field_types;
pub mod fields;

pub mod header;
pub(crate) mod message;
pub(crate) mod reader;
pub mod varint;
pub(crate) mod writer;
