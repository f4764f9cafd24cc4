//! `ketcd mirror status`: the state and the lag of mirrors.
//!
//! The status comes from the two clusters alone, so it is right whether or not a copy is running.

use std::ops::Range;

use futures_util::future::LocalBoxFuture;
use ketcd_base::types::Millis;
use ketcd_base::types::mirror::{PAUSE_CAUSE, Stop};
use ketcd_operations::client::offsets::ByPartition;
use ketcd_operations::prelude::*;

use crate::clusters::{
    Clusters, Mirror, Original, SourceTopics, TargetTopics, loss, never_mirrored, no_longer_mirrored,
};
use crate::groups::{self, Ends};
use crate::inspect::{Inspection, extents, inspect};
use crate::late;
use crate::verdict::Verdict;

/// The state of a partition, from the best to the worst. A mirror has the state of its worst partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum State {
    InSync,
    Behind,
    /// The source was not asked, or one of the clusters has not answered.
    Unknown,
    SourceDeleted,
    Stopped,
}

/// A mirror, as `-o json` prints it.
#[derive(Debug, Clone, Serialize)]
pub struct MirrorStatus {
    pub topic: String,
    pub source_cluster_id: String,
    pub state: State,
    /// The sum of the partitions' lags, if all of them are known.
    pub lag: Option<i64>,
    /// The mirror has at least the records that the source had at this time.
    pub synced_ms: Millis,
    pub partitions: Vec<PartitionStatus>,
    /// The groups that have committed offsets for the mirror in the target.
    pub groups_with_own_offsets: Vec<String>,
    /// What a person should read, with the repairs.
    #[serde(skip)]
    pub problems: Vec<Error>,
}

/// A partition of a mirror, as `-o json` prints it.
#[derive(Debug, Clone, Serialize)]
pub struct PartitionStatus {
    pub partition: i32,
    pub state: State,
    /// The high watermarks.
    pub mirror_end: Option<i64>,
    pub source_end: Option<i64>,
    /// The number of offsets that are yet to be copied.
    pub lag: Option<i64>,
    /// The offsets that the source has deleted before they were copied.
    pub lost: Vec<Range<i64>>,
    /// Why the partition is stopped, or why its state is unknown.
    pub problem: Option<String>,
    /// The first offset of the oldest transaction that is open in the mirror.
    #[serde(skip)]
    pub open_from: Option<i64>,
    #[serde(skip)]
    stop: Option<Stop>,
}

/// The status of some mirrors.
#[derive(Debug)]
pub struct Status {
    pub mirrors: Vec<MirrorStatus>,
    /// Warnings about the source's topics that have no mirror, or that have got records after a promotion.
    /// They are given only with the status of all mirrors.
    pub uncopied: Vec<Error>,
}

/// Returns the status of the mirrors with these `names`, or of all mirrors, as far as the target knows it.
pub fn of_target<'a>(target: &'a mut Cluster, names: &'a [String]) -> LocalBoxFuture<'a, Outcome<Status>> {
    Box::pin(async move {
        let mirrors = TargetTopics::mirrors(target, names).await?.mirrors;
        let partitions = without_source(target, &mirrors).await;
        let mut statuses: Vec<_> = partitions.into_iter().zip(&mirrors).map(summary).collect();
        note_own_offsets(target, &mut statuses).await;
        Ok(Status { mirrors: statuses, uncopied: Vec::new() })
    })
}

/// Returns the status of the mirrors with these `names`, or of all mirrors, compared with their source.
pub fn of_both<'a>(clusters: &'a mut Clusters, names: &'a [String]) -> LocalBoxFuture<'a, Outcome<Status>> {
    Box::pin(async move {
        let target = if names.is_empty() {
            TargetTopics::mirrors(&mut clusters.target, names).await?
        } else {
            TargetTopics::named(&mut clusters.target, names).await?
        };
        let source = SourceTopics::read(&mut clusters.source).await?;
        let mut warnings = late::records_at_source(clusters, &source, &target.promoted).await?;
        if names.is_empty() {
            warnings.extend(uncopied(&source, &target));
        } else if let Some(name) = target.promoted.first() {
            let details = warnings.into_iter().map(|warning| warning.cause).collect();
            return Err(Error { details, ..no_longer_mirrored(name) });
        }

        let mut mirrors = compare(clusters, &source, &target.mirrors).await;
        note_own_offsets(&mut clusters.target, &mut mirrors).await;
        Ok(Status { mirrors, uncopied: warnings })
    })
}

