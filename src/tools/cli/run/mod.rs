//! `ketcd dev` and `ketcd broker`.

mod dev_security;
pub mod dev_store;
mod image;
mod nodes;
mod unadopted;

use std::io::IsTerminal as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use ketcd_base::{info, warn};

use self::dev_security::DevSecurity;
use super::config::{load_options, refuse};
use super::prelude::*;
use super::signals::StopSignals;
use crate::broker::Broker;
use crate::broker::election::controlled_shutdown;
use crate::config::{self, Config, Entry, EtcdEndpoints, LoadOptions, Mode};
use crate::embedded_etcd::StartError;
use crate::log::OpenError;
use crate::metadata::MetadataError;
use crate::node::Node;
use crate::security::sasl::listener::SecurityProtocol;
use crate::server::ServerError;
use crate::sys;
use crate::sys::files::scratch::ScratchDir;
use crate::telemetry::logging::{self, LogLevel};
use crate::telemetry::stderr;
use crate::types::{Clock, random, task};

/// Makes the routes of the web UI, for a broker that is set when it has started. That UI is a higher layer: it shows the JSON of commands.
pub type WebUi = fn(Arc<OnceLock<Arc<Broker>>>) -> axum::Router;

/// Defaults of `ketcd dev`.
pub const DEV_PORT: u16 = 9092;
/// The time after which the tasks of a broker that is ready have made their first round.
const START_ENDS_WITHIN: Duration = Duration::from_millis(500);
const DEV_DATA: &str = "./ketcd-data";
/// Offset of the admin port and of the embedded etcd's port from the client port.
pub const ADMIN_PORT_OFFSET: u16 = 100;
pub const ETCD_PORT_OFFSET: u16 = 200;
/// The most nodes of `--nodes`: the ports of more would overlap the admin ports.
const NODES_MAX: u8 = 9;

/// Options of `ketcd dev`.
#[derive(Debug, Clone, clap::Args)]
#[command(after_help = "\
Examples:
  ketcd dev
  ketcd dev --port 19092 --ephemeral --topic orders:6
  ketcd dev --tls --sasl
  ketcd dev --data /tmp/k --set auto.create.topics.enable=false --set log.retention.hours=1")]
pub struct DevArgs {
    /// Port for Kafka clients; the admin port is P+100, the port of the metadata store P+200; 0: any free ports [default: 9092]
    #[arg(short = 'p', long, value_name = "P", env = "KETCD_PORT")]
    pub port: Option<u16>,
    /// Data directory; existing data is used [default: ./ketcd-data]
    #[arg(long, value_name = "DIR", env = "KETCD_DATA")]
    pub data: Option<PathBuf>,
    /// Run a cluster of N brokers, one process each, on ports P, P+1, ...; the data directory is then ./ketcd-cluster by default
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=i64::from(NODES_MAX)))]
    pub nodes: Option<u8>,
    /// Delete all data when the broker stops
    #[arg(long, conflicts_with = "data")]
    pub ephemeral: bool,
    /// Use TLS, with a new CA in the data directory
    #[arg(long, conflicts_with = "nodes")]
    pub tls: bool,
    /// Require SASL authentication, with a user created in the data directory, and enable ACLs; a resource without ACLs is open to all users
    #[arg(long, conflicts_with = "nodes")]
    pub sasl: bool,
    /// Enable tiered storage, with a folder in the data directory as its store; later starts keep using it
    #[arg(long)]
    pub tiered: bool,
    /// Create a topic if it does not exist: NAME[:PARTITIONS[:REPLICAS[:compact]]] (repeatable)
    #[arg(long = "topic", value_name = "TOPIC")]
    pub topics: Vec<String>,
    /// Set a configuration key (repeatable; see `ketcd config list`)
    #[arg(long = "set", value_name = "KEY=VALUE", value_parser = key_value)]
    pub set: Vec<(String, String)>,
    /// Log level: error, warn, info, debug, trace, or a filter such as info,ketcd::log=debug
    #[arg(long, value_name = "LEVEL", env = "KETCD_LOG_LEVEL")]
    pub log_level: Option<String>,
}

/// Options of `ketcd broker`.
#[derive(Debug, Clone, clap::Args)]
#[command(after_help = "\
Examples:
  ketcd broker --config /etc/ketcd/ketcd.toml
  ketcd broker --config server.properties --set log.dirs=/data --set etcd.endpoints=http://etcd:2379
  KETCD_NODE_ID=3 KETCD_ETCD_ENDPOINTS=http://etcd:2379 ketcd broker")]
