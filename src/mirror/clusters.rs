//! The source and the target, and which of the target's topics mirror which topics of the source.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use ketcd_base::types::TopicId;
use ketcd_base::types::mirror::{MirrorChange, MirrorMark, PAUSE_CAUSE, Stop, StopCause, pause_repair};
use ketcd_client::requests::mirrors::{self, MarkChanges};
use ketcd_metadata::features::MIRROR_VERSION;
use ketcd_operations::client::incomplete::Gaps;
use ketcd_operations::client::{CLIENT_ID, address_of};
use ketcd_operations::prelude::*;

/// Topics in which Kafka keeps its own state, but which it does not mark as internal.
const UNMARKED_INTERNAL_TOPICS: [&str; 2] = ["__cluster_metadata", "__remote_log_metadata"];
/// The changes of a mark travel in one string, and a string in a request has at most 32,767 bytes.
const CHANGES_PER_REQUEST: usize = 200;
/// For the same reason, a list with an offset for each partition is left out if it is longer than this.
pub(crate) const OFFSETS_BYTES_MAX: usize = 30_000;

/// Connections to both clusters.
pub struct Clusters {
    pub source: Cluster,
    pub target: Cluster,
}

impl Clusters {
    /// Fails if both connections lead to the same cluster. The cluster id alone does not show that, because
    /// many clusters have the id of the same example.
    pub async fn new(mut source: Cluster, mut target: Cluster) -> Outcome<Self> {
        let identity = |metadata: &MetadataResponse| {
            (metadata.cluster_id.clone(), metadata.brokers.iter().map(address_of).collect::<BTreeSet<_>>())
        };
        let of_source = identity(source.refresh(Some(&[]), false).await.map_err(at_source)?);
        let of_target = identity(target.refresh(Some(&[]), false).await?);
        if of_source == of_target {
            return Err(Error::invalid("the source and the target are the same cluster").help(
                "--from names the cluster to copy, and -b names the ketcd cluster that gets the copy",
            ));
        }
        Ok(Self { source, target })
    }

    /// Fails if the target cannot have mirrors.
    pub async fn check_target(&mut self) -> Outcome {
        self.check_feature(MIRROR_VERSION, "0.7.0").await
    }

    /// Fails if `feature` is at level 0 in the target. ketcd has it `since` that release.
    pub(crate) async fn check_feature(&mut self, feature: &str, since: &str) -> Outcome {
        let request = ApiVersionsRequest::default()
            .with_client_software_name(text(CLIENT_ID))
            .with_client_software_version(text(env!("CARGO_PKG_VERSION")));
        let response = self.target.ask(&request).await?;
        if response
            .finalized_features
            .iter()
            .any(|it| it.name.as_str() == feature && it.max_version_level > 0)
        {
            return Ok(());
        }

        let error =
            Error::failure(format!("the target lacks the feature {feature}")).at(self.target.address());
        if response.supported_features.iter().any(|it| it.name.as_str() == feature) {
            return Err(
                error.help(format!("when all brokers run this version: ketcd cluster features {feature}=1"))
            );
        }
        Err(error.help(format!(
            "-b must name a cluster of ketcd {since} or later, and --from the cluster to copy"
        )))
    }

    /// Lets brokers that did not respond earlier be asked again.
    pub(crate) fn forget_failures(&mut self) {
        self.source.gaps = Gaps::default();
        self.target.gaps = Gaps::default();
    }

    /// Replaces all connections after an error, since a late response may still come on one of them. If that
    /// fails, the next request fails too and reports the cause.
    pub(crate) async fn reconnect(&mut self) {
        let _ = tokio::join!(self.source.connect_again(), self.target.connect_again());
    }
}

/// Makes an error say that it comes from the source. The usual advice names options and commands for the
/// target, so it is left out.
pub fn at_source(error: Error) -> Error {
    let denials = [
        ErrorCode::TopicAuthorizationFailed,
        ErrorCode::GroupAuthorizationFailed,
        ErrorCode::ClusterAuthorizationFailed,
    ];
    let is_denied = denials.into_iter().any(|code| error.is(code));
    let named = Error { cause: format!("the source: {}", error.cause), remedies: Vec::new(), ..error };
    if !is_denied {
        return named;
    }
    named.help(
        "the source's user needs Read, Describe and DescribeConfigs on topics, and Describe and \
        DescribeConfigs on groups",
    )
}

