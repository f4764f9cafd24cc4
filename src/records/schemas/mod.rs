//! Shows Avro, Protobuf and JSON records as JSON, with the schemas of a registry that has Confluent's API.
//!
//! This runs in the broker's process, and any client may have written the records and the schemas. So sizes, depths and times have limits,
//! and whatever exceeds one is an error of that record alone.
//!
//! - [`registry`] fetches a schema with its references, and [`cache`] keeps the result
//! - [`avro`] and [`protobuf`] parse schemas and decode records, on the threads of [`workers`]
//! - [`json`] writes the result

mod avro;
mod cache;
mod json;
mod protobuf;
mod registry;
#[cfg(test)]
mod tests;
mod workers;

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use serde::Serialize;
use serde_json::value::RawValue;
use tokio::time::{Instant, timeout_at};

use crate::security::Secret;
use crate::security::http::FetchError;
use avro::AvroSchema;
use cache::Cache;
use json::JsonWriter;
use protobuf::ProtobufSchema;
use registry::{Format, Registry, Sources};

/// The time to fetch and parse a schema with its references.
const SCHEMA_TIMEOUT: Duration = Duration::from_secs(2);
/// The largest key or value that is decoded.
const RECORD_BYTES_MAX: usize = 4 << 20;
/// The longest name in a schema. The parsers copy the name of a scope for everything in it.
const NAME_BYTES_MAX: usize = 512;
/// The most characters of a reason. Errors of the parsers may quote their whole input.
const REASON_CHARS_MAX: usize = 300;

/// Where the registry is.
#[derive(Clone, Default)]
pub struct RegistrySettings {
    /// An `http:` or `https:` URL. It may have a path, and `USER:PASSWORD@` before the host.
    pub url: String,
    /// `USER:PASSWORD` for basic authentication. It replaces a login in the URL.
    pub login: Option<Secret>,
    /// Trusted certificates. Without them, those of the system are trusted.
    pub ca_file: Option<PathBuf>,
}

impl fmt::Debug for RegistrySettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RegistrySettings")
            .field("url", &registry::split_login(&self.url).0)
            .finish_non_exhaustive()
    }
}

/// A key or value that names a schema.
#[derive(Debug, Clone, Serialize)]
pub struct Decoded {
    pub schema_id: u32,
    #[serde(flatten)]
    pub content: Content,
}

/// The result of decoding.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Content {
    /// One line of compact JSON.
    Json(Box<RawValue>),
    /// Why the bytes cannot be decoded.
    Error(String),
}

/// Decodes records with the schemas of one registry. Concurrent requests share it.
pub struct Decoder {
    registry: Registry,
    cache: Cache,
    timeout: Duration,
}

impl Decoder {
    /// Checks the URL and the file of certificates. The registry is not contacted.
    pub fn new(settings: &RegistrySettings) -> Result<Self, String> {
        Ok(Self { registry: Registry::new(settings)?, cache: Cache::default(), timeout: SCHEMA_TIMEOUT })
    }

    /// `None` if the bytes do not begin as Confluent's wire format does: with 0 and the four bytes of a schema's id. No
    /// schema has the id 0, but every small number of Java's `LongSerializer` begins so.
    pub async fn decode(&self, bytes: &[u8]) -> Option<Decoded> {
        let (id, payload) = bytes.strip_prefix(&[0])?.split_first_chunk()?;
        let schema_id = Some(u32::from_be_bytes(*id)).filter(|id| *id > 0)?;
        let content = self.json_of(schema_id, payload).await.map_or_else(Content::Error, Content::Json);
        Some(Decoded { schema_id, content })
    }

    async fn json_of(&self, id: u32, payload: &[u8]) -> Result<Box<RawValue>, String> {
        if payload.len() > RECORD_BYTES_MAX {
            return Err(format!("more than {RECORD_BYTES_MAX} bytes are not decoded"));
        }
        let schema = self.cache.get_or_load(id, self.load(id)).await?;
        let payload = payload.to_vec();
        let json = workers::DECODERS.run(move || schema.decode(&payload)).await;
        json.map_err(|reason| format!("cannot decode with schema {id}: {reason}"))
    }

    async fn load(&self, id: u32) -> Result<Arc<Schema>, String> {
        let deadline = Instant::now() + self.timeout;
        let sources = self.fetch(id, deadline).await?;
        self.cache.count(sources.bytes());
        let parsed = timeout_at(deadline, workers::PARSERS.run(move || Schema::parse(&sources))).await;
        let parsed = parsed.unwrap_or_else(|_| Err(format!("it takes more than {:?}", self.timeout)));
        parsed.map(Arc::new).map_err(|reason| format!("cannot parse schema {id}: {reason}"))
    }

    async fn fetch(&self, id: u32, deadline: Instant) -> Result<Sources, String> {
        self.cache.outage().map_or(Ok(()), Err)?;
        let late = |_| Err(FetchError::Temporary(format!("no response within {:?}", self.timeout)));
        match timeout_at(deadline, self.registry.sources(id)).await.unwrap_or_else(late) {
            Ok(sources) => Ok(sources),
            Err(FetchError::Permanent(reason)) => {
                Err(format!("cannot fetch schema {id}: {}", short(&reason)))
            }
            Err(FetchError::Temporary(reason)) => {
                let reason = format!("the schema registry is not available: {}", short(&reason));
                self.cache.note_outage(reason.clone());
                Err(reason)
            }
        }
    }
}

enum Schema {
    Avro(Box<AvroSchema>),
    Protobuf(ProtobufSchema),
    /// The record is JSON already. It is shown even if its schema does not allow it.
    Json,
}

impl Schema {
    fn parse(sources: &Sources) -> anyhow::Result<Self> {
        Ok(match sources.format {
            Format::Avro => Self::Avro(Box::new(AvroSchema::parse(sources)?)),
            Format::Protobuf => Self::Protobuf(ProtobufSchema::parse(sources)?),
            Format::Json => Self::Json,
        })
    }

    fn decode(&self, payload: &[u8]) -> anyhow::Result<Box<RawValue>> {
        let mut json = JsonWriter::default();
        match self {
            Self::Avro(schema) => schema.decode(payload, &mut json)?,
            Self::Protobuf(schema) => schema.decode(payload, &mut json)?,
            Self::Json => json.compact(payload)?,
        }
        json.finish()
    }
}

fn short(reason: &str) -> String {
    reason.chars().take(REASON_CHARS_MAX).collect()
}
