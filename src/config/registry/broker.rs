//! The configuration of a broker.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use ketcd_base::telemetry::logging::LogFormat;
use ketcd_base::types::{BrokerId, Millis};
use ketcd_security::Secret;
use ketcd_security::authorizer::AccessConfig;
use ketcd_security::client::ClientSettings;
use ketcd_security::sasl::listener::ListenerSecurity;
use ketcd_security::tls::{ClientAuth, TlsSettings};

use super::groups::GroupConfig;
use super::quotas::QuotaConfig;
use super::replication::ReplicationConfig;
use super::store::StoreConfig;
use super::table::{keys, set_later};
use super::transactions::TransactionConfig;
use crate::initial_topics::InitialTopic;
use crate::value::Value;

keys! {
    /// Configuration of a broker. Times are in milliseconds and sizes in bytes, unless the type states
    /// another unit.
    #[derive(Debug, Clone, PartialEq, Eq)]
    pub struct BrokerConfig {
        ["Node"]
        /// Id of this broker. {ordinal} is replaced by the pod's number in its StatefulSet, {100+ordinal} by
        /// the same plus 100. Unset: the id stored in the log directory, or else the next free id from 1001
        /// on.
        node_id: Option<BrokerId> = "node.id (int >=0 high see=etcd.endpoints)", set_later;
        /// Rack or zone of this broker. Replicas are spread over racks, and consumers can read from the
        /// nearest one. {zone} is replaced: see advertised.listeners.
        rack: Option<String> = "broker.rack (string)";
        /// Name of the machine of this broker, for machines that run several brokers. Replicas are spread
        /// over racks first, and then over machines. {node_name} is replaced: see advertised.listeners.
        /// Unset: the variable NODE_NAME in a pod of a StatefulSet, else none.
        node: Option<String> = "broker.node (string ketcd see=broker.rack)";
        /// Keep data and metadata in memory or in a temporary directory, which is removed at the end.
        dev_ephemeral: bool = "dev.ephemeral = false (boolean ketcd)";
        /// Name of this pod if it belongs to a StatefulSet: the next pod with the same volumes then has the
        /// same name.
        pod: Option<String>;

        ["Cluster and etcd"]
        /// Name of the cluster. Brokers with the same name and the same etcd form one cluster.
        cluster_name: String = "cluster.name = ketcd (string not-empty high ketcd)";
        /// Kafka's cluster id for a new cluster: 22 characters of base64. Unset: a random id.
        cluster_id: Option<String> = "cluster.id (string ketcd)";
        /// `etcd.*`.
        etcd: EtcdConfig, EtcdConfig::new;

        ["Listeners and connections"]
        /// Addresses to listen on, as NAME://host:port. Without a host: all interfaces. Port 0: any free
        /// port.
        listeners: Vec<ListenerConfig> = "listeners = PLAINTEXT://:9092 \
            (list not-empty high see=advertised.listeners,listener.security.protocol.map)",
            set_later;
        /// Addresses that clients use to connect, as NAME://host:port. Unset: as in listeners. Without a
        /// host: this machine's name. These fields are replaced by environment variables: {pod} by POD_NAME,
        /// else the host name; {ordinal} by POD_INDEX, else the number at the end of the pod's name;
        /// {31092+ordinal} by the sum; {namespace} by POD_NAMESPACE; {service} by SERVICE_NAME; {pod_ip} by
        /// POD_IP; {host_ip} by HOST_IP; {node_name} by NODE_NAME; {zone} by ZONE.
        /// ${file:/etc/ketcd/addresses/{pod}} is replaced by the content of the file, host or host:port. The
        /// broker reads the file again while it runs. Until the file exists, the listener is not advertised.
        advertised_listeners: Vec<AdvertisedListener> =
            "advertised.listeners (list not-empty high see=listeners)", set_later;
        /// Let each listener on 127.0.0.1 also listen on ::1, because localhost may mean both addresses. For
        /// ACLs and quotas, a client on ::1 then has the address 127.0.0.1.
        listeners_loopback_ipv6: bool = "loopback.ipv6.enable = false (boolean ketcd see=listeners)";
        /// Names of listeners whose advertised addresses the broker checks by connecting to them. It reports
        /// a problem while such a connection is refused, for example at a node port that has no Service.
        checked_listeners: Vec<String> = "advertised.listeners.checked (list ketcd see=advertised.listeners)";
        /// How this broker connects to other brokers.
        between_brokers: ClientSettings;
        /// The settings of the authorizer; `None` if every client may do everything.
        access: Option<AccessConfig>;
        /// Maximum size of a request. The connection is closed if a request is larger.
        socket_request_max_bytes: usize = "socket.request.max.bytes = 104857600 (int >=1 high)";
        /// Maximum memory for received requests on all connections. Above it, no further requests are read.
        /// Handling them and sending their responses may take 9/8 as much. -1: a quarter of the
        /// memory limit.
        queued_max_request_bytes: usize = "queued.max.request.bytes = -1 (long)", set_later;
        /// Memory limit of the machine or the container; a guess if neither reports one.
        memory_limit_bytes: usize;
        /// Time after which an idle connection is closed. Negative: never.
        connections_max_idle: Option<Duration> = "connections.max.idle.ms = 600000 (long)",
            |ms| ms.unless(|ms| ms < 0);
        /// Maximum bytes of records in a fetch response.
        fetch_max_bytes: usize = "fetch.max.bytes = 57671680 (int >=1024)";
        /// Maximum number of incremental fetch sessions.
        max_incremental_fetch_session_cache_slots: usize =
            "max.incremental.fetch.session.cache.slots = 1000 (int >=0)";
        /// Maximum number of partitions in a DescribeTopicPartitions response.
        max_request_partition_size_limit: i32 = "max.request.partition.size.limit = 2000 (int >=1)";

        ["Topics"]
        /// Number of partitions of a new topic, if the client does not set it.
        num_partitions: i32 = "num.partitions = 1 (int >=1)";
        /// Number of replicas of a new topic, if the client does not set it. Unset: one for each broker,
        /// including offline brokers, and at most 3.
        default_replication_factor: Option<i16> =
            "default.replication.factor (int see=min.insync.replicas)", |factor| factor.unless(|it| it == 0);
        /// Create a topic when a client requests the metadata of a missing one and allows its creation.
        auto_create_topics_enable: bool =
            "auto.create.topics.enable = true (boolean high see=num.partitions,default.replication.factor)";
        /// Topics to create when the broker starts, if they do not exist:
        /// NAME[:PARTITIONS[:REPLICAS[:CLEANUP.POLICY]]], separated by commas or line ends, as in
        /// orders:6:1,state:1:1:compact.
        initial_topics: Vec<InitialTopic> = "create.topics (string ketcd see=resources.path)", set_later;
        /// Folder with files as for `ketcd apply`: topics, users, ACLs and quotas. The controller applies
        /// them when they differ from those that were applied last. All brokers need the same files.
        resources_path: Option<PathBuf> = "resources.path (string ketcd see=create.topics)";
        /// Allow clients to delete topics.
        delete_topic_enable: bool =
            "delete.topic.enable = true (boolean high see=delete.internal.topics.enable)";
        /// Maximum number of replicas on one broker. Topics and partitions that would exceed it are not
        /// created (KIP-578).
        max_broker_partitions: usize = "max.broker.partitions = 200000 (int >=1 ketcd)";

        ["Logs"]
        /// The directories in which the broker stores its logs. Partitions are spread over them.
        log_dirs: Vec<PathBuf> = "log.dirs (list not-empty high see=log.dir)", set_later;
        /// Use log directories that were written by a pod with another name, after a StatefulSet was renamed
        /// or volumes were moved. Afterwards they belong to this pod. Also skip the check that adopted log
        /// directories and the metadata in etcd come from the same run of `ketcd adopt`.
        accept_moved: bool = "log.dirs.accept.moved = false (boolean ketcd see=log.dirs,node.id)";
        /// Interval between checks for segments to delete.
        log_retention_check_interval_ms: Millis = "log.retention.check.interval.ms = 300000 (long >=1)";
        /// Interval between scrubs, which read all segments to find damaged records. 0: never.
        log_scrub_interval_ms: Millis = "log.scrub.interval.ms = 604800000 (long >=0 ketcd)";
        /// Maximum bytes per second that a scrub reads.
        log_scrub_bytes_per_second: u64 =
            "log.scrub.io.max.bytes.per.second = 20971520 (long >=1 bytes ketcd)";
        /// Time after which the state of an inactive idempotent producer is deleted.
        producer_id_expiration_ms: Millis = "producer.id.expiration.ms = 86400000 (int >=1 low cluster-wide)";
        /// Interval between checks for expired producers.
        producer_id_expiration_check_interval_ms: Millis =
            "producer.id.expiration.check.interval.ms = 600000 (int >=1 low internal)";

        /// `replica.*`, and the keys for changes of leaders.
        replication: ReplicationConfig, ReplicationConfig::new;
        /// `group.*` and `offsets.*`.
        groups: GroupConfig, GroupConfig::new;
        /// `quota.*`, and the keys for new connections.
        quotas: QuotaConfig, QuotaConfig::new;
        /// `transaction.*`.
        transactions: TransactionConfig, TransactionConfig::new;
        /// `remote.storage.*`.
        store: StoreConfig, StoreConfig::new;

        ["SASL"]
        /// Delay before a connection is closed after a failed authentication.
        failed_authentication_delay: Duration =
            "connection.failed.authentication.delay.ms = 100 (int >=0 low)";
        /// Users to create when the broker starts, if they do not exist: NAME=PASSWORD, separated by commas
        /// or line ends. The text can be in a file: ${file:PATH}.
        initial_users: Vec<(String, Secret)> = "scram.initial.users (password ketcd)", set_later;
        /// Also set the passwords of scram.initial.users for users that exist already: at each start, and
        /// whenever a password file changes. The broker then also reloads its own password in
        /// sasl.jaas.config.
        updates_initial_users: bool =
            "scram.initial.users.update = false (boolean ketcd see=scram.initial.users)";

        /// Secret key that signs delegation tokens, the same on all brokers. Unset: clients cannot create
        /// tokens.
        token_secret_key: Option<Secret> = "delegation.token.secret.key (password)";
        /// Time after which a delegation token expires unless it is renewed.
        token_expiry: Duration = "delegation.token.expiry.time.ms = 86400000 (long >=1)";
        /// Maximum lifetime of a delegation token.
        token_max_lifetime: Duration = "delegation.token.max.lifetime.ms = 604800000 (long >=1)";

        ["Threads"]
        /// Number of threads that serve connections. 0: one per core.
        data_threads: Option<usize> =
            "data.threads = 0 (int 0..1024 ketcd)", |count| count.unless(|count| count == 0);
        /// Number of threads for operations that can wait for a disk, for each log directory. 0: half of
        /// data.threads, and at least 4.
        storage_threads: Option<usize> = "storage.threads = 0 (int 0..1024 ketcd)",
            |count| count.unless(|count| count == 0);

        ["Admin port and logging"]
        /// Address of the admin port, which serves the web UI, health checks and metrics over HTTP. Empty:
        /// disabled. Port 0: any free port.
        admin_listen: Option<SocketAddr> = "admin.listen = 127.0.0.1:9192 (string ketcd)", set_later;
        /// Token that clients of the admin port send as Authorization: Bearer TOKEN. If it is set, or if the
        /// cluster has logins or ACLs, the admin port needs this token or a user's login. Health probes work
        /// without it, but then return only ok or failed.
        admin_token: Option<Secret> = "admin.token (password ketcd see=admin.listen,admin.tls)";
        /// Token that gives access to /metrics and to nothing else, for Prometheus. If it is set, a request
        /// for /metrics must have this token or admin.token.
        admin_metrics_token: Option<Secret> = "admin.metrics.token (password ketcd see=admin.token)";
        /// Serve the admin port over TLS, with the certificate of ssl.keystore.location.
        admin_tls: bool = "admin.tls = false (boolean ketcd see=admin.token)";
        /// Other host names under which browsers open the admin port, such as that of an ingress.
        admin_hosts: Vec<String> = "admin.hosts (list ketcd see=admin.listen)";
        /// Show records in the web UI without a login. It has no effect if Kafka clients authenticate or ACLs
        /// are enabled.
        admin_records_open: bool = "admin.records.open = false (boolean ketcd see=admin.listen)";
        /// Let users of the web UI produce a record, create a topic and reset a group's offsets, as far as
        /// their ACLs allow it.
        admin_actions_enable: bool = "admin.actions.enable = false (boolean ketcd see=admin.records.open)";
        /// Together with admin.actions.enable, also let users of the web UI empty and delete a topic, change
        /// its settings, and delete a group.
        admin_actions_destructive_enable: bool =
            "admin.actions.destructive.enable = false (boolean ketcd see=admin.actions.enable)";
        /// URL of a schema registry with Confluent's API. The web UI decodes Avro, Protobuf and JSON Schema
        /// records with its schemas.
        schema_registry_url: Option<String> = "schema.registry.url (string ketcd)";
        /// USER:PASSWORD for the schema registry.
        schema_registry_login: Option<Secret> =
            "schema.registry.basic.auth.user.info (password ketcd see=schema.registry.url)";
        /// PEM file with the CA certificates of the schema registry. Empty: those of the system.
        schema_registry_ca: Option<PathBuf> =
            "schema.registry.ssl.truststore.location (string ketcd see=schema.registry.url)";
        /// The certificate of the admin port, if it has one.
        admin_certificate: Option<TlsSettings>;
        /// Format of the log on stderr.
        log_format: LogFormat = "log.format = pretty (string pretty|logfmt|json ketcd)";
        /// Level of the log: error, warn, info, debug, trace, or a filter such as info,ketcd::log=debug.
        /// ketcd config set --loggers changes the levels of running brokers.
        log_level: String = "log.level = info (string not-empty ketcd)";
    }
}

