//! The records of a dead-letter topic, with the headers of Apache Kafka (KIP-1191).

use std::sync::Arc;

use bytes::Bytes;
use ketcd_base::types::{Millis, TopicPartition};
use ketcd_protocol::records::batch;
use ketcd_protocol::records::{self, BatchBuilder, NewRecord};

use super::partition::DeadLetter;

/// Maximum size of the lengths and deltas of a record and of its six headers.
const RECORD_OVERHEAD_BYTES: usize = 56;

/// Key and value of a record.
#[derive(Clone, Copy, Default)]
struct Content<'a> {
    key: Option<&'a [u8]>,
    value: Option<&'a [u8]>,
}

impl Content<'_> {
    fn size_bytes(&self) -> usize {
        self.key.map_or(0, <[u8]>::len) + self.value.map_or(0, <[u8]>::len)
    }
}

/// Dead letters of one share partition.
pub struct DeadLetters {
    pub group: Arc<str>,
    pub from: TopicPartition,
    pub now_ms: Millis,
    /// In the order of their offsets.
    pub letters: Vec<DeadLetter>,
    /// Batches of the log. A letter whose record is not among them has neither key nor value.
    pub records: Vec<Bytes>,
}

impl DeadLetters {
    /// A batch of the first letters, at least one, and their number.
    ///
    /// Errors: why the records cannot be read.
    pub fn first_batch(&self, bytes_max: usize) -> Result<(Bytes, usize), String> {
        let mut built = BatchBuilder::new();
        self.fill(&mut built, bytes_max)?;
        let count = usize::try_from(built.record_count()).unwrap_or_default();
        Ok((built.build(), count))
    }

    /// Adds letters until one has no room.
    fn fill(&self, built: &mut BatchBuilder, bytes_max: usize) -> Result<(), String> {
        let mut letters = self.letters.iter().peekable();
        for batch in self.records.iter().flat_map(batch::split) {
            let (header, bytes) = batch.map_err(|error| error.to_string())?;
            if letters.peek().is_none_or(|next| next.offset > header.last_offset()) {
                continue;
            }
            for record in records::walk(&records::plain(&header, &bytes)?, header.record_count) {
                let record = record.map_err(|error| error.to_string())?;
                let offset = header.base_offset + i64::from(record.offset_delta);
                while let Some(letter) = letters.next_if(|letter| letter.offset <= offset) {
                    let content = if letter.offset == offset {
                        Content { key: record.key, value: record.value }
                    } else {
                        Content::default()
                    };
                    if !self.add(built, letter, content, bytes_max) {
                        return Ok(());
                    }
                }
            }
        }

        for letter in letters {
            if !self.add(built, letter, Content::default(), bytes_max) {
                break;
            }
        }
        Ok(())
    }

    /// Returns whether the dead letter fits. The first one of a batch always does: if it is too large, it
    /// loses its value, then its key.
    fn add(
        &self,
        batch: &mut BatchBuilder,
        letter: &DeadLetter,
        content: Content<'_>,
        bytes_max: usize,
    ) -> bool {
        let why = if letter.is_rejected {
            "Offset rejected by client."
        } else {
            "Offset delivery count exceeded the threshold."
        };
        let texts = [
            ("__dlq.errors.topic", self.from.topic.to_string()),
            ("__dlq.errors.partition", self.from.partition.to_string()),
            ("__dlq.errors.offset", letter.offset.to_string()),
            ("__dlq.errors.group", self.group.to_string()),
            ("__dlq.errors.delivery.count", letter.deliveries.to_string()),
            ("__dlq.errors.message", why.to_owned()),
        ];

        let headers_bytes: usize = texts.iter().map(|(name, text)| name.len() + text.len()).sum();
        let used_bytes = batch.size_bytes() + headers_bytes + RECORD_OVERHEAD_BYTES;
        let fits = |content: &Content<'_>| used_bytes + content.size_bytes() <= bytes_max;
        if batch.record_count() > 0 && !fits(&content) {
            return false;
        }

        let without_value = Content { value: None, ..content };
        let Content { key, value } = [content, without_value].into_iter().find(fits).unwrap_or_default();
        let headers = texts.each_ref().map(|(name, text)| (name.as_bytes(), Some(text.as_bytes())));
        batch.push(NewRecord { timestamp: self.now_ms, key, value, headers: &headers }).is_ok()
    }
}
