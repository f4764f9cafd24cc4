//! Finds the records that the source has beyond the end at which a topic was promoted.

use std::collections::BTreeSet;

use ketcd_base::types::TopicId;
use ketcd_base::types::mirror::Promotion;
use ketcd_client::requests::mirrors;
use ketcd_operations::client::offsets::{END, Isolation, START};
use ketcd_operations::prelude::*;

use crate::clusters::{Clusters, SourceTopics};

/// Returns a warning for each of the `promoted` topics whose original has records that were not copied. The
/// text of a warning stays the same while more records arrive.
pub async fn records_at_source(
    clusters: &mut Clusters,
    source: &SourceTopics,
    promoted: &BTreeSet<String>,
) -> Outcome<Vec<Error>> {
    let mut promotions = mirrors::promotions(&mut clusters.target.first, promoted.clone()).await?;
    promotions.retain(|name, promotion| has_original(source, name, promotion));
    let originals: Vec<_> = promotions.keys().filter_map(|name| source.topics.get(name).cloned()).collect();
    let starts = clusters.source.offsets_of(&originals, START, Isolation::ReadUncommitted).await;
    let ends = clusters.source.offsets_of(&originals, END, Isolation::ReadUncommitted).await;

    let warning = |(name, promotion): (&String, &Promotion)| {
        let partitions = ends.range((name.clone(), 0)..=(name.clone(), i32::MAX));
        let mut late = partitions.filter_map(|(key @ (_, partition), end)| {
            let copied_end = promotion.ends.get(usize::try_from(*partition).ok()?).copied().unwrap_or(0);
            let start = starts.get(key)?.as_ref().ok()?;
            (*end.as_ref().ok()? > copied_end.max(*start)).then_some((*partition, copied_end))
        });
        let (partition, offset) = late.next()?;
        let cause = format!(
            "{name} was promoted, but the source has records that were not copied: {name}-{partition} from \
             offset {offset} on"
        );
        let details = late.map(|(partition, offset)| format!("{name}-{partition} from offset {offset} on"));
        Some(
            Error { details: details.collect(), ..Error::failure(cause) }
                .help("move their producers, and replay what you need with `ketcd topic copy`")
                .help("this warning ends when the source has deleted these records or the topic"),
        )
    };
    Ok(promotions.iter().filter_map(warning).collect())
}

/// Whether the source still has the topic that was promoted, and not another one of that name.
fn has_original(source: &SourceTopics, name: &str, promotion: &Promotion) -> bool {
    let is_same = |topic: &MetadataResponseTopic| {
        promotion.source_topic_id.is_none_or(|id| TopicId::new(topic.topic_id) == Some(id))
    };
    promotion.source_cluster_id == source.cluster_id && source.topics.get(name).is_some_and(is_same)
}
