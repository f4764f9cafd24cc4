//! Parts that meet in etcd instead of in files, as the pods of the chart do: `--wait` on each volume, and
//! `--join` once.
//!
//! The confirmation writes the cluster's metadata, with the incarnation of each part. Only then do the parts
//! write their directories.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use ketcd_base::sys::files::read;
use ketcd_base::types::BrokerId;
use ketcd_config::{self as config, BrokerConfig, Config, EtcdEndpoints};
use ketcd_log::adopt::{is_unfinished, only_used_by_kafka};
use ketcd_log::format::file_names::META_PROPERTIES;
use ketcd_metadata::copy::{self, Purpose};
use ketcd_metadata::inspect::StoredCluster;
use ketcd_metadata::keys::Keys;
use ketcd_metadata::parts::PartLease;
use ketcd_metadata::{ConnectionOptions, MetadataError};
use ketcd_node::options::etcd_servers;

use super::new_directory::NewDirectory;
use super::part::{Joined, Part};
use super::{AdoptArgs, old_directories};
use crate::config::refuse;
use crate::prelude::*;
use crate::signals::StopSignals;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The etcd of the new cluster.
struct Etcd {
    config: Arc<Config>,
    connection: ConnectionOptions,
    stored: StoredCluster,
    /// The lease of this broker's part.
    lease: Option<PartLease>,
}

impl Etcd {
    fn new(args: &AdoptArgs) -> Outcome<Self> {
        let config = Arc::new(config::load(&args.settings.of_ketcd()).map_err(|errors| refuse(&errors))?);
        let EtcdEndpoints::Servers(endpoints) = &config.broker().etcd.endpoints else {
            return Err(Error::invalid("parts cannot meet in an embedded etcd").help("set etcd.endpoints"));
        };

        let connection = etcd_servers(&config, endpoints);
        let stored = StoredCluster::new(connection.clone(), Keys::under(&config.broker().etcd.prefix))
            .map_err(failed)?;
        Ok(Self { config, connection, stored, lease: None })
    }

