//! Reads and changes the configuration of topics, brokers and groups: DescribeConfigs and
//! IncrementalAlterConfigs.

use std::collections::BTreeMap;
use std::fmt;

use ketcd_config::key::Key;
use ketcd_config::registry::{BROKER_KEYS, GROUP_KEYS, TOPIC_KEYS};
use ketcd_config::{AlterOp, ConfigSource, value};

use super::{AdminError, Results, text};
use crate::BrokerConn;
use crate::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use crate::messages::{DescribeConfigsRequest, IncrementalAlterConfigsRequest, describe_configs_request};

/// The type of [`Resource::Applied`] on the wire. Kafka's types are powers of two.
pub const RESOURCE_APPLIED: i8 = 99;
/// The type of [`Resource::Limits`] on the wire.
pub const RESOURCE_LIMITS: i8 = 97;
/// Resources in one DescribeConfigs request.
const DESCRIBE_BATCH: usize = 1_000;
/// Resources in one IncrementalAlterConfigs request.
const ALTER_BATCH: usize = 1_000;

/// Keys with their new values. `None` removes a value.
pub type Values<'a> = Vec<(&'a str, Option<&'a str>)>;

/// A resource that has a configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Resource {
    Topic(String),
    Group(String),
    Broker(i32),
    /// All brokers: the values that apply where a broker has none of its own.
    AllBrokers,
    /// The loggers of a running broker, whose values are their levels.
    BrokerLoggers(i32),
    /// Only in ketcd: the keys and values that `ketcd apply` stores under this name.
    Applied(String),
    /// Only in ketcd: the limits of a prefix of topic names. The report `LIMITS` describes them.
    Limits(String),
}

impl Resource {
    /// `ConfigResource.Type` on the wire.
    const fn code(&self) -> i8 {
        match self {
            Self::Topic(_) => 2,
            Self::Broker(_) | Self::AllBrokers => 4,
            Self::BrokerLoggers(_) => 8,
            Self::Group(_) => 32,
            Self::Applied(_) => RESOURCE_APPLIED,
            Self::Limits(_) => RESOURCE_LIMITS,
        }
    }

    fn name(&self) -> String {
        match self {
            Self::Topic(name) | Self::Group(name) | Self::Applied(name) | Self::Limits(name) => name.clone(),
            Self::Broker(id) | Self::BrokerLoggers(id) => id.to_string(),
            Self::AllBrokers => String::new(),
        }
    }

    /// Builds the request for the values of `keys`, or of all keys.
    pub fn query(&self, keys: Option<&[&str]>) -> describe_configs_request::DescribeConfigsResource {
        describe_configs_request::DescribeConfigsResource::default()
            .with_resource_type(self.code())
            .with_resource_name(text(&self.name()))
            .with_configuration_keys(keys.map(|keys| keys.iter().map(|key| text(key)).collect()))
    }

    /// Builds the request that changes these keys.
    fn change(&self, values: &Values<'_>) -> AlterConfigsResource {
        let changes = values.iter().map(|&(key, value)| {
            let op = if value.is_some() { AlterOp::Set } else { AlterOp::Delete };
            AlterableConfig::default()
                .with_name(text(key))
                .with_config_operation(op as i8)
                .with_value(value.map(|value| text(&self.plain(key, value))))
        });
        AlterConfigsResource::default()
            .with_resource_type(self.code())
            .with_resource_name(text(&self.name()))
            .with_configs(changes.collect())
    }

    /// The key of this name, if ketcd knows it.
    pub fn key(&self, name: &str) -> Option<&'static Key> {
        match self {
            Self::Topic(_) => TOPIC_KEYS.get(name),
            Self::Group(_) => GROUP_KEYS.get(name),
            Self::Broker(_) | Self::AllBrokers => BROKER_KEYS.get(name),
            Self::BrokerLoggers(_) | Self::Applied(_) | Self::Limits(_) => None,
        }
    }

    /// The value as brokers read it: `7d` becomes milliseconds. A value that cannot be parsed is sent
    /// unchanged, and the broker refuses it.
    pub(super) fn plain(&self, name: &str, value: &str) -> String {
        let key = self.key(name).filter(|key| value::parse(key, value).is_err());
        let parsed = key.and_then(|key| value::parse_human(key, value).ok());
        parsed.map_or_else(|| value.to_owned(), |parsed| parsed.to_text())
    }
}

impl fmt::Display for Resource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Topic(name) => write!(f, "topic {name:?}"),
            Self::Group(name) => write!(f, "group {name:?}"),
            Self::Broker(id) => write!(f, "broker {id}"),
            Self::AllBrokers => write!(f, "all brokers"),
            Self::BrokerLoggers(id) => write!(f, "the loggers of broker {id}"),
            Self::Limits(prefix) => write!(f, "the limits of prefix {prefix:?}"),
            Self::Applied(owner) => write!(f, "what was applied for {owner:?}"),
        }
    }
}

