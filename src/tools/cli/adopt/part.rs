//! The adoption of a cluster whose brokers are on several machines: each machine takes over its own logs and describes them in a file. With
//! the files of all brokers, the replicas of each partition are compared as if all directories were here.

use std::collections::BTreeMap;
use std::path::Path;

use serde::Deserialize;
use uuid::Uuid;

use super::plan::{Plan, found_logs, replica_logs, take_new_directory};
use super::source::SourceKind;
use super::{AdoptArgs, store};
use crate::cli::prelude::*;
use crate::metadata::backup::Backup;
use crate::migration::replicas::{self, ReplicaLog};
use crate::sys::files::{read, small_file};
use crate::types::words::list;
use crate::types::{BrokerId, TopicId, checksum};

/// Name of the file in the new directory of a broker.
const FILE_NAME: &str = "ketcd-part";
const TITLE: &str = "ketcd-part 1";

/// One broker of a cluster that is taken over.
#[derive(Debug, Serialize, Deserialize)]
struct AdoptedBroker {
    cluster_id: String,
    system: SourceKind,
    broker: BrokerId,
    /// The last registration that the new directory proves.
    incarnation: Uuid,
    logs: Vec<(BrokerId, TopicId, i32, ReplicaLog)>,
    /// How new `metadata` is.
    age: (i32, i64),
    /// The metadata of the whole cluster, as this broker knows it.
    metadata: Backup,
}

/// Writes the description of the broker that `plan` takes over.
pub fn write(plan: &Plan, data: &Path) -> Outcome {
    let not_one_broker =
        || Error::invalid("--part takes over one broker").help("name the directories of one broker only");
    let mut brokers = plan.brokers();
    let broker = brokers.next().ok_or_else(not_one_broker)?;
    if brokers.next().is_some() {
        return Err(not_one_broker());
    }

    let original = &plan.original;
    let part = AdoptedBroker {
        cluster_id: original.cluster_id.clone(),
        system: original.system,
        broker,
        incarnation: plan.incarnation(broker),
        logs: found_logs(original).collect(),
        age: original.age,
        metadata: original.metadata.clone(),
    };
    let path = data.join(FILE_NAME);
    // It contains the SCRAM credentials of users.
    small_file::replace_secret(&path, &checksum::add(TITLE, serde_json::to_vec(&part)?))
        .map_err(|error| Error::cannot_write(&path, &error))
}

/// What to do after [`write()`].
pub fn next_step(data: &Path) -> String {
    format!(
        "When all brokers are taken over, collect their files on one machine: {}. Then: ketcd adopt FILE... --data NEW --yes",
        data.join(FILE_NAME).display()
    )
}

/// Compares the replicas in the files of all brokers, and writes the metadata of the cluster.
pub async fn join(args: &AdoptArgs) -> Outcome {
    let parts: Vec<AdoptedBroker> =
        args.directories.iter().map(|path| read_part(path)).collect::<Outcome<_>>()?;
    let Some(newest) = parts.iter().max_by_key(|part| part.age) else { return Ok(()) };
    if let Some(other) = parts.iter().find(|part| part.cluster_id != newest.cluster_id) {
        let what =
            format!("the files belong to different clusters: {} and {}", newest.cluster_id, other.cluster_id);
        return Err(Error::failure(what));
    }
    let brokers: BTreeMap<BrokerId, Uuid> =
        parts.iter().map(|part| (part.broker, part.incarnation)).collect();
    if brokers.len() < parts.len() {
        return Err(Error::failure("two of the files describe the same broker"));
    }
    let mut metadata = newest.metadata.clone();
    let found = parts.iter().flat_map(|part| part.logs.iter().copied());
    let logs = replica_logs(newest.system, found, &metadata.image(), &brokers);
    let differences = replicas::adopt(&mut metadata, &logs, &brokers);
    let image = metadata.image();
    let partitions = image.topics.values().map(|topic| topic.partitions.len()).sum();
    message!(
        "cluster {}: {} with {} on brokers {}",
        newest.cluster_id,
        count(image.topics.len(), "topic"),
        count(partitions, "partition"),
        list(brokers.keys().collect::<Vec<_>>()),
    );
    differences.iter().for_each(|one| message!("  {}: {}", one.what, one.why));
    if !args.yes {
        message!("");
        message!("Nothing was written. Add --yes to do this.");
        return Ok(());
    }
    let _lock = take_new_directory(&args.directories, &args.data)?;
    store(&metadata, args).await?;
    let data = args.data.display();
    message!("");
    message!(
        "Done. Copy the metadata to your etcd: ketcd meta copy --data {data} --etcd ADDRESS --cluster NAME"
    );
    message!("Then start each broker on its new directory, with that etcd and cluster.name.");
    Ok(())
}

fn read_part(path: &Path) -> Outcome<AdoptedBroker> {
    let bytes = read::small(path, u64::MAX).map_err(|error| Error::cannot_read(path, &error))?;
    let json = checksum::strip(TITLE, &bytes).ok_or_else(|| {
        Error::failure("this is neither a directory nor a file that `ketcd adopt --part` has written")
            .at(path.display())
    })?;
    Ok(serde_json::from_slice(json)?)
}