pub struct BrokerArgs {
    /// Configuration file: Kafka's server.properties, or TOML
    #[arg(short = 'c', long, value_name = "FILE", env = "KETCD_CONFIG")]
    pub config: Option<PathBuf>,
    /// Set a configuration key (repeatable; overrides file and environment)
    #[arg(long = "set", value_name = "KEY=VALUE", value_parser = key_value)]
    pub set: Vec<(String, String)>,
    /// Print this text as soon as clients can connect, for scripts that wait for it
    #[arg(long, value_name = "TEXT")]
    pub ready_line: Option<String>,
    /// Choose the metadata store by Kafka's settings, as the image `kafka` does
    #[arg(long, hide = true)]
    pub kafka_image: bool,
    /// Log level: error, warn, info, debug, trace, or a filter such as info,ketcd::log=debug
    #[arg(long, value_name = "LEVEL", env = "KETCD_LOG_LEVEL")]
    pub log_level: Option<String>,
}

/// Runs a development broker until a signal stops it.
pub async fn dev(mut args: DevArgs, web_ui: WebUi) -> Outcome {
    match &args.data {
        Some(data) => {
            unadopted::check(&[data], None)?;
            unadopted::check_current(data, Mode::Dev)?;
        }
        None if args.ephemeral => {}
        None => unadopted::check_log_dirs(&load_options(Mode::Dev, None, args.set.clone()))?,
    }
    if !args.topics.is_empty() {
        args.set.push(("create.topics".to_owned(), args.topics.join(",")));
    }
    if let Some(count) = args.nodes.filter(|count| *count > 1) {
        return nodes::dev(args, count).await;
    }
    let begun = Clock::system().elapsed();
    let scratch = scratch_of(&args)?;
    let data = scratch.as_ref().map(|scratch| scratch.path().to_owned()).or(args.data);
    dev_store::add_settings(args.tiered, data.as_deref(), &mut args.set)?;
    let mut options = load_options(Mode::Dev, None, args.set);
    let folder = data.clone().unwrap_or_else(|| PathBuf::from(DEV_DATA));
    let security = DevSecurity::new(&folder, args.tls, args.sasl);
    let protocol = security.as_ref().map(|security| security.protocol);
    options.flags = dev_flags(args.port, protocol, data.as_deref(), args.ephemeral)?;
    if let Some(security) = &security {
        options.flags.extend(security.prepare()?);
    }
    let (config, log) = load(&options, args.log_level)?;
    let data = config.broker().log_dirs.first().cloned().unwrap_or_default();
    let reused = sys::files::read::exists(&data.join("meta.properties"));
    if !reused && sys::files::read::exists(&data.join("node-1.properties")) {
        return Err(Error::new(ErrorKind::InvalidConfig, "the directory holds the data of several nodes")
            .at(data.display())
            .help("as they were started: ketcd dev --nodes N --data DIR")
            .help("or another directory: ketcd dev --data DIR"));
    }
    // The start screen replaces the log lines of the start, unless the user set a log level.
    let level = log.get();
    let is_default = level == "info";
    let set =
        |level: &str| log.set(level).map_err(|error| Error::new(ErrorKind::Internal, error.to_string()));
    if is_default {
        set("warn")?;
    }
    let mut signals = StopSignals::new()?;
    run(
        config,
        web_ui,
        async || signals.recv().await,
        |node| {
            let state = match (args.ephemeral, reused) {
                (true, _) => "removed at the end".to_owned(),
                (_, true) => format!(
                    "reused: {}",
                    crate::types::words::count(node.broker().image().topic_names.len(), "topic")
                ),
                (_, false) => "new".to_owned(),
            };
            let seconds = (Clock::system().elapsed() - begun).as_secs_f64();
            let data = format!("{} ({state})", data.display());
            output::without_waiting(Screen::lines(&screen(node, &data, security.as_ref(), seconds)));
            if is_default {
                // This level was parsed successfully before.
                let _ = set(&level);
            }
        },
    )
    .await
}

/// Creates the directory of `--ephemeral`, which is deleted when the returned value is dropped.
pub fn scratch_of(args: &DevArgs) -> Outcome<Option<ScratchDir>> {
    let scratch = args.ephemeral.then(|| ScratchDir::new(&random::uuid().simple().to_string()));
    scratch.transpose().map_err(|error| {
        Error::failure(format!("no directory for the ephemeral data: {error}")).help("set TMPDIR")
    })
}

/// Runs a broker until a signal stops it.
pub async fn broker(args: BrokerArgs, web_ui: WebUi) -> Outcome {
    let options = load_options(Mode::Broker, args.config.clone(), args.set.clone());
    if args.kafka_image {
        return image::start(options, &args, web_ui).await;
    }

    unadopted::check_log_dirs(&options)?;
    let (config, _) = load(&options, args.log_level.clone())?;
    let mut signals = StopSignals::new()?;
    run(config, web_ui, async || signals.recv().await, |node| args.announce(node)).await
}

