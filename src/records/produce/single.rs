//! Writes one record that a person has entered.

use std::sync::Arc;

use ketcd_base::types::Clock;
use ketcd_operations::client::records::{Acks, produce_request, version_max};
use ketcd_operations::client::{by_leader, leader, no_leader, no_such_partition};
use ketcd_operations::prelude::*;
use ketcd_protocol::records::{BatchBuilder, NewRecord};
use ketcd_schemas::{Decoder, Role};
use serde::Deserialize;

use super::encoding::{SchemaChoice, encode};
use super::newest;
use crate::produce::partitioner::Partitioner;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Record {
    pub topic: String,
    pub partition: Option<i32>,
    pub key: Option<String>,
    /// A missing value must not become a null, which deletes its key in a compacted topic.
    #[serde(deserialize_with = "Option::deserialize")]
    pub value: Option<String>,
    #[serde(default)]
    pub headers: Vec<(String, String)>,
    #[serde(default)]
    pub key_as: Form,
    #[serde(default)]
    pub value_as: Form,
    #[serde(default)]
    pub key_schema: SchemaChoice,
    #[serde(default)]
    pub value_schema: SchemaChoice,
}

/// How the text of a key or a value becomes bytes.
#[derive(Clone, Copy, Default, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Form {
    /// It is JSON for the schema of its subject. In a topic without schemas it is written as it is.
    #[default]
    Automatic,
    Raw,
    /// As Java's `IntegerSerializer` and `LongSerializer` write a number.
    Int32,
    Int64,
}

/// The registry, if there is one, or what is wrong with its settings.
pub type MaybeRegistry = Outcome<Option<Arc<Decoder>>>;

/// A key or a value as it was entered.
struct Entered<'a> {
    role: Role,
    text: Option<&'a str>,
    form: Form,
    schema: &'a SchemaChoice,
}

/// A key or a value as it is written.
#[derive(Default)]
struct Serialized {
    bytes: Option<Vec<u8>>,
    schema_id: Option<u32>,
    /// It is text only because no schema was found.
    lacks_schema: bool,
}

impl Entered<'_> {
    async fn serialize(&self, topic: &str, registry: &MaybeRegistry) -> Outcome<Serialized> {
        let Some(text) = self.text else { return Ok(Serialized::default()) };
        let no_integer = |error| Error::invalid(format!("the {} is not such an integer: {error}", self.role));
        let bytes = match self.form {
            Form::Automatic => return self.with_schema(text, topic, registry).await,
            Form::Raw => text.into(),
            Form::Int32 => text.trim().parse::<i32>().map_err(no_integer)?.to_be_bytes().into(),
            Form::Int64 => text.trim().parse::<i64>().map_err(no_integer)?.to_be_bytes().into(),
        };
        Ok(Serialized { bytes: Some(bytes), ..Serialized::default() })
    }

    async fn with_schema(&self, text: &str, topic: &str, registry: &MaybeRegistry) -> Outcome<Serialized> {
        let encoder = match registry.clone() {
            Ok(Some(registry)) => self.schema.encoder(&registry, topic, self.role).await,
            Ok(None) if self.schema.is_named() => Err(Error::failure("a schema needs schema.registry.url")),
            other => other.map(|_| None),
        };
        let with_hint =
            |error: Error| Error { cause: format!("{}; {}", error.cause, raw_hint(self.role)), ..error };
        let Some(encoder) = encoder.map_err(with_hint)? else {
            return Ok(Serialized { bytes: Some(text.into()), schema_id: None, lacks_schema: true });
        };

        let bytes = encode(&encoder, self.role, text.into()).await?;
        Ok(Serialized { bytes: Some(bytes), schema_id: Some(encoder.schema_id), lacks_schema: false })
    }
}

fn raw_hint(role: Role) -> String {
    format!("to write the {role} without a schema, choose \"raw text\"")
}

/// Where the record is.
#[derive(Debug, Serialize)]
pub struct Stored {
    pub offset: i64,
    pub partition: i32,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_schema_id: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value_schema_id: Option<u32>,
}

