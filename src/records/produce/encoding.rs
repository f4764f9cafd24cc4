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

    /// Encodes the keys and values of lines. A null stays null.
    pub(super) async fn encode(&self, lines: &mut [(u64, Outcome<Line>)]) {
        if let Some(encoder) = &self.key {
            encode_part(encoder, Role::Key, lines).await;
        }
        encode_part(&self.value, Role::Value, lines).await;
    }
}

/// Encodes the key or the value of each line. A line that does not fit becomes an error.
async fn encode_part(encoder: &Encoder, role: Role, lines: &mut [(u64, Outcome<Line>)]) {
    let with_json = lines.iter_mut().filter_map(|(_, line)| {
        let (bytes, json) = part(line.as_mut().ok()?, role);
        let text = bytes.take()?;
        let json = json.take().unwrap_or_else(|| as_utf_8(text));
        Some((line, json))
    });
    let (lines, texts): (Vec<_>, Vec<_>) = with_json.unzip();

    for (outcome, encoded) in lines.into_iter().zip(encoder.encode_each(texts).await) {
        match (encoded, outcome) {
            (Ok(encoded), Ok(line)) => set_encoded(line, role, encoded),
            (Ok(_), Err(_)) => {}
            (Err(why), outcome) => *outcome = Err(misfit(encoder, role, &why)),
        }
    }
}

fn set_encoded(line: &mut Line, role: Role, encoded: Vec<u8>) {
    *part(line, role).0 = Some(encoded);
    // Deserializers would prefer a header that names a schema to the new prefix.
    line.headers.retain(|(name, _)| name != role.header());
}

/// The bytes of a key or a value, and its JSON if the line has that apart from the bytes.
const fn part(line: &mut Line, role: Role) -> (&mut Option<Vec<u8>>, &mut Option<Vec<u8>>) {
    match role {
        Role::Key => (&mut line.key, &mut line.key_json),
        Role::Value => (&mut line.value, &mut line.value_json),
    }
}

pub(super) async fn encode(encoder: &Encoder, role: Role, json: Vec<u8>) -> Outcome<Vec<u8>> {
    encoder.encode(json).await.map_err(|why| misfit(encoder, role, &why))
}

fn misfit(encoder: &Encoder, role: Role, why: &str) -> Error {
    let Encoder { schema_id, subject, .. } = encoder;
    Error::failure(format!("the {role} does not fit schema {schema_id} of subject {subject:?}: {why}"))
}

fn no_subject(subject: &str) -> Error {
    Error::failure(format!("the schema registry has no subject {subject:?}"))
}
