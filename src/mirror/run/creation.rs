//! Creates the mirrors of new topics, and adds partitions to mirrors.

use std::collections::BTreeMap;

use ketcd_base::types::mirror::MirrorMark;
use ketcd_base::types::{Clock, TopicId};
use ketcd_client::reports::MIRROR;
use ketcd_client::requests::configs::ConfigValue;
use ketcd_client::requests::mirrors::{self, MARK_SETTING};
use ketcd_client::requests::replicas::Candidate;
use ketcd_client::requests::topics;
use ketcd_config::ConfigSource;
use ketcd_operations::client::no_leader;
use ketcd_operations::client::offsets::{ByPartition, Isolation, START};
use ketcd_operations::prelude::*;

use super::RunOptions;
use crate::clusters::{Clusters, OFFSETS_BYTES_MAX, at_source};
use crate::settings::SourceSettings;

/// The most mirrors that one round creates, so that the first ones are copied while others are created.
const TOPICS_PER_ROUND: usize = 100;

/// Creates mirrors for `originals`, which are topics of the cluster `source_cluster_id`. Returns the outcome
/// for each topic that it has tried. Topics that fail do not count against the limit of a round.
pub async fn create_mirrors(
    clusters: &mut Clusters,
    source_cluster_id: &str,
    originals: &[MetadataResponseTopic],
    options: &RunOptions,
) -> Outcome<Vec<(String, Outcome)>> {
    let mut outcomes = Vec::new();
    for originals in originals.chunks(TOPICS_PER_ROUND) {
        outcomes.extend(create_some(clusters, source_cluster_id, originals, options).await?);
        if outcomes.iter().any(|(_, outcome)| outcome.is_ok()) {
            break;
        }
    }
    Ok(outcomes)
}

async fn create_some(
    clusters: &mut Clusters,
    source_cluster_id: &str,
    originals: &[MetadataResponseTopic],
    options: &RunOptions,
) -> Outcome<Vec<(String, Outcome)>> {
    let names: Vec<String> = originals.iter().map(name_of).collect();
    let listed: Vec<&str> = names.iter().map(String::as_str).collect();
    let mut settings = SourceSettings::read(&mut clusters.source, &listed).await?;
    let starts = clusters.source.offsets_of(originals, START, Isolation::ReadUncommitted).await;
    let mut defaults = Defaults::of_each(&mut clusters.target, &listed).await?;
    let marks = mirrors::marks(&mut clusters.source.first, names.clone()).await;
    let marks = marks.map_err(|error| at_source(error.into()))?;
    let brokers = count_brokers(&mut clusters.target).await;

    let mut outcomes = Vec::new();
    let mut requests = Vec::new();
    for (name, original) in names.into_iter().zip(originals) {
        let Some((settings, defaults)) = settings.remove(&name).zip(defaults.remove(&name)) else { continue };
        let request = defaults.and_then(|defaults| {
            if let Some(Ok(Some(mark))) = marks.get(&name) {
                check_not_copied_back(mark, &clusters.target)?;
            }
            let settings = settings?;
            let mark = MirrorMark {
                tombstone_retention_ms: settings.tombstone_retention_ms(),
                own_settings: options.own_settings.keys().cloned().collect(),
                ..new_mark(source_cluster_id, original, &starts)?
            };

            let factor = options.replication_factor.unwrap_or_else(|| defaults.factor_for(original, brokers));
            let replicas = usize::from(factor.unsigned_abs());
            let mut configs = settings.needed_beside(&defaults.settings, replicas, &mark);
            configs.extend(options.own_settings.clone());
            configs.push((MARK_SETTING.to_owned(), MIRROR.encode(&Some(mark))));

            let partitions = i32::try_from(original.partitions.len()).unwrap_or(i32::MAX);
            Ok(topics::new_topic(&name, partitions, factor, &configs))
        });
        match request {
            Ok(request) => requests.push(request),
            Err(error) => outcomes.push((name, Err(error))),
        }
    }

    let created = topics::create(&mut clusters.target.first, requests, false).await?.topics;
    outcomes.extend(created.iter().map(|result| (result.name.to_string(), check_created(result))));
    Ok(outcomes)
}

