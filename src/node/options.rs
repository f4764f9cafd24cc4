//! Translates the configuration into the options of the modules that a broker starts.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use ketcd_base::sys;
use ketcd_base::sys::descriptors::Shares;
use ketcd_base::sys::host::Limits;
use ketcd_base::types::{BrokerId, Clock, random};
use ketcd_base::warn;
use ketcd_broker::admin::topics::INTERNAL_TOPICS;
use ketcd_config::{BrokerConfig, Config, Dynamic, EtcdEndpoints};
use ketcd_embedded_etcd::{self as embedded_etcd, EmbeddedEtcd, EmbeddedOptions};
use ketcd_log::{LogDirsOptions, LogOptions, ScrubOptions, Storage};
use ketcd_metadata::backup::difference::TopicDefaults;
use ketcd_metadata::image::BrokerImage;
use ketcd_metadata::{ConnectionOptions, MetadataError, MetadataOptions, Password, TlsOptions};
use ketcd_security::{Secret, kept_password};
use ketcd_server::{BoundListener, ListenerOptions, ServerOptions};

use super::addresses;
use super::bucket_check::BucketCheck;
use super::security::Security;

/// If `storage.threads` is not set, there is one for each two data threads, and at least this many.
const STORAGE_THREADS_MIN: usize = 4;
/// The file with the password of the embedded etcd. If clients authenticate, other users of this machine must
/// not be able to change users and ACLs there.
const EMBEDDED_PASSWORD_FILE: &str = "metadata.password";
/// Kafka's default of `max.connections`.
const NO_CONNECTION_LIMIT: usize = i32::MAX as usize;

pub fn server(config: &Config, security: &Security, clock: &Clock) -> ServerOptions {
    let keys = config.broker();
    let configured = config.connection_limits(&Dynamic::default()).max;
    let listeners = keys.listeners.iter().map(|listener| ListenerOptions {
        is_protected: keys.protected_listener() == Some(listener.name.as_str()),
        name: listener.name.as_str().into(),
        host: listener.host.clone(),
        port: listener.port,
        loopback_ipv6: keys.listeners_loopback_ipv6,
        identification: security.identification(listener),
    });
    let defaults = ServerOptions::new(listeners.collect());
    ServerOptions {
        data_threads: keys.data_thread_count(),
        request_bytes_max: keys.socket_request_max_bytes,
        queued_bytes_max: keys.queued_max_request_bytes,
        idle_timeout: keys.connections_max_idle.unwrap_or(Duration::MAX),
        connections_max: connections_max(configured, sys::host::limits()),
        connections_burst: keys.quotas.burst(),
        clock: clock.clone(),
        ..defaults
    }
}

/// The most connections; warns if `max.connections` is `configured` higher.
fn connections_max(configured: usize, limits: Limits) -> usize {
    let most =
        usize::try_from(Shares { open_files: limits.open_files }.connections_max()).unwrap_or(usize::MAX);
    if most < configured && configured < NO_CONNECTION_LIMIT {
        warn!(
            max.connections = configured,
            used = most,
            open_files = limits.open_files,
            "max.connections is more than half of the files that this process may open: raise the limit \
             (ulimit -n)"
        );
    }
    most
}

pub fn log_dirs(config: &Config, node_id: BrokerId, clock: &Clock) -> LogDirsOptions {
    let keys = config.broker();
    LogDirsOptions {
        dirs: keys.log_dirs.clone(),
        node_id,
        cluster_id: None,
        clock: clock.clone(),
        storage: Storage::start(
            keys.storage_threads.unwrap_or_else(|| (keys.data_thread_count() / 2).max(STORAGE_THREADS_MIN)),
        ),
        options: LogOptions {
            producer_id_expiration_ms: Arc::new(keys.producer_id_expiration_ms.into()),
            producer_id_expiration_check_interval_ms: keys.producer_id_expiration_check_interval_ms,
            retention_check_interval_ms: keys.log_retention_check_interval_ms,
            high_watermark_checkpoint_interval: keys.replication.high_watermark_checkpoint_interval,
            hang_limit: keys.etcd.session_ttl,
            cleaner: config.cleaner(&Dynamic::default()),
            replayed_topics: &INTERNAL_TOPICS,
            scrub: ScrubOptions {
                interval_ms: keys.log_scrub_interval_ms,
                bytes_per_second: keys.log_scrub_bytes_per_second,
            },
            settings_checks: Some(Arc::default()),
            ..LogOptions::default()
        },
    }
}

/// The directory of the broker's own small files: the first log directory.
pub fn state_dir(keys: &BrokerConfig) -> PathBuf {
    keys.log_dirs.first().cloned().unwrap_or_else(|| PathBuf::from("."))
}

/// How to reach the configured etcd. Its password may change while the broker runs.
pub fn etcd_servers(config: &Arc<Config>, endpoints: &[String]) -> ConnectionOptions {
    let etcd = &config.broker().etcd;
    let is_https = endpoints.iter().any(|endpoint| endpoint.starts_with("https://"));
    let password = etcd.credentials.as_ref().map(|_| {
        let config = Arc::clone(config);
        Password::from_source(move || config.etcd_password_now())
    });
    ConnectionOptions {
        user: etcd.credentials.as_ref().map(|(user, _)| user.clone()),
        password,
        is_login_optional: etcd.creates_login,
        must_be_protected: config.broker().needs_protected_etcd(),
        tls: (is_https || etcd.tls_ca.is_some() || etcd.tls_identity.is_some()).then(|| TlsOptions {
            ca: etcd.tls_ca.clone(),
            identity: etcd.tls_identity.clone(),
            server_name: None,
        }),
        request_timeout: etcd.request_timeout,
        ..ConnectionOptions::new(endpoints.to_vec())
    }
}

