//! DescribeCluster (key 60), v0-2. The brokers, the controller and the cluster's id.
//!
//! - v1 endpoint type: only brokers (1) are served; controllers (2) are not a separate quorum here (KIP-919).
//! - v2 can include fenced brokers: those without a registration that were not unregistered, with their last
//!   address (KIP-1073).

use kafka_protocol::messages::describe_cluster_response::DescribeClusterBroker;
use kafka_protocol::messages::{DescribeClusterRequest, DescribeClusterResponse};
use ketcd_base::types::{BrokerId, MaybeFuture};
use ketcd_broker::admin::leaving::has_left;
use ketcd_metadata::image::{ClusterImage, Endpoint};
use ketcd_protocol::error::ErrorCode;

use super::dispatch::access::Access;
use super::dispatch::endpoint::{Api, RequestContext, Versions};
use super::dispatch::wire::{NONE, OPERATIONS_OMITTED, broker_id, endpoint_of, text};

const ENDPOINT_BROKERS: i8 = 1;

impl Api for DescribeClusterRequest {
    const VERSIONS: Versions = 0..=2;

    fn handle(self, context: RequestContext, access: Access) -> MaybeFuture<Self::Response> {
        let response = DescribeClusterResponse::default();
        if context.version >= 1 && self.endpoint_type != ENDPOINT_BROKERS {
            let message = text("this is a broker endpoint: there are no controller endpoints");
            let refused = response.with_error_code(ErrorCode::MismatchedEndpointType.code());
            return MaybeFuture::Ready(refused.with_error_message(Some(message)));
        }
        let image = context.broker.image();
        let listener = &context.connection.listener;
        let live = image.brokers.values();
        let mut brokers: Vec<DescribeClusterBroker> =
            live.filter_map(|live| broker(live.id, &live.endpoints, live.rack.as_ref(), listener)).collect();
        if self.include_fenced_brokers {
            brokers.extend(fenced_brokers(&image, listener));
        }
        let operations = if self.include_cluster_authorized_operations {
            access.cluster_operations()
        } else {
            OPERATIONS_OMITTED
        };
        let controller = image.controller.map_or(NONE, |(controller, _)| controller.get());
        let response = response
            .with_endpoint_type(ENDPOINT_BROKERS)
            .with_cluster_id(text(&image.cluster_id))
            .with_controller_id(kafka_protocol::messages::BrokerId(controller))
            .with_cluster_authorized_operations(operations);
        MaybeFuture::Ready(response.with_brokers(brokers))
    }
}

fn fenced_brokers(image: &ClusterImage, listener: &str) -> impl Iterator<Item = DescribeClusterBroker> {
    let is_away = |id: &BrokerId| !image.brokers.contains_key(id) && !has_left(image, *id);
    let away = image.broker_meta.iter().filter(move |(id, _)| is_away(id));
    away.filter_map(|(id, meta)| {
        let fenced = broker(*id, &meta.endpoints, meta.rack.as_ref(), listener)?.with_is_fenced(true);
        // In the rehearsal of a restore, the original broker may run at that address, with the same ids.
        if image.is_store_read_only() {
            return Some(fenced.with_host(text("")).with_port(NONE));
        }
        Some(fenced)
    })
}

/// Returns a broker with its address for clients of `listener`; `None` if it does not have that listener.
fn broker(
    id: BrokerId,
    endpoints: &[Endpoint],
    rack: Option<&String>,
    listener: &str,
) -> Option<DescribeClusterBroker> {
    let endpoint = endpoint_of(endpoints, listener)?;
    let broker = DescribeClusterBroker::default().with_broker_id(broker_id(id)).with_rack(rack.map(text));
    Some(broker.with_host(text(&endpoint.host)).with_port(i32::from(endpoint.port)))
}
