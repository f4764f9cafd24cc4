//! `ketcd mirror run`: copies topics and the offsets of groups until it is dropped.
//!
//! Three kinds of tasks share one thread, and each has its own connections, so that a slow one holds up no
//! other. The [`supervisor`] follows the metadata, a [`lane`] for each broker of the source moves the
//! batches, and [`groups`] copies the offsets of groups.

mod copy;
mod creation;
mod cursor;
mod groups;
mod job;
mod lane;
mod lanes;
mod progress;
mod reporter;
mod round;
mod supervisor;
mod tombstones;

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;

use self::lanes::Lanes;
pub use self::progress::{Progress, TopicProgress};
pub use self::reporter::Event;
use self::reporter::Reporter;
use self::supervisor::Supervisor;
use crate::clusters::Clusters;
use crate::selection::Selection;

/// What is copied.
#[derive(Debug, Clone)]
pub struct RunOptions {
    pub topics: Selection,
    pub groups: Selection,
    /// The number of replicas of a new mirror. `None` follows the source's topic.
    pub replication_factor: Option<i16>,
    /// The settings that a new mirror gets, whatever the source has.
    pub own_settings: BTreeMap<String, String>,
}

/// Copies until the future is dropped, and outlasts outages of both clusters. `for_topics` and `for_groups`
/// are two sets of connections to the same clusters. The future is boxed, so that this crate compiles it.
pub fn run<'a>(
    for_topics: Clusters,
    for_groups: Clusters,
    options: &'a RunOptions,
    progress: &'a Progress,
    tell: &'a dyn Fn(Event),
) -> LocalBoxFuture<'a, ()> {
    Box::pin(async move {
        let (lanes, running_lanes) = Lanes::new(&for_topics);
        let of_topics = Reporter::new("topics", tell, progress);
        let supervisor = Supervisor::new(for_topics, options, progress, of_topics, lanes);
        let of_groups = Reporter::new("groups", tell, progress);
        tokio::join!(
            supervisor.run(),
            running_lanes,
            groups::follow(for_groups, &options.groups, progress, of_groups)
        );
    })
}

fn times(duration: Duration, factor: usize) -> Duration {
    duration.saturating_mul(u32::try_from(factor).unwrap_or(u32::MAX))
}