/// The values of `etcd.outage.acks1`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OutageAcks {
    Replicate,
    Reject,
    Serve,
}

impl From<Value> for OutageAcks {
    fn from(value: Value) -> Self {
        match value.to_text().as_str() {
            "reject" => Self::Reject,
            "serve" => Self::Serve,
            _ => Self::Replicate,
        }
    }
}

keys! {
    /// How to reach the etcd cluster that stores the metadata.
    #[derive(Debug, Clone, PartialEq, Eq)]
    pub struct EtcdConfig {
        ["Cluster and etcd"]
        /// Addresses of the etcd servers that store the cluster's metadata. embedded: an etcd inside this
        /// process, for a single broker.
        endpoints: EtcdEndpoints =
            "etcd.endpoints (list not-empty high ketcd see=etcd.prefix,etcd.embedded.listen)",
            |_| EtcdEndpoints::Servers(Vec::new());
        /// Prefix of the cluster's keys in etcd. Unset: /ketcd/ and cluster.name.
        prefix: String = "etcd.prefix (string ketcd see=cluster.name)", set_later;
        /// User name for etcd. Unset: no authentication.
        credentials: Option<(String, String)> = "etcd.user (string ketcd)", set_later;
        /// Allow an etcd without TLS although a password is sent to it. In a cluster with logins or ACLs,
        /// also allow an etcd without TLS, or one that needs neither a password nor a client certificate.
        is_insecure: bool = "etcd.insecure = false (boolean ketcd)";
        /// Use it only if no other program uses the etcd. If etcd has no authentication and no other broker
        /// is registered, the broker creates etcd.user and root, both with etcd.password and the role root,
        /// and enables authentication. Until then it works without authentication. The password may be sent
        /// without TLS.
        creates_login: bool = "etcd.login.create = false (boolean ketcd see=etcd.user,etcd.password)";
        /// PEM file with the CA certificates of the etcd servers.
        tls_ca: Option<PathBuf> = "etcd.tls.ca (string ketcd)";
        /// PEM file with the client certificate of this broker for etcd.
        tls_identity: Option<(PathBuf, PathBuf)> = "etcd.tls.cert (string ketcd see=etcd.tls.key)", set_later;
        /// Time to live of the broker's lease: a broker counts as failed if etcd does not hear from it for
        /// this long. A log directory counts as failed if its disk does not respond for this long.
        session_ttl: Duration = "etcd.session.ttl = 9000 (int 2000..300000 ms high ketcd)";
        /// Maximum wait for one response of etcd. While etcd responds slowly, a broker waits up to five times
        /// as long. With a longer timeout, the broker needs longer to switch to another member when a member
        /// hangs.
        request_timeout: Duration = "etcd.request.timeout = 2000 (int 500..300000 ms ketcd)";
        /// Maximum time that a broker waits for etcd when it starts. Then it exits. Negative: no limit, for
        /// pods on Kubernetes.
        start_timeout: Duration = "initial.broker.registration.timeout.ms = 60000 (int)",
            |ms| ms.unless(|ms| ms < 0).unwrap_or(Duration::MAX);
        /// Writes with acks=0 or acks=1 to replicated partitions while etcd has been unavailable for longer
        /// than etcd.session.ttl. replicate: they succeed while all in-sync replicas run, and acks=1 waits
        /// for those. reject: they fail. serve: they succeed, but records can be lost.
        outage_acks1: OutageAcks = "etcd.outage.acks1 = replicate (string replicate|reject|serve ketcd)";
        /// Start although the state of etcd is older than before, because it was restored from a backup or
        /// deleted on purpose.
        accept_rollback: bool = "etcd.accept.rollback = false (boolean ketcd)";
        /// Allow an etcd that also serves a Kubernetes control plane. Both then share its quota and latency.
        allow_kubernetes: bool = "etcd.allow.kubernetes = false (boolean ketcd)";
        /// Set it to true if no other program uses the etcd servers. The controller then deletes (compacts)
        /// revisions older than five minutes.
        dedicated: bool = "etcd.dedicated = false (boolean ketcd)";
    }
}

