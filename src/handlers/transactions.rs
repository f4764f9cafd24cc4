//! The requests of a producer's transactions: InitProducerId (key 22), v0-5; AddPartitionsToTxn (key 24),
//! v0-5; AddOffsetsToTxn (key 25), v0-4; EndTxn (key 26), v0-5.
//!
//! - InitProducerId: assigns an id to an idempotent producer, from a block that was reserved in etcd in
//!   advance, and id and epoch to a transactional one. The coordinator fences earlier instances and aborts
//!   their transaction. v3+: a transactional producer that continues after an error sends the id and epoch
//!   that it had (KIP-360).
//! - AddPartitionsToTxn v0-3: a producer sends one transaction. If a partition does not exist or belongs to
//!   an internal topic, none is added.
//! - AddPartitionsToTxn v4+: brokers send it, for many transactions, before the first batch of a transaction
//!   in a partition (KIP-890). `verify_only`: the transaction must have the partitions already.
//! - EndTxn: the response is sent when the decision is stored; the markers follow. v5+: the producer gets
//!   another epoch for its next transaction (KIP-890).

use ketcd_base::types::{MaybeFuture, Producer, ProducerId};
use ketcd_base::warn;
use ketcd_broker::Broker;
use ketcd_broker::requests::elements::each;
use ketcd_coordinator::transaction::command::{AddToTransaction, Ended, Init, TxnError};
use ketcd_coordinator::transaction::state::first;
use ketcd_metadata::Remedy;
use ketcd_protocol::error::ErrorCode;
use ketcd_protocol::messages::partition_errors::{PartitionError, PartitionErrors};
use ketcd_protocol::messages::transactions::{
    AddOffsetsToTxn, AddOffsetsToTxnResponse, AddPartitionsToTxn, AddPartitionsToTxnResponse, EndTxn,
    EndTxnResponse, InitProducerId, InitProducerIdResponse, NO_PRODUCER,
};

use super::dispatch::access::{Access, Operation, ResourceType};
use super::dispatch::endpoint::{Api, RequestContext, Versions};
use super::dispatch::wire::is_internal;
use super::dispatch::wire_groups::poll_in_order;
use super::errors;

/// First version of InitProducerId whose clients know PRODUCER_FENCED.
const INIT_KNOWS_FENCED: i16 = 4;
/// First version of AddPartitionsToTxn, AddOffsetsToTxn and EndTxn whose clients know PRODUCER_FENCED.
const KNOWS_FENCED: i16 = 2;
/// First version of AddPartitionsToTxn that only brokers send.
const BETWEEN_BROKERS: i16 = 4;
/// First version of EndTxn with a new epoch for each transaction.
const NEW_EPOCHS: i16 = 5;
/// Every client retries after this error. Kafka returns it too while it has no block of producer ids.
const RETRY: ErrorCode = ErrorCode::CoordinatorLoadInProgress;

impl Api for InitProducerId {
    const VERSIONS: Versions = 0..=5;

    fn handle(self, context: RequestContext, access: Access) -> MaybeFuture<Self::Response> {
        let may_write =
            || access.may(|permissions| permissions.allows_some(Operation::Write, ResourceType::Topic));
        let allowed = match &self.id {
            Some(id) => access.transactional_id(Operation::Write, id),
            // Whoever may write to a topic may also do it with an idempotent producer.
            None if may_write() => Ok(()),
            None => access.cluster(Operation::IdempotentWrite),
        };
        if let Err(code) = allowed {
            return MaybeFuture::Ready(response(Err(code)));
        }
        if self.id.is_some() {
            return transactional(&context, self);
        }
        if let Some(id) = context.broker.cx.metadata.try_next_producer_id() {
            return MaybeFuture::Ready(response(Ok(first(id))));
        }
        let broker = context.broker.clone();
        MaybeFuture::Pending(Box::pin(async move { response(fresh_producer_id(&broker).await.map(first)) }))
    }
}

fn transactional(context: &RequestContext, request: InitProducerId) -> MaybeFuture<InitProducerIdResponse> {
    let expected = match (request.producer.id.get(), request.producer.epoch.get()) {
        _ if request.producer == NO_PRODUCER => None,
        (0.., 0..) => Some(request.producer),
        _ => return MaybeFuture::Ready(response(Err(ErrorCode::InvalidRequest))),
    };
    let id = request.id.unwrap_or_default();
    let init = Init { id, timeout_ms: request.timeout_ms, expected, fresh: None };
    let broker = context.broker.clone();
    let version = context.version;
    poll_in_order(async move {
        let ask = |fresh| broker.coordinators.transaction.ask(&init.id, Init { fresh, ..init.clone() });
        let given = ended(&broker, ask).await;
        response(given.map_err(|code| known_error(code, version, INIT_KNOWS_FENCED)))
    })
}

fn response(given: Result<Producer, ErrorCode>) -> InitProducerIdResponse {
    match given {
        Ok(producer) => InitProducerIdResponse { producer, ..InitProducerIdResponse::default() },
        Err(error) => InitProducerIdResponse::with_error(error),
    }
}

impl Api for AddPartitionsToTxn {
    const VERSIONS: Versions = 0..=5;

    fn handle(self, context: RequestContext, access: Access) -> MaybeFuture<Self::Response> {
        let broker = context.broker.clone();
        let version = context.version;
        poll_in_order(async move {
            let AddPartitionsToTxn { transactions, id, producer, partitions } = self;
            let mut response = AddPartitionsToTxnResponse::default();
            if version >= BETWEEN_BROKERS {
                if let Err(error) = access.cluster(Operation::ClusterAction) {
                    return AddPartitionsToTxnResponse::with_error(error);
                }
                let added = each(transactions, |transaction| async {
                    (transaction.id.clone(), add(&broker, &access, version, transaction).await)
                });
                response.transactions = added.await;
            } else {
                let transaction = AddToTransaction { id, producer, verify_only: false, partitions };
                response.topics = add(&broker, &access, version, transaction).await;
            }
            response
        })
    }
}

