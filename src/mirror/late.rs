//! Finds the records that the source has in a topic that was promoted, and that nobody copies.

use std::collections::{BTreeMap, BTreeSet};

use ketcd_base::types::TopicId;
use ketcd_base::types::mirror::Promotion;
use ketcd_client::requests::mirrors;
use ketcd_operations::client::offsets::{END, Isolation, START};
use ketcd_operations::prelude::*;

use crate::clusters::{Clusters, SourceTopics, at_source};

type Promotions = BTreeMap<String, Promotion>;

/// Returns a warning for each of the `promoted` topics under whose name the source has records that were not
/// copied. The text of a warning stays the same while more records arrive.
pub async fn records_at_source(
    clusters: &mut Clusters,
    source: &SourceTopics,
    promoted: &BTreeSet<String>,
) -> Outcome<Vec<Error>> {
    let mut promotions = mirrors::promotions(&mut clusters.target.first, promoted.clone()).await?;
    promotions
        .retain(|name, it| it.source_cluster_id == source.cluster_id && source.topics.contains_key(name));
    let (with_original, recreated): (Promotions, Promotions) =
        promotions.into_iter().partition(|(name, promotion)| has_original(source, name, promotion));

    let mut warnings = beyond_ends(&mut clusters.source, source, &with_original).await;
    warnings.extend(in_new_topics(&mut clusters.source, recreated).await?);
    Ok(warnings)
}

/// Warns of the originals that have records beyond the ends of their `promotions`.
async fn beyond_ends(cluster: &mut Cluster, source: &SourceTopics, promotions: &Promotions) -> Vec<Error> {
    let originals: Vec<_> = promotions.keys().filter_map(|name| source.topics.get(name).cloned()).collect();
    let starts = cluster.offsets_of(&originals, START, Isolation::ReadUncommitted).await;
    let ends = cluster.offsets_of(&originals, END, Isolation::ReadUncommitted).await;

    let warning = |(name, promotion): (&String, &Promotion)| {
        let partitions = ends.range((name.clone(), 0)..=(name.clone(), i32::MAX));
        let mut late = partitions.filter_map(|(key @ (_, partition), end)| {
            let copied_end = promotion.end(*partition);
            let start = starts.get(key)?.as_ref().ok()?;
            (*end.as_ref().ok()? > copied_end.unwrap_or(0).max(*start)).then(|| match copied_end {
                Some(offset) => format!("{name}-{partition} from offset {offset} on"),
                None => format!("perhaps in {name}-{partition}, whose copied end is unknown"),
            })
        });
        let cause =
            format!("{name} was promoted, but the source has records that were not copied: {}", late.next()?);
        Some(
            Error { details: late.collect(), ..Error::failure(cause) }
                .help("move their producers, and replay what you need with `ketcd topic copy`")
                .help("this warning ends when the source has deleted these records or the topic"),
        )
    };
    promotions.iter().filter_map(warning).collect()
}

/// Warns of the topics that the `source` has created again, unless they are mirrors for the way back.
async fn in_new_topics(source: &mut Cluster, recreated: Promotions) -> Outcome<Vec<Error>> {
    let marks = mirrors::marks(&mut source.first, recreated.into_keys()).await;
    let marks = marks.map_err(|error| at_source(error.into()))?;
    let ordinary = marks.into_iter().filter(|(_, mark)| matches!(mark, Ok(None)));
    let warning = |(name, _)| {
        Error::failure(format!("{name} was promoted, so the source's new topic of this name is not copied"))
            .help(format!(
                "if you do not need the promoted records, stop their clients and run: \
                 ketcd topic delete {name}"
            ))
    };
    Ok(ordinary.map(warning).collect())
}

/// Whether the source still has the topic that was promoted, and not another one of that name.
fn has_original(source: &SourceTopics, name: &str, promotion: &Promotion) -> bool {
    let is_same = |topic: &MetadataResponseTopic| {
        promotion.source_topic_id.is_none_or(|id| TopicId::new(topic.topic_id) == Some(id))
    };
    source.topics.get(name).is_some_and(is_same)
}
