//! How commands reach the metadata of a cluster.

use std::path::PathBuf;
use std::time::Duration;

use ketcd_base::types::text::url_without_secrets;
use ketcd_metadata::inspect::StoredCluster;
use ketcd_metadata::keys::Keys;
use ketcd_metadata::{ConnectionOptions, MetadataError, TlsOptions};
use ketcd_security::Secret;

use crate::prelude::*;

pub(super) const DEV_CLUSTER: &str = "dev";

/// How to reach the metadata of a cluster.
#[derive(Debug, Clone, Default, clap::Args)]
pub struct EtcdArgs {
    /// Addresses of the etcd servers, separated by commas; the default is the embedded etcd of `ketcd dev`
    /// [default: http://127.0.0.1:9292]
    #[arg(long = "etcd", value_name = "ENDPOINTS", env = "KETCD_ETCD_ENDPOINTS", hide_env_values = true)]
    pub(super) endpoints: Option<String>,
    /// Name of the cluster: its keys are under /ketcd/NAME [default: dev]
    #[arg(long, value_name = "NAME", env = "KETCD_CLUSTER_NAME")]
    cluster: Option<String>,
    /// Prefix of the keys, if it is not /ketcd/NAME
    #[arg(long, value_name = "PREFIX", env = "KETCD_ETCD_PREFIX")]
    prefix: Option<String>,
    /// User name for etcd; the password is in KETCD_ETCD_PASSWORD
    #[arg(long, value_name = "NAME", env = "KETCD_ETCD_USER")]
    user: Option<String>,
    #[arg(skip = std::env::var("KETCD_ETCD_PASSWORD").ok().map(Secret::from))]
    password: Option<Secret>,
    /// PEM file with the CA certificates of the etcd servers
    #[arg(long, value_name = "FILE", env = "KETCD_ETCD_TLS_CA")]
    ca: Option<PathBuf>,
    /// PEM file with the client certificate for etcd
    #[arg(long, value_name = "FILE", env = "KETCD_ETCD_TLS_CERT", requires = "key")]
    cert: Option<PathBuf>,
    /// PEM file with the private key of the client certificate
    #[arg(long, value_name = "FILE", env = "KETCD_ETCD_TLS_KEY", requires = "cert")]
    key: Option<PathBuf>,
    /// Timeout for responses
    #[arg(long, value_name = "TIME", default_value = "5s", value_parser = humantime::parse_duration)]
    pub timeout: Duration,
}

impl EtcdArgs {
    pub fn without_tls(
        endpoints: String,
        user: Option<String>,
        password: Option<Secret>,
        timeout: Duration,
    ) -> Self {
        Self { endpoints: Some(endpoints), user, password, timeout, ..Self::default() }
    }

    pub fn endpoints(&self) -> &str {
        self.endpoints.as_deref().unwrap_or("http://127.0.0.1:9292")
    }

    /// Whether the user named an etcd, a prefix or a cluster, instead of relying on the defaults, which lead
    /// to `ketcd dev`.
    pub fn is_named(&self) -> bool {
        self.endpoints.is_some() || self.prefix.is_some() || self.cluster() != DEV_CLUSTER
    }

    /// Whether the user has said where the keys are.
    pub const fn names_cluster(&self) -> bool {
        self.cluster.is_some() || self.prefix.is_some()
    }

    fn cluster(&self) -> &str {
        self.cluster.as_deref().unwrap_or(DEV_CLUSTER)
    }

    /// The keys of the cluster.
    pub fn stored(&self) -> Outcome<StoredCluster> {
        StoredCluster::new(self.connection(), self.keys()).map_err(|error| self.error(&error))
    }

    pub fn connection(&self) -> ConnectionOptions {
        let endpoints =
            self.endpoints().split(',').map(|one| one.trim().to_owned()).filter(|one| !one.is_empty());
        let https = self.endpoints().contains("https://");
        let tls = (https || self.ca.is_some() || self.cert.is_some()).then(|| TlsOptions {
            ca: self.ca.clone(),
            identity: self.cert.clone().zip(self.key.clone()),
            server_name: None,
        });
        ConnectionOptions {
            endpoints: endpoints.collect(),
            user: self.user.clone(),
            password: self.password.as_ref().map(|password| password.reveal().to_owned().into()),
            is_login_optional: true,
            must_be_protected: false,
            tls,
            request_timeout: self.timeout,
        }
    }

    pub fn keys(&self) -> Keys {
        self.prefix.as_deref().map_or_else(|| Keys::of_cluster(self.cluster()), Keys::under)
    }

    /// Fails if the cluster has no keys, and lists the clusters that do.
    pub async fn check_cluster(&self, stored: &StoredCluster) -> Outcome {
        let report = |error: MetadataError| self.error(&error);
        if !stored.list("").await.map_err(report)?.0.is_empty() {
            return Ok(());
        }
        let prefix = self.keys().prefix().to_owned();
        let error = Error::failure(format!("there is no cluster under {prefix}")).at(self.endpoints());
        Err(match stored.clusters().await.map_err(report)?.as_slice() {
            [] => {
                error.help("no cluster has its keys in this etcd: name another one, --etcd http://HOST:2379")
            }
            names => error.help(format!("clusters there: {}; --cluster NAME chooses one", names.join(", "))),
        })
    }

    /// Converts an error of etcd.
    pub fn error(&self, error: &MetadataError) -> Error {
        let place = url_without_secrets(self.endpoints());
        if matches!(error, MetadataError::Refused { .. }) && self.user.is_none() {
            return Error::failure(error.to_string())
                .at(place)
                .help("log in to etcd with --user NAME, and the password in KETCD_ETCD_PASSWORD")
                .help("an embedded etcd has the user root, with the password in the file metadata.password");
        }
        if !matches!(error, MetadataError::Unreachable { .. }) {
            return Error::failure(error.to_string()).at(place);
        }
        Error::new(ErrorKind::Unreachable, error.to_string())
            .at(place)
            .help(
                "`ketcd dev --port P` serves its embedded etcd at port P + 200: --etcd http://127.0.0.1:PORT",
            )
            .help("or name the etcd of your cluster: --etcd http://HOST:2379 --cluster NAME")
    }
}