/// Adds all partitions or none, and returns the result of each.
async fn add(
    broker: &Broker,
    access: &Access,
    version: i16,
    transaction: AddToTransaction,
) -> PartitionErrors {
    let image = broker.image();
    let id = transaction.id.clone();
    let check = |topic: &str| {
        access.transactional_id(Operation::Write, &id)?;
        access.topic(Operation::Write, topic)
    };
    let cause = |topic: &str, index| {
        let exists = || image.topic(topic).is_some_and(|topic| topic.partition(index).is_some());
        // Offsets are added by AddOffsetsToTxn and by brokers. EndTxn would write markers into the logs of
        // the coordinators.
        let is_of_client = version < BETWEEN_BROKERS;
        if is_of_client && let Err(code) = check(topic) {
            Some(code)
        } else if is_of_client && is_internal(topic) {
            Some(ErrorCode::TopicAuthorizationFailed)
        } else {
            (!exists()).then_some(ErrorCode::UnknownTopicOrPartition)
        }
    };
    let partitions = transaction.partitions.clone();
    let code = if partitions.iter().any(|(topic, index)| cause(topic, index).is_some()) {
        ErrorCode::OperationNotAttempted
    } else {
        let code = broker.coordinators.transaction.ask(&id, transaction).await.unwrap_or_else(|code| code);
        known_error(code, version, KNOWS_FENCED)
    };
    let results = partitions.topics().map(|(topic, indexes)| {
        let error = |index| cause(topic, index).unwrap_or(code);
        let results = indexes.iter().map(|index| PartitionError { index: *index, error: error(*index) });
        (topic.clone(), results.collect())
    });
    results.collect()
}

impl Api for AddOffsetsToTxn {
    const VERSIONS: Versions = 0..=4;

    fn handle(self, context: RequestContext, access: Access) -> MaybeFuture<Self::Response> {
        let version = context.version;
        let AddOffsetsToTxn { id, producer, group } = self;
        if let Err(error) = check(&access, &id, &group) {
            return MaybeFuture::Ready(AddOffsetsToTxnResponse::with_error(error));
        }
        let partitions = context.broker.transactions.partition_of_group(&group);
        let add = AddToTransaction { id: id.clone(), producer, verify_only: false, partitions };
        let added = context.broker.coordinators.transaction.ask(&id, add);
        poll_in_order(async move {
            let code = added.await.unwrap_or_else(|code| code);
            AddOffsetsToTxnResponse::with_error(known_error(code, version, KNOWS_FENCED))
        })
    }
}

impl Api for EndTxn {
    const VERSIONS: Versions = 0..=5;

    fn handle(mut self, context: RequestContext, access: Access) -> MaybeFuture<Self::Response> {
        if let Err(error) = access.transactional_id(Operation::Write, &self.id) {
            return MaybeFuture::Ready(EndTxnResponse::with_error(error));
        }
        let broker = context.broker.clone();
        let version = context.version;
        self.bumps_epoch = version >= NEW_EPOCHS;
        poll_in_order(async move {
            let ask = |fresh| broker.coordinators.transaction.ask(&self.id, EndTxn { fresh, ..self.clone() });
            match ended(&broker, ask).await {
                Ok(producer) => EndTxnResponse { producer, ..EndTxnResponse::default() },
                Err(code) => EndTxnResponse::with_error(known_error(code, version, KNOWS_FENCED)),
            }
        })
    }
}

/// The error for this version of a request. Before version `first`, clients do not know PRODUCER_FENCED.
const fn known_error(code: ErrorCode, version: i16, first: i16) -> ErrorCode {
    match code {
        ErrorCode::ProducerFenced if version < first => ErrorCode::InvalidProducerEpoch,
        code => code,
    }
}

/// The error for this version of a request. Before version `first`, clients do not know TRANSACTION_ABORTABLE
/// (KIP-890).
pub const fn known_abortable(code: ErrorCode, version: i16, first: i16) -> ErrorCode {
    match code {
        ErrorCode::TransactionAbortable if version < first => ErrorCode::InvalidTxnState,
        code => code,
    }
}

/// Whether the client may commit offsets of this group in this transaction.
pub fn check(access: &Access, transactional_id: &str, group: &str) -> Result<(), ErrorCode> {
    access.transactional_id(Operation::Write, transactional_id)?;
    access.group(Operation::Read, group)
}

/// An unused producer id.
async fn fresh_producer_id(broker: &Broker) -> Result<ProducerId, ErrorCode> {
    broker.cx.metadata.next_producer_id().await.map_err(|cause| {
        warn!(%cause, "no producer id is available");
        if cause.remedy() == Remedy::OtherRequest { errors::of_metadata(&cause) } else { RETRY }
    })
}

/// Sends a request to the coordinator: without a fresh producer id, and again with one if the coordinator
/// needs it.
async fn ended<F>(broker: &Broker, ask: impl Fn(Option<ProducerId>) -> F) -> Result<Producer, ErrorCode>
where
    F: Future<Output = Result<Ended, ErrorCode>>,
{
    let mut fresh = None;
    loop {
        match ask(fresh).await? {
            Err(TxnError::NeedsProducerId) => fresh = Some(fresh_producer_id(broker).await?),
            ended => return ended.map_err(TxnError::code),
        }
    }
}
