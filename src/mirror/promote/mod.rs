//! `ketcd mirror promote`: makes mirrors writable.
//!
//! A planned promotion checks everything before it changes anything. It then copies the settings and the
//! offsets of groups a last time, and removes the marks at the very end. So a promotion that is interrupted
//! can be repeated. [`forced`] is the promotion without a source.

mod affected_groups;
pub mod forced;
mod warnings;

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use ketcd_base::types::Clock;
use ketcd_base::types::mirror::MirrorChange;
use ketcd_client::requests::mirrors::{self, MarkChanges};
use ketcd_operations::client::by_leader;
use ketcd_operations::client::incomplete::Gaps;
use ketcd_operations::client::offsets::ByPartition;
use ketcd_operations::prelude::*;

use self::affected_groups::AffectedGroups;
use crate::clusters::{Clusters, Mirror, OFFSETS_BYTES_MAX, Original, SourceTopics, TargetTopics, at_source};
use crate::groups::{self, Ends};
use crate::inspect::extents;
use crate::selection::Selection;
use crate::settings;
use crate::status::{self, MirrorStatus, State};
use crate::verdict::Extent;

/// A promotion waits for a mirror that is behind only while the mirror grows within this time.
const STALLED_AFTER: Duration = Duration::from_secs(15);
const POLL_PAUSE: Duration = Duration::from_millis(500);

#[derive(Debug, Clone)]
pub struct PromoteOptions {
    pub topics: Vec<String>,
    /// The groups whose offsets are copied.
    pub groups: Selection,
    /// For how long the source's ends and the groups' offsets must not move.
    pub quiet_for: Duration,
    /// Whether the promotion ends after its checks, and changes nothing.
    pub is_dry_run: bool,
}

/// What a promotion has done, or would do.
#[derive(Debug, Default)]
pub struct Promotion {
    /// The mirrors as they were just before the promotion.
    pub promoted: Vec<MirrorStatus>,
    /// The named topics that had been promoted before.
    pub already_promoted: Vec<String>,
    /// The groups whose offsets were copied.
    pub groups: Vec<String>,
    /// What the user should know about groups that were not moved.
    pub warnings: Vec<Error>,
    /// What is wrong although the topics were promoted.
    pub failure: Option<Error>,
}

/// Returns the names of the `chosen` topics that are mirrors or were mirrors. With the id of a `source`, it
/// leaves out the mirrors of other clusters.
pub async fn chosen_topics(
    target: &mut Cluster,
    chosen: &Selection,
    source: Option<&str>,
) -> Outcome<Vec<String>> {
    let mut found = TargetTopics::read(target, &|name| chosen.has(name)).await?;
    if let Some((_, error)) = found.unknown.pop_first() {
        return Err(error);
    }

    found.mirrors.retain(|mirror| source.is_none_or(|id| id == mirror.mark.source_cluster_id));
    let names: Vec<String> =
        found.mirrors.into_iter().map(|mirror| mirror.name).chain(found.promoted).collect();
    if names.is_empty() {
        return Err(Error::failure("no mirror matches").help("list the mirrors: ketcd mirror status"));
    }
    Ok(names)
}

/// Promotes all of the topics, or none of them if one is not ready. `waiting` gets the lag, if it is known,
/// while the mirrors catch up.
pub fn promote<'a>(
    clusters: &'a mut Clusters,
    options: &'a PromoteOptions,
    waiting: &'a mut dyn FnMut(Option<i64>),
) -> LocalBoxFuture<'a, Outcome<Promotion>> {
    Box::pin(async move {
        let named = TargetTopics::named(&mut clusters.target, &options.topics).await;
        let TargetTopics { mirrors, promoted, .. } = named.map_err(nothing_promoted)?;
        let mut promotion = Promotion { already_promoted: Vec::from_iter(promoted), ..Promotion::default() };
        if mirrors.is_empty() {
            return Ok(promotion);
        }

        let names: Vec<String> = mirrors.into_iter().map(|mirror| mirror.name).collect();
        let ready = prepare(clusters, &names, options, waiting).await.map_err(nothing_promoted)?;
        promotion.groups = ready.groups.names();
        if !options.is_dry_run {
            promotion.warnings =
                copy_last_time(clusters, &ready, &options.groups).await.map_err(nothing_promoted)?;
            remove_marks(&mut clusters.target, &ready.mirrors, &ready.ends).await?;
            promotion.failure = check_source_stayed(clusters, &names, &ready.ends).await.err();
        }

        let of_groups = warnings::of_groups(clusters, &options.groups, &promotion.groups, &ready.ends).await;
        promotion.warnings.extend(of_groups);
        promotion.promoted = ready.statuses;
        Ok(promotion)
    })
}

