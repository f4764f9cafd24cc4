//! Finds the broker to ask about a configuration.

use std::collections::BTreeMap;

use ketcd_client::BrokerConn;
use ketcd_client::reports::{Argument, Report, WRITER_SETTING_KEYS, WRITER_SETTINGS};
use ketcd_client::requests::configs::{self, ConfigValue, Resource};
use ketcd_client::requests::replicas::MIN_IN_SYNC;
use ketcd_config::{ConfigSource, Owner};
use serde::de::DeserializeOwned;

use crate::prelude::*;

impl Cluster {
    /// The broker to ask about a resource. Only a broker itself knows its configuration.
    pub async fn describer_of(&mut self, resource: &Resource) -> Outcome<&mut BrokerConn> {
        let (Resource::Broker(id) | Resource::BrokerLoggers(id)) = resource else {
            return Ok(&mut self.first);
        };
        self.brokers().await?;
        self.broker(*id).await
    }

    /// All keys of a resource, sorted by name.
    pub async fn describe_configs(&mut self, resource: &Resource) -> Outcome<Vec<ConfigValue>> {
        let peer = self.describer_of(resource).await?;
        let mut values = configs::describe_one(peer, resource, None).await?;
        let is_copied =
            |value: &&mut ConfigValue| value.key == MIN_IN_SYNC && value.source == ConfigSource::AllBrokers;
        if *resource != Resource::AllBrokers
            && let Some(value) = values.iter_mut().find(is_copied)
        {
            value.source = static_source(peer, resource).await.unwrap_or(value.source);
        }
        Ok(values)
    }

    /// Returns the values of a topic's [`WRITER_SETTING_KEYS`]. ketcd tells them to every writer, but Apache
    /// Kafka only to a user with DescribeConfigs. For other users, the result is empty.
    pub async fn writer_settings(&mut self, topic: &str) -> Outcome<BTreeMap<String, String>> {
        let topic = Resource::Topic(topic.to_owned());
        if let Some(settings) = unless_refused(self.first.report(&topic, &WRITER_SETTINGS, &()).await)? {
            return Ok(settings);
        }
        let described = configs::describe_one(&mut self.first, &topic, Some(&WRITER_SETTING_KEYS)).await;
        let values = unless_refused(described)?.into_iter().flatten();
        Ok(values.filter_map(|it| Some((it.key, it.value?))).collect())
    }

    /// Fails if `changes` remove a key that `resource` cannot have. A broker would accept that, and change
    /// nothing.
    pub async fn check_removals(&mut self, resource: &Resource, changes: &[(&str, Option<&str>)]) -> Outcome {
        let owner = match resource {
            Resource::Topic(_) => Owner::Topic,
            Resource::Group(_) => Owner::Group,
            _ => Owner::Broker,
        };
        for (key, _) in changes.iter().filter(|(_, value)| value.is_none()) {
            // Apache Kafka and other versions have keys that this program does not know.
            if let Err(unknown) = owner.check_key(key)
                && self.describe_configs(resource).await?.iter().all(|known| known.key != *key)
            {
                let code = ErrorCode::InvalidConfig.code();
                return Err(Error::from_code("nothing was changed", code, Some(&unknown.to_string())));
            }
        }
        Ok(())
    }

    /// Gives keys other values in one request; `None` removes a value.
    pub async fn alter_configs<'a>(
        &mut self,
        resource: &Resource,
        changes: impl IntoIterator<Item = (&'a str, Option<&'a str>)>,
    ) -> Outcome {
        if matches!(resource, Resource::BrokerLoggers(_)) {
            return Ok(configs::alter(self.describer_of(resource).await?, resource, changes).await?);
        }

        let mut not_reached = None;
        // Apache Kafka changes a broker's configuration only through that broker.
        if let Resource::Broker(id) = resource
            && self.brokers().await?.contains(id)
        {
            match self.broker(*id).await {
                Ok(peer) => return Ok(configs::alter(peer, resource, changes).await?),
                Err(error) => not_reached = Some(error),
            }
        }

        // ketcd also changes the configuration of a stopped broker, which may still be listed for some
        // seconds.
        let altered = configs::alter(&mut self.first, resource, changes).await;
        match (altered, not_reached) {
            // Apache Kafka refuses to change another broker with the same code as an invalid value.
            (Err(refusal), Some(why)) if refusal.is(ErrorCode::InvalidRequest) => {
                Err(Error { details: vec![format!("another broker refuses the change: {refusal}")], ..why })
            }
            (altered, _) => Ok(altered?),
        }
    }

    /// Asks a broker of ketcd for a report about itself.
    pub async fn report_of<T: DeserializeOwned, A: Argument>(
        &mut self,
        broker: i32,
        report: &Report<T, A>,
        argument: &A,
    ) -> Outcome<T> {
        let peer = self.broker(broker).await?;
        peer.report(&Resource::Broker(broker), report, argument).await.map_err(|error| {
            let error = Error::from(error).at(peer.address());
            if error.is(ErrorCode::ClusterAuthorizationFailed) {
                return error.help("this needs the DescribeConfigs permission on the cluster");
            }
            error
        })
    }

    /// Asks one broker after the other for a report that all of them give, until one has given it.
    pub async fn report_of_any<T: DeserializeOwned, A: Argument>(
        &mut self,
        report: &Report<T, A>,
        argument: &A,
    ) -> Outcome<T> {
        let mut last = Err(Error::new(ErrorKind::Temporary, "the cluster has no brokers"));
        for broker in self.brokers().await? {
            last = self.report_of(broker, report, argument).await;
            if last.is_ok() {
                break;
            }
        }
        last
    }
}

/// Turns a broker's refusal into `None`. An error that may pass says nothing about the question, and stays.
fn unless_refused<T>(outcome: Result<T, impl Into<Error>>) -> Outcome<Option<T>> {
    match outcome.map_err(Into::into) {
        Err(error) if !matches!(error.kind, ErrorKind::Temporary | ErrorKind::Unreachable) => Ok(None),
        outcome => outcome.map(Some),
    }
}

/// Where `min.insync.replicas` comes from, unless it was set for all brokers at run time. Brokers report that
/// in either case, because Kafka's controller copies the static value (KIP-966).
async fn static_source(peer: &mut BrokerConn, resource: &Resource) -> Option<ConfigSource> {
    let for_all = configs::describe_one(peer, &Resource::AllBrokers, Some(&[MIN_IN_SYNC])).await.ok()?;
    if !for_all.is_empty() {
        return None;
    }
    let request =
        DescribeConfigsRequest::default().with_resources(vec![resource.query(Some(&[MIN_IN_SYNC]))]);
    let synonyms =
        peer.call(&request.with_include_synonyms(true)).await.ok()?.results.pop()?.configs.pop()?.synonyms;
    let mut sources = synonyms.iter().filter_map(|synonym| ConfigSource::from_code(synonym.source));
    sources.find(|source| !source.is_dynamic())
}
