//! Turns JSON into a key or a value, with the latest schema of a subject.

use std::sync::Arc;

use anyhow::{Result, ensure};
use futures_util::StreamExt as _;

use super::input::Input;
use super::json::JsonWriter;
use super::protobuf::Candidates;
use super::{RECORD_BYTES_MAX, Schema, wire, workers};

#[derive(Clone)]
pub struct Encoder {
    pub subject: String,
    pub schema_id: u32,
    pub(super) schema: Arc<Schema>,
    /// Only a Protobuf schema has any.
    pub(super) messages: Arc<Candidates>,
}

impl Encoder {
    /// Returns each text in Confluent's wire format, with the id as a prefix.
    pub async fn encode_each(&self, texts: Vec<Vec<u8>>) -> Vec<Result<Vec<u8>, String>> {
        let encoder = self.clone();
        let encode = move |json: Vec<u8>| Ok(wire::with_prefix(encoder.schema_id, &encoder.payload(&json)?));
        workers::DECODERS.run_each(texts, encode).collect().await
    }

    /// The same for one text.
    pub async fn encode(&self, json: Vec<u8>) -> Result<Vec<u8>, String> {
        self.encode_each(vec![json]).await.pop().expect("each text has a result")
    }

    fn payload(&self, json: &[u8]) -> Result<Vec<u8>> {
        ensure!(json.len() <= RECORD_BYTES_MAX, "more than {RECORD_BYTES_MAX} bytes are not encoded");

        let payload = match &*self.schema {
            Schema::Avro(schema) => schema.encode(json)?,
            Schema::Protobuf(schema) => schema.encode(Input::parse(json)?, &self.messages)?,
            Schema::Json(schema) => {
                schema.check(Input::parse(json)?)?;
                // White space must not send a key to another partition.
                let mut compact = JsonWriter::default();
                compact.compact(json)?;
                compact.finish()?.get().into()
            }
        };

        // A record that cannot be read would stop the consumers of its topic.
        self.schema.decode(&payload)?;
        Ok(payload)
    }
}
