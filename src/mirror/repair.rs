//! The two decisions that only an operator can make about a mirror: `ketcd mirror resume` and `ketcd mirror
//! acknowledge`.

use std::ops::Range;

use futures_util::future::LocalBoxFuture;
use ketcd_base::types::mirror::MirrorChange;
use ketcd_operations::client::offsets::ByPartition;
use ketcd_operations::prelude::*;

use crate::clusters::{Clusters, Mirror, Original, SourceTopics, TargetTopics};
use crate::inspect::{Inspection, inspect};
use crate::verdict::Verdict;

/// The lost offsets of one partition that an operator has acknowledged.
#[derive(Debug)]
pub struct Acknowledged {
    pub topic: String,
    pub partition: i32,
    pub offsets: Vec<Range<i64>>,
}

/// What `ketcd mirror resume` has done.
#[derive(Debug, Default)]
pub struct Resumption {
    pub resumed: Vec<String>,
    /// The reason for each mirror that stays paused.
    pub refusals: Vec<Error>,
}

/// Lets the paused mirrors among those with these `names`, or among all, go on. A mirror stays paused if the
/// comparison with its source suggests that it was promoted.
pub fn resume<'a>(
    clusters: &'a mut Clusters,
    names: &'a [String],
) -> LocalBoxFuture<'a, Outcome<Resumption>> {
    Box::pin(async move {
        let mut paused = TargetTopics::mirrors(&mut clusters.target, names).await?.mirrors;
        paused.retain(|mirror| mirror.mark.is_paused);
        let source = SourceTopics::read(&mut clusters.source).await?;
        let inspections = inspect(clusters, &source, &paused).await;

        let mut resumption = Resumption::default();
        for mirror in paused {
            match check_is_copy(&mirror, &source, &inspections) {
                Ok(()) => {
                    mirror.change_mark(&mut clusters.target, &[MirrorChange::Unpaused]).await?;
                    resumption.resumed.push(mirror.name);
                }
                Err(refusal) => resumption.refusals.push(refusal),
            }
        }
        Ok(resumption)
    })
}

/// Fails if `mirror` cannot be compared with its source, or if it may have records of the target's producers.
fn check_is_copy(
    mirror: &Mirror,
    source: &SourceTopics,
    inspections: &ByPartition<Outcome<Inspection>>,
) -> Outcome {
    let name = &mirror.name;
    match source.original_of(mirror) {
        Original::InOtherCluster => return Err(mirror.of_other_cluster(source)),
        Original::Missing => return Err(mirror.missing_in_source()),
        Original::Found(_) | Original::Recreated => {}
    }

    for ((_, partition), inspection) in inspections.range((name.clone(), 0)..=(name.clone(), i32::MAX)) {
        if may_have_own_records(inspection.as_ref().map_err(Error::clone)?) {
            let cause =
                format!("{name} stays paused: the source lacks the last records of {name}-{partition}");
            return Err(Error::failure(cause)
                .help(format!("if the topic was promoted: ketcd mirror promote {name} --force"))
                .help(format!("otherwise let it be copied again: ketcd topic delete {name}")));
        }
    }
    Ok(())
}

/// Whether a partition differs from its source, or has only records that the source has deleted. A resumed
/// mirror would delete those too, although no comparison can show that they are copies.
const fn may_have_own_records(Inspection { mirror, source, verdict }: &Inspection) -> bool {
    matches!(verdict, Verdict::Stop(_)) || (mirror.start < mirror.end && mirror.end <= source.start)
}

/// Removes the lost offsets from the marks of the mirrors with these `names`, or of all, and returns them.
pub fn acknowledge<'a>(
    target: &'a mut Cluster,
    names: &'a [String],
) -> LocalBoxFuture<'a, Outcome<Vec<Acknowledged>>> {
    Box::pin(async move {
        let mut acknowledged = Vec::new();
        for mirror in TargetTopics::mirrors(target, names).await?.mirrors {
            let changes = mirror.mark.lost.iter().filter_map(|(partition, ranges)| {
                Some(MirrorChange::Acknowledged { partition: *partition, end: ranges.last()?.end })
            });
            mirror.change_mark(target, &changes.collect::<Vec<_>>()).await?;

            let topic = mirror.name;
            let lost = mirror.mark.lost.into_iter();
            acknowledged.extend(lost.map(|(partition, offsets)| Acknowledged {
                topic: topic.clone(),
                partition,
                offsets,
            }));
        }
        Ok(acknowledged)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::verdict::Extent;

    #[test]
    fn records_that_cannot_be_compared_may_be_the_targets_own() {
        let extent =
            |offsets: Range<i64>| Extent { start: offsets.start, stable: offsets.end, end: offsets.end };
        let is_in_doubt = |(mirror, source)| {
            may_have_own_records(&Inspection {
                mirror: extent(mirror),
                source: extent(source),
                verdict: Verdict::Continue,
            })
        };
        let cases = [(0..15, 14..20), (0..15, 15..20), (0..15, 16..20), (15..15, 16..20)];
        assert_eq!(cases.map(is_in_doubt), [false, true, true, false]);
    }
}
