//! The format of the files: Strimzi's `KafkaTopic` and `KafkaUser`, and `ClusterSettings` for what these
//! cannot say.

use std::collections::BTreeMap;

use ketcd_base::types::quota::Quota;
use ketcd_security::authorizer::{Operation, PatternType, Permission, ResourceType};
use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::{Number, Value};

use super::fields;

pub const TOPIC: &str = "KafkaTopic";
pub const USER: &str = "KafkaUser";
pub const SETTINGS: &str = "ClusterSettings";

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", bound(deserialize = "S: Deserialize<'de>"))]
pub struct Document<S> {
    #[serde(default)]
    pub api_version: String,
    pub kind: String,
    #[serde(default)]
    pub metadata: Metadata,
    pub spec: Option<S>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Metadata {
    pub name: String,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TopicSpec {
    /// For a name that Kubernetes does not allow in `metadata.name`.
    pub topic_name: Option<String>,
    pub partitions: Option<i32>,
    pub replicas: Option<i16>,
    pub config: Option<BTreeMap<String, Value>>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct UserSpec {
    /// The user's name, for a name that Kubernetes does not allow in `metadata.name`.
    pub user_name: Option<String>,
    pub authentication: Option<Authentication>,
    pub authorization: Option<Authorization>,
    pub quotas: Option<Rates>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct SettingsSpec {
    /// For all brokers.
    pub config: Option<BTreeMap<String, Value>>,
    pub quotas: Option<Vec<ClientRates>>,
    pub acls: Option<Vec<AclRule>>,
    /// The limits of each prefix of topic names.
    pub limits: Option<BTreeMap<String, BTreeMap<String, Value>>>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Authentication {
    #[serde(rename = "type")]
    pub kind: AuthenticationKind,
    pub password: Option<Password>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum AuthenticationKind {
    #[serde(rename = "scram-sha-512")]
    Scram,
    /// The principal is `CN=NAME`. Strimzi also makes the certificate.
    #[serde(rename = "tls")]
    Tls,
    #[serde(rename = "tls-external")]
    TlsExternal,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Password {
    pub value_from: ValueFrom,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ValueFrom {
    pub secret_key_ref: SecretKey,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct SecretKey {
    pub name: String,
    pub key: String,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Authorization {
    #[serde(rename = "type", default)]
    pub kind: AuthorizationKind,
    pub acls: Vec<AclRule>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum AuthorizationKind {
    #[default]
    Simple,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct AclRule {
    /// Only in `ClusterSettings`.
    pub principal: Option<String>,
    #[serde(rename = "type")]
    pub permission: Option<StrimziEnum<Permission>>,
    pub resource: AclResource,
    /// The form of early versions of Strimzi.
    pub operation: Option<StrimziEnum<Operation>>,
    pub operations: Option<Vec<StrimziEnum<Operation>>>,
    pub host: Option<String>,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AclResource {
    #[serde(rename = "type")]
    pub kind: StrimziEnum<ResourceType>,
    pub name: Option<String>,
    pub pattern_type: Option<StrimziEnum<PatternType>>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Rates {
    pub producer_byte_rate: Option<Number>,
    pub consumer_byte_rate: Option<Number>,
    pub request_percentage: Option<Number>,
    pub controller_mutation_rate: Option<Number>,
    pub connection_creation_rate: Option<Number>,
}

impl Rates {
    pub const fn get_mut(&mut self, quota: Quota) -> &mut Option<Number> {
        match quota {
            Quota::ProducerBytes => &mut self.producer_byte_rate,
            Quota::ConsumerBytes => &mut self.consumer_byte_rate,
            Quota::RequestPercentage => &mut self.request_percentage,
            Quota::ControllerMutations => &mut self.controller_mutation_rate,
            Quota::Connections => &mut self.connection_creation_rate,
        }
    }
}

/// `*` stands for all others.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ClientRates {
    pub user: Option<String>,
    pub client_id: Option<String>,
    pub ip: Option<String>,
    pub quotas: Rates,
}

/// One of Kafka's values, as Strimzi spells it.
#[derive(Debug, Clone, Copy)]
pub struct StrimziEnum<T>(pub T);

pub trait StrimziName: Copy + 'static {
    const VALUES: &[Self];

    fn word(self) -> String;
}

impl StrimziName for Operation {
    const VALUES: &[Self] = &Self::ALL;

    fn word(self) -> String {
        self.name().to_owned()
    }
}

impl StrimziName for Permission {
    const VALUES: &[Self] = &Self::ALL;

    fn word(self) -> String {
        self.name().to_ascii_lowercase()
    }
}

impl StrimziName for PatternType {
    const VALUES: &[Self] = &Self::ALL;

    fn word(self) -> String {
        if self == Self::Prefixed { "prefix" } else { "literal" }.to_owned()
    }
}

impl StrimziName for ResourceType {
    const VALUES: &[Self] = &Self::ALL;

    fn word(self) -> String {
        let (first, rest) = self.name().split_at(1);
        first.to_ascii_lowercase() + rest
    }
}

impl<T: StrimziName> Serialize for StrimziEnum<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.0.word())
    }
}

impl<'de, T: StrimziName> Deserialize<'de> for StrimziEnum<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        let found = T::VALUES.iter().find(|value| value.word().eq_ignore_ascii_case(&text));
        found.copied().map(Self).ok_or_else(|| {
            let words: Vec<String> = T::VALUES.iter().map(|value| value.word()).collect();
            D::Error::custom(format!("{text:?} is not one of {}", words.join(", ")))
        })
    }
}

/// Reads a document, and the paths of its fields that are known to have no use here.
pub fn read<S: DeserializeOwned>(document: &Value) -> Result<(Document<S>, Vec<String>), String> {
    let mut document = document.clone();
    let mut unread = Vec::new();
    unquote_numbers(&mut document);
    let mut note = |path: serde_ignored::Path<'_>| unread.push(fields::path_of(&path));
    let read = serde_path_to_error::deserialize(serde_ignored::Deserializer::new(&document, &mut note));
    unread.iter().try_for_each(|path| fields::check_unread(&document, path))?;
    let read = read.map_err(|error| without_rust_types(&error.to_string()))?;
    Ok((read, unread.iter().map(|path| path.join(".")).collect()))
}

/// The parser's errors name the type of this program that was expected.
fn without_rust_types(error: &str) -> String {
    match error.rsplit_once(", expected ") {
        Some((found, "i16" | "i32")) => format!("{found}, expected a whole number"),
        Some((found, name)) if name.starts_with("struct ") => format!("{found}, expected fields below it"),
        _ => error.to_owned(),
    }
}

/// Templates write `partitions: "6"`.
fn unquote_numbers(value: &mut Value) {
    let is_number =
        |name: &str| ["partitions", "replicas", "Rate", "Percentage"].iter().any(|end| name.ends_with(end));
    match value {
        Value::Object(fields) => {
            for (name, field) in fields {
                if is_number(name)
                    && let Some(number) = field.as_str().and_then(|text| text.parse().ok())
                {
                    *field = Value::Number(number);
                } else {
                    unquote_numbers(field);
                }
            }
        }
        Value::Array(items) => items.iter_mut().for_each(unquote_numbers),
        _ => {}
    }
}

/// A document as YAML, without the fields that have no value.
pub fn write<S: Serialize>(kind: &str, name: &str, spec: S) -> Result<String, String> {
    let api_version = if kind == SETTINGS { "ketcd/v1" } else { "kafka.strimzi.io/v1" }.to_owned();
    let metadata = Metadata { name: name.to_owned() };
    let document = Document { api_version, kind: kind.to_owned(), metadata, spec: Some(spec) };
    let mut document = serde_json::to_value(document).map_err(|error| error.to_string())?;
    remove_nulls(&mut document);
    serde_saphyr::to_string(&document).map_err(|error| error.to_string())
}

fn remove_nulls(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            fields.retain(|_, field| !field.is_null());
            fields.values_mut().for_each(remove_nulls);
        }
        Value::Array(items) => items.iter_mut().for_each(remove_nulls),
        _ => {}
    }
}
