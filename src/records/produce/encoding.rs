//! Chooses the schemas for the keys and values of a topic, and encodes lines with them.

use ketcd_operations::prelude::*;
use ketcd_schemas::{Decoder, Encoder, Role};
use serde::Deserialize;

use super::input::Line;
use super::lines::as_utf_8;
use crate::registry_error;

/// What a user has said about the schema of keys or of values.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SchemaChoice {
    pub subject: Option<String>,
    /// A message of a Protobuf schema.
    pub message: Option<String>,
}

impl SchemaChoice {
    pub const fn is_named(&self) -> bool {
        self.subject.is_some() || self.message.is_some()
    }

    /// `None` if nothing is named and the topic has no subject.
    pub async fn encoder(&self, registry: &Decoder, topic: &str, role: Role) -> Outcome<Option<Encoder>> {
        let subject = self.subject.clone().unwrap_or_else(|| role.subject(topic));
        match registry.encoder(&subject, self.message.as_deref()).await {
            Ok(None) if self.is_named() => Err(no_subject(&subject)),
            found => found.map_err(|error| registry_error(&error)),
        }
    }
}

/// The schemas of `ketcd topic produce --encode`. Many topics have a schema for their values and plain keys.
pub struct Encoding {
    pub key: Option<Encoder>,
    pub value: Encoder,
}

impl Encoding {
    pub async fn load(
        registry: &Decoder,
        topic: &str,
        key: &SchemaChoice,
        value: &SchemaChoice,
    ) -> Outcome<Self> {
        let missing =
            || no_subject(&Role::Value.subject(topic)).help("name another one: --value-subject NAME");
        let value = value.encoder(registry, topic, Role::Value).await?.ok_or_else(missing)?;
        Ok(Self { key: key.encoder(registry, topic, Role::Key).await?, value })
    }

    /// A null stays null. A header that names a schema is removed, because deserializers would prefer it to
    /// the new prefix.
    pub(super) async fn encode(&self, mut line: Line) -> Outcome<Line> {
        for (role, encoder, bytes, json) in [
            (Role::Key, self.key.as_ref(), &mut line.key, line.key_json.take()),
            (Role::Value, Some(&self.value), &mut line.value, line.value_json.take()),
        ] {
            if let Some(encoder) = encoder
                && let Some(text) = bytes.take()
            {
                *bytes = Some(encode(encoder, role, json.unwrap_or_else(|| as_utf_8(text))).await?);
                line.headers.retain(|(name, _)| name != role.header());
            }
        }
        Ok(line)
    }
}

pub(super) async fn encode(encoder: &Encoder, role: Role, json: Vec<u8>) -> Outcome<Vec<u8>> {
    let Encoder { schema_id, subject, .. } = encoder;
    let misfit = |why| format!("the {role} does not fit schema {schema_id} of subject {subject:?}: {why}");
    encoder.encode(json).await.map_err(|why| Error::failure(misfit(why)))
}

fn no_subject(subject: &str) -> Error {
    Error::failure(format!("the schema registry has no subject {subject:?}"))
}
