//! The indexes before a record, which lead to its message in the file, perhaps a nested one.

use anyhow::{Context as _, Result, ensure};
use prost_reflect::prost::encoding::{decode_varint, encode_varint};
use prost_reflect::{FileDescriptor, MessageDescriptor};

/// The compiler adds a nested message for the entries of each map. Java's serializer counts the messages in
/// the text of the schema, and others count those in the compiled file.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum MapEntries {
    Counted,
    Skipped,
}

impl MapEntries {
    pub const fn other(self) -> Self {
        match self {
            Self::Counted => Self::Skipped,
            Self::Skipped => Self::Counted,
        }
    }

    fn messages_in(self, file: &FileDescriptor, outer: Option<&MessageDescriptor>) -> Vec<MessageDescriptor> {
        match outer {
            None => file.messages().collect(),
            Some(outer) => outer
                .child_messages()
                .filter(|inner| self == Self::Counted || !inner.is_map_entry())
                .collect(),
        }
    }
}

/// Reads the indexes at the start of `payload`, and returns the message that they name. An empty list of
/// indexes names the first message.
pub fn read(file: &FileDescriptor, entries: MapEntries, payload: &mut &[u8]) -> Result<MessageDescriptor> {
    let mut found = None;
    for _ in 0..read_index(payload)? {
        let index = read_index(payload)?;
        let next = entries.messages_in(file, found.as_ref()).into_iter().nth(index);
        let next = next.filter(|message| !message.is_map_entry());
        found = Some(next.with_context(|| format!("the schema has no message with index {index}"))?);
    }
    found.or_else(|| file.messages().next()).context("the schema has no message")
}

pub fn write(message: &MessageDescriptor, entries: MapEntries) -> Vec<u8> {
    let index_of = |inner: MessageDescriptor| {
        let siblings = entries.messages_in(&inner.parent_file(), inner.parent_message().as_ref());
        siblings.iter().position(|one| *one == inner)
    };
    let outwards = std::iter::successors(Some(message.clone()), MessageDescriptor::parent_message);
    let indexes: Vec<usize> = outwards.filter_map(index_of).collect();
    if indexes == [0] {
        return vec![0];
    }

    let mut bytes = Vec::new();
    for number in std::iter::once(indexes.len()).chain(indexes.into_iter().rev()) {
        encode_varint(2 * number as u64, &mut bytes);
    }
    bytes
}

/// Indexes are in zigzag encoding, where the lowest bit is the sign.
fn read_index(payload: &mut &[u8]) -> Result<usize> {
    let zigzag = decode_varint(payload)?;
    ensure!(zigzag % 2 == 0, "a message index is negative");
    Ok(usize::try_from(zigzag / 2)?)
}