/// The topics that the source shows, without its internal topics.
#[derive(Debug)]
pub(crate) struct SourceTopics {
    pub cluster_id: String,
    pub topics: BTreeMap<String, MetadataResponseTopic>,
}

impl SourceTopics {
    pub async fn read(source: &mut Cluster) -> Outcome<Self> {
        let metadata = source.all_topics().await.map_err(at_source)?;
        let mut topics = BTreeMap::new();
        for topic in &metadata.topics {
            let name = name_of(topic);
            if !topic.is_internal && !UNMARKED_INTERNAL_TOPICS.contains(&name.as_str()) {
                topics.insert(name, topic.clone());
            }
        }
        Ok(Self { cluster_id: metadata.cluster_id.as_deref().unwrap_or_default().to_owned(), topics })
    }

    /// Finds the topic of which `mirror` is a copy.
    pub fn original_of(&self, mirror: &Mirror) -> Original<'_> {
        self.find(&mirror.name, &mirror.mark.source_cluster_id, mirror.mark.source_topic_id)
    }

    /// Finds the topic `name` that was copied from the cluster `cluster_id`, where it had `topic_id`.
    pub fn find(&self, name: &str, cluster_id: &str, topic_id: Option<TopicId>) -> Original<'_> {
        if cluster_id != self.cluster_id {
            return Original::InOtherCluster;
        }
        let Some(topic) = self.topics.get(name) else { return Original::Missing };

        // A cluster gives ids to its existing topics when it is upgraded.
        match (topic_id, TopicId::new(topic.topic_id)) {
            (Some(copied), Some(current)) if copied != current => Original::Recreated,
            _ => Original::Found(topic),
        }
    }
}

/// What the source has under the name of a mirror.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Original<'a> {
    Found(&'a MetadataResponseTopic),
    /// The source has a topic of this name with another id.
    Recreated,
    /// The topic was deleted, or the user may not describe it.
    Missing,
    /// The mirror was created from a cluster with another id.
    InOtherCluster,
}

/// A mirror in the target.
#[derive(Debug, Clone)]
pub(crate) struct Mirror {
    pub name: String,
    pub mark: MirrorMark,
    pub topic: MetadataResponseTopic,
}

impl Mirror {
    pub fn id(&self) -> TopicId {
        TopicId::new(self.topic.topic_id).unwrap_or_default()
    }

    pub async fn change_mark(&self, target: &mut Cluster, changes: &[MirrorChange]) -> Outcome {
        for changes in changes.chunks(CHANGES_PER_REQUEST) {
            let changes = MarkChanges::new(self.id(), changes.to_vec());
            mirrors::change_mark(&mut target.first, &self.name, &changes).await?;
        }
        Ok(())
    }

    /// Explains the stops in the mark.
    pub fn stops(&self) -> Vec<Error> {
        stops(&self.name, self.mark.stopped.iter().map(|(partition, stop)| (*partition, *stop)))
    }

    /// Explains the pause of this mirror, if it is paused.
    pub fn pause(&self) -> Option<Error> {
        let name = &self.name;
        let problem = || Error::failure(format!("{name} is paused: {PAUSE_CAUSE}")).help(pause_repair(name));
        self.mark.is_paused.then(problem)
    }

    /// Explains an [`Original::Missing`].
    pub fn missing_in_source(&self) -> Error {
        let name = &self.name;
        Error::failure(format!("{name}: the source has deleted the topic, or does not let this user see it"))
            .help(format!(
                "the mirror keeps its records; to write to it: ketcd mirror promote {name} --force"
            ))
    }

    /// Explains an [`Original::InOtherCluster`].
    pub fn of_other_cluster(&self, source: &SourceTopics) -> Error {
        Error::failure(format!(
            "{}: the mirror is a copy of cluster {}, but the source is cluster {}",
            self.name, self.mark.source_cluster_id, source.cluster_id
        ))
        .help("--from must name the source of the mirror")
    }
}

/// Explains the stopped partitions of the mirror `topic`, with one problem for each cause.
pub(crate) fn stops(topic: &str, stopped: impl Iterator<Item = (i32, Stop)>) -> Vec<Error> {
    let mut problems: Vec<(StopCause, Error)> = Vec::new();
    for (partition, stop) in stopped {
        let line = format!("{topic}-{partition} is no longer copied: {stop}");
        match problems.iter_mut().find(|(cause, _)| *cause == stop.cause) {
            Some((_, problem)) => problem.details.push(line),
            None => problems.push((stop.cause, Error::failure(line).help(stop.repair(topic)))),
        }
    }
    problems.into_iter().map(|(_, problem)| problem).collect()
}