impl BrokerArgs {
    fn announce(&self, node: &Node) {
        let listeners = node.listeners().iter().map(|bound| format!("{}://{}", bound.name, bound.address));
        info!(
            version = env!("CARGO_PKG_VERSION"),
            listeners = listeners.collect::<Vec<_>>().join(","),
            "ready"
        );
        self.print_ready_line();
    }

    fn print_ready_line(&self) {
        if let Some(line) = &self.ready_line {
            output::without_waiting(Screen::lines(line));
        }
    }
}

/// `--port P` sets three ports and `--data` sets the log directory, both as configuration keys. Options that were not given are left out,
/// because flags override all other sources.
fn dev_flags(
    port: Option<u16>,
    protocol: Option<SecurityProtocol>,
    data: Option<&Path>,
    ephemeral: bool,
) -> Outcome<Vec<Entry>> {
    let mut flags = Vec::new();
    let mut flag = |flag: &str, key: &str, value: String| flags.push(Entry::of_flag(flag, key, value));
    let port = port.or(protocol.map(|_| DEV_PORT));
    let protocol = protocol.unwrap_or(SecurityProtocol::Plaintext);
    if let Some(port) = port {
        let beside = |offset: u16| match port {
            0 => Ok(0),
            port => port.checked_add(offset).ok_or_else(|| {
                Error::invalid(format!(
                    "--port {port} leaves no room for the admin port and etcd's (P+{offset})"
                ))
            }),
        };
        let written = format!("--port {port}");
        flag(&written, "listeners", format!("{}://127.0.0.1:{port}", protocol.name()));
        flag(&written, "admin.listen", format!("127.0.0.1:{}", beside(ADMIN_PORT_OFFSET)?));
        flag(&written, "etcd.embedded.listen", format!("127.0.0.1:{}", beside(ETCD_PORT_OFFSET)?));
    }
    if let Some(data) = data {
        flag("--data", "log.dirs", data.display().to_string());
    }
    if ephemeral {
        flag("--ephemeral", "dev.ephemeral", "true".to_owned());
    }
    Ok(flags)
}

/// Loads the configuration and initializes logging.
pub fn load(options: &LoadOptions, level: Option<String>) -> Outcome<(Config, LogLevel)> {
    stderr::start_writer()?;
    let config = config::load(options).map_err(|errors| refuse(&errors))?;
    let keys = config.broker();
    let level = level.unwrap_or_else(|| keys.log_level.clone());
    let colours = std::io::stderr().is_terminal() && std::env::var_os("NO_COLOR").is_none();
    let log = logging::start(keys.log_format, &level, colours)
        .map_err(|error| Error::new(ErrorKind::InvalidConfig, error.to_string()))?;
    for problem in config.warnings() {
        let place = problem.place.as_ref().map(|origin| origin.place());
        let joined = |lines: &[String]| (!lines.is_empty()).then(|| lines.join("; "));
        let details = joined(&problem.details);
        let help = joined(&problem.help);
        warn!(place, details, help, "{}", problem.headline);
    }
    for (reason, keys) in config.without_effect() {
        info!("these keys have no effect: {} ({reason})", keys.join(", "));
    }
    Ok((config, log))
}

/// Starts the broker on this thread's runtime, calls `ready`, and stops the broker when `stop` returns a signal.
async fn run(
    config: Config,
    web_ui: WebUi,
    mut stop: impl AsyncFnMut() -> &'static str,
    ready: impl FnOnce(&Node),
) -> Outcome {
    sys::mark_control_thread();
    sys::host::use_ordinary_pages();
    sys::host::raise_limits();
    sys::sigbus::install()
        .map_err(|error| Error::new(ErrorKind::Internal, format!("no handler for SIGBUS: {error}")))?;
    let started = Arc::new(OnceLock::new());
    let node = tokio::select! {
        node = Node::start(config, web_ui(Arc::clone(&started))) => node.map_err(|error| start_error(&error))?,
        // No request was served, so nothing needs an ordered shutdown.
        signal = stop() => {
            info!("{signal} during the start: stopped");
            return Ok(());
        }
    };
    started.get_or_init(|| Arc::clone(node.broker()));
    ready(&node);
    task::spawn(async {
        tokio::time::sleep(START_ENDS_WITHIN).await;
        sys::program::unmap_code();
    });
    let signal = stop().await;
    info!("{signal}: stopping");
    tokio::select! {
        () = controlled_shutdown::wait_until_safe_to_stop(&node.broker().elections) => {}
        signal = stop() => warn!("{signal} again: stopping without waiting for other brokers"),
    }
    node.stop().await;
    info!("stopped");
    // The process ends now. Freeing 100,000 topics one by one would take half a second.
    std::mem::forget(started);
    Ok(())
}

