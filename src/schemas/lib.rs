//! Converts Avro, Protobuf and JSON records to and from JSON, with the schemas of a registry that has
//! Confluent's API. The commands and the web UI use it to show and to produce records.
//!
//! For the web UI, this code runs in the broker's process, and any client may have written the records and
//! the schemas. So sizes, depths and times have limits, and a record that exceeds a limit gets an error that
//! affects no other record.
//!
//! A [`Decoder`] takes these steps:
//!
//! 1. [`wire`] finds the id of the schema in the record.
//! 2. [`registry`] fetches the schema with its references, and [`cache`] keeps the result.
//! 3. [`avro`] or [`protobuf`] parses the schema and decodes the record, on the threads of [`workers`].
//! 4. [`json`] writes the result.
//!
//! An [`Encoder`] goes the other way. [`input`] reads its JSON, and [`json_schema`] checks that JSON if the
//! schema is a JSON Schema.
//!
//! Begin reading at [`Decoder`].
#![cfg(unix)]
#![deny(unsafe_code)]
#![cfg_attr(not(test), warn(unused_crate_dependencies))]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::cast_possible_truncation))]

mod avro;
mod cache;
mod encoder;
mod input;
mod json;
mod json_schema;
mod protobuf;
mod registry;
#[cfg(test)]
mod tests;
mod wire;
mod workers;

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use avro::AvroSchema;
use cache::Cache;
pub use encoder::Encoder;
use futures_util::{Stream, StreamExt as _, stream};
use json::JsonWriter;
use json_schema::JsonSchema;
use ketcd_security::Secret;
use protobuf::{Candidates, ProtobufSchema};
use registry::{Format, Purpose, Registry, Response, Sources};
use serde::Serialize;
use serde_json::value::RawValue;
use tokio::sync::OnceCell;
use tokio::time::timeout;
pub use wire::{Framed, Role, SchemaId};

/// The time to fetch the references of a schema and to parse it. The web UI waits 20 s for a response.
const SCHEMA_TIMEOUT: Duration = Duration::from_secs(14);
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
    /// The file with the trusted CA certificates. Without it, the system's CA certificates are trusted.
    pub ca_file: Option<PathBuf>,
}

impl fmt::Debug for RegistrySettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RegistrySettings")
            .field("url", &registry::split_login(&self.url).0)
            .finish_non_exhaustive()
    }
}

/// A key or a value with its schema, which is ready for [`Decoder::decode_each`].
pub struct Prepared {
    id: SchemaId,
    may_be_integer: bool,
    input: Result<(Arc<Loaded>, Vec<u8>), SchemaError>,
}

impl Prepared {
    /// Why it cannot be decoded, as far as that is known without trying.
    pub fn error(&self) -> Option<&SchemaError> {
        self.input.as_ref().err()
    }
}

/// A key or value that names a schema.
#[derive(Debug, Clone, Serialize)]
pub struct Decoded {
    #[serde(flatten)]
    pub id: SchemaId,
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
    Error(SchemaError),
}

/// Why a schema or a record cannot be used. In JSON it is the reason alone.
#[derive(Debug, Clone, Serialize)]
#[serde(transparent)]
pub struct SchemaError {
    pub reason: String,
    #[serde(skip)]
    pub cause: Cause,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    /// The record or its schema is malformed, or beyond a limit.
    Data,
    /// The registry does not have the schema.
    NotFound,
    /// The login, the certificate or the URL of the registry is wrong.
    Refused,
    /// The registry does not respond in time.
    Outage,
}

impl Cause {
    /// Whether the record may be right, and can be decoded once the registry works.
    pub const fn is_of_registry(self) -> bool {
        matches!(self, Self::Refused | Self::Outage)
    }

    const fn error(self, reason: String) -> SchemaError {
        SchemaError { reason, cause: self }
    }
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

    /// Fetches the schema of a key or a value.
    pub async fn prepare(&self, framed: Framed<'_>) -> Prepared {
        let Framed { id, indexes, payload, may_be_integer } = framed;
        let input = if indexes.len() + payload.len() > RECORD_BYTES_MAX {
            Err(Cause::Data.error(format!("more than {RECORD_BYTES_MAX} bytes are not decoded")))
        } else {
            let loaded = self.cache.get_or_load(id, || self.load(id)).await;
            loaded.map(|loaded| (loaded, [indexes, payload].concat()))
        };
        Prepared { id, may_be_integer, input }
    }

    /// Yields each part decoded, in order. A key that turns out to be an integer yields `None`.
    pub fn decode_each(&self, parts: Vec<Prepared>) -> impl Stream<Item = Option<Decoded>> {
        let names = Vec::from_iter(parts.iter().map(|part| (part.id, part.may_be_integer)));
        let results = workers::DECODERS.run_each(parts, |part| match part.input {
            Ok((loaded, payload)) => loaded.schema.decode(&payload).map(Ok),
            Err(error) => Ok(Err(error)),
        });
        stream::iter(names).zip(results).then(move |((id, may_be_integer), result)| async move {
            let failed = |reason| Err(Cause::Data.error(format!("cannot decode with schema {id}: {reason}")));
            let json = result.unwrap_or_else(failed);
            let is_integer = match &json {
                _ if !may_be_integer => false,
                Ok(_) => self.is_only_for_values(id).await,
                Err(error) => !error.cause.is_of_registry(),
            };
            (!is_integer).then(|| Decoded { id, content: json.map_or_else(Content::Error, Content::Json) })
        })
    }

