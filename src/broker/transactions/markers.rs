//! Writes the markers that end transactions.
//!
//! A marker for another broker may arrive late, after the producer's next transaction has begun. If both
//! transactions have the same producer epoch, the marker therefore names the transaction that it may end, as
//! [`state_id`](ketcd_protocol::state_id) describes.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::future::join_all;
use ketcd_base::types::mirror::MIRRORED_PRODUCER_BIT;
use ketcd_base::types::{Backoff, BrokerId};
use ketcd_base::{debug, warn};
use ketcd_client::{BrokerConn, ClientError};
use ketcd_coordinator::group::OFFSETS_TOPIC;
use ketcd_coordinator::group::command::{EndTransaction, MarkerRefusal};
use ketcd_coordinator::transaction::command::{Command, WriteMarkers};
use ketcd_coordinator::transaction::ends_marker;
use ketcd_coordinator::transaction::state::Partitions;
use ketcd_log::{AppendError, AppendOptions, Origin};
use ketcd_metadata::image::ClusterImage;
use ketcd_protocol::error::ErrorCode;
use ketcd_protocol::messages::transactions::{
    MarkerResult, MarkerResults, OpenTransaction, TxnMarker, WriteTxnMarkers, WriteTxnMarkersResponse,
};
use ketcd_protocol::records::marker::EndMarker;
use ketcd_protocol::state_id::StateId;
use ketcd_replication::{Acks, Partition, PartitionError};

use super::Transactions;
use crate::errors::of_partition;
use crate::peers::BrokerRequest;
use crate::requests::elements::each;

/// The pauses before markers that could not be written are tried again.
const BACKOFF: Backoff = Backoff::from_millis(10, 500);
/// How long a marker may wait for the replicas. After that it is written again, so a shorter time would never
/// end with slow replicas.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(30);
/// The version of WriteTxnMarkers that brokers send.
const WRITE_TXN_MARKERS_VERSION: i16 = 2;
/// The transaction version whose markers have a new epoch (KIP-890).
const NEW_EPOCH_VERSION: i8 = 2;

/// Runs the task of a coordinator until every partition has its marker, or is deleted.
pub(crate) async fn write_all(transactions: Weak<Transactions>, task: WriteMarkers) -> Command {
    let mut missing = task.partitions.clone();
    let mut failures = 0;
    loop {
        let Some(running) = transactions.upgrade() else { return std::future::pending().await };
        missing = running.write_markers(&task, &missing).await;
        drop(running);
        if missing.is_empty() {
            return Command::MarkersWritten(task);
        }
        failures += 1;
        tokio::time::sleep(BACKOFF.after(failures)).await;
    }
}

impl Transactions {
    /// Writes markers to partitions that this broker leads, and waits until the replicas have them. Returns
    /// the results of each marker.
    pub async fn write_markers_here(&self, markers: &[TxnMarker]) -> Vec<MarkerResults> {
        let writes: Vec<_> = markers.iter().flat_map(ends_of).collect();
        let results = each(writes, |(topic, index, end)| async move {
            let Err(refusal) = self.write_marker(topic, index, end).await else {
                return MarkerResult { index, ..MarkerResult::default() };
            };
            let open = match refusal {
                MarkerRefusal::OtherTransaction(open) => Some(open),
                MarkerRefusal::Code(code) => {
                    debug!(%topic, index, error = code.name(), "a marker is refused");
                    None
                }
            };
            MarkerResult { index, error: refusal.code(), open }
        });

        let mut results = results.await.into_iter();
        let mut take = |count| results.by_ref().take(count).collect();
        let by_topic = |marker: &TxnMarker| {
            marker.partitions.topics().map(|(topic, indexes)| (topic.clone(), take(indexes.len()))).collect()
        };
        markers.iter().map(by_topic).collect()
    }

    /// A mirror gets no marker (rule M1): it refuses to end a transaction of its source, and it has no
    /// records of this cluster's transactions.
    async fn write_marker(&self, topic: &str, index: i32, end: EndTransaction) -> Result<(), MarkerRefusal> {
        if topic == OFFSETS_TOPIC {
            // The coordinator applies the offsets of the transaction (rule T8).
            return self.coordinators.group.ask_partition(index, end).await.map_err(MarkerRefusal::Code)?;
        }
        let partition = self.cx.replica(topic, index).map_err(|error| MarkerRefusal::Code(error.code))?;
        if end.producer.id.get() < MIRRORED_PRODUCER_BIT && partition.log().config().is_mirror {
            return self.confirm_mirror(&partition);
        }

        let origin = Origin::Marker { has_new_epoch: end.has_new_epoch, may_end: end.may_end };
        let options = AppendOptions { origin, ..AppendOptions::default() };
        let batch = end.marker.batch(end.producer, self.cx.clock.latest_ms());
        let acks = Acks { all_within: Some(COMMIT_TIMEOUT), ..Acks::LEADER };
        partition.append_as_leader(batch, acks, options).await.map(drop).map_err(refusal_of)
    }

    /// Fails if another broker may lead the partition. That broker may know of a promotion, and may have
    /// accepted records that need their marker.
    fn confirm_mirror(&self, partition: &Partition) -> Result<(), MarkerRefusal> {
        partition.check_leader(None).map_err(refusal_of)?;
        if self.cx.may_be_deposed() {
            return Err(MarkerRefusal::Code(ErrorCode::NotLeaderOrFollower));
        }
        Ok(())
    }

