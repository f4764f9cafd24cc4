//! Writes the primitive types of messages, in the compact format of flexible versions (KIP-482) or the
//! non-compact one.

use bytes::{BufMut, Bytes, BytesMut};
use smallvec::SmallVec;

use super::header;

/// Pieces of a message, in order.
pub type Chunks = SmallVec<Bytes, 2>;

/// Writes a message of `version`.
#[derive(Debug)]
pub struct Writer {
    pub buffer: BytesMut,
    pub version: i16,
    /// Whether the version has compact lengths and tagged fields.
    pub flexible: bool,
    /// Records, which are not copied, and their positions in `buffer`.
    records: SmallVec<(usize, Bytes), 2>,
}

impl Writer {
    pub fn new(capacity: usize, version: i16, flexible: bool) -> Self {
        Self { buffer: BytesMut::with_capacity(capacity), version, flexible, records: SmallVec::new() }
    }

    /// Starts a response frame: reserves the length and writes the header.
    pub fn begin_response(&mut self, api_key: i16, correlation_id: i32) {
        self.buffer.put_u32(0);
        header::put_response_header(&mut self.buffer, api_key, self.version, correlation_id);
    }

    /// Starts a request frame: reserves the length and writes the header.
    pub fn begin_request(&mut self, api_key: i16, correlation_id: i32, client_id: &str) {
        self.buffer.put_u32(0);
        self.buffer.put_i16(api_key);
        self.buffer.put_i16(self.version);
        self.buffer.put_i32(correlation_id);
        // The client id is never compact.
        let flexible = std::mem::replace(&mut self.flexible, false);
        self.string(Some(client_id));
        self.flexible = flexible;
        if flexible {
            self.varint(0);
        }
    }

    /// The whole frame, with its length.
    pub fn finish_frame(mut self) -> Chunks {
        let records: usize = self.records.iter().map(|(_, records)| records.len()).sum();
        let length = u32::try_from(self.buffer.len() + records - 4).unwrap_or(u32::MAX);
        if let Some(place) = self.buffer.first_chunk_mut() {
            *place = length.to_be_bytes();
        }
        self.finish()
    }

    /// What was written: the records are separate pieces.
    pub fn finish(self) -> Chunks {
        let mut written = self.buffer.freeze();
        if self.records.is_empty() {
            return SmallVec::from([written]);
        }
        let mut chunks = Chunks::new();
        let mut taken = 0;
        for (position, records) in self.records {
            if taken < position {
                chunks.push(written.split_to(position - taken));
                taken = position;
            }
            chunks.push(records);
        }
        if !written.is_empty() {
            chunks.push(written);
        }
        chunks
    }

    /// The length of bytes or the number of elements that follow, or null.
    #[inline]
    pub fn length(&mut self, length: Option<usize>) {
        match (self.flexible, length) {
            (true, None) => self.varint(0),
            (true, Some(length)) => self.varint(u32::try_from(length.saturating_add(1)).unwrap_or(u32::MAX)),
            (false, None) => self.buffer.put_i32(-1),
            (false, Some(length)) => self.buffer.put_i32(i32::try_from(length).unwrap_or(i32::MAX)),
        }
    }

    /// A string or null. Cut after 32,767 bytes, because clients refuse longer ones. This only affects error
    /// messages: the guard refuses longer strings in requests.
    pub fn string(&mut self, text: Option<&str>) {
        let text = text.map(|text| text.get(..text.floor_char_boundary(i16::MAX as usize)).unwrap_or(text));
        if self.flexible {
            self.length(text.map(str::len));
        } else {
            self.buffer.put_i16(text.map_or(-1, |text| i16::try_from(text.len()).unwrap_or(i16::MAX)));
        }
        self.buffer.put_slice(text.unwrap_or_default().as_bytes());
    }

    /// Record batches in one or more pieces, which are not copied.
    pub fn records(&mut self, pieces: &[Bytes]) {
        self.length(Some(pieces.iter().map(Bytes::len).sum()));
        self.pieces(pieces);
    }

    /// Bytes that are not copied.
    pub fn pieces(&mut self, pieces: &[Bytes]) {
        let position = self.buffer.len();
        self.records.extend(pieces.iter().filter(|it| !it.is_empty()).map(|it| (position, it.clone())));
    }

    /// One tagged field, whose value `write` writes.
    pub fn tagged(&mut self, tag: u32, write: impl FnOnce(&mut Self)) {
        self.varint(tag);
        let start = self.buffer.len();
        write(self);
        // The size is known only now, but it comes first.
        let value_bytes = self.buffer.len() - start;
        self.varint(u32::try_from(value_bytes).unwrap_or(u32::MAX));
        if let Some(field) = self.buffer.get_mut(start..) {
            field.rotate_left(value_bytes);
        }
    }

    #[inline]
    pub fn varint(&mut self, mut value: u32) {
        while value >= 0x80 {
            self.buffer.put_u8((value & 0x7f) as u8 | 0x80);
            value >>= 7;
        }
        self.buffer.put_u8((value & 0x7f) as u8);
    }
}
