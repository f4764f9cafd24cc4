//! Reads and changes the configuration of topics, brokers and groups: DescribeConfigs and IncrementalAlterConfigs.

use std::fmt;

use crate::cli::prelude::*;
use crate::config::key::Key;
use crate::config::registry::{BROKER_KEYS, GROUP_KEYS, TOPIC_KEYS};
use crate::config::value;
use crate::config::{AlterOp, ConfigSource};
use crate::protocol::peer::messages::incremental_alter_configs_request::AlterableConfig;

/// What has a configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Resource {
    Topic(String),
    Group(String),
    Broker(i32),
    /// All brokers: the values that apply where a broker has none of its own.
    AllBrokers,
}

impl Resource {
    /// `ConfigResource.Type` on the wire.
    const fn code(&self) -> i8 {
        match self {
            Self::Topic(_) => 2,
            Self::Broker(_) | Self::AllBrokers => 4,
            Self::Group(_) => 32,
        }
    }

    fn name(&self) -> String {
        match self {
            Self::Topic(name) | Self::Group(name) => name.clone(),
            Self::Broker(id) => id.to_string(),
            Self::AllBrokers => String::new(),
        }
    }

    /// Asks for the values of `keys`, or of all.
    pub fn query(&self, keys: Option<&[&str]>) -> describe_configs_request::DescribeConfigsResource {
        describe_configs_request::DescribeConfigsResource::default()
            .with_resource_type(self.code())
            .with_resource_name(text(&self.name()))
            .with_configuration_keys(keys.map(|keys| keys.iter().map(|key| text(key)).collect()))
    }

    fn key(&self, name: &str) -> Option<&'static Key> {
        match self {
            Self::Topic(_) => TOPIC_KEYS.get(name),
            Self::Group(_) => GROUP_KEYS.get(name),
            Self::Broker(_) | Self::AllBrokers => BROKER_KEYS.get(name),
        }
    }

    /// The value as brokers read it: `7d` becomes milliseconds. A text that is not understood stays, for the broker to refuse.
    fn plain(&self, name: &str, value: &str) -> String {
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
    #[serde(skip)]
    pub is_hidden: bool,
}

impl Cluster {
    /// All keys of a resource, sorted by name.
    pub async fn describe_configs(&mut self, resource: &Resource) -> Outcome<Vec<ConfigValue>> {
        let request = DescribeConfigsRequest::default().with_resources(vec![resource.query(None)]);
        let answer = match resource {
            // Only the broker itself knows its configuration.
            Resource::Broker(id) => {
                self.brokers().await?;
                self.broker(*id).await?.call(&request).await?
            }
            _ => self.ask(&request).await?,
        };
        let mut values = Vec::new();
        for result in answer.results {
            let what = format_args!("configuration of {resource}");
            self.check(what, result.error_code, &result.error_message)?;
            values.extend(result.configs.into_iter().map(|config| ConfigValue {
                key: config.name.to_string(),
                value: config.value.map(|value| value.to_string()),
                source: ConfigSource::from_code(config.config_source).unwrap_or(ConfigSource::Other),
                read_only: config.read_only,
                is_hidden: config.is_sensitive,
            }));
        }
        values.sort_by(|a, b| a.key.cmp(&b.key));
        Ok(values)
    }

    /// Gives keys other values in one request; `None` removes a value.
    pub async fn alter_configs<'a>(
        &mut self,
        resource: &Resource,
        changes: impl IntoIterator<Item = (&'a str, Option<&'a str>)>,
    ) -> Outcome {
        let changes = changes.into_iter().map(|(key, value)| {
            let op = if value.is_some() { AlterOp::Set } else { AlterOp::Delete };
            AlterableConfig::default()
                .with_name(text(key))
                .with_config_operation(op as i8)
                .with_value(value.map(|value| text(&resource.plain(key, value))))
        });
        let named = incremental_alter_configs_request::AlterConfigsResource::default()
            .with_resource_type(resource.code())
            .with_resource_name(text(&resource.name()))
            .with_configs(changes.collect());
        let request = IncrementalAlterConfigsRequest::default().with_resources(vec![named]);
        let answer = match resource {
            // Apache Kafka changes a broker's configuration only through that broker; ketcd also that of a stopped one.
            Resource::Broker(id) if self.brokers().await?.contains(id) => {
                self.broker(*id).await?.call(&request).await?
            }
            _ => self.ask(&request).await?,
        };
        answer.responses.iter().try_for_each(|result| {
            let what = format_args!("configuration of {resource} was not changed");
            self.check(what, result.error_code, &result.error_message)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_and_times_become_plain_numbers_and_other_texts_stay() {
        let topic = Resource::Topic("t".into());
        assert_eq!(topic.plain("retention.ms", "7d"), "604800000");
        assert_eq!(topic.plain("segment.bytes", "1MiB"), "1048576");
        assert_eq!(topic.plain("segment.bytes", "large"), "large");
        assert_eq!(topic.plain("unknown.key", "7d"), "7d");
        assert_eq!(Resource::AllBrokers.plain("log.retention.ms", "1h"), "3600000");
    }
}