fn uncopied(source: &SourceTopics, target: &TargetTopics) -> Vec<Error> {
    let taken = target.ordinary.iter().filter(|name| source.topics.contains_key(*name));
    let mut warnings: Vec<Error> = taken.map(|name| never_mirrored(name)).collect();

    let existing = target.names();
    let mut missing = source.topics.keys().filter(|name| !existing.contains(name));
    if let Some(first) = missing.next() {
        let topics = words::count_with_first(missing.count() + 1, "topic", first);
        let warning = Error::failure(format!("the target has no mirror for {topics} of the source"));
        warnings.push(
            warning.help("unless its patterns leave a topic out, `ketcd mirror run` prints the reason"),
        );
    }
    warnings
}

pub(crate) async fn compare(
    clusters: &mut Clusters,
    source: &SourceTopics,
    mirrors: &[Mirror],
) -> Vec<MirrorStatus> {
    let known = without_source(&mut clusters.target, mirrors).await;
    let mut inspections = inspect(clusters, source, mirrors).await;
    let status = |(partitions, mirror)| with_source(partitions, mirror, source, &mut inspections);
    known.into_iter().zip(mirrors).map(status).collect()
}

/// Adds a warning to each mirror for which groups have offsets of their own in the target. A user who may not
/// list the groups gets none.
async fn note_own_offsets(target: &mut Cluster, statuses: &mut [MirrorStatus]) {
    let partitions = statuses.iter().flat_map(|status| {
        status.partitions.iter().map(|it| ((status.topic.clone(), it.partition), it.mirror_end.unwrap_or(0)))
    });
    let ends: Ends = partitions.collect();
    if ends.is_empty() {
        return;
    }

    let mut own = groups::with_own_offsets(target, &ends).await.unwrap_or_default();
    for status in statuses {
        status.groups_with_own_offsets = own.remove(&status.topic).unwrap_or_default();
        let topic = &status.topic;
        status.problems.extend(status.groups_with_own_offsets.iter().map(|group| {
            Error::failure(format!(
                "{topic}: group {group:?} has members or commits in the target, so it does not follow the \
                 source"
            ))
            .help(format!("unless the group has moved: ketcd group delete {group} --topic {topic}"))
        }));
    }
}

/// Returns the partitions of each mirror, with what their logs and their mark show.
async fn without_source(target: &mut Cluster, mirrors: &[Mirror]) -> Vec<Vec<PartitionStatus>> {
    let topics: Vec<_> = mirrors.iter().map(|mirror| mirror.topic.clone()).collect();
    let extents = extents(target, &topics).await;
    let partitions_of = |mirror: &Mirror| {
        let status = |partition| {
            let mut status = PartitionStatus::unknown(mirror, partition);
            match extents.get(&(mirror.name.clone(), partition)) {
                Some(Ok(extent)) => {
                    status.mirror_end = Some(extent.end);
                    status.open_from = extent.has_open_transaction().then_some(extent.stable);
                }
                Some(Err(error)) => drop(status.problem.get_or_insert_with(|| error.cause.clone())),
                None => {}
            }
            status
        };
        (0..).take(mirror.topic.partitions.len()).map(status).collect()
    };
    mirrors.iter().map(partitions_of).collect()
}

fn with_source(
    mut partitions: Vec<PartitionStatus>,
    mirror: &Mirror,
    source: &SourceTopics,
    inspections: &mut ByPartition<Outcome<Inspection>>,
) -> MirrorStatus {
    for status in &mut partitions {
        match inspections.remove(&(mirror.name.clone(), status.partition)) {
            Some(Ok(inspection)) => status.inspected(&inspection),
            Some(Err(error)) => drop(status.problem.get_or_insert(error.cause)),
            None => {}
        }
    }

    let mut problem = None;
    match source.original_of(mirror) {
        Original::Found(original) => {
            problem = added_partitions(mirror, original.partitions.len());
            align(&mut partitions, mirror, original.partitions.len());
        }
        Original::Recreated => partitions.iter_mut().for_each(|status| status.source_end = None),
        Original::InOtherCluster => problem = Some(mirror.of_other_cluster(source)),
        Original::Missing => {
            partitions.iter_mut().for_each(|status| status.state = status.state.max(State::SourceDeleted));
            problem = Some(mirror.missing_in_source());
        }
    }

    let mut status = summary((partitions, mirror));
    status.problems.extend(problem);
    status
}

