//! `ketcd adopt --wait` and `--join`: adopts a Kafka cluster whose brokers are on several machines, for
//! example in the pods of the Helm chart. The machines exchange what they know through etcd, so nobody has to
//! collect files from them.
//!
//! A *part* ([`Part`]) describes one broker's logs and its copy of Kafka's metadata. A part's *incarnation*
//! is an id that is derived from that state, so the id changes if the logs change. The *confirmation* is the
//! cluster's metadata in etcd, which has the incarnation of each part that it was made from.
//!
//! # Example
//!
//! A Kafka cluster with the brokers 0, 1 and 2 has stopped.
//!
//! 1. `--wait` runs on each of the three volumes. It publishes the broker's part in etcd, under a lease.
//! 2. The operator runs `--join --yes` once. It merges the three parts, and writes the confirmation.
//! 3. Each `--wait` finds its own incarnation in the confirmation. Only then does it write its broker's new
//!    log directory.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use ketcd_base::sys::files::read;
use ketcd_base::types::BrokerId;
use ketcd_config::{self as config, Config, EtcdEndpoints};
use ketcd_log::adopt::{is_unfinished, only_used_by_kafka};
use ketcd_log::format::file_names::META_PROPERTIES;
use ketcd_metadata::copy::{self, Purpose};
use ketcd_metadata::inspect::StoredCluster;
use ketcd_metadata::keys::Keys;
use ketcd_metadata::parts::PartLease;
use ketcd_metadata::{ConnectionOptions, MetadataError};
use ketcd_node::options::etcd_servers;
use ketcd_operations::prelude::*;

use super::new_directory::NewDirectories;
use super::part::{Joined, Part};
use super::plan::Plan;
use super::reporter::Reporter;
use super::steps::Options;
use super::{old_directories, start};

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The etcd of the new cluster.
pub struct Etcd<'a> {
    options: &'a Options<'a>,
    config: Arc<Config>,
    connection: ConnectionOptions,
    stored: StoredCluster,
    /// The etcd lease under which this broker's part is published.
    lease: Option<PartLease>,
}

impl<'a> Etcd<'a> {
    /// Prepares the connection to the etcd in ketcd's settings.
    pub fn new(options: &'a Options<'a>) -> Outcome<Self> {
        let config = config::load(&options.settings.ketcd).map_err(|errors| options.reporter.refuse(&errors));
        let config = Arc::new(config?);
        let connection = etcd_servers(&config, endpoints(&config)?);
        let stored = StoredCluster::new(connection.clone(), Keys::under(&config.broker().etcd.prefix))
            .map_err(failed)?;
        Ok(Self { options, config, connection, stored, lease: None })
    }

    /// The prefix of the new cluster's keys.
    pub fn prefix(&self) -> &str {
        &self.config.broker().etcd.prefix
    }

    /// Returns the id of the cluster, if etcd has one already.
    pub async fn cluster_id(&self) -> Outcome<Option<String>> {
        self.stored.cluster_id().await.map_err(failed)
    }

    /// Waits until the other brokers are adopted. A broker that has nothing to adopt must do so, because it
    /// would create a new cluster if it started on an empty etcd.
    pub async fn wait_for_others(&mut self) -> Outcome {
        self.until_cluster_exists(None).await.map(drop)
    }

    /// Publishes the part of `plan`, waits for the confirmation, and then writes the new log directories from
    /// Kafka's log directories `old`. Returns how many bytes were copied.
    pub async fn adopt_when_confirmed(&mut self, plan: &Plan, old: &[PathBuf]) -> Outcome<u64> {
        let part = Part::of(plan);
        start::check_node_id(self.config.broker(), part.broker)?;
        start::check_log_dirs(self.config.broker(), &self.options.data)?;
        self.until_confirmed(&part).await?;

        let mut new = NewDirectories::take(old, &self.options.data, self.options.reporter)?;
        let copied = new.add_logs(plan).await?;
        new.finish()?;
        Ok(copied)
    }

    /// Removes this broker's part from etcd, if it was published.
    pub async fn withdraw_part(self) {
        if let Some(lease) = self.lease {
            self.stored.withdraw_part(lease).await;
        }
    }

