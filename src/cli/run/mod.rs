//! `ketcd broker`, and the start and stop that [`dev`] shares with it.

pub mod dev;
pub mod image;
mod unadopted;

use std::io::IsTerminal as _;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use ketcd_base::sys;
use ketcd_base::telemetry::logging::{self, LogLevel};
use ketcd_base::telemetry::stderr;
use ketcd_base::types::task;
use ketcd_base::{info, warn};
use ketcd_broker::Broker;
use ketcd_broker::election::controlled_shutdown;
use ketcd_config::problem::Severity;
use ketcd_config::{self as config, Config, ConfigErrors, LoadOptions, Mode, Settings};
use ketcd_node::Node;
use ketcd_node::start_error::start_error;

use super::config::{load_options, refuse};
use super::prelude::*;
use super::signals::StopSignals;

/// Makes the routes of the web UI, for a broker that is set when it has started. That UI is a higher layer:
/// it shows the JSON of commands.
pub type WebUi = fn(Arc<OnceLock<Arc<Broker>>>) -> axum::Router;

/// The time after which the tasks of a broker that is ready have made their first round.
const START_ENDS_WITHIN: Duration = Duration::from_millis(500);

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

/// Starts the broker on this thread's runtime, calls `ready`, and stops the broker when `stop` returns a
/// signal.
async fn run(
    config: Config,
    web_ui: WebUi,
    mut stop: impl AsyncFnMut() -> &'static str,
    ready: impl FnOnce(&Node),
) -> Outcome {
    let Some(node) = start(config, web_ui, stop()).await? else { return Ok(()) };
    ready(&node);

    let signal = stop().await;
    info!("{signal}: stopping");
    shut_down(node, stop()).await;
    Ok(())
}

/// `None` if `stop` comes first.
async fn start(
    config: Config,
    web_ui: WebUi,
    stop: impl Future<Output = &'static str>,
) -> Outcome<Option<Node>> {
    sys::mark_control_thread();
    sys::host::use_ordinary_pages();
    sys::host::raise_limits();
    sys::sigbus::install()
        .map_err(|error| Error::new(ErrorKind::Internal, format!("no handler for SIGBUS: {error}")))?;
    let started = Arc::new(OnceLock::new());
    let node = tokio::select! {
        node = Node::start(config, web_ui(Arc::clone(&started))) => {
            node.map_err(|error| start_error(&error))?
        }
        // No request was served, so nothing needs an ordered shutdown.
        signal = stop => {
            info!("{signal} during the start: stopped");
            return Ok(None);
        }
    };
    started.get_or_init(|| Arc::clone(node.broker()));
    // The process ends with the broker. Freeing 100,000 topics one by one would take half a second.
    std::mem::forget(started);

    task::spawn(async {
        tokio::time::sleep(START_ENDS_WITHIN).await;
        sys::program::unmap_code();
    });
    Ok(Some(node))
}

async fn shut_down(node: Node, second_signal: impl Future<Output = &'static str>) {
    tokio::select! {
        biased;
        () = controlled_shutdown::wait_until_safe_to_stop(&node.broker().elections) => {}
        signal = second_signal => warn!("{signal} again: stopping without waiting for other brokers"),
    }
    node.stop().await;
    info!("stopped");
}

/// Checks each setting alone, before the configuration of a broker is complete.
fn checked_settings(options: &LoadOptions) -> Outcome<Settings> {
    let (settings, problems) = config::inspect(options);
    if problems.iter().any(|problem| problem.severity == Severity::Error) {
        return Err(refuse(&ConfigErrors { problems }));
    }
    Ok(settings)
}

/// Says how to open a web UI that fewer can reach than the broker, as in a container.
fn closed_web_ui(node: &Node) -> Option<String> {
    let admin = node.admin_address().filter(|address| address.ip().is_loopback())?;
    let is_broker_open = node.listeners().iter().any(|bound| !bound.address.ip().is_loopback());
    let token = if node.broker().broker_config().authenticates() { ", with a KETCD_ADMIN_TOKEN" } else { "" };
    is_broker_open.then(|| {
        format!(
            "closed outside of this container or host; KETCD_ADMIN_LISTEN=:{} opens it{token}",
            admin.port()
        )
    })
}
