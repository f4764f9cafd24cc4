//! Short requests to other brokers over Kafka's protocol.

pub(super) mod pool;

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use serde::de::DeserializeOwned;

use super::Broker;
use super::replica_fetcher::address_of;
use crate::client::{BrokerConn, ClientError};
use crate::security::client::ClientSecurity;
use crate::types::BrokerId;

/// Time limit for opening a connection, and for each response.
pub(super) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

impl Broker {
    /// How this broker connects to others.
    pub const fn security(&self) -> &Arc<ClientSecurity> {
        &self.security
    }

    /// Connects to another broker; `None` if it is not registered. That broker shows `client_id` in its logs and metrics.
    pub(super) async fn connect(
        &self,
        to: BrokerId,
        client_id: &str,
    ) -> Result<Option<BrokerConn>, ClientError> {
        let listener = self.broker_config().replication.inter_broker_listener.as_deref();
        let address = self.image().brokers.get(&to).and_then(|broker| address_of(broker, listener));
        match address {
            Some(address) => {
                BrokerConn::connect_as(&self.security, &address, client_id, RESPONSE_TIMEOUT).await.map(Some)
            }
            None => Ok(None),
        }
    }

    /// Connects to all other registered brokers concurrently.
    pub(super) async fn connect_to_others(
        &self,
        client_id: &str,
    ) -> Vec<(BrokerId, Result<BrokerConn, ClientError>)> {
        let others: Vec<BrokerId> =
            self.image().brokers.keys().copied().filter(|id| *id != self.id()).collect();
        let connected = others.into_iter().map(|id| async move {
            // Its session may have ended since the list was made.
            Some((id, self.connect(id, client_id).await.transpose()?))
        });
        join_all(connected).await.into_iter().flatten().collect()
    }

    /// Reads a list that every registered broker reports as the entry `name` of its configuration.
    pub(super) async fn lists_of_others<T: DeserializeOwned>(
        &self,
        client_id: &str,
        name: &str,
    ) -> Vec<(BrokerId, Result<Vec<T>, String>)> {
        let peers = self.connect_to_others(client_id).await;
        let answers = peers.into_iter().map(|(id, peer)| async move {
            let answer = async { peer?.broker_config_entry(id.get(), name).await };
            let answer = answer.await.map_err(|error| format!("broker {id} does not respond: {error}"));
            let list = answer.and_then(|answer| {
                serde_json::from_str(answer.as_deref().unwrap_or("[]"))
                    .map_err(|error| format!("broker {id} returns an unreadable list: {error}"))
            });
            (id, list)
        });
        join_all(answers).await
    }
}