/// Fails if the source's topic with this `mark` is itself a mirror of the target. Its original was deleted
/// there, and a copy would bring the deleted records back.
fn check_not_copied_back(mark: &MirrorMark, target: &Cluster) -> Outcome {
    if target.metadata.cluster_id.as_deref() != Some(&mark.source_cluster_id) {
        return Ok(());
    }
    Err(Error::failure("the source's topic is a mirror of the target, and is not copied back")
        .help("to get its records back, promote it at the source; otherwise delete it there"))
}

fn new_mark(
    source_cluster_id: &str,
    original: &MetadataResponseTopic,
    starts: &ByPartition<Outcome<i64>>,
) -> Outcome<MirrorMark> {
    let name = name_of(original);
    let start_of = |partition| {
        let start = starts.get(&(name.clone(), partition)).cloned();
        start.unwrap_or_else(|| Err(no_leader(&name, partition))).map_err(at_source)
    };
    let mut first_offsets =
        (0..).take(original.partitions.len()).map(start_of).collect::<Outcome<Vec<_>>>()?;
    // Without the list, the records before these offsets are reported as lost, which errs on the safe side.
    let is_too_long = words::list(&first_offsets).len() > OFFSETS_BYTES_MAX;
    if is_too_long || first_offsets.iter().all(|offset| *offset == 0) {
        first_offsets.clear();
    }

    Ok(MirrorMark {
        source_cluster_id: source_cluster_id.to_owned(),
        source_topic_id: TopicId::new(original.topic_id),
        first_offsets,
        synced_ms: Clock::system().now_ms(),
        ..MirrorMark::default()
    })
}

/// What a new topic gets in the target unless it asks for something else.
#[derive(Debug)]
struct Defaults {
    replication_factor: i16,
    settings: Vec<ConfigValue>,
}

impl Defaults {
    /// Asks with a creation that is only validated, which needs no permission on the whole cluster.
    async fn of_each(target: &mut Cluster, names: &[&str]) -> Outcome<BTreeMap<String, Outcome<Self>>> {
        let requests = names.iter().map(|name| topics::new_topic(name, 1, -1, &[])).collect();
        let results = topics::create(&mut target.first, requests, true).await?.topics;
        let defaults = |result: &create_topics_response::CreatableTopicResult| {
            check_created(result)?;
            let settings = result.configs.iter().flatten().map(|config| ConfigValue {
                key: config.name.to_string(),
                value: config.value.as_ref().map(ToString::to_string),
                source: ConfigSource::Default,
                read_only: config.read_only,
                is_hidden: config.is_sensitive,
            });
            Ok(Self { replication_factor: result.replication_factor, settings: settings.collect() })
        };
        Ok(results.iter().map(|result| (result.name.to_string(), defaults(result))).collect())
    }

    /// A mirror gets as many replicas as its original, as far as the target has `brokers` for them, even if
    /// the target's default is lower.
    fn factor_for(&self, original: &MetadataResponseTopic, brokers: usize) -> i16 {
        // A partition has more replicas while it is being reassigned.
        let replicas = original.partitions.iter().map(|partition| partition.replica_nodes.len()).min();
        let possible = replicas.unwrap_or(1).min(brokers);
        i16::try_from(possible).unwrap_or(i16::MAX).max(self.replication_factor)
    }
}

/// Counts the brokers that can get replicas, also the brokers that are offline now.
async fn count_brokers(target: &mut Cluster) -> usize {
    let running = Candidate::all_in(&target.metadata, &mut target.first).await;
    Candidate::enough_for(usize::MAX, &running, &BTreeMap::new(), &mut target.first).await.len()
}

fn check_created(result: &create_topics_response::CreatableTopicResult) -> Outcome {
    check("the target refuses", result.error_code, result.error_message.as_deref())
}

/// Adds partitions to the mirror `name` until it has `total`.
pub async fn extend(target: &mut Cluster, name: &str, total: usize) -> Outcome {
    let total = i32::try_from(total).unwrap_or(i32::MAX);
    Ok(topics::extend(&mut target.first, name, total, false).await?)
}