    /// Merges the published parts. Fails if a broker with replicas has published none, and is not dead.
    pub async fn join(&self) -> Outcome<Joined> {
        let published = self.stored.parts().await.map_err(failed)?;
        let mut parts: Vec<Part> = published.iter().filter_map(|bytes| Part::decode(bytes)).collect();
        // A `--wait` that was killed and restarted has two parts in etcd until its old lease ends. Keep only
        // one part of each incarnation.
        parts.sort_by_key(|part| part.broker);
        parts.dedup_by_key(|part| part.incarnation);

        let help = "each broker needs a running `ketcd adopt --wait`; in a pod, see why it has none: kubectl \
            logs POD -c adopt";
        let joined = Joined::of(&parts, self.options.dead.clone());
        let joined = joined.map_err(|error| error.at(self.prefix()).help(help))?;
        if !joined.absent.is_empty() {
            let absent = words::list(&joined.absent);
            let why = format!("these brokers have replicas, but no part yet: {absent}");
            return Err(Error::failure(why).help(help).help(without_broker_help(&joined.absent)));
        }
        Ok(joined)
    }

    /// Writes the metadata of the `joined` parts to etcd, which lets each `--wait` go on.
    pub async fn confirm(&self, joined: &Joined) -> Outcome {
        copy::write(&self.stored, &joined.metadata, Purpose::Move).await.map(drop).map_err(failed)
    }

    /// Polls etcd until it has a cluster, and returns the cluster's id. Keeps the encoded `part` published
    /// meanwhile.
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
                self.options.reporter.note(&state);
                reported = state;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns the cluster's id, if etcd has a cluster. Otherwise renews the lease of `part`, or publishes
    /// `part` if it has no lease that can be renewed.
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

    /// Publishes `part`, and waits until etcd has a cluster. Fails unless the cluster was made from this
    /// part, or is the same cluster and did not need the part.
    async fn until_confirmed(&mut self, part: &Part) -> Outcome {
        let cluster_id = self.until_cluster_exists(Some(&part.encode()?)).await?;
        let confirmed = self.stored.last_incarnation(part.broker).await.map_err(failed)?;
        // `--join` does not wait for a broker without replicas, so etcd may have no incarnation for such a
        // broker.
        if cluster_id == part.cluster_id
            && confirmed.map_or(part.logs.is_empty(), |id| id == part.incarnation)
        {
            return Ok(());
        }

        Err(Error::failure(format!(
            "etcd has the cluster {cluster_id}, which was not made from these directories as they are now"
        ))
        .at(self.prefix())
        .help(start::AFTER_EARLIER_ATTEMPT))
    }
}

/// Returns the addresses of the etcd in which the parts meet.
pub fn endpoints(config: &Config) -> Outcome<&[String]> {
    match &config.broker().etcd.endpoints {
        EtcdEndpoints::Servers(endpoints) => Ok(endpoints),
        EtcdEndpoints::Embedded { .. } => {
            Err(Error::invalid("parts cannot meet in an embedded etcd").help("set etcd.endpoints"))
        }
    }
}

fn failed(error: MetadataError) -> Error {
    let is_unreachable = matches!(error, MetadataError::Unreachable { .. });
    Error::new(if is_unreachable { ErrorKind::Unreachable } else { ErrorKind::Failed }, error.to_string())
}

/// Whether the `new` directories are finished already. Fails if they were not made from the `old` ones as
/// those are now.
pub fn is_ready(new: &[PathBuf], old: &[PathBuf], reporter: &dyn Reporter) -> Outcome<bool> {
    // The first directory is finished last.
    let Some(data) = new.first() else { return Ok(false) };
    if !read::exists(&data.join(META_PROPERTIES)) || is_unfinished(data) {
        return Ok(false);
    }

    new.iter().try_for_each(|data| old_directories::check_adopted(data, old))?;
    reporter.note(&format!("{} is ready", data.display()));
    Ok(true)
}

/// Returns Kafka's log directories among `paths` and their direct subdirectories.
pub fn find_directories(paths: &[PathBuf]) -> Outcome<Vec<PathBuf>> {
    let mut found = Vec::new();
    for path in paths {
        let entries = read::directory(path).map_err(|error| Error::cannot_read(path, &error))?;
        let candidates = entries.into_iter().map(|(entry, _)| entry).chain([path.clone()]);
        found.extend(candidates.filter(|candidate| only_used_by_kafka(candidate).is_some()));
    }
    Ok(found)
}

/// Says how to go on without these brokers.
pub fn without_broker_help(brokers: &BTreeSet<BrokerId>) -> String {
    format!(
        "if the logs are lost for good, see what the cluster loses with --without-broker {}",
        words::list(brokers)
    )
}
