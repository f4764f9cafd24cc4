//! Decodes records with their schemas, many at a time, because the hand-over to the threads that decode costs
//! far more than one record.

use std::pin::pin;

use futures_util::StreamExt as _;
use ketcd_operations::prelude::*;
use ketcd_schemas::{Decoder, Prepared, Role, SchemaError};

use super::format::{Header, RecordView, Text};

/// The queue is full with this many records, or with this many bytes of them.
const RECORDS_MAX: usize = 1_000;
const BYTES_MAX: usize = 1 << 20;

/// A record that has its schemas, and waits to be decoded.
pub struct Undecoded {
    record: OwnedRecord,
    key: Option<Prepared>,
    value: Option<Prepared>,
}

impl Undecoded {
    /// Copies a record, and fetches the schemas that it names.
    pub async fn new(record: &RecordView<'_>, decoder: &Decoder) -> Self {
        let prepare = async |role| Some(decoder.prepare(record.framed(role)?).await);
        Self { record: record.into(), key: prepare(Role::Key).await, value: prepare(Role::Value).await }
    }

    /// The first part whose schema is missing because of the registry.
    pub fn registry_error(&self) -> Option<(Role, &SchemaError)> {
        let parts = [(Role::Key, &self.key), (Role::Value, &self.value)];
        let mut errors = parts.into_iter().filter_map(|(role, part)| Some((role, part.as_ref()?.error()?)));
        errors.find(|(_, error)| error.cause.is_of_registry())
    }
}

/// The records that are decoded next, each with a `Tag` of the caller.
#[derive(Default)]
pub struct DecodingQueue<Tag> {
    /// Each record, and whether its key and its value are in `parts`.
    records: Vec<(Tag, OwnedRecord, [bool; 2])>,
    parts: Vec<Prepared>,
    bytes: usize,
}

impl<Tag: Default> DecodingQueue<Tag> {
    pub fn push(&mut self, tag: Tag, Undecoded { record, key, value }: Undecoded) {
        self.bytes += record.size_bytes();
        self.records.push((tag, record, [key.is_some(), value.is_some()]));
        self.parts.extend(key.into_iter().chain(value));
    }

    pub const fn is_full(&self) -> bool {
        self.records.len() >= RECORDS_MAX || self.bytes >= BYTES_MAX
    }

    /// Empties the queue, and passes each record to `take` as soon as it is decoded.
    pub async fn drain(
        &mut self,
        decoder: &Decoder,
        mut take: impl FnMut(Tag, RecordView<'_>) -> Outcome,
    ) -> Outcome {
        let Self { records, parts, .. } = std::mem::take(self);
        let mut decoded = pin!(decoder.decode_each(parts));
        for (tag, record, [has_key, has_value]) in records {
            let mut view = record.view();
            if has_key {
                view.key_decoded = decoded.next().await.flatten();
            }
            if has_value {
                view.value_decoded = decoded.next().await.flatten();
            }
            take(tag, view)?;
        }
        Ok(())
    }
}

/// A copy of a [`RecordView`], which outlives its batch.
struct OwnedRecord {
    /// The fields that borrow nothing.
    rest: RecordView<'static>,
    topic: String,
    key: Option<Vec<u8>>,
    value: Option<Vec<u8>>,
    headers: Vec<(Vec<u8>, Option<Vec<u8>>)>,
}

impl From<&RecordView<'_>> for OwnedRecord {
    fn from(record: &RecordView<'_>) -> Self {
        let RecordView { partition, offset, timestamp, timestamp_type, transaction, .. } = *record;
        let copy = |text: Option<Text<'_>>| text.map(|text| text.0.to_vec());
        Self {
            rest: RecordView {
                partition,
                offset,
                timestamp,
                timestamp_type,
                transaction,
                ..Default::default()
            },
            topic: record.topic.to_owned(),
            key: copy(record.key),
            value: copy(record.value),
            headers: record
                .headers
                .iter()
                .map(|header| (header.key.0.to_vec(), copy(header.value)))
                .collect(),
        }
    }
}

impl OwnedRecord {
    fn view(&self) -> RecordView<'_> {
        let headers = self.headers.iter();
        RecordView {
            topic: &self.topic,
            key: self.key.as_deref().map(Text),
            value: self.value.as_deref().map(Text),
            headers: headers
                .map(|(key, value)| Header { key: Text(key), value: value.as_deref().map(Text) })
                .collect(),
            ..self.rest.clone()
        }
    }

    fn size_bytes(&self) -> usize {
        let size = |part: &Option<Vec<u8>>| part.as_ref().map_or(0, Vec::len);
        let headers =
            self.headers.iter().map(|header| size_of_val(header) + header.0.len() + size(&header.1));
        size(&self.key) + size(&self.value) + headers.sum::<usize>()
    }
}
