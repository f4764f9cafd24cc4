//! Turns JSON into a key or a value, with the latest schema of a subject.

use std::sync::Arc;

use anyhow::{Result, ensure};

use super::input::Input;
use super::json::JsonWriter;
use super::{RECORD_BYTES_MAX, Schema, wire, workers};

#[derive(Clone)]
pub struct Encoder {
    pub subject: String,
    pub schema_id: u32,
    pub(super) schema: Arc<Schema>,
    /// The name of the message, for a Protobuf file with several.
    pub(super) message: Option<String>,
}

impl Encoder {
    /// Returns Confluent's wire format, with the id as a prefix.
    pub async fn encode(&self, json: Vec<u8>) -> Result<Vec<u8>, String> {
        let encoder = self.clone();
        let payload = workers::DECODERS.run(move || encoder.payload(&json)).await;
        payload.map(|payload| wire::with_prefix(self.schema_id, &payload))
    }

    fn payload(&self, json: &[u8]) -> Result<Vec<u8>> {
        ensure!(json.len() <= RECORD_BYTES_MAX, "more than {RECORD_BYTES_MAX} bytes are not encoded");

        let payload = match &*self.schema {
            Schema::Avro(schema) => schema.encode(json)?,
            Schema::Protobuf(schema) => schema.encode(Input::parse(json)?, self.message.as_deref())?,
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
