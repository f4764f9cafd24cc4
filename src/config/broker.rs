//! Builds the typed configuration of a broker: sets the fields that depend on several keys, or on the
//! machine.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;

use ketcd_base::types::BrokerId;
use ketcd_base::types::memory::MemoryPool;
use ketcd_base::types::text::url_without_secrets;
use ketcd_security::sasl::listener::ListenerSecurity;
use ketcd_security::tls::ClientAuth;

use super::merge::Settings;
use super::problem::Problem;
use super::registry::{
    AdvertisedListener, BrokerConfig, EtcdConfig, EtcdEndpoints, ReplicationConfig, connection_overrides,
};
use super::sources::machine;
use super::sources::origin::ReadText;
use super::sources::template::Pod;
use super::{checks, initial_topics, listeners, security};

/// Memory limit if the machine does not report one.
const MEMORY_BYTES_UNKNOWN: u64 = 1 << 30;

/// Builds the typed configuration. Conflicts between keys are added to `problems`.
pub fn build(
    env: &BTreeMap<String, String>,
    read: &ReadText,
    settings: &Settings,
    problems: &mut Vec<Problem>,
) -> BrokerConfig {
    let mut keys = BrokerConfig::new(&|name| settings.value(name));
    if !settings.is_set_by_user("num.replica.fetchers") {
        keys.replication.fetchers = default_fetchers(keys.data_thread_count());
    }

    let listeners::Listeners { bound, advertised, inter_broker } =
        listeners::build(settings, &machine::host_name(env, read), problems);
    let between_brokers = inter_broker
        .as_ref()
        .map(|(name, protocol)| security::between_brokers(settings, name, *protocol, problems));
    let between_brokers = between_brokers.unwrap_or_default();
    let has_sasl = bound.iter().any(|listener| listener.security.sasl.is_some());
    let access = security::access(settings, between_brokers.credentials.as_ref(), problems);
    checks::run(&keys, settings, problems);
    let memory_limit_bytes = machine::memory_limit_bytes(read).unwrap_or(MEMORY_BYTES_UNKNOWN);
    let memory_limit_bytes = usize::try_from(memory_limit_bytes).unwrap_or(usize::MAX);
    let queued = usize::try_from(settings.integer("queued.max.request.bytes")).ok();
    let pod = Pod::new(env, read);
    let config = BrokerConfig {
        node_id: node_id(settings, problems),
        node: if settings.is_set_by_user("broker.node") { keys.node } else { pod.node() },
        pod: pod.stateful_name(),
        etcd: etcd(keys.etcd, settings, problems),
        listeners: bound,
        advertised_listeners: advertised,
        replication: ReplicationConfig {
            inter_broker_listener: inter_broker.map(|(name, _)| name),
            ..keys.replication
        },
        between_brokers,
        admin_certificate: keys.admin_tls.then(|| security::of_admin_port(settings)),
        access,
        initial_users: security::initial_users(settings, has_sasl, problems),
        initial_topics: initial_topics::read(settings, problems),
        queued_max_request_bytes: queued
            .filter(|bytes| *bytes > 0)
            .unwrap_or(MemoryPool::Frames.of(memory_limit_bytes)),
        memory_limit_bytes,
        log_dirs: log_dirs(settings),
        admin_listen: socket_address(settings, "admin.listen", problems),
        ..keys
    };
    checks::admin_port(&config, settings, problems);
    check_per_ip_overrides(settings, problems);
    check_etcd(&config, settings, problems);
    check_outside_listeners(&config, pod, settings, problems);
    config
}

impl BrokerConfig {
    /// `data.threads`, or the number of cores.
    pub fn data_thread_count(&self) -> usize {
        self.data_threads.unwrap_or_else(|| std::thread::available_parallelism().map_or(1, usize::from))
    }
}

/// Fetching takes about a third of a broker's CPU time. The limit keeps a large cluster from having hundreds
/// of connections per broker.
fn default_fetchers(data_threads: usize) -> usize {
    const MOST: usize = 8;
    (data_threads / 2).clamp(1, MOST)
}

fn check_per_ip_overrides(settings: &Settings, problems: &mut Vec<Problem>) {
    let key = "max.connections.per.ip.overrides";
    let text = settings.text(key).unwrap_or_default();
    let (_, others) = connection_overrides(&text);
    for entry in others {
        // Kafka resolves host names, so a lower limit for a host must not be lost.
        let what = format!("has no effect for {entry:?}, which is not IP-ADDRESS:COUNT");
        let count = entry.rsplit_once(':').and_then(|(_, count)| count.parse::<i64>().ok());
        let is_stricter = count.is_some_and(|count| count < settings.integer("max.connections.per.ip"));
        let problem = if is_stricter { settings.error(key, &what) } else { settings.warning(key, &what) };
        problems.push(problem.help(format!("{key}=10.0.0.7:100,10.0.0.8:0")));
    }
}

