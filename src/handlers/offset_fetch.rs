//! OffsetFetch (key 9), v1-10. Returns the committed offsets of one group (v1-7) or of many (v8+).
//!
//! - v2+: null topics request all committed offsets, and an error of the group is returned once. In v1 each
//!   partition repeats it.
//! - v7+: offsets that a transaction may still change are left out if the client requires stable ones
//!   (KIP-447).
//! - v9+: a member of the new protocol is fenced by its epoch (KIP-848). v10+: topic ids.
//! - A partition without a committed offset, or one that does not exist, has offset -1 and no error.

use std::sync::atomic::Ordering;

use ketcd_base::types::{MaybeFuture, TopicId};
use ketcd_broker::requests::elements::each;
use ketcd_protocol::error::ErrorCode;
use ketcd_protocol::messages::offsets::{
    FetchedGroup, OffsetFetch as Fetch, OffsetFetchRequest, OffsetFetchResponse, OffsetFetchTopic as Topic,
};

use super::dispatch::access::{Access, Operation};
use super::dispatch::endpoint::{Api, RequestContext, Versions};
use super::dispatch::wire::{keep_first, keep_first_partitions};
use super::dispatch::wire_groups::{FIRST_VERSION_WITH_TOPIC_IDS, identify, poll_in_order};

/// First version with a field for an error of the group.
const GROUP_ERRORS: i16 = 2;
/// First version with several groups.
const OFFSETS_OF_GROUPS: i16 = 8;

impl Api for OffsetFetchRequest {
    const VERSIONS: Versions = 1..=10;

    fn handle(self, context: RequestContext, access: Access) -> MaybeFuture<Self::Response> {
        let version = context.version;
        let OffsetFetchRequest { group, topics, mut groups, require_stable } = self;
        if version < OFFSETS_OF_GROUPS {
            groups = vec![Fetch { group, topics, ..Fetch::default() }];
        }
        keep_first(&mut groups, |fetch| fetch.group.clone());
        poll_in_order(async move {
            let ask_group = |fetch: Fetch| ask(&context, &access, Fetch { require_stable, ..fetch });
            let mut groups = each(groups, ask_group).await;
            if version >= OFFSETS_OF_GROUPS {
                return OffsetFetchResponse { groups, ..OffsetFetchResponse::default() };
            }
            let FetchedGroup { topics, error, .. } = groups.pop().unwrap_or_default();
            OffsetFetchResponse { topics, error, ..OffsetFetchResponse::default() }
        })
    }
}

/// Returns the error that each requested partition gets in addition to the error of its group. From v2 on,
/// Kafka lists no partitions then, which two clients get wrong while a coordinator moves.
const fn error_of_partitions(of_group: ErrorCode, version: i16, is_librdkafka: bool) -> Option<ErrorCode> {
    use ErrorCode::{CoordinatorLoadInProgress, CoordinatorNotAvailable, NotCoordinator};
    match of_group {
        _ if version < GROUP_ERRORS => Some(of_group),
        // librdkafka asks the new coordinator only for partitions with this error (its issue 5586). With it,
        // sarama would stay at the old one.
        NotCoordinator | CoordinatorNotAvailable | CoordinatorLoadInProgress if is_librdkafka => {
            Some(ErrorCode::UnstableOffsetCommit)
        }
        // aiokafka resets the offset of a partition that is missing, and asks again only after these two
        // errors.
        NotCoordinator | CoordinatorNotAvailable => Some(NotCoordinator),
        CoordinatorLoadInProgress => Some(of_group),
        _ => None,
    }
}

async fn ask(context: &RequestContext, access: &Access, mut fetch: Fetch) -> FetchedGroup {
    let broker = &context.broker;
    let version = context.version;
    let has_ids = version >= FIRST_VERSION_WITH_TOPIC_IDS;
    let image = broker.image();
    let allowed = access.group(Operation::Describe, &fetch.group);

    let mut refused = Vec::new();
    if allowed.is_ok()
        && let Some(topics) = &mut fetch.topics
    {
        // Each committed offset can have 4 KB of metadata.
        keep_first_partitions(
            topics.iter_mut().map(|topic| ((&topic.name, topic.id), &mut topic.partitions)),
        );

        let is_denied =
            |topic: &mut Topic| access.topic_or_id(Operation::Describe, &topic.name, topic.id).is_err();
        let denied = topics.extract_if(.., is_denied);
        refused.extend(denied.map(|topic| topic.refused(ErrorCode::TopicAuthorizationFailed)));
        let is_unknown =
            |topic: &mut Topic| identify(&image, &mut topic.name, &mut topic.id).is_none() && has_ids;
        let unknown = topics.extract_if(.., is_unknown);
        refused.extend(unknown.map(|topic| topic.refused(ErrorCode::UnknownTopicId)));
    }

    let asked = fetch.topics.clone();
    let group = fetch.group.clone();
    let fetched = async {
        allowed?;
        let fetched = broker.coordinators.group.ask(&group, fetch).await?;
        broker.coordinators.check_offsets_are_current(&group).map(|()| fetched)
    };
    let fetched = fetched.await;
    let mut fetched = fetched.unwrap_or_else(|error| FetchedGroup { group, error, ..Default::default() });

    let error = fetched.error;
    if error != ErrorCode::None {
        let is_librdkafka = context.connection.is_librdkafka.load(Ordering::Relaxed);
        if let Some(error) = error_of_partitions(error, version, is_librdkafka) {
            fetched.topics = asked.into_iter().flatten().map(|topic| topic.refused(error)).collect();
        }
        return fetched;
    }

    if has_ids {
        // All offsets were requested, and some are for a topic that does not exist.
        fetched.topics.retain(|topic| topic.id != TopicId::ZERO);
    }
    fetched.topics.retain(|topic| access.sees_topic(&topic.name));
    fetched.topics.extend(refused);
    fetched
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partitions_of_a_coordinator_that_moves_have_the_error_after_which_the_client_asks_again() {
        for moving in [ErrorCode::NotCoordinator, ErrorCode::CoordinatorNotAvailable] {
            assert_eq!(error_of_partitions(moving, 7, true), Some(ErrorCode::UnstableOffsetCommit));
            assert_eq!(
                [3, 7].map(|version| error_of_partitions(moving, version, false)),
                [Some(ErrorCode::NotCoordinator); 2]
            );
        }
        assert_eq!(error_of_partitions(ErrorCode::GroupAuthorizationFailed, 7, true), None);
    }
}
