//! Finds the topics that edits of settings concern, and reads the values from which each broker derives
//! their retention.

use std::collections::{BTreeMap, BTreeSet};

use ketcd_client::messages::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResult,
};
use ketcd_client::requests::configs::Resource;
use ketcd_config::ConfigSource;
use ketcd_config::compare::key_for_all_topics;

use super::settings::{Edit, Layer, Layers, Shift, broker_keys, concerns_records, topic_keys};
use crate::client::broker_ids;
use crate::prelude::*;

/// The most topics in one DescribeConfigs request.
const DESCRIBE_BATCH: usize = 1_000;

/// A topic whose settings the edits may change.
pub(super) struct Affected {
    pub topic: MetadataResponseTopic,
    /// What changes on each broker that has a replica. Brokers may have different defaults.
    pub shifts: BTreeMap<i32, Shift>,
}

/// Returns the topics that `edits` name, or all topics if an edit changes a default of brokers.
pub(super) async fn find(cluster: &mut Cluster, edits: &[Edit<'_>]) -> Outcome<Vec<Affected>> {
    let mut of_topics: BTreeMap<&str, Vec<Edit<'_>>> = BTreeMap::new();
    let mut of_brokers = Vec::new();
    for edit in edits.iter().copied().filter(concerns_records) {
        match edit.0 {
            Resource::Topic(name) => of_topics.entry(name.as_str()).or_default().push(edit),
            _ => of_brokers.push(edit),
        }
    }
    if of_topics.is_empty() && of_brokers.is_empty() {
        return Ok(Vec::new());
    }

    let names: Vec<&str> = of_topics.keys().copied().collect();
    let named = of_brokers.is_empty().then_some(names.as_slice());
    let topics = cluster.refresh(named, false).await?.topics.clone();
    let mut described = layers_of_topics(cluster, &topics).await?;
    let defaults = layers_of_brokers(cluster, topics.iter().flat_map(brokers_of).collect()).await;

    let affected = topics.into_iter().filter_map(|topic| {
        let name = name_of(&topic);
        let layers = described.remove(&name)?;
        let own_edits = of_topics.get(name.as_str()).map(Vec::as_slice).unwrap_or_default();
        let shift = |broker: i32| {
            let applies = |edit: &Edit<'_>| !matches!(edit.0, Resource::Broker(id) if *id != broker);
            let edits: Vec<_> = of_brokers.iter().copied().filter(applies).collect();
            let layers = on_broker(&layers, defaults.get(&broker), &edits);
            (broker, layers.shift(edits.into_iter().chain(own_edits.iter().copied())))
        };
        let shifts = brokers_of(&topic).into_iter().map(shift).collect();
        Some(Affected { topic, shifts })
    });
    Ok(affected.collect())
}

/// Returns the brokers that have a replica of the topic. If the user may not see its partitions, an id that
/// no broker has stands for them.
fn brokers_of(topic: &MetadataResponseTopic) -> BTreeSet<i32> {
    let replicas = topic.partitions.iter().flat_map(|partition| broker_ids(&partition.replica_nodes));
    replicas.chain(topic.partitions.is_empty().then_some(-1)).collect()
}

/// Combines a topic's own values with a broker's `defaults`. If that broker could not be asked, the defaults
/// of the broker that has described the topic stand in for them.
fn on_broker(of_topic: &Layers, defaults: Option<&Layers>, edits: &[Edit<'_>]) -> Layers {
    let mut layers = of_topic.clone();
    if let Some(defaults) = defaults {
        layers.0.retain(|layer| layer.source == ConfigSource::Topic);
        layers.0.extend(defaults.0.iter().cloned());
        return layers;
    }

    for (_, name, _) in edits.iter().filter(|edit| matches!(edit.0, Resource::Broker(_))) {
        layers.assume_unlimited(name);
    }
    layers
}

/// Returns the values of each topic that exists, with the defaults of the bootstrap broker. A topic whose
/// settings the user may not read counts as having none, so that a new default applies to it.
async fn layers_of_topics(
    cluster: &mut Cluster,
    topics: &[MetadataResponseTopic],
) -> Outcome<BTreeMap<String, Layers>> {
    let keys: Vec<&str> = topic_keys().map(|key| key.name).collect();
    let mut described = BTreeMap::new();
    for topics in topics.chunks(DESCRIBE_BATCH) {
        let resources = topics.iter().map(|topic| Resource::Topic(name_of(topic)));
        for result in cluster.ask(&request(resources, &keys)).await?.results {
            let name = result.resource_name.to_string();
            match ErrorCode::from_code(result.error_code) {
                Some(ErrorCode::UnknownTopicOrPartition) => continue,
                Some(ErrorCode::TopicAuthorizationFailed) => {}
                _ => cluster.check(format!("topic {name:?}"), result.error_code, &result.error_message)?,
            }
            described.insert(name, layers_in(&result));
        }
    }
    Ok(described)
}

/// Returns the defaults of those `brokers` that respond, and whose settings the user may read.
async fn layers_of_brokers(cluster: &mut Cluster, brokers: BTreeSet<i32>) -> BTreeMap<i32, Layers> {
    let keys: Vec<&str> = broker_keys().collect();
    let online = cluster.metadata.brokers.iter().map(|broker| broker.node_id.0);
    let asked = online.filter(|id| brokers.contains(id));
    let requests = asked.map(|id| (id, request([Resource::Broker(id)].into_iter(), &keys))).collect();

    let responses = cluster.poll_brokers(requests).await.into_iter();
    let described = responses.filter_map(|(id, response)| {
        let result = response.ok()?.results.pop().filter(|result| result.error_code == 0)?;
        Some((id, layers_in(&result)))
    });
    described.collect()
}

fn request(resources: impl Iterator<Item = Resource>, keys: &[&str]) -> DescribeConfigsRequest {
    let queries = resources.map(|resource| resource.query(Some(keys))).collect();
    DescribeConfigsRequest::default().with_resources(queries).with_include_synonyms(true)
}

fn layers_in(result: &DescribeConfigsResult) -> Layers {
    Layers(result.configs.iter().flat_map(layers_of_key).collect())
}

fn layers_of_key(config: &DescribeConfigsResourceResult) -> Vec<Layer> {
    if config.synonyms.is_empty() {
        // Apache Kafka lists no synonym for a topic's default that comes from `log.retention.hours`.
        let name = key_for_all_topics(config.name.as_str()).to_owned();
        let value = config.value.as_ref().map(ToString::to_string);
        return Vec::from_iter(value.map(|value| Layer { name, source: ConfigSource::Start, value }));
    }

    let layers = config.synonyms.iter().filter_map(|synonym| {
        let source = ConfigSource::from_code(synonym.source)?;
        Some(Layer { name: synonym.name.to_string(), source, value: synonym.value.as_ref()?.to_string() })
    });
    layers.collect()
}
