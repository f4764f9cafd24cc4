//! Transactions in the partitions of this broker, and the requests to other brokers that they need.
//!
//! - [`append`] appends the batches of transactional producers.
//! - [`confirm`] asks the coordinator whether a partition belongs to a transaction.
//! - [`markers`] writes the markers that end a transaction, here and on other brokers.

pub mod append;
pub mod confirm;
pub mod markers;

use std::sync::Arc;

use self::confirm::CheckQueues;
use super::context::BrokerContext;
use super::coordinators::Coordinators;
use super::peers::Peers;

/// Connects the transaction coordinators to the leaders of partitions.
pub struct Transactions {
    cx: Arc<BrokerContext>,
    peers: Arc<Peers>,
    coordinators: Arc<Coordinators>,
    checks: CheckQueues,
}

impl Transactions {
    pub fn new(cx: Arc<BrokerContext>, peers: Arc<Peers>, coordinators: Arc<Coordinators>) -> Arc<Self> {
        Arc::new(Self { cx, peers, coordinators, checks: CheckQueues::default() })
    }
}
