//! DescribeConfigs (key 32), v1-4. The effective configuration of topics, brokers and groups, with source, synonyms, type and
//! documentation, all from the one registry of keys.
//!
//! - Resources: 2 topic; 4 broker (its own id, or the empty name for the cluster-wide dynamic values); 32 group,
//!   whether it exists or not.

use std::sync::Arc;

use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResult, DescribeConfigsSynonym,
};
use kafka_protocol::messages::{DescribeConfigsRequest, DescribeConfigsResponse};

use super::access::{Access, Operation};
use super::endpoint::{AsyncApi, RequestContext, Versions};
use super::wire::{config_entity, keep_first, text};
use crate::broker::configs::entries;
use crate::broker::errors::Refusal;
use crate::broker::topics::not_found;
use crate::broker::{Broker, balance, problems, restored, strays};
use crate::config::key::Kind;
use crate::config::{ConfigRow, ConfigSource};
use crate::metadata::image::ConfigEntity;

impl AsyncApi for DescribeConfigsRequest {
    const VERSIONS: Versions = 1..=4;

    async fn handle(mut self, context: RequestContext, access: Access) -> Self::Response {
        keep_first(&mut self.resources, |one| (one.resource_type, one.resource_name.clone()));
        let reports = reports(&context, &access, &self.resources).await;
        let (synonyms, documentation) = (self.include_synonyms, self.include_documentation);
        let results = self.resources.iter().map(|resource| {
            let result = DescribeConfigsResult::default()
                .with_resource_type(resource.resource_type)
                .with_resource_name(resource.resource_name.clone());
            match rows(&context, &access, resource, &reports) {
                Ok(rows) => {
                    let wanted = rows.into_iter().filter(|row| is_asked(resource, row.name));
                    result.with_configs(wanted.map(|row| entry(row, synonyms, documentation)).collect())
                }
                Err(refusal) => {
                    result.with_error_code(refusal.code.code()).with_error_message(refusal.text())
                }
            }
        });
        DescribeConfigsResponse::default().with_results(results.collect())
    }
}

/// What this broker reports about itself, as far as the request asks for it.
async fn reports(
    context: &RequestContext,
    access: &Access,
    resources: &[DescribeConfigsResource],
) -> Vec<ConfigRow> {
    let is_wanted = |report: &&Report| {
        let is_wanted = if report.only_by_name { is_named } else { is_asked };
        resources.iter().any(|resource| {
            let entity = entity(access, resource);
            entity.is_ok_and(|entity| entity == ConfigEntity::Broker(context.broker.id()))
                && is_wanted(resource, report.name)
        })
    };
    let wanted: Vec<&'static Report> = REPORTS.iter().filter(is_wanted).collect();
    if wanted.is_empty() {
        return Vec::new();
    }
    let broker = Arc::clone(&context.broker);
    let rows = move || wanted.into_iter().map(|report| report.row(&broker)).collect();
    context.broker.log_dirs().on_storage_thread(rows).await
}

/// An entry that this broker reports about itself. Every Kafka client can read it.
struct Report {
    name: &'static str,
    /// It is too expensive for requests of all entries.
    only_by_name: bool,
    /// As JSON. May wait for a disk.
    value: fn(&Broker) -> serde_json::Result<String>,
    documentation: &'static str,
}

const REPORTS: &[Report] = &[
    Report {
        name: problems::CONFIG_ENTRY,
        only_by_name: false,
        value: |broker| serde_json::to_string(&broker.problems()),
        documentation: "Problems of this broker that an operator should solve, as JSON; not a setting",
    },
    Report {
        name: strays::CONFIG_ENTRY,
        only_by_name: true,
        value: |broker| serde_json::to_string(&broker.stray_logs()),
        documentation: "Logs on this broker whose topic is not in etcd, as JSON; not a setting",
    },
    Report {
        name: restored::CONFIG_ENTRY,
        only_by_name: true,
        value: |broker| serde_json::to_string(&broker.logs_to_compare()),
        documentation: "Logs on this broker that elect leaders after a restore of etcd, as JSON; not a setting",
    },
    Report {
        name: balance::OUTLOOK_ENTRY,
        only_by_name: true,
        value: |broker| serde_json::to_string(&broker.outlook()),
        documentation: "What a rebalance of the cluster would move now, as JSON; not a setting",
    },
];

impl Report {
    /// Reported as a default, so that tools that compare configurations ignore it.
    fn row(&self, broker: &Broker) -> ConfigRow {
        ConfigRow {
            name: self.name,
            value: (self.value)(broker).ok(),
            read_only: true,
            source: ConfigSource::Default,
            sensitive: false,
            synonyms: Vec::new(),
            kind: Kind::String,
            documentation: self.documentation,
        }
    }
}

fn entity(access: &Access, resource: &DescribeConfigsResource) -> Result<ConfigEntity, Refusal> {
    config_entity(access, Operation::DescribeConfigs, resource.resource_type, &resource.resource_name)
}

fn rows(
    context: &RequestContext,
    access: &Access,
    resource: &DescribeConfigsResource,
    reports: &[ConfigRow],
) -> Result<Vec<ConfigRow>, Refusal> {
    let broker = &context.broker;
    let image = broker.image();
    let dynamic = broker.dynamic(&image);
    let entity = entity(access, resource)?;
    let entries = entries(&image, &entity);
    match entity {
        ConfigEntity::Topic(name) if image.topic(name.as_str()).is_none() => Err(not_found(name)),
        ConfigEntity::Topic(_) => {
            Ok(broker.config().describe_topic(entries, &dynamic, |name| is_asked(resource, name)))
        }
        ConfigEntity::Group(_) => Ok(broker.config().describe_group(entries, &dynamic)),
        ConfigEntity::ClusterDefault => Ok(broker.config().describe_cluster_default(entries)),
        ConfigEntity::Broker(id) if id == broker.id() => {
            let mut rows = broker.config().describe_broker(id, &dynamic);
            rows.extend(reports.iter().cloned());
            Ok(rows)
        }
        ConfigEntity::Broker(id) => Err(Refusal::invalid(format!(
            "broker {} returns only its own configuration: send the request to broker {id}",
            broker.id()
        ))),
        ConfigEntity::ClientMetrics(_)
        | ConfigEntity::User(_)
        | ConfigEntity::Token(_)
        | ConfigEntity::Quota(_) => Err(Refusal::invalid("client metrics have no configuration here")),
    }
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