/// Mirrors that have everything of their source.
struct Ready {
    mirrors: Vec<Mirror>,
    statuses: Vec<MirrorStatus>,
    ends: Ends,
    groups: AffectedGroups,
}

async fn prepare(
    clusters: &mut Clusters,
    names: &[String],
    options: &PromoteOptions,
    waiting: &mut dyn FnMut(Option<i64>),
) -> Outcome<Ready> {
    let clock = Clock::system();
    let (_, statuses) = compare(clusters, names).await?;
    check_may_catch_up(&statuses)?;

    let ends = stable_source_ends(&mut clusters.source, names).await?;
    let groups = AffectedGroups::read(clusters, &options.groups, &ends).await?;
    let quiet_until = clock.moment() + options.quiet_for;
    let (mirrors, statuses) = wait_until_in_sync(clusters, names, &ends, waiting).await?;
    tokio::time::sleep(quiet_until - clock.moment()).await;

    check_unmoved(&ends, &stable_source_ends(&mut clusters.source, names).await?)?;
    let later = AffectedGroups::read(clusters, &options.groups, &ends).await?;
    groups.check_unmoved(&later)?;
    Ok(Ready { mirrors, statuses, ends, groups: later })
}

/// Copies the settings and the offsets of groups. Returns warnings: the settings of a group need permissions
/// that the rest of a promotion does not, so they do not prevent it.
async fn copy_last_time(clusters: &mut Clusters, ready: &Ready, chosen: &Selection) -> Outcome<Vec<Error>> {
    let mut problems = Vec::new();
    settings::copy(clusters, &Vec::from_iter(&ready.mirrors), &mut problems).await?;
    problems.into_iter().next().map_or(Ok(()), Err)?;

    ready.groups.copy(&mut clusters.target, &ready.ends).await?;
    let of_groups = async {
        let listed = groups::listed(&mut clusters.source, chosen).await?;
        let copied = ready.groups.names();
        settings::copy_of_groups(clusters, copied.iter().map(String::as_str).collect(), &listed).await
    };
    Ok(Vec::from_iter(of_groups.await.err()))
}

/// Reads the mirrors, and compares them with their source.
async fn compare(clusters: &mut Clusters, names: &[String]) -> Outcome<(Vec<Mirror>, Vec<MirrorStatus>)> {
    clusters.forget_failures();
    let mirrors = TargetTopics::named(&mut clusters.target, names).await?.mirrors;
    let source = SourceTopics::read(&mut clusters.source).await?;
    if let Some(foreign) =
        mirrors.iter().find(|it| matches!(source.original_of(it), Original::InOtherCluster))
    {
        return Err(foreign.of_other_cluster(&source));
    }

    let statuses = status::compare(clusters, &source, &mirrors).await;
    Ok((mirrors, statuses))
}

/// Fails if a mirror can never get all records of its source.
fn check_may_catch_up(statuses: &[MirrorStatus]) -> Outcome {
    let Some(status) = statuses.iter().find(|status| status.state > State::Unknown) else { return Ok(()) };
    let problem =
        if status.state == State::Stopped { status.problems.first() } else { status.problems.last() };
    let problem = problem.cloned().unwrap_or_else(|| Error::failure(format!("{} is stopped", status.topic)));
    Err(problem.help("to promote the other mirrors, leave this one out with --exclude-topics"))
}