impl BrokerConfig {
    /// The listener between brokers, if clients have another one. `max.connections` and
    /// `max.connection.creation.rate` do not limit it.
    pub fn protected_listener(&self) -> Option<&str> {
        if self.listeners.len() > 1 { self.replication.inter_broker_listener.as_deref() } else { None }
    }

    /// Whether clients authenticate or ACLs are enabled.
    pub fn is_secured(&self) -> bool {
        self.access.is_some() || self.authenticates()
    }

    /// Whether the broker refuses etcd servers that have no TLS, or that serve everybody (rule X15).
    pub fn needs_protected_etcd(&self) -> bool {
        matches!(self.etcd.endpoints, EtcdEndpoints::Servers(_))
            && self.is_secured()
            && !self.etcd.is_insecure
    }

    /// Whether the admin port needs a token or a login for everything but the probes and `/metrics`.
    pub fn admin_port_is_restricted(&self) -> bool {
        self.admin_token.is_some() || self.is_secured()
    }

    /// Whether `/metrics` needs a token.
    pub fn metrics_are_restricted(&self) -> bool {
        let is_remote = self.admin_listen.is_some_and(|address| !address.ip().is_loopback());
        self.admin_token.is_some() || self.admin_metrics_token.is_some() || (is_remote && self.is_secured())
    }