/// A client that can write to etcd controls the cluster: the connection to etcd must not be weaker than those
/// of clients (rule X15).
fn check_etcd(config: &BrokerConfig, settings: &Settings, problems: &mut Vec<Problem>) {
    if !config.needs_protected_etcd() {
        return;
    }
    let etcd = &config.etcd;
    if is_plain(&etcd.endpoints) {
        problems.push(
            Problem::error("clients authenticate, but the connection to etcd is not encrypted")
                .at(&settings.origin("etcd.endpoints"))
                .detail("a client that can write to etcd can create users and ACLs")
                .help("use https:// endpoints with etcd.tls.cert, or allow it: etcd.insecure=true"),
        );
    } else if etcd.credentials.is_none() && etcd.tls_identity.is_none() {
        problems.push(
            Problem::warning("the cluster has logins or ACLs, but the broker has no login for etcd")
                .at(&settings.origin("etcd.endpoints"))
                .detail("an etcd that serves it serves everybody, and the broker does not start on that")
                .help("set etcd.tls.cert or etcd.user, or allow an open etcd: etcd.insecure=true"),
        );
    }
}

/// Warns of listeners that a pod advertises outside of Kubernetes without TLS, or without requiring
/// authentication.
fn check_outside_listeners(
    config: &BrokerConfig,
    pod: Pod<'_>,
    settings: &Settings,
    problems: &mut Vec<Problem>,
) {
    for advertised in
        config.advertised_listeners.iter().filter(|one| pod.is_reached_from_outside_at(&one.host))
    {
        let Some(listener) = config.listeners.iter().find(|one| one.name == advertised.name) else {
            continue;
        };
        let ListenerSecurity { tls, sasl, .. } = &listener.security;
        let needs_certificate = tls.as_ref().is_some_and(|tls| tls.client_auth == ClientAuth::Required);
        let (lacks, harm) = match (tls.is_some(), sasl.is_some() || needs_certificate) {
            (true, true) => continue,
            (false, true) => ("TLS", "whoever sees its traffic can read records and logins"),
            (true, false) => ("authentication", "whoever reaches it can use the cluster"),
            (false, false) => ("TLS and authentication", "whoever reaches it can use the cluster"),
        };
        let AdvertisedListener { name, host, port } = advertised;
        let what = format!("has {name}://{host}:{port} for clients outside of Kubernetes, without {lacks}");
        let help =
            "use SASL_SSL, as docs/security.md says, or keep untrusted networks away from this address";
        problems.push(settings.warning("advertised.listeners", &what).detail(harm).help(help));
    }
}

fn is_plain(endpoints: &EtcdEndpoints) -> bool {
    matches!(endpoints, EtcdEndpoints::Servers(urls) if urls.iter().any(|url| url.starts_with("http://")))
}

fn node_id(settings: &Settings, problems: &mut Vec<Problem>) -> Option<BrokerId> {
    let number = |name: &str| {
        let number = settings.get(name).map(|setting| setting.value.integer()).filter(|id| *id >= 0);
        number.and_then(|id| i32::try_from(id).ok()).map(BrokerId)
    };
    match (number("node.id"), number("broker.id")) {
        (Some(node), Some(broker)) if node != broker => {
            let problem = settings
                .error("broker.id", &format!("= {broker} contradicts node.id = {node}"))
                .detail(format!("node.id is set at {}", settings.origin("node.id").place()));
            problems.push(problem.help("broker.id is the older name of node.id: remove it"));
            None
        }
        (node, broker) => node.or(broker),
    }
}

pub fn log_dirs(settings: &Settings) -> Vec<PathBuf> {
    let dirs = settings.list("log.dirs");
    // Kafka's order: log.dirs, else log.dir. But either key overrides a mode's default if the user sets it.
    let user = settings.is_set_by_user("log.dirs") || !settings.is_set_by_user("log.dir");
    let dirs = if dirs.is_empty() || !user { settings.list("log.dir") } else { dirs };
    dirs.into_iter().map(PathBuf::from).collect()
}

