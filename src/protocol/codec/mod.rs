//! How the fields of messages are read and written.

mod field_types;
pub mod fields;

pub mod header;
pub mod message;
pub mod reader;
mod response_fields;
pub mod varint;
pub mod writer;
