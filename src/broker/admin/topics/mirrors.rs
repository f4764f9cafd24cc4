//! The marks of mirrors: reads the mark of a new topic, and carries out the changes that `ketcd mirror`
//! requests.

use std::sync::Arc;
use std::time::Duration;

use ketcd_base::types::mirror::{MirrorChange, MirrorMark};
use ketcd_base::types::{TopicName, shortened, words};
use ketcd_client::requests::mirrors::{MARK_SETTING, MarkChanges};
use ketcd_metadata::image::ClusterImage;
use ketcd_metadata::{MarkError, check_new_mark, mark_after};
use ketcd_protocol::error::ErrorCode;

use super::is_internal;
use crate::admin::Admin;
use crate::errors::ApiError;

/// The longest wait until this broker has applied a change of a mark.
const APPLY_TIMEOUT: Duration = Duration::from_secs(10);
/// The most events that one entry of the audit trail names. A request may stop thousands of partitions.
const EVENTS_NAMED_MAX: usize = 5;
/// The most characters of a parser's error in a response. The error may quote the client's text.
const REASON_CHARS_MAX: usize = 300;

/// Reads the value of [`MARK_SETTING`] for the new topic `name` with this number of `partitions`.
pub(super) fn new_mark(
    image: &ClusterImage,
    name: &TopicName,
    json: &str,
    partitions: usize,
) -> Result<Arc<MirrorMark>, ApiError> {
    let invalid = |why: String| ApiError::new(ErrorCode::InvalidConfig, why);
    if is_internal(name.as_str()) {
        return Err(invalid(format!("{name} cannot be a mirror: its coordinators must write to it")));
    }
    image.check_mirrors().map_err(|error| invalid(error.to_string()))?;

    let mark = serde_json::from_str(json).map_err(|error| {
        invalid(format!("{MARK_SETTING} is not the mark of a mirror: {}", reason_of(&error)))
    })?;
    check_new_mark(&mark, partitions).map_err(|error| invalid(error.to_string()))?;
    Ok(Arc::new(MirrorMark { restore: Some(image.position().restore()), is_paused: false, ..mark }))
}

fn reason_of(error: &serde_json::Error) -> String {
    shortened(&error.to_string(), REASON_CHARS_MAX).into_owned()
}

impl Admin {
    /// Applies the [`MarkChanges`] in `json` to the mirror `name`, and waits until this broker has applied
    /// them.
    pub async fn change_mark(
        &self,
        name: TopicName,
        json: &str,
        validate_only: bool,
        who: &str,
    ) -> Result<(), ApiError> {
        let MarkChanges { topic_id: id, changes, ends } = serde_json::from_str(json).map_err(|error| {
            ApiError::invalid(format!("the changes of the mark cannot be read: {}", reason_of(&error)))
        })?;

        // The audit trail gets only what is new, and another broker may just have changed the mark.
        let is_routine = changes.iter().all(|change| matches!(change, MirrorChange::Synced { .. }));
        if validate_only || !is_routine {
            self.cx.metadata.catch_up().await?;
        }
        let image = self.cx.image();
        if validate_only {
            let topic = image.topic_values.get(&id).filter(|topic| !topic.deleting && topic.name == name);
            mark_after(topic.ok_or(MarkError::UnknownTopic { name, id })?, &changes)?;
            return Ok(());
        }

        let revision = self.cx.metadata.change_mark(id, name.clone(), changes.clone(), ends).await?;
        let events = image.mirror(id).map(|mark| events(mark, &changes)).unwrap_or_default();
        if !events.is_empty() {
            self.cx.audit(who, format!("changed mirror {name}: {}", summary(&events)), revision);
        }
        Ok(self.cx.wait_until_applied(revision, APPLY_TIMEOUT).await?)
    }
}

/// Describes each of the `changes` that an operator should know of, unless `mark` has it already.
fn events(mark: &MirrorMark, changes: &[MirrorChange]) -> Vec<String> {
    if changes.contains(&MirrorChange::Promoted) {
        return vec!["it is promoted, and accepts producers from now on".to_owned()];
    }

    let event = |change: &MirrorChange| match change {
        MirrorChange::Lost { partition, offsets } => {
            let mut known = mark.lost.get(partition).into_iter().flatten();
            if known.any(|known| known.start <= offsets.start && offsets.end <= known.end) {
                return None;
            }
            Some(format!(
                "the source deleted the offsets {} to {} of partition {partition} before they were copied",
                offsets.start,
                offsets.end - 1
            ))
        }
        MirrorChange::Stopped { partition, stop } if mark.stopped.get(partition) != Some(stop) => {
            Some(format!("partition {partition} is stopped, because {stop}"))
        }
        MirrorChange::Resumed { partition } if mark.stopped.contains_key(partition) => {
            Some(format!("partition {partition} is copied again"))
        }
        MirrorChange::Acknowledged { partition, end } if mark.lost.contains_key(partition) => {
            Some(format!("the loss of offsets before {end} in partition {partition} is acknowledged"))
        }
        MirrorChange::Unpaused => Some("it is resumed".to_owned()),
        _ => None,
    };
    changes.iter().filter_map(event).collect()
}

fn summary(events: &[String]) -> String {
    let mut named: Vec<String> = events.iter().take(EVENTS_NAMED_MAX).cloned().collect();
    if events.len() > named.len() {
        named.push(format!("and {}", words::count(events.len() - named.len(), "more change")));
    }
    named.join("; ")
}