fn socket_address(settings: &Settings, name: &str, problems: &mut Vec<Problem>) -> Option<SocketAddr> {
    let text = settings.text(name)?;
    let address = listeners::parse_socket_address(&text);
    if address.is_none() {
        let problem = settings.error(name, &format!("= {text:?} is not an address and a port"));
        problems.push(problem.help(format!("e.g. {name}=127.0.0.1:9192")));
    }
    address
}

fn etcd(keys: EtcdConfig, settings: &Settings, problems: &mut Vec<Problem>) -> EtcdConfig {
    let prefix = settings
        .text("etcd.prefix")
        .unwrap_or_else(|| format!("/ketcd/{}", settings.text("cluster.name").unwrap_or_default()));
    let endpoints = etcd_endpoints(settings, problems);
    let credentials = pair(settings, "etcd.user", "etcd.password", problems);
    let tls_identity = pair(settings, "etcd.tls.cert", "etcd.tls.key", problems);
    let creates_login = settings.boolean("etcd.login.create");
    if credentials.is_some() && is_plain(&endpoints) && !creates_login && !keys.is_insecure {
        problems.push(
            Problem::error("etcd.password would be sent without encryption")
                .about("etcd.password")
                .at(&settings.origin("etcd.endpoints"))
                .detail("an endpoint starts with http://")
                .help("use https:// endpoints, or allow it: etcd.insecure=true"),
        );
    }
    EtcdConfig {
        endpoints,
        prefix: prefix.trim_end_matches('/').to_owned(),
        credentials,
        tls_identity: tls_identity.map(|(cert, key)| (cert.into(), key.into())),
        ..keys
    }
}

/// Returns the values of two keys that are set together or not at all.
fn pair(
    settings: &Settings,
    one: &str,
    other: &str,
    problems: &mut Vec<Problem>,
) -> Option<(String, String)> {
    let (set, unset) = match (settings.text(one), settings.text(other)) {
        (Some(one), Some(other)) => return Some((one, other)),
        (None, None) => return None,
        (Some(_), None) => (one, other),
        (None, Some(_)) => (other, one),
    };
    let problem = settings.error(set, &format!("is set without {unset}"));
    problems.push(problem.help(format!("set {unset} too, or remove {set}")));
    None
}

fn etcd_endpoints(settings: &Settings, problems: &mut Vec<Problem>) -> EtcdEndpoints {
    let texts = settings.list("etcd.endpoints");
    if texts.iter().any(|text| text == "embedded") {
        if texts.len() > 1 {
            let problem = settings.error("etcd.endpoints", "mixes embedded with addresses");
            problems.push(problem.help("either etcd.endpoints=embedded, or a list of addresses"));
        }
        let listen = socket_address(settings, "etcd.embedded.listen", problems);
        return EtcdEndpoints::Embedded {
            listen: listen.unwrap_or_else(|| SocketAddr::from(([127, 0, 0, 1], 0))),
        };
    }
    if texts.is_empty() && settings.layers("etcd.endpoints").next().is_none() {
        problems.push(
            Problem::error("etcd.endpoints is not set")
                .about("etcd.endpoints")
                .detail("a broker keeps its metadata in etcd")
                .help("etcd.endpoints=http://etcd-0:2379,http://etcd-1:2379,http://etcd-2:2379")
                .help("for one node without a server: etcd.endpoints=embedded, or `ketcd dev`"),
        );
    }
    // A comma in a password splits it over two entries, so this cannot be checked for each entry.
    if texts.iter().any(|text| text.contains('@')) {
        let what = format!("= {:?} has a login", url_without_secrets(&texts.join(",")));
        problems.push(settings.error("etcd.endpoints", &what).help("set etcd.user and etcd.password"));
        return EtcdEndpoints::Servers(Vec::new());
    }
    let scheme = if settings.text("etcd.tls.ca").is_some() { "https" } else { "http" };
    let mut servers = Vec::new();
    for text in texts {
        let url = if text.contains("://") { text.clone() } else { format!("{scheme}://{text}") };
        let address = url.strip_prefix("http://").or_else(|| url.strip_prefix("https://"));
        let parsed = address.map(|address| listeners::parse_address(address.trim_end_matches('/')));
        if matches!(parsed, Some(Ok((host, port))) if !matches!(host, "" | "*") && port > 0) {
            servers.push(url.trim_end_matches('/').to_owned());
            continue;
        }
        let what = format!("has {:?}, which is not an address of etcd", url_without_secrets(&text));
        let mut problem =
            settings.error("etcd.endpoints", &what).help("write http://host:2379 or https://host:2379");
        problem.details.extend(parsed.and_then(Result::err));
        problems.push(problem);
    }
    EtcdEndpoints::Servers(servers)
}