/// Returns the source's high watermarks, and fails if a transaction is open there.
async fn stable_source_ends(source: &mut Cluster, names: &[String]) -> Outcome<Ends> {
    let extents = source_extents(source, names).await?;
    if extents.values().any(|extent| extent.has_open_transaction())
        && let Some(((topic, partition), extent)) = still_open(&extents, source_extents(source, names).await?)
    {
        let cause = format!("{topic}-{partition} has an open transaction from offset {} on", extent.stable);
        return Err(at_source(Error::new(ErrorKind::Temporary, cause))
            .help("stop its producer, and wait until the transaction has ended or timed out"));
    }
    Ok(extents.into_iter().map(|(key, extent)| (key, extent.end)).collect())
}

/// Returns a partition whose last stable offset in the `later` reading is still below its `earlier` end. One
/// reading proves no open transaction, because a record may arrive between its two requests.
fn still_open(earlier: &ByPartition<Extent>, later: ByPartition<Extent>) -> Option<((String, i32), Extent)> {
    later
        .into_iter()
        .find(|(key, extent)| earlier.get(key).is_some_and(|earlier| extent.stable < earlier.end))
}

async fn source_extents(source: &mut Cluster, names: &[String]) -> Outcome<ByPartition<Extent>> {
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let read = retry_with_failover(source.timeout, async || {
        source.gaps = Gaps::default();
        source.refresh(Some(&names), false).await?;
        let topics = names.iter().map(|name| source.known_topic(name)).collect::<Outcome<Vec<_>>>()?;
        extents(source, &topics).await.into_iter().map(|(key, extent)| Ok((key, extent?))).collect()
    });
    read.await.map_err(at_source)
}

/// Waits until the mirrors have reached the source's `ends`, and have the same last batches.
async fn wait_until_in_sync(
    clusters: &mut Clusters,
    names: &[String],
    ends: &Ends,
    waiting: &mut dyn FnMut(Option<i64>),
) -> Outcome<(Vec<Mirror>, Vec<MirrorStatus>)> {
    let clock = Clock::system();
    let mut most_copied = -1;
    let mut grew_at = clock.moment();
    loop {
        check_unmoved(ends, &stable_source_ends(&mut clusters.source, names).await?)?;
        let (mirrors, statuses) = compare(clusters, names).await?;
        check_may_catch_up(&statuses)?;
        let Some(behind) = statuses.iter().find(|status| status.state != State::InSync) else {
            return Ok((mirrors, statuses));
        };

        let partitions = || statuses.iter().flat_map(|status| &status.partitions);
        let copied = partitions().filter_map(|partition| partition.mirror_end).fold(0, i64::saturating_add);
        if copied > most_copied {
            most_copied = copied;
            grew_at = clock.moment();
        } else if clock.moment() - grew_at > STALLED_AFTER {
            return Err(stalled(behind));
        }
        waiting(statuses.iter().map(|status| status.lag).sum());
        tokio::time::sleep(POLL_PAUSE).await;
    }
}

fn stalled(status: &MirrorStatus) -> Error {
    if let Some(unknown) = status.problems.iter().find(|problem| problem.kind == ErrorKind::Temporary) {
        return unknown.clone();
    }
    let lacks = status.lag.map_or_else(
        || "partitions".to_owned(),
        |lag| count(usize::try_from(lag).unwrap_or(usize::MAX), "offset"),
    );
    let cause = format!("{} lacks {lacks} of the source, and does not catch up", status.topic);
    Error::new(ErrorKind::Temporary, cause)
        .help("start `ketcd mirror run` for this topic, or read its output")
}

fn check_unmoved(before: &Ends, after: &Ends) -> Outcome {
    let Some(((topic, partition), end)) = after.iter().find(|(key, end)| before.get(key) != Some(end)) else {
        return Ok(());
    };
    let from = before.get(&(topic.clone(), *partition)).copied().unwrap_or(0);
    let cause = format!("the end of {topic}-{partition} still moves: it went from {from} to {end}");
    Err(at_source(Error::new(ErrorKind::Temporary, cause)).help("stop the topic's producers first"))
}

