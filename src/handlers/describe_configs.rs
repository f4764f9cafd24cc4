//! DescribeConfigs (key 32), v1-4. The effective configuration of topics, brokers and groups, with source,
//! synonyms, type and documentation, all from the one registry of keys.
//!
//! - Resources: 2 topic; 4 broker (its own id, or the empty name for the cluster-wide dynamic values); 8 this
//!   broker's loggers; 32 group, whether it exists or not; 99, only in ketcd: what `ketcd apply` remembers
//!   ([`stored`]).

use std::sync::Arc;

use bytes::Bytes;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResult, DescribeConfigsSynonym,
};
use kafka_protocol::messages::{ApiKey, DescribeConfigsRequest};
use ketcd_base::types::{BrokerId, MaybeFuture, TopicPartition};
use ketcd_broker::admin::configs::entries;
use ketcd_broker::admin::topics::not_found;
use ketcd_broker::controller::rebalance_preview;
use ketcd_broker::errors::ApiError;
use ketcd_broker::reports::why;
use ketcd_broker::tiering;
use ketcd_client::reports::{DAMAGED, DRAIN_PREVIEW, MIRROR, PROMOTED, REBALANCE_PREVIEW, TIERS, WHY};
use ketcd_config::key::Kind;
use ketcd_config::{ConfigRow, ConfigSource, REPLICATION_FACTOR};
use ketcd_metadata::image::ConfigEntity;
use ketcd_metadata::keys::Applied;
use ketcd_protocol::error::ErrorCode;
use ketcd_resources::owners::stored;

use super::broker_loggers;
use super::dispatch::access::{Access, Operation};
use super::dispatch::endpoint::{RawApi, RequestContext, Versions, decode, handled};
use super::dispatch::long_list::LongList;
use super::dispatch::reply::{CloseReason, Reply};
use super::dispatch::reports::{self, BROKER_REPORTS, BrokerReport};
use super::dispatch::wire::{RESOURCE_BROKER_LOGGER, RESOURCE_TOPIC, config_entity, keep_first, text};

impl RawApi for DescribeConfigsRequest {
    const KEY: i16 = ApiKey::DescribeConfigs as i16;
    const VERSIONS: Versions = 1..=4;

    fn call(context: RequestContext, body: Bytes) -> Result<Reply, CloseReason> {
        let request = decode(&context, body)?;
        let handle = |context, access| MaybeFuture::Pending(Box::pin(handle(request, context, access)));
        Ok(handled(context, Self::KEY, handle, |context, results, pause| Ok(results?.finish(context, pause))))
    }
}

async fn handle(
    mut request: DescribeConfigsRequest,
    context: RequestContext,
    access: Access,
) -> Result<LongList, CloseReason> {
    keep_first(&mut request.resources, |one| (one.resource_type, one.resource_name.clone()));
    let reports = own_reports(&context, &access, &request.resources).await;

    let mut results = LongList::new(DescribeConfigsRequest::KEY);
    for resource in &request.resources {
        let described = if results.is_full(&context) {
            let message =
                "the response is too large for the broker's memory: describe fewer resources at once";
            Err(ApiError::new(ErrorCode::MessageTooLarge, message))
        } else {
            describe(&context, &access, &request, resource, &reports).await
        };

        let result = DescribeConfigsResult::default()
            .with_resource_type(resource.resource_type)
            .with_resource_name(resource.resource_name.clone());
        let result = match described {
            Ok(entries) => result.with_configs(entries),
            Err(error) => result.with_error_code(error.code.code()).with_error_message(error.text()),
        };
        let error_code = result.error_code;
        results.push(&context, result, error_code).await?;
    }
    Ok(results)
}

/// Returns the entries of one resource of `request`.
async fn describe(
    context: &RequestContext,
    access: &Access,
    request: &DescribeConfigsRequest,
    resource: &DescribeConfigsResource,
    reports: &[ConfigRow],
) -> Result<Vec<DescribeConfigsResourceResult>, ApiError> {
    if resource.resource_type == RESOURCE_BROKER_LOGGER {
        return loggers(context, access, resource);
    }
    if let Some(report) = report_for_broker(context, access, resource) {
        return Ok(vec![report]);
    }

    let rows = rows(context, access, resource, reports)?;
    let wanted = rows.into_iter().filter(|row| is_asked(resource, row.name));
    let mut entries: Vec<_> =
        wanted.map(|row| entry(row, request.include_synonyms, request.include_documentation)).collect();
    let reported = without_keys(context, access, resource).await?;
    entries.extend(reported.into_iter().map(|(name, value)| read_only(name, value)));
    if resource.resource_type == RESOURCE_TOPIC {
        entries.extend(of_mirror(context, resource)?);
    }
    Ok(entries)
}

