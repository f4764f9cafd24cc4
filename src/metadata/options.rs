//! The options of the metadata module.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use ketcd_base::types::{BrokerId, Clock};
use uuid::Uuid;

use super::backup::difference::TopicDefaults;
use super::error::MetadataError;
use super::etcd::start_wait::{StartWait, WaitReason};
use super::features;
use super::keys::{BrokerImage, Keys};

/// The connection to etcd.
#[derive(Clone)]
pub struct ConnectionOptions {
    /// `host:port`, `http://host:port` or `https://host:port`. Tried in this order; if one fails, the next
    /// one is used.
    pub endpoints: Vec<String>,
    /// User name, for servers with authentication.
    pub user: Option<String>,
    pub password: Option<Password>,
    /// Whether a server without authentication is accepted although there is a user.
    pub is_login_optional: bool,
    /// Whether a start refuses servers that need neither a password nor a client certificate (rule X15).
    pub must_be_protected: bool,
    /// TLS; `None`: plain text.
    pub tls: Option<TlsOptions>,
    /// Maximum wait for one response, unless the last responses were slow.
    pub request_timeout: Duration,
}

/// A password. It is read for each authentication, so that a changed one is used.
#[derive(Clone)]
pub struct Password(Arc<dyn Fn() -> Option<String> + Send + Sync>);

impl Password {
    /// A password from a source that may change. `None`: it cannot be read now.
    pub fn from_source(read: impl Fn() -> Option<String> + Send + Sync + 'static) -> Self {
        Self(Arc::new(read))
    }

    pub(super) fn read(&self) -> Option<String> {
        (self.0)()
    }
}

impl From<String> for Password {
    fn from(password: String) -> Self {
        Self::from_source(move || Some(password.clone()))
    }
}

impl From<&str> for Password {
    fn from(password: &str) -> Self {
        password.to_owned().into()
    }
}

/// TLS for the connection to etcd. The files are PEM, and read for each new connection, so that renewed
/// certificates are used.
#[derive(Debug, Clone, Default)]
pub struct TlsOptions {
    /// The CA certificates that signed the servers' certificates. With `None`, the system's CA certificates
    /// are used.
    pub ca: Option<PathBuf>,
    /// The client certificate and its key, if the servers require one (mTLS).
    pub identity: Option<(PathBuf, PathBuf)>,
    /// The name in the servers' certificates, if it differs from the endpoint's host.
    pub server_name: Option<String>,
}

/// Fails if a broker with empty disks must not create a cluster in an empty etcd.
pub type NewClusterCheck = Arc<dyn Fn() -> BoxFuture<'static, Result<(), MetadataError>> + Send + Sync>;

/// The options of [`super::Metadata::connect`].
#[derive(Clone)]
pub struct MetadataOptions {
    /// The connection to etcd.
    pub connection: ConnectionOptions,
    /// Name of the cluster: its keys are under `/ketcd/<name>/`.
    pub cluster_name: String,
    /// Replaces that prefix.
    pub prefix: Option<String>,
    /// Time to live of the broker's lease in whole seconds. The server may grant more.
    pub session_ttl: Duration,
    /// `node.id`. `None` assigns an automatic one, which the caller stores for the next start.
    pub node_id: Option<BrokerId>,
    /// What this broker registers with.
    pub registration: BrokerImage,
    /// Whether data may have been lost since the last registration.
    pub data_may_be_lost: bool,
    /// The cluster id on this node's disks, if any.
    pub known_cluster_id: Option<String>,
    /// The id of a cluster that this broker creates; `None`: a random one.
    pub new_cluster_id: Option<String>,
    /// Incarnations of this broker since which its disks have lost no data. They include the last registered
    /// one, unless the disks are older.
    pub intact_incarnations: Vec<Uuid>,
    /// Directory for the state file of the session.
    pub state_dir: PathBuf,
    /// The clock for the session deadline.
    pub clock: Clock,
    /// Continue although etcd's revision went backwards.
    pub accept_rollback: bool,
    /// Shows whether a restored configuration keeps fewer records.
    pub topic_defaults: TopicDefaults,
    /// `etcd.login.create`.
    pub creates_login: bool,
    /// Monitoring and compaction of etcd's database.
    pub maintenance: MaintenanceOptions,
    /// Continue although this etcd stores a Kubernetes control plane.
    pub allow_kubernetes: bool,
    /// How long [`super::Metadata::connect`] waits for an unavailable etcd. [`Duration::MAX`]: without a
    /// limit.
    pub start_timeout: Duration,
    /// Whether it also waits while etcd lacks metadata that this broker has seen, so that an operator can
    /// decide which counts.
    pub waits_for_operator: bool,
    pub runs_embedded_store: bool,
    pub check_new_cluster: Option<NewClusterCheck>,
    /// Shows the reason while it waits.
    pub start_waits_for: WaitReason,
    /// Time between two comparisons of the image with etcd.
    pub resync_interval: Duration,
}

