//! The adoption of a cluster whose brokers are on several machines: each machine takes over its own logs and
//! describes them in a part. With the parts of all brokers, the replicas of each partition are compared as if
//! all directories were here.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use ketcd_base::sys::files::{read, small_file};
use ketcd_base::types::{BrokerId, TopicId, checksum};
use ketcd_metadata::backup::Backup;
use ketcd_metadata::keys::Keys;
use ketcd_migration::replicas::{self, Difference, ReplicaLog, brokers_with_replicas};
use ketcd_operations::prelude::*;
use serde::Deserialize;
use uuid::Uuid;

use super::new_directory::NewDirectories;
use super::plan::{Plan, found_logs, replica_logs};
use super::source::SourceKind;
use super::steps::{Options, check_not_dead};
use super::summary::{BrokerSummary, Summary};

/// Name of the file in the new directory of a broker.
const FILE_NAME: &str = "ketcd-part";
const TITLE: &str = "ketcd-part 1";

/// One broker of a cluster that is taken over.
#[derive(Debug, Serialize, Deserialize)]
pub struct Part {
    pub cluster_id: String,
    system: SourceKind,
    pub broker: BrokerId,
    /// The last registration that the new directory proves.
    pub incarnation: Uuid,
    pub logs: Vec<(BrokerId, TopicId, i32, ReplicaLog)>,
    /// How new `metadata` is.
    age: (i32, i64),
    /// The metadata of the whole cluster, as this broker knows it.
    metadata: Backup,
    /// Earlier versions wrote neither this nor the differences.
    summary: Option<BrokerSummary>,
    #[serde(default)]
    differences: Vec<Difference>,
    /// The brokers that `--without-broker` has named for this part.
    #[serde(default)]
    dead: BTreeSet<BrokerId>,
}

impl Part {
    pub fn of(plan: &Plan) -> Self {
        let original = &plan.original;
        let broker = plan.brokers().next().expect("the plan of a part has one broker");
        Self {
            cluster_id: original.cluster_id.clone(),
            system: original.system,
            broker,
            incarnation: plan.incarnation(broker),
            logs: found_logs(original).collect(),
            age: original.age,
            metadata: original.metadata.clone(),
            summary: Some(BrokerSummary::of(plan, broker)),
            differences: plan.differences.clone(),
            dead: plan.dead.clone(),
        }
    }

    pub fn encode(&self) -> Outcome<Vec<u8>> {
        Ok(checksum::add(TITLE, serde_json::to_vec(self)?))
    }

    pub fn decode(bytes: &[u8]) -> Option<Self> {
        serde_json::from_slice(checksum::strip(TITLE, bytes)?).ok()
    }

    fn check_fits(&self, newest: &Self) -> Outcome {
        if self.cluster_id != newest.cluster_id {
            let why = format!(
                "the parts belong to different clusters: {} and {}",
                newest.cluster_id, self.cluster_id
            );
            return Err(Error::failure(why));
        }
        if self.system == SourceKind::ZooKeeper && self.age != newest.age {
            return Err(Error::failure(format!(
                "Kafka has run since the part of broker {} was made",
                self.broker
            ))
            .help("remove its new directory, and take that broker over again"));
        }
        Ok(())
    }
}

/// The cluster that parts make up.
pub struct Joined {
    pub metadata: Backup,
    pub summary: Summary,
    /// The brokers that have replicas but no part, and are not known to be dead.
    pub absent: BTreeSet<BrokerId>,
}

impl Joined {
    /// Compares the replicas. The cluster goes on without the `dead` brokers, and without those that a part
    /// names as dead.
    pub fn of(parts: &[Part], mut dead: BTreeSet<BrokerId>) -> Outcome<Self> {
        let newest =
            parts.iter().max_by_key(|part| part.age).ok_or_else(|| Error::failure("there is no part yet"))?;
        let mut brokers = BTreeMap::new();
        for part in parts {
            part.check_fits(newest)?;
            if brokers.insert(part.broker, part.incarnation).is_some() {
                return Err(Error::failure(format!(
                    "two of the parts describe the same broker: {}",
                    part.broker
                )));
            }
        }

        dead.extend(parts.iter().flat_map(|part| &part.dead));
        check_not_dead(brokers.keys().copied(), &dead)?;

        let mut metadata = newest.metadata.clone();
        let before = metadata.image();
        let found = parts.iter().flat_map(|part| part.logs.iter().copied());
        let logs = replica_logs(newest.system, found, &before, &brokers);
        let mut differences = replicas::adopt_without(&mut metadata, &logs, &brokers, &dead);
        differences.extend(parts.iter().flat_map(|part| &part.differences).cloned());
        let mut seen = BTreeSet::new();
        differences.retain(|one| seen.insert((one.what.clone(), one.why.clone())));

        let summaries = parts.iter().filter_map(|part| part.summary.clone()).collect();
        let summary =
            Summary::new(&newest.cluster_id, newest.system, &metadata.image(), summaries, differences);
        let mut absent = brokers_with_replicas(&before);
        absent.retain(|broker| !brokers.contains_key(broker) && !dead.contains(broker));
        Ok(Self { metadata, summary, absent })
    }
}

/// The result of [`write`](fn@write).
pub struct WrittenPart {
    pub copied_bytes: u64,
    /// The file that describes the part.
    pub file: PathBuf,
}

/// Writes the logs of one broker into its new directories, and describes them in a file there.
pub async fn write(options: &Options<'_>, plan: &Plan) -> Outcome<WrittenPart> {
    let mut new = NewDirectories::take(&options.directories, &options.data, options.reporter)?;
    let copied_bytes = new.add_logs(plan).await?;

    let file = new.first().join(FILE_NAME);
    let failed = |error| Error::cannot_write(&file, &error);
    small_file::create_directory_of(&file).map_err(failed)?;
    // It contains the SCRAM credentials of users.
    small_file::replace_secret(&file, &Part::of(plan).encode()?).map_err(failed)?;

    new.finish()?;
    Ok(WrittenPart { copied_bytes, file })
}

/// Reads the files of parts that `options` name, and makes up their cluster.
pub fn join_files(options: &Options<'_>) -> Outcome<Joined> {
    let parts: Vec<Part> = options.directories.iter().map(|path| read_file(path)).collect::<Outcome<_>>()?;
    let joined = Joined::of(&parts, options.dead.clone())?;

    // The settings of each broker were compared when its part was written.
    let settings = options.settings.read(options.reporter)?;
    if settings.knows_retention() {
        settings.compare(&joined.metadata.image(), options.reporter)?;
    }
    Ok(joined)
}

/// Writes the metadata of the `joined` parts under `keys` into an embedded etcd in the new directory.
pub async fn write_store(options: &Options<'_>, joined: &Joined, keys: Keys) -> Outcome {
    let new = NewDirectories::take(&options.directories, &options.data, options.reporter)?;
    new.add_store(&joined.metadata, keys).await?;
    new.finish()
}

fn read_file(path: &Path) -> Outcome<Part> {
    let bytes = read::small(path, u64::MAX).map_err(|error| Error::cannot_read(path, &error))?;
    Part::decode(&bytes).ok_or_else(|| {
        Error::failure("this is neither a directory nor a file that `ketcd adopt --part` has written")
            .at(path.display())
    })
}