/// Warns if an operator has given the mirror more partitions than the number `of_source`.
fn added_partitions(mirror: &Mirror, of_source: usize) -> Option<Error> {
    let own = mirror.topic.partitions.len();
    let cause = format!(
        "{}: the mirror has {own} partitions and the source has {of_source}, so producers will send a key to \
         another partition than before",
        mirror.name
    );
    (own > of_source).then(|| Error::failure(cause))
}

/// Accounts for the partitions that only one side has, when the source's topic has `of_source` partitions.
fn align(partitions: &mut Vec<PartitionStatus>, mirror: &Mirror, of_source: usize) {
    for added in partitions.iter_mut().skip(of_source) {
        added.state = State::InSync;
        added.lag = Some(0);
    }
    for missing in (0..).take(of_source).skip(partitions.len()) {
        partitions
            .push(PartitionStatus { state: State::Behind, ..PartitionStatus::unknown(mirror, missing) });
    }
}

fn summary((mut partitions, mirror): (Vec<PartitionStatus>, &Mirror)) -> MirrorStatus {
    let name = &mirror.name;
    let stops = partitions.iter().filter_map(|status| Some((status.partition, status.stop?)));
    // A paused mirror may differ from its source because it was promoted, and must then not be deleted.
    let mut problems =
        mirror.pause().map_or_else(|| crate::clusters::stops(name, stops), |pause| vec![pause]);
    for status in &partitions {
        problems.extend(status.lost.iter().map(|offsets| loss(name, status.partition, offsets)));
    }

    let mut unanswered = partitions.iter().filter(|status| status.stop.is_none() && status.problem.is_some());
    if let Some(PartitionStatus { partition, problem: Some(problem), .. }) = unanswered.next() {
        let which =
            words::count_with_first(unanswered.count() + 1, "partition", format!("{name}-{partition}"));
        problems.push(Error::new(
            ErrorKind::Temporary,
            format!("{name}: the state of {which} is unknown: {problem}"),
        ));
    }

    if mirror.mark.is_paused {
        for status in &mut partitions {
            status.state = State::Stopped;
            status.problem = Some(PAUSE_CAUSE.to_owned());
        }
    }
    MirrorStatus {
        topic: name.clone(),
        source_cluster_id: mirror.mark.source_cluster_id.clone(),
        state: partitions.iter().map(|status| status.state).max().unwrap_or(State::Unknown),
        lag: partitions.iter().map(|status| status.lag).sum(),
        synced_ms: mirror.mark.synced_ms,
        partitions,
        groups_with_own_offsets: Vec::new(),
        problems,
    }
}

impl PartitionStatus {
    /// The status of a partition as far as the mark shows it.
    fn unknown(mirror: &Mirror, partition: i32) -> Self {
        let mut status = Self {
            partition,
            state: State::Unknown,
            mirror_end: None,
            source_end: None,
            lag: None,
            lost: mirror.mark.lost.get(&partition).cloned().unwrap_or_default(),
            problem: None,
            open_from: None,
            stop: None,
        };
        status.set_stop(mirror.mark.stopped.get(&partition).copied());
        status
    }

    fn inspected(&mut self, inspection: &Inspection) {
        self.mirror_end = Some(inspection.mirror.end);
        self.source_end = Some(inspection.source.end);
        let is_in_sync = inspection.mirror.end == inspection.source.end;
        let stop = match &inspection.verdict {
            Verdict::Stop(stop) => Some(*stop),
            // A stop in the mark counts until the copy has got past it.
            _ => self.stop.filter(|stop| !is_in_sync && inspection.mirror.end <= stop.mirror_end),
        };
        if let Verdict::Lost(offsets) = &inspection.verdict
            && !self.lost.iter().any(|known| known.end >= offsets.end)
        {
            self.lost.retain(|known| known.start < offsets.start);
            self.lost.push(offsets.clone());
        }

        self.state = if is_in_sync { State::InSync } else { State::Behind };
        self.set_stop(stop);
        if stop.is_none() {
            self.lag = Some(inspection.lag());
        }
    }

    fn set_stop(&mut self, stop: Option<Stop>) {
        self.stop = stop;
        self.problem = stop.map(|stop| stop.to_string());
        if stop.is_some() {
            self.state = State::Stopped;
        }
    }
}