    /// Writes markers to these partitions, wherever their leaders are. Returns the partitions that still lack
    /// theirs.
    async fn write_markers(&self, task: &WriteMarkers, partitions: &Partitions) -> Partitions {
        let image = self.cx.image();
        let mut missing = Partitions::default();
        let mut by_leader: BTreeMap<BrokerId, Partitions> = BTreeMap::new();
        for (topic, indexes) in partitions.topics() {
            // A deleted topic needs no marker.
            let Some(state) = image.topic(topic).filter(|state| !state.deleting) else { continue };
            for index in indexes {
                let Some(partition) = state.partition(*index) else { continue };
                match &partition.leader {
                    Some(leader) => by_leader.entry(leader.id).or_default().insert(topic, *index),
                    None => missing.insert(topic, *index),
                }
            }
        }
        let written =
            by_leader.into_iter().map(|(leader, partitions)| self.write_markers_on(leader, task, partitions));
        for (topic, index) in join_all(written).await.iter().flat_map(Partitions::iter) {
            missing.insert(topic, index);
        }
        missing
    }

    /// Waits until an image shows that `leader` is offline or does not lead one of the partitions any more.
    async fn until_leader_changes(&self, leader: BrokerId, partitions: &Partitions) {
        let mut images = self.cx.metadata.images();
        let leads_all = |image: &Arc<ClusterImage>| {
            let leads = |(topic, index): (&Arc<str>, i32)| {
                let partition = image.topic(topic).and_then(|topic| topic.partition(index).cloned());
                partition.is_some_and(|partition| partition.leader.is_some_and(|now| now.id == leader))
            };
            image.brokers.contains_key(&leader) && partitions.iter().all(leads)
        };
        // The sender lives as long as the broker.
        let _ = images.wait_for(|image| !leads_all(image)).await;
    }

    /// Writes markers to partitions of one leader. Returns the partitions that still lack theirs.
    async fn write_markers_on(
        &self,
        leader: BrokerId,
        task: &WriteMarkers,
        mut missing: Partitions,
    ) -> Partitions {
        // Within a broker, no request is abandoned before it has its place in the order of the appends.
        let may_come_too_late = !task.has_new_epoch && leader != self.cx.id();
        let mut marker = marker_of(task, missing.clone(), may_come_too_late.then(Vec::new));
        loop {
            let mut unnamed = Vec::new();
            for (topic, results) in self.send_marker(leader, marker).await {
                for MarkerResult { index, error, open } in results {
                    if let Some(id) = open {
                        unnamed.push(OpenTransaction { topic: topic.clone(), index, id });
                    } else if error.is_none() || is_over(task, &topic, index, error) {
                        missing.remove(&topic, index);
                    }
                }
            }
            if unnamed.is_empty() {
                return missing;
            }

            let mut partitions = Partitions::default();
            unnamed.iter().for_each(|open| partitions.insert(&open.topic, open.index));
            marker = marker_of(task, partitions, Some(unnamed));
        }
    }

    /// Returns no results if the leader does not respond, or if another broker leads now.
    async fn send_marker(&self, leader: BrokerId, marker: TxnMarker) -> MarkerResults {
        if leader == self.cx.id() {
            return self.write_markers_here(&[marker]).await.into_iter().flatten().collect();
        }

        let partitions = marker.partitions.clone();
        let request = WriteTxnMarkers { markers: vec![marker] };
        let response = tokio::select! {
            response = self.peers.ask_leader(leader, &request) => response,
            () = self.until_leader_changes(leader, &partitions) => return Vec::new(),
        };
        let response = response.inspect_err(|error| debug!(%leader, ?error, "markers are not written yet"));
        response.into_iter().flat_map(|response| response.markers).flat_map(|(_, topics)| topics).collect()
    }
}

impl BrokerRequest for WriteTxnMarkers {
    type Response = WriteTxnMarkersResponse;

    async fn send(&self, peer: &mut BrokerConn) -> Result<Self::Response, ClientError> {
        peer.call_within(self, WRITE_TXN_MARKERS_VERSION, COMMIT_TIMEOUT).await
    }
}

/// Whether the error means that the marker is no longer needed ([`ends_marker`]). Logs a warning if so.
fn is_over(task: &WriteMarkers, topic: &str, index: i32, code: ErrorCode) -> bool {
    let is_over = ends_marker(code);
    if is_over {
        warn!(transaction = %task.id, topic, index, "the partition has a newer transaction of this producer");
    }
    is_over
}

fn refusal_of(error: PartitionError) -> MarkerRefusal {
    match error {
        PartitionError::Append(AppendError::OtherTransaction { open }) => {
            MarkerRefusal::OtherTransaction(open)
        }
        error => MarkerRefusal::Code(of_partition(&error)),
    }
}

fn marker_of(
    task: &WriteMarkers,
    partitions: Partitions,
    may_end: Option<Vec<OpenTransaction>>,
) -> TxnMarker {
    TxnMarker {
        producer: task.producer,
        commits: task.commits,
        partitions,
        coordinator_epoch: task.coordinator_epoch.get(),
        transaction_version: if task.has_new_epoch { NEW_EPOCH_VERSION } else { 0 },
        may_end,
    }
}

/// Each partition of a marker, with what the marker means there.
fn ends_of(marker: &TxnMarker) -> impl Iterator<Item = (&Arc<str>, i32, EndTransaction)> {
    let named: Option<BTreeMap<(&Arc<str>, i32), StateId>> = marker
        .may_end
        .as_ref()
        .map(|all| all.iter().map(|open| ((&open.topic, open.index), open.id)).collect());

    marker.partitions.iter().map(move |(topic, index)| {
        let end = EndTransaction {
            producer: marker.producer,
            marker: EndMarker { commits: marker.commits, coordinator_epoch: marker.coordinator_epoch },
            has_new_epoch: marker.transaction_version >= NEW_EPOCH_VERSION,
            may_end: named.as_ref().map(|named| named.get(&(topic, index)).copied().unwrap_or_default()),
        };
        (topic, index, end)
    })
}