/// Explains that a partition of the mirror `topic` lacks `offsets`.
pub(crate) fn loss(topic: &str, partition: i32, offsets: &Range<i64>) -> Error {
    Error::failure(format!(
        "{topic}-{partition} lacks the offsets {} to {}: the source deleted them before they were copied",
        offsets.start,
        offsets.end - 1
    ))
    .help("the mirror has the later offsets; a longer retention at the source gives the copy more time")
    .help(format!("to end this warning: ketcd mirror acknowledge {topic}"))
}

/// Explains that an ordinary topic of the target has the name of a topic that should be copied.
pub(crate) fn never_mirrored(topic: &str) -> Error {
    Error::failure(format!(
        "{topic} is not copied: the target has a topic of this name that never was a mirror"
    ))
    .help(format!(
        "if you do not need its records, stop its clients and delete it: ketcd topic delete {topic}"
    ))
    .help("otherwise leave it out with --exclude-topics of `ketcd mirror run`")
}

pub(crate) fn no_longer_mirrored(topic: &str) -> Error {
    Error::failure(format!("topic {topic:?} is no longer a mirror, because it was promoted"))
}

/// Some topics of the target.
#[derive(Debug, Default)]
pub(crate) struct TargetTopics {
    pub mirrors: Vec<Mirror>,
    /// The topics that were mirrors.
    pub promoted: BTreeSet<String>,
    /// The topics that never were mirrors.
    pub ordinary: BTreeSet<String>,
    /// The topics whose marks cannot be read.
    pub unknown: BTreeMap<String, Error>,
}

impl TargetTopics {
    /// Reads the topics whose names are `chosen`, with their marks.
    pub async fn read(target: &mut Cluster, chosen: &dyn Fn(&str) -> bool) -> Outcome<Self> {
        let all = target.all_topics().await?.topics.iter().filter(|topic| !topic.is_internal);
        let named = all.map(|topic| (name_of(topic), topic)).filter(|(name, _)| chosen(name));
        let mut topics: BTreeMap<_, _> = named.map(|(name, topic)| (name, topic.clone())).collect();

        let mut found = Self::default();
        let names: Vec<String> = topics.keys().cloned().collect();
        for (name, mark) in mirrors::marks(&mut target.first, names).await? {
            let Some(topic) = topics.remove(&name) else { continue };
            match mark {
                Ok(Some(mark)) => found.mirrors.push(Mirror { name, mark, topic }),
                Ok(None) => drop(found.ordinary.insert(name)),
                Err(error) => drop(found.unknown.insert(name, error.into())),
            }
        }

        found.promoted = mirrors::promoted(&mut target.first, found.ordinary.clone()).await?;
        found.ordinary.retain(|name| !found.promoted.contains(name));
        Ok(found)
    }

    /// The names of all of these topics.
    pub fn names(&self) -> BTreeSet<&String> {
        let mirrors = self.mirrors.iter().map(|mirror| &mirror.name);
        mirrors.chain(&self.promoted).chain(&self.ordinary).chain(self.unknown.keys()).collect()
    }

    /// Reads the topics with these names, and fails unless each of them is a mirror. Without names, it reads
    /// all topics, and a mark that cannot be read is a gap of `target`.
    pub async fn mirrors(target: &mut Cluster, names: &[String]) -> Outcome<Self> {
        if names.is_empty() {
            let all = Self::read(target, &|_| true).await?;
            for error in all.unknown.values() {
                let _ = target.gaps.note::<()>(Err(error.clone()));
            }
            return Ok(all);
        }

        let named = Self::named(target, names).await?;
        named.promoted.first().map(|name| no_longer_mirrored(name)).map_or(Ok(named), Err)
    }

    /// Reads the topics with these names, and fails unless each of them is a mirror or was one.
    pub async fn named(target: &mut Cluster, names: &[String]) -> Outcome<Self> {
        let mut found = Self::read(target, &|name| names.iter().any(|named| named == name)).await?;
        if let Some((_, error)) = found.unknown.pop_first() {
            return Err(error);
        }

        if let Some(name) = found.ordinary.first() {
            return Err(never_mirrored(name));
        }

        let existing = found.names();
        if let Some(name) = names.iter().find(|name| !existing.contains(name)) {
            return Err(Error::failure(format!("topic {name:?} does not exist"))
                .at(target.address())
                .help("list the mirrors: ketcd mirror status"));
        }
        Ok(found)
    }
}
