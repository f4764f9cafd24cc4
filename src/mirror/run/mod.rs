//! `ketcd mirror run`: copies topics and the offsets of groups until it is dropped.
//!
//! Three kinds of tasks share one thread, and each has its own connections, so that a slow one holds up no
//! other. The [`supervisor`] follows the metadata, a [`lane`] for each broker of the source moves the
//! batches, and [`follow_groups`] copies committed offsets.

mod copy;
mod creation;
mod cursor;
mod job;
mod lane;
mod lanes;
mod progress;
mod reporter;
mod round;
mod supervisor;

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use ketcd_operations::client::incomplete::may_pass;
use ketcd_operations::prelude::*;

use self::lanes::Lanes;
pub use self::progress::{Progress, TopicProgress};
pub use self::reporter::Event;
use self::reporter::Reporter;
use self::supervisor::Supervisor;
use crate::clusters::Clusters;
use crate::groups;
use crate::selection::Selection;

/// The pause between two copies of the groups grows with their number, to spare the source's coordinators.
const GROUPS_PAUSE: Duration = Duration::from_secs(5);
const GROUPS_PAUSE_PER_GROUP: Duration = Duration::from_millis(10);

/// What is copied.
#[derive(Debug, Clone)]
pub struct RunOptions {
    pub topics: Selection,
    pub groups: Selection,
    /// The number of replicas of a new mirror. `None` follows the source's topic.
    pub replication_factor: Option<i16>,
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
            follow_groups(for_groups, options, progress, of_groups)
        );
    })
}

async fn follow_groups(
    mut clusters: Clusters,
    options: &RunOptions,
    progress: &Progress,
    mut reporter: Reporter<'_>,
) {
    let mut pause = GROUPS_PAUSE;
    loop {
        tokio::time::sleep(pause).await;
        clusters.forget_failures();
        match copy_groups(&mut clusters, &options.groups, progress).await {
            Ok((groups, problems)) => {
                pause = GROUPS_PAUSE + times(GROUPS_PAUSE_PER_GROUP, groups);
                reporter.finish_round(problems);
            }
            Err(error) => {
                reporter.fail_round(error);
                clusters.reconnect().await;
            }
        }
    }
}

/// Raises the offsets of all `chosen` groups. Returns the number of groups, and what has failed.
async fn copy_groups(
    clusters: &mut Clusters,
    chosen: &Selection,
    progress: &Progress,
) -> Outcome<(usize, Vec<Error>)> {
    let ends = progress.ends();
    if ends.is_empty() {
        return Ok((0, Vec::new()));
    }
    let listed = groups::listed(&mut clusters.source, chosen).await?;
    let names: BTreeSet<&str> = listed.iter().map(|listed| listed.group.as_str()).collect();
    clusters.source.keep_coordinators_of(|group| names.contains(group));
    clusters.target.keep_coordinators_of(|group| names.contains(group));
    // This also replaces a connection that the target has closed.
    clusters.target.brokers().await?;

    let mut failures = Vec::new();
    for group in &names {
        if let Err(error) = groups::raise(clusters, group, &ends).await {
            if may_pass(&error) {
                // A cluster with a gap does not wait for a coordinator again, so the other groups get their
                // turn.
                let _ = clusters.source.gaps.note::<()>(Err(error.clone()));
                let _ = clusters.target.gaps.note::<()>(Err(error.clone()));
            }
            failures.push((group, error));
        }
    }

    let problem = match failures.first() {
        Some((first, error)) => {
            let groups = words::count_with_first(failures.len(), "group", first);
            let cause = format!("the offsets of {groups} cannot be copied now: {}", error.cause);
            Some(Error { cause, ..error.clone() })
        }
        None => clusters.source.gaps.causes().first().map(|cause| {
            Error::new(
                ErrorKind::Temporary,
                format!("some groups of the source cannot be listed now: {cause}"),
            )
        }),
    };
    Ok((names.len(), Vec::from_iter(problem)))
}

fn times(duration: Duration, factor: usize) -> Duration {
    duration.saturating_mul(u32::try_from(factor).unwrap_or(u32::MAX))
}