/// The embedded etcd if it is configured, and how to reach the configured etcd. The state directory exists.
pub async fn start_etcd(
    config: &Arc<Config>,
    clock: &Clock,
) -> anyhow::Result<(Option<EmbeddedEtcd>, ConnectionOptions)> {
    let keys = config.broker();
    // The store that `ketcd meta copy` has left still has the credentials of users, and nothing opens it.
    let copied = state_dir(keys).join(embedded_etcd::COPIED_FILE_NAME);
    if let Err(error) = sys::files::private::restrict(&copied) {
        warn!(path = %copied.display(), %error, "other users may be able to read the metadata");
    }
    let listen = match &keys.etcd.endpoints {
        EtcdEndpoints::Servers(endpoints) => return Ok((None, etcd_servers(config, endpoints))),
        EtcdEndpoints::Embedded { listen } => *listen,
    };
    if !keys.dev_ephemeral {
        check_not_copied(&state_dir(keys))?;
    }
    let password = embedded_password(keys, &state_dir(keys))?;
    let embedded = EmbeddedEtcd::start(EmbeddedOptions {
        path: (!keys.dev_ephemeral).then(|| state_dir(keys).join(embedded_etcd::FILE_NAME)),
        listen,
        clock: clock.clone(),
        password: password.clone().map(Secret::from),
        ..EmbeddedOptions::default()
    })
    .await?;
    let connection = ConnectionOptions {
        user: password.as_ref().map(|_| "root".to_owned()),
        password: password.map(Password::from),
        request_timeout: keys.etcd.request_timeout,
        ..ConnectionOptions::new(vec![embedded.endpoint()])
    };
    Ok((Some(embedded), connection))
}

/// The password of the embedded etcd in `directory`, if the cluster has logins or ACLs.
pub fn embedded_password(keys: &BrokerConfig, directory: &Path) -> std::io::Result<Option<String>> {
    keys.is_secured().then(|| kept_password(&directory.join(EMBEDDED_PASSWORD_FILE))).transpose()
}

/// Fails if the cluster in `directory` has moved to another etcd: a new store would have none of its
/// metadata.
fn check_not_copied(directory: &Path) -> Result<(), MetadataError> {
    let exists = |name: &str| directory.join(name).exists();
    let why = if exists(embedded_etcd::FILE_NAME) {
        return Ok(());
    } else if exists(embedded_etcd::COPYING_FILE_NAME) {
        "`ketcd meta copy` of this broker's metadata was interrupted: repeat it, then name the other \
         etcd here"
    } else if exists(embedded_etcd::COPIED_FILE_NAME) {
        "`ketcd meta copy` has moved this broker's metadata to another etcd: name that one here"
    } else {
        return Ok(());
    };
    Err(MetadataError::InvalidOption { option: "etcd.endpoints", why: why.to_owned() })
}

/// The registration, as far as the configuration defines it.
pub fn registration(keys: &BrokerConfig, listeners: &[BoundListener]) -> BrokerImage {
    BrokerImage {
        host: sys::host::host_name(),
        endpoints: addresses::endpoints(keys, &keys.advertised_listeners, listeners),
        rack: keys.rack.clone(),
        node: keys.node.clone(),
        incarnation: random::uuid(),
        boot_id: sys::host::boot_id().ok().flatten().unwrap_or_default(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        keeps_empty_keys: true,
        ..BrokerImage::default()
    }
}

pub fn metadata(
    keys: &BrokerConfig,
    connection: ConnectionOptions,
    registration: BrokerImage,
) -> MetadataOptions {
    let is_external = matches!(keys.etcd.endpoints, EtcdEndpoints::Servers(_));
    let mut options = MetadataOptions::new(connection, &keys.cluster_name, registration, state_dir(keys));
    options.prefix = Some(keys.etcd.prefix.clone());
    options.session_ttl = keys.etcd.session_ttl;
    options.start_timeout = keys.etcd.start_timeout;
    options.waits_for_operator = is_external;
    options.runs_embedded_store = !is_external;
    options.creates_login = keys.etcd.creates_login && is_external;
    options.accept_rollback = keys.etcd.accept_rollback;
    options.maintenance.is_dedicated = keys.etcd.dedicated;
    options.allow_kubernetes = keys.etcd.allow_kubernetes;
    if keys.store.url.is_some() {
        let bucket = Arc::new(BucketCheck::new(keys.store.clone()));
        options.check_new_cluster =
            Some(Arc::new(move || Box::pin(Arc::clone(&bucket).allows_new_cluster())));
    }
    options
}

/// What the static configuration gives to a topic.
pub fn topic_defaults(config: &Config) -> TopicDefaults {
    let rows = config.describe_topic(&Default::default(), &Dynamic::default(), |_| true);
    rows.into_iter().filter_map(|row| Some((row.name.to_owned(), row.value?))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_leave_half_of_the_open_files_for_logs() {
        let of = |configured, open_files| connections_max(configured, Limits { open_files, maps: 65_530 });
        assert_eq!(of(NO_CONNECTION_LIMIT, 4096), 2048);
        assert_eq!(of(50_000, 4096), 2048);
    }
}
