//! The requests for mirrors, which only ketcd understands. Each of them is one of Kafka's requests with an
//! addition:
//!
//! | request | addition | effect |
//! |---|---|---|
//! | CreateTopics | the setting [`MARK_SETTING`] | creates a mirror |
//! | DescribeConfigs | the topic's report [`MIRROR`] | returns the mark |
//! | IncrementalAlterConfigs | the resource type [`RESOURCE_MIRROR`] | changes or removes the mark |
//! | Produce | the tagged field [`COPY_TAG`] of a partition | appends batches at their own offsets |
//!
//! The requests for the offsets of groups have tagged fields for mirrors too: see
//! [`OffsetOrigin`](ketcd_protocol::messages::offsets::OffsetOrigin).

use std::collections::{BTreeMap, BTreeSet};

use ketcd_base::types::TopicId;
use ketcd_base::types::mirror::{MirrorChange, MirrorMark, Promotion};
pub use ketcd_protocol::messages::produce::{COPY_TAG, CopiedFrom};
use serde::{Deserialize, Serialize};

use super::configs::{self, ConfigValue, Resource};
use super::reports::ReportError;
use super::{AdminError, text};
use crate::messages::IncrementalAlterConfigsRequest;
use crate::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use crate::reports::{MIRROR, PROMOTED, PROMOTION};
use crate::{BrokerConn, ClientError};

/// The setting of a new topic whose value is its [`MirrorMark`] in JSON. It is not stored as a setting.
pub const MARK_SETTING: &str = MIRROR.name;

/// The resource type of a mirror's mark. The name of the resource is the name of the topic. Its only key is
/// [`CHANGES_KEY`].
pub const RESOURCE_MIRROR: i8 = 98;
/// The key that is set to [`MarkChanges`] in JSON.
pub const CHANGES_KEY: &str = "changes";

const MARKS_PER_REQUEST: usize = 100;

/// Changes of one mark, which are applied together.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MarkChanges {
    /// The id of the mirror in this cluster. It keeps the changes from a later topic of the same name.
    pub topic_id: TopicId,
    pub changes: Vec<MirrorChange>,
    /// With a promotion: what [`Promotion::ends`] remembers.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ends: Vec<Option<i64>>,
}

impl MarkChanges {
    pub const fn new(topic_id: TopicId, changes: Vec<MirrorChange>) -> Self {
        Self { topic_id, changes, ends: Vec::new() }
    }
}

/// The mark of a topic, `None` if the topic is no mirror, or the reason why the topic cannot be described.
pub type DescribedMark = Result<Option<MirrorMark>, AdminError>;

/// Returns the mark of each topic by its name. Apache Kafka has no mirrors.
pub async fn marks(
    peer: &mut BrokerConn,
    topics: impl IntoIterator<Item = String>,
) -> Result<BTreeMap<String, DescribedMark>, AdminError> {
    let described = entries_named(peer, topics, MIRROR.name).await?;

    let decode = |entries: Vec<_>| {
        let mark = ReportError::if_supported(MIRROR.read_from(&entries)).map_err(|error| {
            let (address, reason) = (peer.address().into(), error.to_string());
            ClientError::Undecodable { address, api: "DescribeConfigs", version: 0, reason }
        });
        Ok(mark?.flatten())
    };
    Ok(described.into_iter().map(|(topic, values)| (topic, values.and_then(decode))).collect())
}

/// Returns the names among `topics` that were mirrors, and have been promoted.
pub async fn promoted(
    peer: &mut BrokerConn,
    topics: impl IntoIterator<Item = String>,
) -> Result<BTreeSet<String>, AdminError> {
    let described = entries_named(peer, topics, PROMOTED.name).await?;

    let says_yes = |entries: &Vec<_>| PROMOTED.read_from(entries).is_ok_and(|is_promoted| is_promoted);
    let found = described.into_iter().filter(|(_, entries)| entries.as_ref().is_ok_and(says_yes));
    Ok(found.map(|(topic, _)| topic).collect())
}

/// Returns what is known of the promotion of each of `topics`.
pub async fn promotions(
    peer: &mut BrokerConn,
    topics: impl IntoIterator<Item = String>,
) -> Result<BTreeMap<String, Promotion>, AdminError> {
    let described = entries_named(peer, topics, PROMOTION.name).await?;
    let known = |(topic, entries): (String, Result<Vec<_>, _>)| {
        Some((topic, PROMOTION.read_from(&entries.ok()?).ok()??))
    };
    Ok(described.into_iter().filter_map(known).collect())
}

/// Asks for the report with this `name` about each of `topics`.
async fn entries_named(
    peer: &mut BrokerConn,
    topics: impl IntoIterator<Item = String>,
    name: &str,
) -> Result<BTreeMap<String, Result<Vec<ConfigValue>, AdminError>>, AdminError> {
    let resources: Vec<_> = topics.into_iter().map(Resource::Topic).collect();
    configs::describe_each(peer, &resources, Some(&[name])).await
}

/// Changes the mark of the mirror `topic`. The error is `POLICY_VIOLATION` if the topic is no mirror, unless
/// the only change is the promotion, which can be repeated.
pub async fn change_mark(
    peer: &mut BrokerConn,
    topic: &str,
    changes: &MarkChanges,
) -> Result<(), AdminError> {
    change_marks(peer, &[(topic, changes.clone())]).await
}

/// Changes the marks of several mirrors in few requests. After an error, some of them may be changed.
pub async fn change_marks(peer: &mut BrokerConn, marks: &[(&str, MarkChanges)]) -> Result<(), AdminError> {
    let resource = |(topic, changes): &(&str, MarkChanges)| {
        // Only a map whose keys are neither strings nor numbers has no JSON.
        let json = serde_json::to_string(changes).unwrap_or_default();
        let value = AlterableConfig::default().with_name(text(CHANGES_KEY)).with_value(Some(text(&json)));
        AlterConfigsResource::default()
            .with_resource_type(RESOURCE_MIRROR)
            .with_resource_name(text(topic))
            .with_configs(vec![value])
    };

    for marks in marks.chunks(MARKS_PER_REQUEST) {
        let resources = marks.iter().map(resource).collect();
        let response =
            peer.call(&IncrementalAlterConfigsRequest::default().with_resources(resources)).await?;
        for result in &response.responses {
            let what = format_args!("the mark of mirror {:?} was not changed", result.resource_name.as_str());
            peer.check(what, result.error_code, &result.error_message)?;
        }
    }
    Ok(())
}
