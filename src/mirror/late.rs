//! Finds the records that only the source has, because the target has promoted their topic.

use std::collections::{BTreeMap, BTreeSet};

use ketcd_base::types::mirror::Promotion;
use ketcd_client::requests::mirrors;
use ketcd_operations::client::offsets::{END, Isolation, START};
use ketcd_operations::prelude::*;

use crate::clusters::{Clusters, Original, SourceTopics, at_source};

type Promotions = BTreeMap<String, Promotion>;

/// Returns a warning for each of the `promoted` topics under whose name the source has records that were not
/// copied. The text of a warning stays the same while more records arrive.
pub async fn records_at_source(
    clusters: &mut Clusters,
    source: &SourceTopics,
    promoted: &BTreeSet<String>,
) -> Outcome<Vec<Error>> {
    let mut with_original = Promotions::new();
    let mut recreated = Vec::new();
    for (name, promotion) in mirrors::promotions(&mut clusters.target.first, promoted.clone()).await? {
        match source.find(&name, &promotion.source_cluster_id, promotion.source_topic_id) {
            Original::Found(_) => drop(with_original.insert(name, promotion)),
            Original::Recreated => recreated.push(name),
            Original::Missing | Original::InOtherCluster => {}
        }
    }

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
async fn in_new_topics(source: &mut Cluster, recreated: Vec<String>) -> Outcome<Vec<Error>> {
    let marks = mirrors::marks(&mut source.first, recreated).await;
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
