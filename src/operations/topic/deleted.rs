//! Deleted topics whose logs are kept.

use jiff::Timestamp;
use ketcd_client::reports::{DELETED_TOPICS, DeletedTopic};

use crate::prelude::*;

/// The topics that can be undeleted.
pub async fn deleted(cluster: &mut Cluster) -> Outcome<Vec<DeletedTopic>> {
    cluster.report_of_any(&DELETED_TOPICS, &()).await
}

/// Describes the logs on a broker that are needed to undelete topics completely; `None` if they need none.
pub fn logs_to_undelete(deleted: &[DeletedTopic], broker: i32) -> Option<String> {
    let needs = |topic: &&DeletedTopic| topic.logs.needed.iter().any(|id| id.get() == broker);
    let topics: Vec<_> = deleted.iter().filter(needs).collect();
    let last = topics.iter().max_by_key(|topic| topic.until_ms)?;
    let more = if topics.len() > 1 { format!(" and {} more", topics.len() - 1) } else { String::new() };
    Some(format!(
        "the only complete logs of the deleted topic {}{more}, which can be undeleted until {}",
        last.name,
        time(last.until_ms)
    ))
}

/// A time in UTC, to the second.
pub fn time(ms: i64) -> String {
    format!("{:.0}", Timestamp::from_millisecond(ms).unwrap_or(Timestamp::MAX))
}