    /// The encoder for the latest schema of a subject, which is not cached. `None` if the registry has no
    /// such subject.
    pub async fn encoder(
        &self,
        subject: &str,
        message: Option<&str>,
    ) -> Result<Option<Encoder>, SchemaError> {
        let what = format!("the schema of subject {subject:?}");
        let latest = match self.registry.latest(subject).await {
            Ok(latest) => latest,
            Err(error) if error.cause == Cause::NotFound => return Ok(None),
            Err(error) => return Err(self.fetch_failed(&what, error)),
        };

        let schema_id = latest.id.ok_or_else(|| Cause::Refused.error(format!("{what} has no id")))?;
        let schema = Arc::new(self.parse(&what, latest, Purpose::Encoding).await?);
        let messages = match (&*schema, message) {
            (Schema::Protobuf(schema), _) => schema.candidates(message),
            (_, None) => Candidates::default(),
            (_, Some(_)) => {
                return Err(Cause::Data.error(format!("{what} is not Protobuf, so it has no messages")));
            }
        };
        Ok(Some(Encoder { subject: subject.to_owned(), schema_id, schema, messages: Arc::new(messages) }))
    }

    /// The last three bytes of an integer can fit the schema of some topic's values by chance.
    async fn is_only_for_values(&self, id: SchemaId) -> bool {
        let Ok(loaded) = self.cache.get_or_load(id, || self.load(id)).await else { return false };
        let ask = || async {
            let subjects = self.registry.subjects_of(id).await;
            !subjects.is_empty() && subjects.iter().all(|subject| subject.ends_with("-value"))
        };
        *loaded.is_only_for_values.get_or_init(ask).await
    }

    async fn load(&self, id: SchemaId) -> Result<Arc<Loaded>, SchemaError> {
        self.cache.outage().map_or(Ok(()), Err)?;

        let what = format!("schema {id}");
        let root = self.registry.by_id(id).await.map_err(|error| self.fetch_failed(&what, error))?;
        let schema = self.parse(&what, root, Purpose::Decoding).await?;
        Ok(Arc::new(Loaded { schema, is_only_for_values: OnceCell::new() }))
    }

    /// Parses a schema with its references. If that takes too long, other schemas are still fetched.
    async fn parse(&self, what: &str, root: Response, purpose: Purpose) -> Result<Schema, SchemaError> {
        let parsed = async {
            let sources =
                self.registry.sources(root, purpose).await.map_err(|error| self.fetch_failed(what, error))?;
            if purpose == Purpose::Decoding {
                self.cache.count(sources.bytes());
            }

            let parsed = workers::PARSERS.run(move || Schema::parse(&sources)).await;
            parsed.map_err(|reason| Cause::Data.error(format!("cannot parse {what}: {reason}")))
        };
        let late =
            |_| Cause::Outage.error(format!("cannot load {what}: it takes more than {:?}", self.timeout));
        timeout(self.timeout, parsed).await.map_err(late)?
    }

    fn fetch_failed(&self, what: &str, error: SchemaError) -> SchemaError {
        if error.cause == Cause::Outage {
            self.cache.note_outage(error.clone());
            return error;
        }
        error.cause.error(format!("cannot fetch {what}: {}", error.reason))
    }
}

/// A schema in the cache.
struct Loaded {
    schema: Schema,
    /// This is empty until a key that may be an integer names the schema.
    is_only_for_values: OnceCell<bool>,
}

enum Schema {
    Avro(Box<AvroSchema>),
    Protobuf(ProtobufSchema),
    /// The record is JSON already. It is shown even if its schema does not allow it.
    Json(JsonSchema),
}

impl Schema {
    fn parse(sources: &Sources) -> anyhow::Result<Self> {
        Ok(match sources.format {
            Format::Avro => Self::Avro(Box::new(AvroSchema::parse(sources)?)),
            Format::Protobuf => Self::Protobuf(ProtobufSchema::parse(sources)?),
            Format::Json => Self::Json(JsonSchema::parse(sources)?),
        })
    }

    fn decode(&self, payload: &[u8]) -> anyhow::Result<Box<RawValue>> {
        let mut json = JsonWriter::default();
        match self {
            Self::Avro(schema) => schema.decode(payload, &mut json)?,
            Self::Protobuf(schema) => schema.decode(payload, &mut json)?,
            Self::Json(_) => json.compact(payload)?,
        }
        json.finish()
    }
}

fn short(reason: &str) -> String {
    reason.chars().take(REASON_CHARS_MAX).collect()
}
