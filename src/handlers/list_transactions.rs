//! ListTransactions (key 66), v0-2, and DescribeTransactions (key 65), v0: the transactional ids that this
//! broker coordinates, and their state (KIP-664).
//!
//! Filters of the list: states and producer ids; v1+ transactions that are open for longer than a duration;
//! v2+ a pattern of transactional ids (KIP-1152). Kafka's filter by duration also returns completed
//! transactions. Here it does not, because operators use it to find the transactions that hang.

use std::collections::BTreeSet;

use kafka_protocol::messages::list_transactions_response::TransactionState;
use kafka_protocol::messages::{
    ListTransactionsRequest, ListTransactionsResponse, ProducerId as WireProducerId,
    TransactionalId as WireTransactionalId,
};
use ketcd_base::types::{MaybeFuture, Millis};
use ketcd_broker::requests::elements::each;
use ketcd_coordinator::group::regex::TopicPattern;
use ketcd_coordinator::transaction::command::{Describe, DescribedTransaction, List};
use ketcd_coordinator::transaction::state::State;
use ketcd_protocol::error::ErrorCode;
use ketcd_protocol::messages::transactions::{DescribeTransactions, DescribeTransactionsResponse};

use super::dispatch::access::{Access, Operation, ResourceType};
use super::dispatch::endpoint::{Api, RequestContext, Versions};
use super::dispatch::wire::{keep_first, text};
use super::dispatch::wire_groups::poll_in_order;

impl Api for ListTransactionsRequest {
    const VERSIONS: Versions = 0..=2;

    fn handle(self, context: RequestContext, access: Access) -> MaybeFuture<Self::Response> {
        let refused = |code: ErrorCode| ListTransactionsResponse::default().with_error_code(code.code());
        let pattern = self.transactional_id_pattern.as_ref().filter(|pattern| !pattern.is_empty());
        let Ok(pattern) = pattern.map(|pattern| TopicPattern::new(pattern)).transpose() else {
            return MaybeFuture::Ready(refused(ErrorCode::InvalidRegularExpression));
        };
        let broker = context.broker.clone();
        poll_in_order(async move {
            let listed = match broker.coordinators.transaction.ask_all(List).await {
                Ok(listed) => listed,
                Err(code) => return refused(code),
            };
            let now = broker.cx.clock.latest_ms();
            let states: BTreeSet<&str> = self.state_filters.iter().map(|name| name.as_str()).collect();
            let producers: BTreeSet<i64> = self.producer_id_filters.iter().map(|id| id.0).collect();
            let is_long = |started_ms: Millis| now.saturating_sub(started_ms) > self.duration_filter;
            let wanted = listed.iter().flatten().filter(|one| {
                (states.is_empty() || states.contains(&*one.state))
                    && (producers.is_empty() || producers.contains(&one.producer.id.get()))
                    && (self.duration_filter < 0 || (one.started_ms >= 0 && is_long(one.started_ms)))
                    && pattern.as_ref().is_none_or(|pattern| pattern.matches(&one.id))
                    && access.sees(ResourceType::TransactionalId, &one.id)
            });
            let unknown = self.state_filters.iter().filter(|name| State::named(name).is_none());
            ListTransactionsResponse::default()
                .with_unknown_state_filters(unknown.cloned().collect())
                .with_transaction_states(wanted.map(line).collect())
        })
    }
}

fn line(one: &DescribedTransaction) -> TransactionState {
    TransactionState::default()
        .with_transactional_id(WireTransactionalId(text(&one.id)))
        .with_producer_id(WireProducerId(one.producer.id.get()))
        .with_transaction_state(text(&one.state))
}

impl Api for DescribeTransactions {
    const VERSIONS: Versions = 0..=0;

    fn handle(mut self, context: RequestContext, access: Access) -> MaybeFuture<Self::Response> {
        keep_first(&mut self.ids, Clone::clone);
        poll_in_order(async move {
            let described = each(self.ids, |id| async {
                let described = async {
                    access.transactional_id(Operation::Describe, &id)?;
                    let known =
                        context.broker.coordinators.transaction.ask(&id, Describe(id.clone())).await?;
                    let mut known = known.ok_or(ErrorCode::TransactionalIdNotFound)?;
                    known.partitions.0.retain(|topic, _| access.sees_topic(topic));
                    Ok(known)
                };
                let described = described.await;
                described.unwrap_or_else(|error| DescribedTransaction { error, id, ..Default::default() })
            });
            DescribeTransactionsResponse { transactions: described.await, throttle_time_ms: 0 }
        })
    }
}
