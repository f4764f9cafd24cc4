//! ListConfigResources (key 74), v0-1. Lists resources that have a configuration (KIP-1142). v0: client
//! metrics only. v1: the requested types, or all.
//!
//! - Topics, brokers and their loggers are always listed, groups only if they have their own configuration.
//! - Client metrics (16) are not supported: none are listed.

use kafka_protocol::messages::list_config_resources_response::ConfigResource;
use kafka_protocol::messages::{ListConfigResourcesRequest, ListConfigResourcesResponse};
use ketcd_base::types::MaybeFuture;
use ketcd_metadata::image::{ClusterImage, ConfigEntity};
use ketcd_protocol::error::ErrorCode;

use super::dispatch::access::{Access, Operation};
use super::dispatch::endpoint::{Api, RequestContext, Versions};
use super::dispatch::wire::{
    RESOURCE_BROKER, RESOURCE_BROKER_LOGGER, RESOURCE_GROUP, RESOURCE_TOPIC, endpoint_of, text,
};

const RESOURCE_CLIENT_METRICS: i8 = 16;
const ALL: [i8; 5] =
    [RESOURCE_TOPIC, RESOURCE_BROKER, RESOURCE_BROKER_LOGGER, RESOURCE_CLIENT_METRICS, RESOURCE_GROUP];

impl Api for ListConfigResourcesRequest {
    const VERSIONS: Versions = 0..=1;

    fn handle(self, context: RequestContext, access: Access) -> MaybeFuture<Self::Response> {
        let asked = match self.resource_types.as_slice() {
            _ if context.version == 0 => &[RESOURCE_CLIENT_METRICS][..],
            [] => &ALL[..],
            asked => asked,
        };
        let is_known = asked.iter().all(|one| ALL.contains(one));
        let checked = if is_known { Ok(()) } else { Err(ErrorCode::UnsupportedVersion) };
        if let Err(error) = access.cluster(Operation::DescribeConfigs).and(checked) {
            return MaybeFuture::Ready(ListConfigResourcesResponse::default().with_error_code(error.code()));
        }
        let image = context.broker.image();
        let listed = ALL.iter().filter(|one| asked.contains(one)).flat_map(|one| {
            let names = names(&image, *one, &context.connection.listener);
            names
                .into_iter()
                .map(|name| ConfigResource::default().with_resource_name(text(name)).with_resource_type(*one))
        });
        MaybeFuture::Ready(ListConfigResourcesResponse::default().with_config_resources(listed.collect()))
    }
}

fn names(image: &ClusterImage, resource_type: i8, listener: &str) -> Vec<String> {
    match resource_type {
        RESOURCE_TOPIC => image.topic_names.keys().map(ToString::to_string).collect(),
        RESOURCE_BROKER | RESOURCE_BROKER_LOGGER => {
            let reachable =
                image.brokers.values().filter(|one| endpoint_of(&one.endpoints, listener).is_some());
            reachable.map(|broker| broker.id.to_string()).collect()
        }
        RESOURCE_GROUP => {
            let groups = image.configs.iter().filter_map(|(entity, entries)| match entity {
                ConfigEntity::Group(name) if !entries.is_empty() => Some(name.clone()),
                _ => None,
            });
            groups.collect()
        }
        _ => Vec::new(),
    }
}
