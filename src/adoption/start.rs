//! Finds out whether a broker would start with ketcd's settings, without starting one.
//!
//! It calls the functions that a start calls before it binds a port or opens a log directory.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use ketcd_base::net;
use ketcd_base::types::{BrokerId, Clock};
use ketcd_config::problem::{Problem, Severity};
use ketcd_config::{self as config, BrokerConfig, Config, Entry, EtcdEndpoints, LoadOptions};
use ketcd_metadata::MetadataError;
use ketcd_metadata::backup::Backup;
use ketcd_metadata::copy::{self, Purpose, TargetState};
use ketcd_metadata::inspect::StoredCluster;
use ketcd_metadata::keys::{ClusterValue, Keys};
use ketcd_migration::replicas::Difference;
use ketcd_node::options::etcd_servers;
use ketcd_node::security::Security;
use ketcd_node::start_error::start_error;
use ketcd_operations::prelude::*;

use super::reporter::Reporter;

const ENDPOINTS: &str = "etcd.endpoints";
/// Takes the place of [`ENDPOINTS`] in Kafka's own file. Nothing connects to it.
const UNKNOWN_ETCD: &str = "https://etcd.invalid:2379";
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// What to do if etcd has a cluster already.
pub const AFTER_EARLIER_ATTEMPT: &str =
    "if it is left from an earlier attempt, begin with an empty etcd, or with another cluster.name";

/// Settings with which a broker starts.
pub struct Start {
    pub config: Arc<Config>,
    /// The warnings that the broker would log.
    pub warnings: Vec<Difference>,
    has_endpoints: bool,
}

impl Start {
    /// Fails with the error of a broker that would not start with `options`.
    pub async fn check(options: &LoadOptions, reporter: &dyn Reporter) -> Outcome<Self> {
        let has_endpoints = config::inspect(options).0.is_set_by_user(ENDPOINTS);
        let mut options = options.clone();
        if !has_endpoints {
            options.flags.push(Entry::of_flag("--check", ENDPOINTS, UNKNOWN_ETCD.to_owned()));
        }

        let config = config::load(&options).map_err(|errors| reporter.refuse(&errors))?;
        let keys = config.broker();
        let security = Security::load(keys).await.map_err(|error| start_error(&error))?;
        if keys.admin_listen.is_some() {
            security.admin(keys).map_err(|error| start_error(&error))?;
        }

        let is_known =
            |problem: &&Problem| has_endpoints || problem.place != Some(config.settings().origin(ENDPOINTS));
        let of_settings = config.warnings().iter().filter(is_known).map(|problem| problem.headline.clone());
        let warnings = of_settings.chain(security.certificate_warnings(keys));
        let warnings =
            warnings.map(|why| Difference { what: "warning at the start".to_owned(), why }).collect();
        Ok(Self { config: Arc::new(config), warnings, has_endpoints })
    }

    /// Reads the settings and the certificates again, after root has become the user that will own the new
    /// directories. A failure is only a doubt, because this process lacks that user's supplementary groups.
    pub fn doubt_about_files(&self) -> Option<Difference> {
        let failure = match self.config.load_again() {
            Ok(config) => format!("{:#}", Security::of_files(config.broker()).err()?),
            Err(errors) => errors.problems.into_iter().find(|it| it.severity == Severity::Error)?.headline,
        };
        Some(Difference {
            what: "the permissions of the user who owns the log directory".to_owned(),
            why: format!(
                "a broker that runs as this user may not start ({failure}). Run the check as this user"
            ),
        })
    }

    /// Fails if etcd would refuse the metadata of the cluster `cluster_id`. Returns why that could not be
    /// checked, if so.
    pub async fn check_etcd(&self, cluster_id: &str) -> Outcome<Option<String>> {
        let keys = self.config.broker();
        if !self.has_endpoints {
            let tls = if keys.needs_protected_etcd() {
                ". Your clients log in, so a broker will refuse an etcd without TLS or without authentication"
            } else {
                ""
            };
            return Ok(Some(format!("ketcd's settings have no {ENDPOINTS}{tls}")));
        }
        let EtcdEndpoints::Servers(endpoints) = &keys.etcd.endpoints else { return Ok(None) };

        match self.ask_etcd(endpoints, cluster_id).await {
            Ok(()) => Ok(None),
            // The operator may start etcd later. But an etcd that runs and cannot be used, for example
            // because it has no TLS, would also stop the broker.
            Err(MetadataError::Unreachable { why, .. }) if !is_any_open(endpoints).await => {
                Ok(Some(format!("it cannot be reached: {why}")))
            }
            Err(error @ MetadataError::AlreadyExists { .. }) => {
                Err(Error::failure(error.to_string()).help(AFTER_EARLIER_ATTEMPT))
            }
            Err(error) => Err(start_error(&error.into())),
        }
    }

    async fn ask_etcd(&self, endpoints: &[String], cluster_id: &str) -> Result<(), MetadataError> {
        let keys = Keys::under(&self.config.broker().etcd.prefix);
        let stored = StoredCluster::new(etcd_servers(&self.config, endpoints), keys)?;

        // With `etcd.login.create`, the first broker will protect the etcd.
        let etcd = &self.config.broker().etcd;
        if !(etcd.creates_login && etcd.credentials.is_some()) {
            stored.check_protection().await?;
        }

        let now = Clock::system().now_ms();
        let adopted = Backup::new(ClusterValue::new(cluster_id.to_owned(), now), 1, now);
        copy::admits(&stored, &TargetState::read(&stored).await?, &adopted, Purpose::Move).await.map(drop)
    }
}

/// Whether something accepts connections at one of the URLs in `endpoints`.
async fn is_any_open(endpoints: &[String]) -> bool {
    let addresses = endpoints.iter().filter_map(|url| Some(url.split_once("://")?.1));
    join_all(addresses.map(|address| net::connect(address, CONNECT_TIMEOUT))).await.iter().any(Result::is_ok)
}

/// Fails if ketcd's settings `keys` have another id than `broker`.
pub fn check_node_id(keys: &BrokerConfig, broker: BrokerId) -> Outcome {
    let Some(id) = keys.node_id.filter(|id| *id != broker) else { return Ok(()) };
    Err(Error::failure(format!("the directories belong to broker {broker}, but node.id is {id}"))
        .help("brokers keep their ids: set node.id, for example to {100+ordinal} in a pod"))
}

/// Fails if `log.dirs` in ketcd's settings `keys` lacks one of the `new` directories. The broker would then
/// not serve it.
pub fn check_log_dirs(keys: &BrokerConfig, new: &[PathBuf]) -> Outcome {
    if new.iter().all(|path| is_among(path, &keys.log_dirs)) {
        return Ok(());
    }
    Err(Error::failure("ketcd's log.dirs does not name the new directory")
        .help(format!("set log.dirs={}", words::list(new.iter().map(|path| path.display())))))
}

/// Whether `paths` name the directory `path`, which need not exist.
pub fn is_among(path: &Path, paths: &[PathBuf]) -> bool {
    let resolved = |path: &Path| path.canonicalize().or_else(|_| std::path::absolute(path)).ok();
    paths.iter().any(|other| resolved(other) == resolved(path))
}