/// The requested entries that say whether a topic is a mirror, or was one.
fn of_mirror(
    context: &RequestContext,
    resource: &DescribeConfigsResource,
) -> Result<Vec<DescribeConfigsResourceResult>, ApiError> {
    let image = context.broker.image();
    let name = &resource.resource_name;
    let id = image.topic(name).ok_or_else(|| not_found(name))?.id;

    let mut entries = Vec::new();
    if is_named(resource, MIRROR.name) {
        entries.push(read_only(MIRROR.name.to_owned(), MIRROR.encode(&image.mirror(id).cloned())));
    }
    if is_named(resource, PROMOTED.name) {
        let was_mirror = image.topic_values.get(&id).is_some_and(|value| value.was_mirror);
        entries.push(read_only(PROMOTED.name.to_owned(), PROMOTED.encode(&was_mirror)));
    }
    Ok(entries)
}

/// The requested loggers of this broker, with their levels as values.
fn loggers(
    context: &RequestContext,
    access: &Access,
    resource: &DescribeConfigsResource,
) -> Result<Vec<DescribeConfigsResourceResult>, ApiError> {
    let levels = broker_loggers::describe(context, access, &resource.resource_name)?;
    let asked = levels.into_iter().filter(|(logger, _)| is_asked(resource, logger));
    let entries = asked.map(|(logger, level)| {
        DescribeConfigsResourceResult::default()
            .with_name(text(logger))
            .with_value(Some(text(level.name())))
            .with_config_source(ConfigSource::BrokerLogger.code())
    });
    Ok(entries.collect())
}

/// The response to another broker's question, if `resource` is one: the name of its entry ends with an
/// argument.
fn report_for_broker(
    context: &RequestContext,
    access: &Access,
    resource: &DescribeConfigsResource,
) -> Option<DescribeConfigsResourceResult> {
    let [name] = resource.configuration_keys.as_deref()? else { return None };
    if !reports::has_argument(name) {
        return None;
    }

    access.cluster(Operation::ClusterAction).ok()?;
    let report = reports::with_argument(&context.broker, name)?;
    Some(read_only(name.to_string(), report))
}

/// What this broker reports about itself, as far as the request asks for it.
async fn own_reports(
    context: &RequestContext,
    access: &Access,
    resources: &[DescribeConfigsResource],
) -> Vec<ConfigRow> {
    let is_wanted = |report: &&BrokerReport| {
        let is_wanted = if report.is_only_by_name() { is_named } else { is_asked };
        resources.iter().any(|resource| {
            let entity = entity(access, resource);
            entity.is_ok_and(|entity| entity == ConfigEntity::Broker(context.broker.id()))
                && is_wanted(resource, report.name)
        })
    };
    let wanted: Vec<&'static BrokerReport> = BROKER_REPORTS.iter().filter(is_wanted).collect();
    if wanted.is_empty() {
        return Vec::new();
    }
    let broker = Arc::clone(&context.broker);
    let rows = move || wanted.into_iter().map(|report| report.row(&broker)).collect();
    context.broker.cx.log_dirs.describe(rows).await
}

fn entity(access: &Access, resource: &DescribeConfigsResource) -> Result<ConfigEntity, ApiError> {
    config_entity(access, Operation::DescribeConfigs, resource.resource_type, &resource.resource_name)
}

fn rows(
    context: &RequestContext,
    access: &Access,
    resource: &DescribeConfigsResource,
    reports: &[ConfigRow],
) -> Result<Vec<ConfigRow>, ApiError> {
    let broker = &context.broker;
    let image = broker.image();
    let dynamic = broker.cx.dynamic(&image);
    let entity = entity(access, resource)?;
    let entries = entries(&image, &entity);
    match entity {
        ConfigEntity::Topic(name) if image.topic(name.as_str()).is_none() => {
            // Kafka sends an empty message here.
            Err(ApiError::new(ErrorCode::UnknownTopicOrPartition, ""))
        }
        ConfigEntity::Topic(_) => {
            Ok(broker.cx.config.describe_topic(entries, &dynamic, |name| is_asked(resource, name)))
        }
        ConfigEntity::Group(_) => Ok(broker.cx.config.describe_group(entries, &dynamic)),
        ConfigEntity::ClusterDefault => Ok(broker.cx.config.describe_cluster_default(entries)),
        ConfigEntity::Broker(id) if id == broker.id() => {
            let mut rows = broker.cx.config.describe_broker(id, &dynamic);
            if let Some(row) = rows.iter_mut().find(|row| row.name == REPLICATION_FACTOR) {
                row.value = Some(broker.admin.default_replicas(&image).to_string());
            }
            rows.extend(reports.iter().cloned());
            Ok(rows)
        }
        ConfigEntity::Broker(id) => Err(ApiError::invalid(format!(
            "broker {} returns only its own configuration: send the request to broker {id}",
            broker.id()
        ))),
        ConfigEntity::Applied(_) => Ok(Vec::new()),
        ConfigEntity::ClientMetrics(_)
        | ConfigEntity::User(_)
        | ConfigEntity::Token(_)
        | ConfigEntity::Tier(_)
        | ConfigEntity::RemoteStore
        | ConfigEntity::RestoredOffsets(_)
        | ConfigEntity::Quota(_) => Err(ApiError::invalid("client metrics have no configuration here")),
    }
}

