//! Finds the broker to ask about a configuration.

use serde::de::DeserializeOwned;

use crate::cli::prelude::*;
use crate::client::admin::configs::{self, ConfigValue, Resource};

impl Cluster {
    /// All keys of a resource, sorted by name.
    pub async fn describe_configs(&mut self, resource: &Resource) -> Outcome<Vec<ConfigValue>> {
        let peer = match resource {
            // Only the broker itself knows its configuration.
            Resource::Broker(id) => {
                self.brokers().await?;
                self.broker(*id).await?
            }
            _ => &mut self.first,
        };
        Ok(configs::describe_one(peer, resource, None).await?)
    }

    /// Gives keys other values in one request; `None` removes a value.
    pub async fn alter_configs<'a>(
        &mut self,
        resource: &Resource,
        changes: impl IntoIterator<Item = (&'a str, Option<&'a str>)>,
    ) -> Outcome {
        let peer = match resource {
            // Apache Kafka changes a broker's configuration only through that broker; ketcd also that of a stopped one.
            Resource::Broker(id) if self.brokers().await?.contains(id) => self.broker(*id).await?,
            _ => &mut self.first,
        };
        Ok(configs::alter(peer, resource, changes).await?)
    }

    /// A list that a broker of ketcd reports as the entry `name` of its configuration. `what` it lists is for messages.
    pub async fn listed_by<T: DeserializeOwned>(
        &mut self,
        broker: i32,
        name: &str,
        what: &str,
    ) -> Outcome<Vec<T>> {
        let entry = self.broker(broker).await?.broker_config_entry(broker, name).await?;
        let entry = entry.ok_or_else(|| {
            CliError::failure(format!("broker {broker} does not list {what}"))
                .help("this needs a broker of ketcd, and the DescribeConfigs permission on the cluster")
        })?;
        serde_json::from_str(&entry).map_err(|error| {
            CliError::failure(format!("broker {broker} lists its {what} in an unknown format: {error}"))
        })
    }
}
