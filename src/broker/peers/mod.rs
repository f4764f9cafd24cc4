//! Short requests to other brokers over Kafka's protocol.

pub(super) mod pool;

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use serde::de::DeserializeOwned;

use self::pool::BrokerRequest;
use super::Broker;
use super::replica_fetcher::address_of;
use crate::client::{BrokerConn, ClientError};
use crate::security::client::ClientSecurity;
use crate::types::BrokerId;

/// Other brokers show this name in their logs and metrics.
const CLIENT_ID: &str = "ketcd-broker";
/// Time limit for opening a connection, and for each response.
pub(super) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

impl Broker {
    /// How this broker connects to others.
    pub const fn security(&self) -> &Arc<ClientSecurity> {
        &self.security
    }

    /// Connects to another broker; `None` if it is not registered.
    async fn connect(&self, to: BrokerId) -> Result<Option<BrokerConn>, ClientError> {
        let listener = self.broker_config().replication.inter_broker_listener.as_deref();
        let Some(address) = self.image().brokers.get(&to).and_then(|broker| address_of(broker, listener))
        else {
            return Ok(None);
        };
        BrokerConn::connect_as(&self.security, &address, CLIENT_ID, RESPONSE_TIMEOUT).await.map(Some)
    }

    /// The other registered brokers.
    pub(super) fn others(&self) -> Vec<BrokerId> {
        self.image().brokers.keys().copied().filter(|id| *id != self.id()).collect()
    }

    /// Reads a list that every other registered broker reports as the entry `name` of its configuration.
    pub(super) async fn lists_of_others<T: DeserializeOwned>(
        &self,
        name: &str,
    ) -> Vec<(BrokerId, Result<Vec<T>, String>)> {
        let lists = self.others().into_iter().map(|id| async move {
            let list = match self.ask_broker(id, &ReadReport(id, name)).await {
                Ok(json) => serde_json::from_str(json.as_deref().unwrap_or("[]"))
                    .map_err(|error| format!("broker {id} returns an unreadable list: {error}")),
                // Without an error, its session has ended since the list was made.
                Err(error) => Err(format!("broker {id} does not respond: {}", error?)),
            };
            Some((id, list))
        });
        join_all(lists).await.into_iter().flatten().collect()
    }
}

struct ReadReport<'a>(BrokerId, &'a str);

impl BrokerRequest for ReadReport<'_> {
    type Response = Option<String>;

    async fn send(&self, peer: &mut BrokerConn) -> Result<Self::Response, ClientError> {
        peer.broker_config_entry(self.0.get(), self.1).await
    }
}