/// The entries whose names are not in the registry of keys: what was applied, the report about one partition,
/// the tiers and the damaged replicas of a topic, and plans.
async fn without_keys(
    context: &RequestContext,
    access: &Access,
    resource: &DescribeConfigsResource,
) -> Result<Vec<(String, String)>, ApiError> {
    let mut keys = resource.configuration_keys.iter().flatten();
    let asked = keys.find_map(|key| Some((key, WHY.argument_in(key)?.parse::<usize>().ok()?)));
    let image = context.broker.image();
    match (entity(access, resource)?, asked) {
        (ConfigEntity::Applied(Applied::Everything), _) => Ok(stored::all_entries(&image)),
        (entity @ ConfigEntity::Applied(_), _) => Ok(entries(&image, &entity).clone().into_iter().collect()),
        (ConfigEntity::Topic(name), Some((key, index))) => {
            // The audit trail names other clients.
            access.cluster(Operation::DescribeConfigs)?;
            let topic = image.topic(name.as_str()).ok_or_else(|| not_found(&name))?;
            let state = topic.partitions.get(index).ok_or(ErrorCode::UnknownTopicOrPartition)?;
            // The rest of the report is also useful while etcd is unavailable.
            let trail = context.broker.cx.metadata.audit_trail().await.unwrap_or_default();
            let mut report = why::report(&image, topic, index, state, &trail);
            report.removals =
                context.broker.reports.removals(&TopicPartition::new(name, report.partition)).await;
            Ok(vec![(key.to_string(), WHY.encode(&report))])
        }
        (ConfigEntity::Topic(name), None) if is_named(resource, TIERS.name) => {
            let held = context.broker.cx.partitions.topic(name.as_str());
            let tiers = held.map(|topic| tiering::reports(&topic)).unwrap_or_default();
            Ok(vec![(TIERS.name.to_owned(), TIERS.encode(&tiers))])
        }
        (ConfigEntity::Topic(name), None) if is_named(resource, DAMAGED.name) => {
            let topic = image.topic(name.as_str()).ok_or_else(|| not_found(&name))?;
            let damaged = context.broker.admin.damaged_replicas(topic).await;
            Ok(vec![(DAMAGED.name.to_owned(), DAMAGED.encode(&damaged))])
        }
        (ConfigEntity::Broker(_), _) => Ok(planned_moves(context, resource).await.into_iter().collect()),
        _ => Ok(Vec::new()),
    }
}

/// The first preview of a rebalance or a drain that the request names.
async fn planned_moves(
    context: &RequestContext,
    resource: &DescribeConfigsResource,
) -> Option<(String, String)> {
    let (key, drained) = resource.configuration_keys.iter().flatten().find_map(|key| {
        let drained = DRAIN_PREVIEW.argument_in(key).and_then(|id| id.parse().ok()).map(BrokerId);
        (drained.is_some() || key.as_str() == REBALANCE_PREVIEW.name).then_some((key, drained))
    })?;
    let preview = rebalance_preview::of(&context.broker.peers, drained).await?;
    Some((key.to_string(), REBALANCE_PREVIEW.encode(&preview)))
}

fn read_only(name: String, value: String) -> DescribeConfigsResourceResult {
    DescribeConfigsResourceResult::default()
        .with_name(text(name))
        .with_value(Some(text(value)))
        .with_read_only(true)
        .with_config_source(ConfigSource::Default.code())
        .with_config_type(Kind::String.code())
}

/// Whether a key is requested. A null or empty list requests all of them.
fn is_asked(resource: &DescribeConfigsResource, name: &str) -> bool {
    resource.configuration_keys.as_ref().is_none_or(Vec::is_empty) || is_named(resource, name)
}

fn is_named(resource: &DescribeConfigsResource, name: &str) -> bool {
    resource.configuration_keys.iter().flatten().any(|key| key.as_str() == name)
}

fn entry(row: ConfigRow, synonyms: bool, documentation: bool) -> DescribeConfigsResourceResult {
    let names = if synonyms { row.synonyms.as_slice() } else { &[] };
    let synonyms = names.iter().map(|synonym| {
        DescribeConfigsSynonym::default()
            .with_name(text(synonym.name))
            .with_value(synonym.value.as_ref().map(text))
            .with_source(synonym.source.code())
    });
    DescribeConfigsResourceResult::default()
        .with_name(text(row.name))
        .with_value(row.value.as_ref().map(text))
        .with_read_only(row.read_only)
        .with_config_source(row.source.code())
        .with_is_sensitive(row.sensitive)
        .with_synonyms(synonyms.collect())
        .with_config_type(row.kind.code())
        .with_documentation(documentation.then(|| text(row.documentation)))
}