    /// Whether the clients of any listener authenticate, by a certificate or by SASL.
    pub fn authenticates(&self) -> bool {
        let identifies = |listener: &ListenerConfig| {
            let has_certificates =
                listener.security.tls.as_ref().is_some_and(|tls| tls.client_auth != ClientAuth::None);
            has_certificates || listener.security.sasl.is_some()
        };
        self.listeners.iter().any(identifies)
    }
}

/// `etcd.endpoints`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum EtcdEndpoints {
    /// The store inside this process.
    Embedded {
        /// `etcd.embedded.listen`. Port 0: any free port.
        listen: SocketAddr,
    },
    /// Servers, as `http://host:port` or `https://host:port`.
    Servers(Vec<String>),
}

/// One listener.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListenerConfig {
    /// Its name, in capitals.
    pub name: String,
    /// Address or host name to bind; empty: every interface.
    pub host: String,
    /// Port to bind; 0: any free port.
    pub port: u16,
    /// How its clients authenticate.
    pub security: ListenerSecurity,
}

/// The address that clients of a listener get.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AdvertisedListener {
    /// Name of the listener, in capitals.
    pub name: String,
    /// Host name or address, never empty.
    pub host: String,
    /// Port; 0: the port that the listener is bound to.
    pub port: u16,
}

impl From<Value> for LogFormat {
    fn from(value: Value) -> Self {
        match value.to_text().as_str() {
            "json" => Self::Json,
            "logfmt" => Self::Logfmt,
            _ => Self::Pretty,
        }
    }
}