impl Record {
    pub async fn send(&self, cluster: &mut Cluster, registry: &MaybeRegistry) -> Outcome<Stored> {
        let topic = cluster.topic(&self.topic).await?;
        let key = Entered {
            role: Role::Key,
            text: self.key.as_deref(),
            form: self.key_as,
            schema: &self.key_schema,
        };
        let value = Entered {
            role: Role::Value,
            text: self.value.as_deref(),
            form: self.value_as,
            schema: &self.value_schema,
        };
        let key = key.serialize(&self.topic, registry).await?;
        let value = value.serialize(&self.topic, registry).await?;

        let mut with_schemas = Vec::new();
        if key.lacks_schema || value.lacks_schema {
            with_schemas = newest::roles_with_schemas(cluster, &topic).await;
        }
        self.check_readable(Role::Key, &key, &with_schemas)?;
        self.check_readable(Role::Value, &value, &with_schemas)?;

        self.write(cluster, topic, &key, &value).await
    }

    /// Refuses what would stop the consumers that read with schemas.
    fn check_readable(&self, role: Role, part: &Serialized, with_schemas: &[Role]) -> Outcome {
        if part.lacks_schema && with_schemas.contains(&role) {
            let subject = role.subject(&self.topic);
            return Err(Error::failure(format!(
                "the newest {role}s of the topic name a schema, but no subject {subject:?} is known"
            ))
            .help("name their subject in the registry of schema.registry.url")
            .help(raw_hint(role)));
        }

        let header = self.headers.iter().find(|(name, _)| name.as_bytes() == role.header());
        if let Some((name, _)) = header
            && part.schema_id.is_some()
        {
            return Err(Error::invalid(format!(
                "remove the header {name}: the encoded {role} names its schema"
            )));
        }
        Ok(())
    }

    /// Sends it once: a second attempt could write it twice.
    async fn write(
        &self,
        cluster: &mut Cluster,
        topic: MetadataResponseTopic,
        key: &Serialized,
        value: &Serialized,
    ) -> Outcome<Stored> {
        let partitions = i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX);
        let partitioner = Partitioner::new(partitions, by_leader(&topic).into_values().flatten().collect());
        let partition = self.partition.unwrap_or_else(|| partitioner.choose(key.bytes.as_deref()));
        let leader = leader(&topic, partition).map_err(|_| no_such_partition(&topic, partition))?;
        if leader < 0 {
            return Err(no_leader(&self.topic, partition));
        }

        let headers: Vec<_> =
            self.headers.iter().map(|(key, value)| (key.as_bytes(), Some(value.as_bytes()))).collect();
        let timestamp = Clock::system().now_ms();
        let mut batch = BatchBuilder::new();
        batch
            .push(NewRecord {
                timestamp,
                key: key.bytes.as_deref(),
                value: value.bytes.as_deref(),
                headers: &headers,
            })
            .map_err(|full| Error::invalid(full.to_string()))?;

        let request =
            produce_request(&topic, Acks::All, cluster.timeout_ms() / 2, [(partition, batch.build())]);
        let sent = cluster
            .call_brokers(vec![(leader, request)], version_max(&topic))
            .await
            .pop()
            .map(|(_, sent)| sent);

        let unsure = |error: Error| Error {
            cause: format!("the record may or may not be written: {}", error.cause),
            ..error
        };
        let response = sent.transpose().map_err(unsure)?.unwrap_or_default();
        let result = response
            .responses
            .into_iter()
            .flat_map(|topic| topic.partition_responses)
            .next()
            .unwrap_or_default();

        let checked = check(
            format_args!("{}-{partition}", self.topic),
            result.error_code,
            result.error_message.as_deref(),
        );
        let checked = checked.map_err(|error| error.of_produce(&self.topic, result.error_code));
        checked.map_err(|error| if error.may_have_had_effect() { unsure(error) } else { error })?;

        Ok(Stored {
            offset: result.base_offset,
            partition,
            key_schema_id: key.schema_id,
            value_schema_id: value.schema_id,
        })
    }
}