    /// Keeps `part` published until a cluster exists, and returns its id.
    async fn until_cluster_exists(&mut self, part: Option<&[u8]>) -> Outcome<String> {
        let mut reported = String::new();
        loop {
            let state = match self.poll(part).await {
                Ok(Some(cluster_id)) => return Ok(cluster_id),
                Ok(None) => "waiting for the confirmation: ketcd adopt --join".to_owned(),
                Err(MetadataError::Unreachable { why, .. }) => format!("waiting for etcd: {why}"),
                Err(error) => return Err(failed(error)),
            };
            if state != reported {
                message!("{state}");
                reported = state;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn poll(&mut self, part: Option<&[u8]>) -> Result<Option<String>, MetadataError> {
        let cluster_id = self.stored.cluster_id().await?;
        let Some(part) = part.filter(|_| cluster_id.is_none()) else { return Ok(cluster_id) };
        if let Some(lease) = self.lease
            && self.stored.renew_part(lease).await
        {
            return Ok(None);
        }

        if self.config.broker().etcd.creates_login {
            self.stored.create_login(&self.connection).await?;
        }
        self.lease = Some(self.stored.publish_part(part).await?);
        Ok(None)
    }

    async fn until_confirmed(&mut self, part: &Part) -> Outcome {
        let cluster_id = self.until_cluster_exists(Some(&part.encode()?)).await?;
        let confirmed = self.stored.last_incarnation(part.broker).await.map_err(failed)?;
        // The confirmation does not wait for a broker without replicas.
        if cluster_id == part.cluster_id
            && confirmed.map_or(part.logs.is_empty(), |id| id == part.incarnation)
        {
            return Ok(());
        }

        Err(Error::failure(format!(
            "etcd has the cluster {cluster_id}, which was not made from these directories as they are now"
        ))
        .at(&self.config.broker().etcd.prefix)
        .help(
            "if it is left from an earlier attempt, begin with an empty etcd, or with another cluster.name",
        ))
    }
}

fn failed(error: MetadataError) -> Error {
    let is_unreachable = matches!(error, MetadataError::Unreachable { .. });
    Error::new(if is_unreachable { ErrorKind::Unreachable } else { ErrorKind::Failed }, error.to_string())
}

/// Runs `--wait`. It succeeds when a broker may start on `data`, so it can run before each start.
pub async fn wait(args: &AdoptArgs, data: &Path) -> Outcome {
    let old = find_directories(&args.directories)?;
    if read::exists(&data.join(META_PROPERTIES)) && !is_unfinished(data) {
        old_directories::check_adopted(data, &old)?;
        message!("{} is ready", data.display());
        return Ok(());
    }

    // Process 1 ignores the signals that it has no handler for.
    let mut signals = StopSignals::new()?;
    let mut etcd = Etcd::new(args)?;
    let result = tokio::select! {
        result = adopt_when_confirmed(args, &old, data, &mut etcd) => result,
        signal = signals.recv() => Err(Error::failure(format!("{signal}: stopped"))),
    };

    if let Some(lease) = etcd.lease {
        etcd.stored.withdraw_part(lease).await;
    }
    result
}

/// Kafka's log directories among the paths, or one level below them.
fn find_directories(paths: &[PathBuf]) -> Outcome<Vec<PathBuf>> {
    let mut found = Vec::new();
    for path in paths {
        let entries = read::directory(path).map_err(|error| Error::cannot_read(path, &error))?;
        let candidates = entries.into_iter().map(|(entry, _)| entry).chain([path.clone()]);
        found.extend(candidates.filter(|candidate| only_used_by_kafka(candidate).is_some()));
    }
    Ok(found)
}

async fn adopt_when_confirmed(args: &AdoptArgs, old: &[PathBuf], data: &Path, etcd: &mut Etcd) -> Outcome {
    if old.is_empty() {
        // Its broker would begin a new cluster.
        message!("there is no log directory of Kafka here: this broker starts empty, after the others");
        return etcd.until_cluster_exists(None).await.map(drop);
    }

    let plan = args.plan(old, data).await?;
    let part = Part::of(&plan);
    check_broker_settings(etcd.config.broker(), part.broker, data)?;
    etcd.until_confirmed(&part).await?;

    let mut new = NewDirectory::take(old, data)?;
    let copied = new.add_logs(&plan).await?;
    new.finish()?;
    message!("Done; {} were copied. The old directories are unchanged.", words::bytes(copied));

    // `--join` may be running in this container, and would be killed at its end.
    tokio::time::sleep(POLL_INTERVAL).await;
    Ok(())
}

/// Fails if the broker would not serve the new directory.
fn check_broker_settings(keys: &BrokerConfig, broker: BrokerId, data: &Path) -> Outcome {
    if let Some(id) = keys.node_id.filter(|id| *id != broker) {
        return Err(Error::failure(format!(
            "the directories are those of broker {broker}, but node.id is {id}"
        ))
        .help("brokers keep their ids: set node.id, for example to {100+ordinal} in a pod"));
    }

    let absolute = |path: &Path| std::path::absolute(path).ok();
    if !keys.log_dirs.iter().any(|directory| absolute(directory) == absolute(data)) {
        return Err(Error::failure("ketcd's log.dirs does not name the new directory")
            .help(format!("set log.dirs={}", data.display())));
    }
    Ok(())
}

/// Runs `--join`.
pub async fn join(args: &AdoptArgs) -> Outcome {
    let Etcd { config, stored, .. } = Etcd::new(args)?;
    let prefix = &config.broker().etcd.prefix;
    if let Some(cluster_id) = stored.cluster_id().await.map_err(failed)? {
        message!("cluster {cluster_id} is under {prefix} already: nothing was changed");
        return Ok(());
    }

    let mut parts: Vec<Part> =
        stored.parts().await.map_err(failed)?.iter().filter_map(|bytes| Part::decode(bytes)).collect();
    // The part of a process that was killed stays until its lease ends.
    parts.sort_by_key(|part| part.broker);
    parts.dedup_by_key(|part| part.incarnation);

    let help = "each broker needs a running `ketcd adopt --wait`; in a pod, see why it has none: kubectl \
        logs POD -c adopt";
    let joined = Joined::of(&parts).map_err(|error| error.at(prefix).help(help))?;
    if !joined.absent.is_empty() {
        let why = format!("these brokers have replicas, but no part yet: {}", words::list(&joined.absent));
        return Err(Error::failure(why).help(help));
    }

    joined.summary.print(Path::new(prefix), args.output)?;
    if args.is_confirmed() {
        copy::write(&stored, &joined.metadata, Purpose::Move).await.map_err(failed)?;
        message!("Done. Each part now writes its new directory.");
    }
    Ok(())
}