/// Exit code and help for a start that failed.
pub fn start_error(error: &anyhow::Error) -> Error {
    let text = format!("{error:#}");
    let config = |text| Error::new(ErrorKind::InvalidConfig, text);
    if let Some(metadata) = error.downcast_ref::<MetadataError>() {
        return match metadata {
            MetadataError::Unreachable { .. } => Error::new(ErrorKind::Unreachable, text).help(
                "start etcd, or set etcd.endpoints to where it runs (embedded: one inside this process)",
            ),
            MetadataError::Refused { .. } => config(text)
                .help("check etcd.user, etcd.password and the role of that user in etcd")
                .help("with etcd.user, etcd needs authentication: etcdctl auth enable (docs/security.md)"),
            passing if passing.retriable() => Error::new(ErrorKind::Temporary, text),
            _ => config(text),
        };
    }
    if let Some(server) = error.downcast_ref::<ServerError>() {
        let ServerError::PortTaken { address, .. } = server else { return config(text) };
        let other_port = address.port().saturating_add(10_000);
        return config(text)
            .help(format!("ketcd dev --port {other_port}"))
            .help("for ketcd broker: change listeners or admin.listen");
    }
    if let Some(embedded) = error.downcast_ref::<StartError>() {
        return match embedded {
            StartError::Listen { .. } => config(text).help(
                "another port for it: --set etcd.embedded.listen=127.0.0.1:0 (ketcd dev --port P takes P+200)",
            ),
            StartError::NotLoopback { .. } | StartError::File(_) => config(text),
            StartError::Died => Error::new(ErrorKind::Internal, text),
        };
    }
    match error.downcast_ref::<OpenError>() {
        Some(OpenError::Mismatch { key: "pod", .. }) => config(text)
            .help("give each pod the volumes that it had")
            .help("if the StatefulSet was renamed, or its volumes were moved, on purpose: log.dirs.accept.moved=true"),
        Some(OpenError::NoDirectory { .. } | OpenError::Io { .. }) => config(text)
            .help("log.dirs must be writable for this user, on a disk that works and is not mounted read-only")
            .help("in a pod: mount a volume there without readOnly, and set fsGroup")
            .help("another directory: --set log.dirs=DIR, or ketcd dev --data DIR"),
        Some(_) => config(text).help("another directory: ketcd dev --data DIR"),
        None => Error::failure(text),
    }
}

/// The start screen of `ketcd dev`: addresses, directories, and commands to try.
fn screen(node: &Node, data: &str, security: Option<&DevSecurity>, seconds: f64) -> String {
    let kafka = node.listeners().first().map_or_else(|| "-".to_owned(), |bound| bound.address.to_string());
    let keys = node.broker().broker_config();
    let scheme = if keys.admin_tls { "https" } else { "http" };
    let admin = node.admin_address().map_or_else(|| "off".to_owned(), |at| format!("{scheme}://{at}"));
    let (what, etcd) = match &keys.etcd.endpoints {
        EtcdEndpoints::Embedded { .. } => (
            "one node, embedded metadata: not a cluster".to_owned(),
            node.etcd_endpoint().unwrap_or_default(),
        ),
        EtcdEndpoints::Servers(servers) => (
            format!("node {} of the cluster {:?} in an external etcd", node.broker().id(), keys.cluster_name),
            servers.join(","),
        ),
    };
    // The options that commands need.
    let mut options = if kafka.ends_with(":9092") { String::new() } else { format!(" -b {kafka}") };
    let mut for_clients = String::new();
    if let Some(settings) = security.map(DevSecurity::librdkafka) {
        let settings = settings.display();
        options += &format!(" --command-config {settings}");
        for_clients = format!("\x20 clients    need the settings in {settings} (kcat -F)\n");
    }
    format!(
        "ketcd {version} dev broker   {what}\n\
         \x20 web UI     {admin}\n\
         \x20 kafka      {kafka:<25} data   {data}\n\
         \x20 admin      {admin:<25} etcd   {etcd}\n\
         {store}{for_clients}\
         ready in {seconds:.2} s. Try, in another terminal:\n\
         \x20 ketcd topic create hello -p 3{options}\n\
         \x20 echo hi | ketcd topic produce hello{options}\n\
         \x20 ketcd topic consume hello --from start{options}\n\
         Ctrl-C stops; `ketcd dev --ephemeral` keeps nothing.\n",
        version = env!("CARGO_PKG_VERSION"),
        store = dev_store::line(keys.store.url.as_deref()),
    )
}
