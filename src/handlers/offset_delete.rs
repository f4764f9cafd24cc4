//! OffsetDelete (key 47), v0. Deletes committed offsets of a group, unless a member still subscribes to their
//! topic (KIP-496).
//!
//! - Partitions that do not exist get an error each. An error of the group is the top-level error.

use std::sync::Arc;

use ketcd_base::types::MaybeFuture;
use ketcd_metadata::image::ClusterImage;
use ketcd_protocol::error::ErrorCode;
use ketcd_protocol::messages::offsets::{OffsetDelete, OffsetDeleteResponse};
use ketcd_protocol::messages::partition_errors::PartitionError;

use super::dispatch::access::{Access, Operation};
use super::dispatch::endpoint::{Api, RequestContext, Versions};
use super::dispatch::wire_groups::ask_coordinator;
use super::offset_commit::fill;

impl Api for OffsetDelete {
    const VERSIONS: Versions = 0..=0;

    fn handle(mut self, context: RequestContext, access: Access) -> MaybeFuture<Self::Response> {
        if self.group.is_empty() {
            return MaybeFuture::Ready(OffsetDeleteResponse::with_error(ErrorCode::InvalidGroupId));
        }
        let allowed = access.group(Operation::Delete, &self.group);
        let mut topics = take_refused(&context.broker.image(), &access, &mut self.topics);
        let group = self.group.clone();
        let deleted = ask_coordinator(&context, allowed, &group, self, OffsetDeleteResponse::with_error);
        deleted.map(move |mut response| {
            if response.error == ErrorCode::None {
                let errors = response.topics.iter().flat_map(|(_, partitions)| partitions);
                fill(topics.iter_mut().flat_map(|(_, partitions)| partitions), errors.map(|one| one.error));
                audit(&context, &group, &topics);
                response.topics = topics;
            }
            response
        })
    }
}

fn audit(context: &RequestContext, group: &str, topics: &[(Arc<str>, Vec<PartitionError>)]) {
    let deleted = topics.iter().flat_map(|(topic, partitions)| {
        partitions.iter().filter(|it| it.error.is_none()).map(move |it| format!("{topic}-{}", it.index))
    });
    let deleted: Vec<String> = deleted.collect();
    if !deleted.is_empty() {
        context.audit(format!("deleted offsets of group {group}: {}", deleted.join(", ")));
    }
}

/// Removes partitions that do not exist, or that the client may not read. Returns the topics of the response,
/// with the errors of the removed ones.
fn take_refused(
    image: &ClusterImage,
    access: &Access,
    topics: &mut Vec<(Arc<str>, Vec<i32>)>,
) -> Vec<(Arc<str>, Vec<PartitionError>)> {
    let error = |topic: &str, index: i32| {
        let exists = image.topic(topic).is_some_and(|topic| topic.partition(index).is_some());
        let error = if exists { ErrorCode::None } else { ErrorCode::UnknownTopicOrPartition };
        access.topic(Operation::Read, topic).err().unwrap_or(error)
    };
    let errors = topics.iter().map(|(topic, partitions)| {
        let errors =
            partitions.iter().map(|index| PartitionError { index: *index, error: error(topic, *index) });
        (topic.clone(), errors.collect())
    });
    let errors = errors.collect();
    topics.retain_mut(|(topic, partitions)| {
        partitions.retain(|index| error(topic, *index) == ErrorCode::None);
        !partitions.is_empty()
    });
    errors
}
