//! OffsetFetch (key 9), v1-10. Returns the committed offsets of one group (v1-7) or of many (v8+).
//!
//! - v2+: null topics request all committed offsets, and an error of the group is returned once. In v1 each partition repeats it.
//! - v7+: offsets that a transaction may still change are left out if the client requires stable ones (KIP-447).
//! - v9+: a member of the new protocol is fenced by its epoch (KIP-848). v10+: topic ids.
//! - A partition without a committed offset, or one that does not exist, has offset -1 and no error.

use super::dispatch::access::{Access, Operation};
use super::dispatch::endpoint::{Api, RequestContext, Versions};
use super::dispatch::wire::keep_first;
use super::dispatch::wire_groups::{FIRST_VERSION_WITH_TOPIC_IDS, each, identify, poll_in_order};
use crate::broker::Broker;
use crate::protocol::error::ErrorCode;
use crate::protocol::messages::offsets::{
    FetchedGroup, OffsetFetch as Fetch, OffsetFetchRequest, OffsetFetchResponse, OffsetFetchTopic as Topic,
};
use crate::types::{MaybeFuture, TopicId};

/// First version with a field for an error of the group.
const GROUP_ERRORS: i16 = 2;
/// First version whose clients know UNSTABLE_OFFSET_COMMIT.
const STABLE_OFFSETS: i16 = 7;
/// First version with several groups.
const OFFSETS_OF_GROUPS: i16 = 8;

impl Api for OffsetFetchRequest {
    const VERSIONS: Versions = 1..=10;

    fn handle(self, context: RequestContext, access: Access) -> MaybeFuture<Self::Response> {
        let broker = context.broker.clone();
        let version = context.version;
        let OffsetFetchRequest { group, topics, mut groups, require_stable } = self;
        if version < OFFSETS_OF_GROUPS {
            groups = vec![Fetch { group, topics, ..Fetch::default() }];
        }
        keep_first(&mut groups, |fetch| fetch.group.clone());
        poll_in_order(async move {
            let ask_group = |fetch: Fetch| ask(&broker, &access, version, Fetch { require_stable, ..fetch });
            let mut groups = each(groups, ask_group).await;
            if version >= OFFSETS_OF_GROUPS {
                return OffsetFetchResponse { groups, ..OffsetFetchResponse::default() };
            }
            let FetchedGroup { topics, error, .. } = groups.pop().unwrap_or_default();
            OffsetFetchResponse { topics, error, ..OffsetFetchResponse::default() }
        })
    }
}

/// The error of each requested partition, beside that of its group.
const fn error_of_partitions(of_group: ErrorCode, version: i16) -> Option<ErrorCode> {
    match of_group {
        _ if version < GROUP_ERRORS => Some(of_group),
        // librdkafka finds the new coordinator, but asks it only for partitions with this error, and never reads the others (its issue 5586).
        ErrorCode::NotCoordinator
        | ErrorCode::CoordinatorNotAvailable
        | ErrorCode::CoordinatorLoadInProgress => Some(ErrorCode::UnstableOffsetCommit),
        _ => None,
    }
}

async fn ask(broker: &Broker, access: &Access, version: i16, mut fetch: Fetch) -> FetchedGroup {
    let has_ids = version >= FIRST_VERSION_WITH_TOPIC_IDS;
    let image = broker.image();
    let allowed = access.group(Operation::Describe, &fetch.group);

    let mut refused = Vec::new();
    if allowed.is_ok()
        && let Some(topics) = &mut fetch.topics
    {
        let is_denied =
            |topic: &mut Topic| access.topic_or_id(Operation::Describe, &topic.name, topic.id).is_err();
        let denied = topics.extract_if(.., is_denied);
        refused.extend(denied.map(|topic| topic.refused(ErrorCode::TopicAuthorizationFailed)));
        let is_unknown =
            |topic: &mut Topic| identify(&image, &mut topic.name, &mut topic.id).is_none() && has_ids;
        let unknown = topics.extract_if(.., is_unknown);
        refused.extend(unknown.map(|topic| topic.refused(ErrorCode::UnknownTopicId)));
    }

    let asked = if (GROUP_ERRORS..STABLE_OFFSETS).contains(&version) { None } else { fetch.topics.clone() };
    let group = fetch.group.clone();
    let fetched = async {
        allowed?;
        broker.coordinators.group.ask(&group, fetch).await
    };
    let fetched = fetched.await;
    let mut fetched = fetched.unwrap_or_else(|error| FetchedGroup { group, error, ..Default::default() });

    let error = fetched.error;
    if error != ErrorCode::None {
        if let Some(error) = error_of_partitions(error, version) {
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
