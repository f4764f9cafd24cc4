//! Copies the offsets and the settings of groups every few seconds.

use std::collections::BTreeSet;
use std::time::Duration;

use ketcd_operations::group::list::ListedGroup;
use ketcd_operations::prelude::*;
use ketcd_protocol::messages::offsets::OffsetOrigin;

use super::progress::Progress;
use super::reporter::Reporter;
use super::times;
use crate::clusters::Clusters;
use crate::groups::{self, Ends, Side, plan};
use crate::selection::Selection;
use crate::settings;

/// The pause between two rounds grows with the number of groups, to spare the source's coordinators.
const PAUSE: Duration = Duration::from_secs(5);
const PAUSE_PER_GROUP: Duration = Duration::from_millis(1);

pub async fn follow(
    mut clusters: Clusters,
    chosen: &Selection,
    progress: &Progress,
    mut reporter: Reporter<'_>,
) {
    let mut pause = PAUSE;
    loop {
        tokio::time::sleep(pause).await;
        clusters.forget_failures();
        match round(&mut clusters, chosen, &progress.ends()).await {
            Ok((groups, problems)) => {
                pause = PAUSE + times(PAUSE_PER_GROUP, groups);
                reporter.finish_round(problems);
            }
            Err(error) => {
                reporter.fail_round(error);
                clusters.reconnect().await;
            }
        }
    }
}

/// Copies all `chosen` groups once. Returns the number of groups, and what has failed.
async fn round(clusters: &mut Clusters, chosen: &Selection, ends: &Ends) -> Outcome<(usize, Vec<Error>)> {
    if ends.is_empty() {
        return Ok((0, Vec::new()));
    }
    let listed = groups::listed(&mut clusters.source, chosen).await?;
    let unlisted = clusters.source.gaps.causes().first().map(|cause| {
        Error::new(ErrorKind::Temporary, format!("some groups of the source cannot be listed now: {cause}"))
    });

    let names: BTreeSet<&str> = listed.iter().map(|listed| listed.group.as_str()).collect();
    clusters.source.keep_coordinators_of(|group| names.contains(group));
    clusters.target.keep_coordinators_of(|group| names.contains(group));
    // This also replaces a connection that the target has closed.
    clusters.target.brokers().await?;

    let (following, failures) = copy_offsets(clusters, &Vec::from_iter(&listed), ends).await;
    let failure = failures.first().map(|(first, error)| {
        let groups = words::count_with_first(failures.len(), "group", first);
        Error {
            cause: format!("the offsets of {groups} cannot be copied now: {}", error.cause),
            ..error.clone()
        }
    });
    let of_settings = settings::copy_of_groups(clusters, following, &listed).await.err();
    Ok((names.len(), failure.or(unlisted).into_iter().chain(of_settings).collect()))
}

/// Returns the groups that read the mirrors and have not moved to the target, and those that have failed.
async fn copy_offsets<'g>(
    clusters: &mut Clusters,
    listed: &[&'g ListedGroup],
    ends: &Ends,
) -> (BTreeSet<&'g str>, Vec<(String, Error)>) {
    // ORDER: first the target. The source's offsets are then newer than those that the copies replace.
    let mut in_target = groups::read(&mut clusters.target, Side::Target, listed, ends).await;
    let mut at_source = groups::read(&mut clusters.source, Side::Source, listed, ends).await;

    let mut following = BTreeSet::new();
    let mut failures = Vec::new();
    let mut copies = Vec::new();
    for listed in listed {
        let group = &listed.group;
        match at_source.remove(group).zip(in_target.remove(group)) {
            Some((Ok(source), _)) if source.is_empty() => {}
            Some((Ok(source), Ok(target))) => {
                if target.values().all(|commit| commit.origin != OffsetOrigin::Own) {
                    following.insert(group.as_str());
                }
                copies.push((*listed, plan::copies(&source, &target, ends)));
            }
            Some((Err(error), _) | (_, Err(error))) => failures.push((group.clone(), error)),
            None => {}
        }
    }

    copies.retain(|(_, copies)| !copies.is_empty());
    let written = groups::write(&mut clusters.target, &copies).await;
    failures.extend(written.into_iter().filter_map(|(group, outcome)| Some((group, outcome.err()?))));
    (following, failures)
}
