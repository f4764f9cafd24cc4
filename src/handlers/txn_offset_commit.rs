//! TxnOffsetCommit (key 28), v0-6. Commits the offsets of a group as part of a transaction: they count when
//! it is committed.
//!
//! - v3+: member and generation are checked (KIP-447).
//! - v5+: the request adds the group to the transaction, without AddOffsetsToTxn before it (KIP-890).
//! - v6: topic ids, and the errors of OffsetCommit for an unknown group and a stale member epoch (KIP-1319).

use ketcd_base::types::MaybeFuture;
use ketcd_broker::Broker;
use ketcd_coordinator::group::command::{
    CommitPartition, CommitTopic, OffsetCommit, PartitionErrors, TransactionOffsetCommit,
    TransactionOffsetCommitResult,
};
use ketcd_coordinator::transaction::command::AddToTransaction;
use ketcd_protocol::error::ErrorCode;
use ketcd_protocol::messages::offsets::{CommittedTopic, OffsetCommitResponse};
use ketcd_protocol::messages::transactions::{TxnCommittedTopic, TxnOffsetCommit, TxnOffsetCommitResponse};

use super::dispatch::access::Access;
use super::dispatch::endpoint::{Api, RequestContext, Versions};
use super::dispatch::wire_groups::poll_in_order;
use super::offset_commit::{fill_topics, take_refused};
use super::transactions::{check, known_abortable};

const FIRST_VERSION_WITH_TRANSACTION_ABORTABLE: i16 = 4;
const FIRST_VERSION_THAT_ADDS_THE_GROUP: i16 = 5;
const FIRST_VERSION_WITH_TOPIC_IDS: i16 = 6;

impl Api for TxnOffsetCommit {
    const VERSIONS: Versions = 0..=6;

    fn handle(self, context: RequestContext, access: Access) -> MaybeFuture<Self::Response> {
        let adds_group = context.version >= FIRST_VERSION_THAT_ADDS_THE_GROUP;
        let add = AddToTransaction {
            id: self.id.clone(),
            producer: self.producer,
            partitions: context.broker.transactions.partition_of_group(&self.group),
            verify_only: !adds_group,
        };
        let allowed = check(&access, &self.id, &self.group);
        let has_ids = context.version >= FIRST_VERSION_WITH_TOPIC_IDS;
        let mut commit = OffsetCommit { knows_stale_epoch: has_ids, ..ordinary(self) };
        let unknown = if has_ids { ErrorCode::UnknownTopicId } else { ErrorCode::UnknownTopicOrPartition };
        let mut response = take_refused(&context.broker.image(), &access, allowed, &mut commit, unknown);
        if commit.topics.is_empty() {
            return MaybeFuture::Ready(transactional(response));
        }
        let broker = context.broker.clone();
        let version = context.version;
        poll_in_order(async move {
            let committed = commit_in_transaction(&broker, commit, add).await;
            let committed = committed.map_err(|error| match error {
                // Older clients do not know the code (`KafkaApis.handleTxnOffsetCommitRequest`).
                ErrorCode::CoordinatorLoadInProgress if version < 2 => ErrorCode::CoordinatorNotAvailable,
                error => known_abortable(error, version, FIRST_VERSION_WITH_TRANSACTION_ABORTABLE),
            });
            fill_topics(&mut response.topics, committed);
            transactional(response)
        })
    }
}

/// Commits the offsets. Before the first ones of a transaction, the transaction coordinator must confirm it.
async fn commit_in_transaction(
    broker: &Broker,
    commit: OffsetCommit,
    add: AddToTransaction,
) -> Result<PartitionErrors, ErrorCode> {
    let ask = |verification| {
        let commit = TransactionOffsetCommit { commit: commit.clone(), producer: add.producer, verification };
        broker.coordinators.group.ask(&commit.commit.group.clone(), commit)
    };
    let verification = match ask(None).await? {
        TransactionOffsetCommitResult::Done(topics) => return Ok(topics),
        TransactionOffsetCommitResult::Unverified(number) => number,
    };
    broker.transactions.add_to_transaction(add.clone()).await.map_err(known_to_clients)?;
    match ask(Some(verification)).await? {
        TransactionOffsetCommitResult::Done(topics) => Ok(topics),
        // The transaction ended meanwhile.
        TransactionOffsetCommitResult::Unverified(_) => Err(ErrorCode::CoordinatorLoadInProgress),
    }
}

/// The error for clients, which do not expect every error of the transaction coordinator here
/// (`GroupCoordinatorService`).
const fn known_to_clients(code: ErrorCode) -> ErrorCode {
    match code {
        ErrorCode::ProducerFenced => ErrorCode::InvalidProducerEpoch,
        ErrorCode::NotCoordinator | ErrorCode::CoordinatorNotAvailable => {
            ErrorCode::CoordinatorLoadInProgress
        }
        code => code,
    }
}

/// The request in the form of OffsetCommit.
fn ordinary(request: TxnOffsetCommit) -> OffsetCommit {
    let topics = request.topics.into_iter().map(|topic| {
        let partitions = topic.partitions.into_iter().map(|partition| CommitPartition {
            index: partition.index,
            offset: partition.offset,
            leader_epoch: partition.leader_epoch,
            metadata: partition.metadata,
            ..CommitPartition::default()
        });
        CommitTopic { name: topic.name, id: topic.id, partitions: partitions.collect() }
    });
    OffsetCommit {
        group: request.group,
        member: request.member,
        instance: request.instance,
        generation: request.generation,
        topics: topics.collect(),
        ..OffsetCommit::default()
    }
}

fn transactional(response: OffsetCommitResponse) -> TxnOffsetCommitResponse {
    let convert = |CommittedTopic { name, id, partitions }| TxnCommittedTopic { name, id, partitions };
    let topics = response.topics.into_iter().map(convert).collect();
    TxnOffsetCommitResponse { topics, ..TxnOffsetCommitResponse::default() }
}