/// One key with its effective value.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize)]
pub struct ConfigValue {
    pub key: String,
    /// `None` if it has none or the broker hides it.
    pub value: Option<String>,
    pub source: ConfigSource,
    /// Whether the key cannot change at run time.
    pub read_only: bool,
    /// Whether the broker hides the value.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_hidden: bool,
}

/// The values of `keys`, or of all keys, by the name of each resource and sorted.
pub async fn describe(
    peer: &mut BrokerConn,
    resources: &[Resource],
    keys: Option<&[&str]>,
) -> Result<BTreeMap<String, Vec<ConfigValue>>, AdminError> {
    let described = describe_each(peer, resources, keys).await?;
    described.into_iter().map(|(name, values)| Ok((name, values?))).collect()
}

/// Returns the values of `keys`, or of all keys, by the name of each resource. A resource that the broker
/// cannot describe gets its own error, and does not fail the whole call.
pub async fn describe_each(
    peer: &mut BrokerConn,
    resources: &[Resource],
    keys: Option<&[&str]>,
) -> Result<BTreeMap<String, Result<Vec<ConfigValue>, AdminError>>, AdminError> {
    let mut described = BTreeMap::new();
    for resources in resources.chunks(DESCRIBE_BATCH) {
        let queries = resources.iter().map(|resource| resource.query(keys)).collect();
        for result in peer.call(&DescribeConfigsRequest::default().with_resources(queries)).await?.results {
            let name = result.resource_name.to_string();
            let failed = resources.iter().find(|one| result.error_code != 0 && one.name() == name);
            let checked = failed.map_or(Ok(()), |resource| {
                peer.check(
                    format_args!("configuration of {resource}"),
                    result.error_code,
                    &result.error_message,
                )
            });
            let values = result.configs.into_iter().map(|config| ConfigValue {
                key: config.name.to_string(),
                value: config.value.map(|value| value.to_string()),
                source: ConfigSource::from_code(config.config_source).unwrap_or(ConfigSource::Other),
                read_only: config.read_only,
                is_hidden: config.is_sensitive,
            });
            let mut values: Vec<_> = values.collect();
            values.sort_by(|a, b| a.key.cmp(&b.key));
            described.insert(name, checked.map(|()| values));
        }
    }
    Ok(described)
}

/// Returns the sorted values of `keys`, or of all keys, in the configuration of one resource.
pub async fn describe_one(
    peer: &mut BrokerConn,
    resource: &Resource,
    keys: Option<&[&str]>,
) -> Result<Vec<ConfigValue>, AdminError> {
    Ok(describe(peer, std::slice::from_ref(resource), keys).await?.into_values().flatten().collect())
}

/// The value of a key that is a count.
pub fn number(values: &[ConfigValue], key: &str) -> Option<usize> {
    values.iter().find(|one| one.key == key)?.value.as_ref()?.parse().ok()
}

/// Changes the values of keys in one request; `None` removes a value.
pub async fn alter<'a>(
    peer: &mut BrokerConn,
    resource: &Resource,
    changes: impl IntoIterator<Item = (&'a str, Option<&'a str>)>,
) -> Result<(), AdminError> {
    alter_each(peer, &[(resource, Vec::from_iter(changes))], false).await?.into_iter().collect()
}

/// Fails where [`alter`] would, and changes nothing.
pub async fn validate<'a>(
    peer: &mut BrokerConn,
    resource: &Resource,
    changes: impl IntoIterator<Item = (&'a str, Option<&'a str>)>,
) -> Result<(), AdminError> {
    alter_each(peer, &[(resource, Vec::from_iter(changes))], true).await?.into_iter().collect()
}

/// Changes the configurations of many resources in few requests. `None` removes a value. After an error, some
/// of the resources may already be changed.
pub async fn alter_many(
    peer: &mut BrokerConn,
    changes: &[(Resource, BTreeMap<String, Option<String>>)],
) -> Result<(), AdminError> {
    for changes in changes.chunks(ALTER_BATCH) {
        let changes = Vec::from_iter(changes.iter().map(|(resource, values)| {
            (resource, values.iter().map(|(key, value)| (key.as_str(), value.as_deref())).collect())
        }));
        alter_each(peer, &changes, false).await?.into_iter().collect::<Result<(), _>>()?;
    }
    Ok(())
}

/// Changes the configurations of several resources with one request.
pub async fn alter_each(
    peer: &mut BrokerConn,
    changes: &[(&Resource, Values<'_>)],
    validate_only: bool,
) -> Result<Results, AdminError> {
    let resources = changes.iter().map(|(resource, values)| resource.change(values));
    let request = IncrementalAlterConfigsRequest::default().with_resources(resources.collect());
    let altered = peer.call(&request.with_validate_only(validate_only)).await?.responses;
    let altered = BTreeMap::from_iter(
        altered
            .iter()
            .map(|it| ((it.resource_type, it.resource_name.as_str()), (it.error_code, &it.error_message))),
    );

    let results = changes.iter().map(|(resource, _)| {
        let result = altered.get(&(resource.code(), resource.name().as_str())).copied();
        peer.check_element(format_args!("configuration of {resource} was not changed"), result)
    });
    Ok(results.collect())
}