/// Options for the maintenance of the database.
#[derive(Debug, Clone, Copy)]
pub struct MaintenanceOptions {
    /// Time between two checks of its size and alarms.
    pub interval: Duration,
    /// Whether the etcd servers are dedicated to ketcd. The controller then compacts their history.
    pub is_dedicated: bool,
    /// How much history is retained then, so that interrupted watches can continue.
    pub history: Duration,
}

impl Default for MaintenanceOptions {
    fn default() -> Self {
        Self { interval: Duration::from_secs(30), is_dedicated: false, history: Duration::from_secs(300) }
    }
}

/// The default of `etcd.session.ttl`.
pub const SESSION_TTL: Duration = Duration::from_secs(9);
/// The default of `etcd.request.timeout`: short, so that admin calls fail fast during an outage.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

impl ConnectionOptions {
    /// Plain text and no authentication.
    pub fn new(endpoints: Vec<String>) -> Self {
        Self {
            endpoints,
            user: None,
            password: None,
            is_login_optional: false,
            must_be_protected: false,
            tls: None,
            request_timeout: REQUEST_TIMEOUT,
        }
    }
}

impl std::fmt::Debug for ConnectionOptions {
    /// Omits the password.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ConnectionOptions")
            .field("endpoints", &self.endpoints)
            .field("user", &self.user)
            .field("tls", &self.tls.is_some())
            .finish_non_exhaustive()
    }
}

impl MetadataOptions {
    /// Options with their defaults.
    pub fn new(
        connection: ConnectionOptions,
        cluster_name: impl Into<String>,
        registration: BrokerImage,
        state_dir: PathBuf,
    ) -> Self {
        Self {
            connection,
            cluster_name: cluster_name.into(),
            prefix: None,
            session_ttl: SESSION_TTL,
            node_id: None,
            registration: BrokerImage { features: features::supported(), ..registration },
            data_may_be_lost: true,
            known_cluster_id: None,
            new_cluster_id: None,
            intact_incarnations: Vec::new(),
            state_dir,
            clock: Clock::system(),
            accept_rollback: false,
            topic_defaults: TopicDefaults::new(),
            creates_login: false,
            maintenance: MaintenanceOptions::default(),
            allow_kubernetes: false,
            start_timeout: Duration::from_secs(30),
            waits_for_operator: false,
            runs_embedded_store: false,
            check_new_cluster: None,
            start_waits_for: WaitReason::default(),
            resync_interval: Duration::from_secs(180),
        }
    }

    /// The wait for etcd of a start that begins now.
    pub(super) fn start_wait(&self) -> StartWait {
        let mut wait = StartWait::begin(self.clock.clone(), self.start_timeout, self.start_waits_for.clone());
        wait.waits_for_operator = self.waits_for_operator;
        wait
    }

    /// The cluster's keys.
    pub fn keys(&self) -> Keys {
        self.prefix.as_deref().map_or_else(|| Keys::of_cluster(&self.cluster_name), Keys::under)
    }
}
