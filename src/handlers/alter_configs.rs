//! IncrementalAlterConfigs (key 44), v0-1: single operations on the configuration of topics, brokers and
//! groups (KIP-339). AlterConfigs (key 33), v0-2, replaces the whole configuration: keys that are not named
//! return to their defaults. It is deprecated, but older tools still use it.
//!
//! - Operations: 0 set, 1 delete, 2 append, 3 subtract (the last two on lists).
//! - Resources: 2 topic, 4 broker (empty name: all brokers), 8 this broker's loggers, 32 group.
//! - Only in ketcd: 97 the limits of a prefix, 98 the mark of a mirror ([`ketcd_client::requests::mirrors`]).

use kafka_protocol::messages::{
    AlterConfigsRequest, AlterConfigsResponse, IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResponse, alter_configs_request, alter_configs_response,
    incremental_alter_configs_request as incremental_request,
    incremental_alter_configs_response as incremental_response,
};
use ketcd_base::types::TopicName;
use ketcd_broker::admin::configs::ConfigChange;
use ketcd_broker::errors::ApiError;
use ketcd_broker::requests::elements::{Deadline, each};
use ketcd_client::requests::configs::RESOURCE_LIMITS;
use ketcd_client::requests::mirrors::{CHANGES_KEY, RESOURCE_MIRROR};
use ketcd_config::{AlterOp, Change};

use super::broker_loggers;
use super::dispatch::access::{Access, Operation};
use super::dispatch::endpoint::{AsyncApi, RequestContext, Versions};
use super::dispatch::outcome::{check_once, with_outcome};
use super::dispatch::wire::{RESOURCE_BROKER_LOGGER, config_entity, repeated};

/// Changes the configuration of each resource, or only validates the changes. `$change` returns the change of
/// a resource. The types of both APIs have equal fields.
macro_rules! altered {
    ($request:ident, $context:ident, $access:ident, $change:ident, $result:ty) => {{
        let named = $request.resources.iter().map(|one| (one.resource_type, one.resource_name.clone()));
        let repeated = repeated(named);
        let deadline = Deadline::without_timeout();
        let results = each(&$request.resources, |resource| async {
            let named = (resource.resource_type, resource.resource_name.clone());
            let altered = async {
                if named.0 == RESOURCE_BROKER_LOGGER {
                    check_once(&repeated, &named, "resource")?;
                    let change = $change(resource)?;
                    let validate_only = $request.validate_only;
                    return broker_loggers::alter(&$context, &$access, &named.1, &change, validate_only);
                }
                if named.0 == RESOURCE_MIRROR {
                    $access.topic(Operation::Alter, &named.1)?;
                    check_once(&repeated, &named, "resource")?;
                    let change = $change(resource)?;
                    deadline.start_element()?;
                    return change_mark(&$context, &named.1, &change, $request.validate_only).await;
                }
                if named.0 == RESOURCE_LIMITS {
                    $access.cluster(Operation::Alter)?;
                    check_once(&repeated, &named, "resource")?;
                    let change = $change(resource)?;
                    deadline.start_element()?;
                    let (admin, who) = (&$context.broker.admin, $context.who());
                    return admin.alter_limits(&named.1, change, $request.validate_only, &who).await;
                }

                let entity = config_entity(&$access, Operation::AlterConfigs, named.0, &named.1)?;
                check_once(&repeated, &named, "resource")?;
                let change = $change(resource)?;
                deadline.start_element()?;
                let who = $context.who();
                $context.broker.admin.alter_config(entity, change, $request.validate_only, &who).await
            };
            let result = <$result>::default().with_error_message(None);
            let result = with_outcome!(result, altered.await);
            result.with_resource_type(named.0).with_resource_name(named.1)
        });
        results.await
    }};
}

/// Changes the mark of the mirror `topic`.
async fn change_mark(
    context: &RequestContext,
    topic: &str,
    change: &ConfigChange,
    validate_only: bool,
) -> Result<(), ApiError> {
    let json = match change.keys.as_slice() {
        [Change { name, op: AlterOp::Set, value: Some(json) }] if name == CHANGES_KEY && !change.replace => {
            json
        }
        _ => {
            return Err(ApiError::invalid(format!(
                "the mark of a mirror is changed by an IncrementalAlterConfigs that sets only {CHANGES_KEY:?}"
            )));
        }
    };
    context.broker.admin.change_mark(TopicName::new(topic)?, json, validate_only, &context.who()).await
}

impl AsyncApi for AlterConfigsRequest {
    const VERSIONS: Versions = 0..=2;

    async fn handle(self, context: RequestContext, access: Access) -> Self::Response {
        let altered =
            altered!(self, context, access, whole, alter_configs_response::AlterConfigsResourceResponse);
        AlterConfigsResponse::default().with_responses(altered)
    }
}

fn whole(resource: &alter_configs_request::AlterConfigsResource) -> Result<ConfigChange, ApiError> {
    let keys = resource.configs.iter().map(|config| Change {
        name: config.name.to_string(),
        op: AlterOp::Set,
        value: config.value.as_ref().map(ToString::to_string),
    });
    Ok(ConfigChange { replace: true, keys: keys.collect() })
}

impl AsyncApi for IncrementalAlterConfigsRequest {
    const VERSIONS: Versions = 0..=1;

    async fn handle(self, context: RequestContext, access: Access) -> Self::Response {
        let altered =
            altered!(self, context, access, operations, incremental_response::AlterConfigsResourceResponse);
        IncrementalAlterConfigsResponse::default().with_responses(altered)
    }
}

fn operations(resource: &incremental_request::AlterConfigsResource) -> Result<ConfigChange, ApiError> {
    let keys = resource.configs.iter().map(|config| {
        let name = config.name.to_string();
        let op = AlterOp::from_code(config.config_operation).ok_or_else(|| {
            ApiError::invalid(format!("operation {} of key {name:?} is unknown", config.config_operation))
        })?;
        Ok(Change { name, op, value: config.value.as_ref().map(ToString::to_string) })
    });
    Ok(ConfigChange { replace: false, keys: keys.collect::<Result<_, ApiError>>()? })
}
