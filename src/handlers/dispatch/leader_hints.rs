//! The addresses of new leaders, which Produce and both kinds of Fetch send with their errors (KIP-951).

use ketcd_base::types::BrokerId;
use ketcd_protocol::messages::produce::NodeEndpoint;

use super::endpoint::RequestContext;
use super::wire::{endpoint_of, text};

/// Returns the endpoints of the leaders that a response names, for this connection's listener.
pub fn node_endpoints(context: &RequestContext, leaders: &[BrokerId]) -> Vec<NodeEndpoint> {
    if leaders.is_empty() {
        return Vec::new();
    }

    let image = context.broker.image();
    let named = image.brokers.values().filter(|broker| leaders.contains(&broker.id));
    let endpoints = named.filter_map(|broker| {
        let endpoint = endpoint_of(&broker.endpoints, &context.connection.listener)?;
        Some(NodeEndpoint {
            node_id: broker.id.get(),
            host: text(&endpoint.host),
            port: i32::from(endpoint.port),
            rack: broker.rack.as_ref().map(text),
        })
    });
    endpoints.collect()
}
