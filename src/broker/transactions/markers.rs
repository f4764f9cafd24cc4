//! Writes the markers that end transactions.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::future::join_all;
use ketcd_base::types::BrokerId;
use ketcd_base::types::mirror::MIRRORED_PRODUCER_BIT;
use ketcd_base::{debug, warn};
use ketcd_client::{BrokerConn, ClientError};
use ketcd_coordinator::group::OFFSETS_TOPIC;
use ketcd_coordinator::group::command::EndTransaction;
use ketcd_coordinator::transaction::command::{Command, WriteMarkers};
pub use ketcd_coordinator::transaction::ends_marker;
use ketcd_coordinator::transaction::state::Partitions;
use ketcd_log::{AppendOptions, Origin};
use ketcd_metadata::image::ClusterImage;
use ketcd_protocol::error::ErrorCode;
use ketcd_protocol::messages::transactions::{TxnMarker, WriteTxnMarkers, WriteTxnMarkersResponse};
use ketcd_protocol::records::marker::EndMarker;
use ketcd_replication::{Acks, Partition};

use super::Transactions;
use crate::errors::ApiError;
use crate::peers::BrokerRequest;

/// Pause before markers that could not be written are tried again. It doubles up to [`PAUSE_MAX`].
const PAUSE: Duration = Duration::from_millis(10);
const PAUSE_MAX: Duration = Duration::from_millis(500);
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
    let mut pause = PAUSE;
    loop {
        let Some(running) = transactions.upgrade() else { return std::future::pending().await };
        missing = running.write_markers(&task, &missing).await;
        drop(running);
        if missing.is_empty() {
            return Command::MarkersWritten(task);
        }
        tokio::time::sleep(pause).await;
        pause = (pause * 2).min(PAUSE_MAX);
    }
}

impl Transactions {
    /// Writes the marker of a transaction to a partition that this broker leads, and waits until the replicas
    /// have it. A mirror gets no marker (rule M1): it refuses to end a transaction of its source, and it has
    /// no records of this cluster's transactions.
    pub async fn write_marker(&self, topic: &str, index: i32, end: EndTransaction) -> Result<(), ApiError> {
        if topic == OFFSETS_TOPIC {
            // The coordinator applies the offsets of the transaction (rule T8).
            return match self.coordinators.group.ask_partition(index, end).await {
                Ok(ErrorCode::None) => Ok(()),
                Ok(code) | Err(code) => Err(ApiError::new(code, code.name())),
            };
        }
        let partition = self.cx.replica(topic, index)?;
        if end.producer.id.get() < MIRRORED_PRODUCER_BIT && partition.log().config().is_mirror {
            return self.confirm_mirror(&partition);
        }

        let origin = Origin::Marker { has_new_epoch: end.has_new_epoch };
        let options = AppendOptions { origin, ..AppendOptions::default() };
        let batch = end.marker.batch(end.producer, self.cx.clock.latest_ms());
        let acks = Acks { all_within: Some(COMMIT_TIMEOUT), ..Acks::LEADER };
        partition.append_as_leader(batch, acks, options).await?;
        Ok(())
    }

    /// Fails if another broker may lead the partition. That broker may know of a promotion, and may have
    /// accepted records that need their marker.
    fn confirm_mirror(&self, partition: &Partition) -> Result<(), ApiError> {
        partition.check_leader(None)?;
        if self.cx.may_be_deposed() {
            return Err(ErrorCode::NotLeaderOrFollower.into());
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
        let written = by_leader.into_iter().map(|(leader, partitions)| async move {
            if leader == self.cx.id() {
                self.write_markers_here(task, &partitions).await
            } else {
                self.write_markers_on(leader, task, partitions).await
            }
        });
        for (topic, index) in join_all(written).await.iter().flat_map(Partitions::iter) {
            missing.insert(topic, index);
        }
        missing
    }

    async fn write_markers_here(&self, task: &WriteMarkers, partitions: &Partitions) -> Partitions {
        let end = EndTransaction {
            producer: task.producer,
            marker: EndMarker { commits: task.commits, coordinator_epoch: task.coordinator_epoch.get() },
            has_new_epoch: task.has_new_epoch,
        };
        let written = partitions
            .iter()
            .map(|(topic, index)| async move { (topic, index, self.write_marker(topic, index, end).await) });
        let mut missing = Partitions::default();
        for (topic, index, result) in join_all(written).await {
            let Err(cause) = result else { continue };
            if !is_over(task, topic, index, cause.code) {
                debug!(transaction = %task.id, %topic, index, error = %cause, "a marker is not written yet");
                missing.insert(topic, index);
            }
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

    async fn write_markers_on(
        &self,
        leader: BrokerId,
        task: &WriteMarkers,
        mut partitions: Partitions,
    ) -> Partitions {
        let marker = TxnMarker {
            producer: task.producer,
            commits: task.commits,
            partitions: partitions.clone(),
            coordinator_epoch: task.coordinator_epoch.get(),
            transaction_version: if task.has_new_epoch { NEW_EPOCH_VERSION } else { 0 },
        };
        let request = WriteTxnMarkers { markers: vec![marker] };
        let response = tokio::select! {
            response = self.peers.ask_leader(leader, &request) => response,
            // Another broker leads now: it needs the markers.
            () = self.until_leader_changes(leader, &partitions) => return partitions,
        };
        match response {
            Ok(response) => {
                for (topic, results) in response.markers.into_iter().flat_map(|(_, topics)| topics) {
                    for result in results {
                        if result.error.is_none() || is_over(task, &topic, result.index, result.error) {
                            partitions.remove(&topic, result.index);
                        }
                    }
                }
            }
            Err(error) => debug!(transaction = %task.id, %leader, ?error, "markers are not written yet"),
        }
        partitions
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

/// The end of a transaction that a marker stands for.
pub fn end_of(marker: &TxnMarker) -> EndTransaction {
    EndTransaction {
        producer: marker.producer,
        marker: EndMarker { commits: marker.commits, coordinator_epoch: marker.coordinator_epoch },
        has_new_epoch: marker.transaction_version >= NEW_EPOCH_VERSION,
    }
}