/// Removes the marks, and waits until the leaders of the topics accept producers. The topics remember their
/// `ends`, which lack the partitions whose end is unknown.
async fn remove_marks(target: &mut Cluster, mirrors: &[Mirror], ends: &Ends) -> Outcome {
    let promotion = |mirror: &Mirror| {
        let partitions = (0..).take(mirror.topic.partitions.len());
        let mut ends =
            Vec::from_iter(partitions.map(|index| ends.get(&(mirror.name.clone(), index)).copied()));
        if !serde_json::to_string(&ends).is_ok_and(|json| json.len() <= OFFSETS_BYTES_MAX) {
            ends.clear();
        }
        MarkChanges { ends, ..MarkChanges::new(mirror.id(), vec![MirrorChange::Promoted]) }
    };
    let marks: Vec<_> = mirrors.iter().map(|mirror| (mirror.name.as_str(), promotion(mirror))).collect();

    let unfinished = |error: Error| error.help("some topics may be promoted already; repeat the command");
    let removed = retry_with_failover(target.timeout, async || {
        // This replaces the connection if its broker has gone.
        target.brokers().await?;
        Ok(mirrors::change_marks(&mut target.first, &marks).await?)
    });
    removed.await.map_err(unfinished)?;

    let names: Vec<String> = mirrors.iter().map(|mirror| mirror.name.clone()).collect();
    wait_for_leaders(target, &names).await.map_err(unfinished)
}

/// Waits until each leader of the topics knows that they are no mirrors. A producer does not retry the error
/// of a mirror, so it must not start earlier.
async fn wait_for_leaders(target: &mut Cluster, names: &[String]) -> Outcome {
    let listed: Vec<&str> = names.iter().map(String::as_str).collect();
    let all_know = retry_with_failover(target.timeout, async || {
        let topics = &target.refresh(Some(&listed), false).await?.topics;
        let leaders = topics.iter().flat_map(|topic| by_leader(topic).into_keys());
        for leader in leaders.collect::<BTreeSet<_>>() {
            let marks = mirrors::marks(target.broker(leader).await?, names.to_vec()).await;
            let marks = marks.inspect_err(|_| target.disconnect(leader))?;
            if marks.values().any(|mark| matches!(mark, Ok(Some(_)))) {
                let cause = format!("broker {leader} has not seen the promotion yet");
                return Err(Error::new(ErrorKind::Temporary, cause));
            }
        }
        Ok(())
    });
    all_know.await
}

/// Fails if a producer has written to the source between the last check and the promotion.
async fn check_source_stayed(clusters: &mut Clusters, names: &[String], ends: &Ends) -> Outcome {
    let after = source_extents(&mut clusters.source, names).await.map_err(|error| {
        let cause =
            format!("the topics are promoted, but the last check of the source failed: {}", error.cause);
        Error { cause, ..error }
    })?;

    let mut error = Error::failure("the topics are promoted, but the source has got new records meanwhile");
    for (key, extent) in after {
        let end = ends.get(&key).copied().unwrap_or(0);
        if extent.end > end {
            error.details.push(format!(
                "{}-{}: the offsets {end} to {} were not copied",
                key.0,
                key.1,
                extent.end - 1
            ));
        }
    }
    if error.details.is_empty() {
        return Ok(());
    }
    Err(error.help("stop their producer, and write these records to the promoted topics again"))
}

fn nothing_promoted(mut error: Error) -> Error {
    error.details.push("no topic was promoted".to_owned());
    error
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_that_arrive_during_a_reading_are_no_open_transaction() {
        let reading = |stable, end| [(("t".to_owned(), 0), Extent { start: 0, stable, end })].into();
        assert_eq!(still_open(&reading(29, 30), reading(30, 31)), None);
        assert!(still_open(&reading(29, 30), reading(29, 31)).is_some());
    }
}
