//! `ketcd dev --nodes N`: a cluster on this machine. This process hosts the metadata store and starts each
//! node as a separate process, which can be killed. Nodes that end are not restarted.
//!
//! Read first: [`plan`] (what is started), then [`run`].

mod plan;

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use ketcd_base::sys::child::Child;
use ketcd_base::sys::files::{read, small_file};
use ketcd_base::sys::socket::ReservedPorts;
use ketcd_base::telemetry::process;
use ketcd_base::types::Clock;
use ketcd_base::{info, warn};
use ketcd_config::{Config, Mode};
use ketcd_embedded_etcd::{self as embedded_etcd, EmbeddedEtcd, EmbeddedOptions, StartError};
use ketcd_node::options::embedded_password;
use ketcd_node::start_error::start_error;
use tokio::signal::unix::SignalKind;

use self::plan::{NodePlan, Plan, Ports};
use super::ready::{Ready, ReadyBroker};
use super::supervisor::Supervisor;
use super::{DEV_PORT, DevArgs, ETCD_PORT_OFFSET, store};
use crate::client::bootstrap::{Bootstrap, Source};
use crate::client::security::ClientSecurityArgs;
use crate::config::load_options;
use crate::prelude::*;
use crate::run::{checked_settings, load};
use crate::signals::listen_for;

/// The default directory. It differs from the one of a single node, whose data belongs to another cluster.
const DATA: &str = "./ketcd-cluster";
/// Time limit for the nodes to find each other.
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// Pause between two checks whether they have.
const START_POLL: Duration = Duration::from_millis(50);
/// Time limit for a node to stop before it is killed.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);
/// How much of a node's log is printed when it did not start.
const TAIL_LINES: usize = 12;
/// The longest log file whose tail is read.
const TAIL_BYTES_MAX: u64 = 16 << 20;

/// A running node.
struct NodeProcess<'a> {
    plan: &'a NodePlan,
    child: Child,
}

impl NodeProcess<'_> {
    fn as_ready(&self) -> ReadyBroker {
        ReadyBroker {
            id: self.plan.id.into(),
            address: format!("127.0.0.1:{}", self.plan.port),
            admin: Some(format!("http://127.0.0.1:{}", self.plan.admin_port)),
            pid: self.child.pid(),
            config: Some(self.plan.file.clone()),
        }
    }
}

/// Runs a cluster of `count` nodes until the supervisor stops it.
pub async fn run(mut args: DevArgs, count: u8, supervisor: &mut Supervisor) -> Outcome {
    let begun = Clock::system().moment();
    let data = data_directory(args.data.as_deref())?;
    args.data = Some(data.clone());
    store::add_settings(&mut args)?;

    let mut reserved = ReservedPorts::default();
    let ports = match args.port.unwrap_or(DEV_PORT) {
        0 => Ports::chosen_by(count, |_| Ok(reserved.add()?))?,
        first => Ports::from_first(count, first)?,
    };
    reserved.allow_listeners();
    let password = etcd_password(&args, &data)?;
    let login =
        password.iter().flat_map(|password| [("etcd.user", "root"), ("etcd.password", password.as_str())]);
    let login = login.map(|(key, value)| (key.to_owned(), value.to_owned()));
    let set: Vec<_> = args.set.iter().cloned().chain(login).collect();
    let plan = Plan::new(&ports, &data, &set)?;
    if args.is_for_tests() {
        // In the file of a node, an unknown key is only a warning, which nobody would read.
        checked_settings(&args.load_options())?;
    }
    let config = write_files(&plan, &args)?;

    let file = data.join(embedded_etcd::FILE_NAME);
    let reused = read::exists(&file);
    let listen = SocketAddr::from(([127, 0, 0, 1], plan.etcd_port));
    let store = EmbeddedOptions {
        path: (!args.ephemeral).then_some(file),
        listen,
        password: password.map(Into::into),
        ..EmbeddedOptions::default()
    };
    let store = EmbeddedEtcd::start(store).await.map_err(|error| store_error(&plan, error))?;

    let mut nodes = Vec::new();
    let served = async {
        tokio::select! {
            started = start_all(&plan, &args, &mut nodes) => started?,
            signal = supervisor.until_stop() => {
                info!("{signal} during the start: stopped");
                return Ok(());
            }
        }

        let seconds = (Clock::system().moment() - begun).as_secs_f64();
        let screen =
            screen(&plan, &nodes, config.broker().store.url.as_deref(), args.ephemeral, reused, seconds);
        let ready = Ready::new(nodes.iter().map(NodeProcess::as_ready).collect(), data);
        tokio::select! {
            served = supervisor.serve(&ready, &screen) => served,
            failed = watch(&mut nodes) => failed,
        }
    }
    .await;

    stop_all(&mut nodes, args.ephemeral).await;
    store.shutdown().await;
    info!("stopped");
    served
}

fn data_directory(given: Option<&Path>) -> Outcome<PathBuf> {
    let data = std::path::absolute(given.unwrap_or(Path::new(DATA)))
        .map_err(|error| Error::failure(format!("the data directory: {error}")))?;
    if read::exists(&data.join("meta.properties")) {
        let message = "the directory holds the data of a single node, which is another cluster";
        let error = Error::new(ErrorKind::InvalidConfig, message).at(data.display());
        return Err(error.help("another directory: ketcd dev --nodes 3 --data DIR"));
    }
    Ok(data)
}

/// The password of the store, if the nodes need one. [`write_files`] reports the errors in their settings.
fn etcd_password(args: &DevArgs, data: &Path) -> Outcome<Option<String>> {
    let Ok(config) = ketcd_config::load(&args.load_options()) else { return Ok(None) };
    embedded_password(config.broker(), data).map_err(|error| Error::cannot_write(data, &error))
}

/// Also loads the first file, so that its errors are printed once, before any process starts.
fn write_files(plan: &Plan, args: &DevArgs) -> Outcome<Config> {
    for node in &plan.nodes {
        small_file::create_directory_of(&node.file)
            .and_then(|()| small_file::replace_secret(&node.file, node.properties.as_bytes()))
            .map_err(|error| Error::failure(format!("{}: {error}", node.file.display())))?;
    }

    let first = plan.nodes.first().map(|node| node.file.clone());
    let mut options = load_options(Mode::Broker, first, Vec::new());
    for name in hidden_variables(args) {
        options.env.remove(&name);
    }
    Ok(load(&options, args.own_log_level())?.0)
}

fn hidden_variables(args: &DevArgs) -> impl Iterator<Item = String> {
    let names = std::env::vars_os().filter_map(|(name, _)| name.into_string().ok());
    names.filter(|name| args.ignores_variable(name)).chain(Plan::hidden_variables())
}

/// Starts the nodes and waits until they form a cluster.
async fn start_all<'a>(plan: &'a Plan, args: &DevArgs, nodes: &mut Vec<NodeProcess<'a>>) -> Outcome {
    let program = std::env::current_exe().map_err(|error| {
        Error::new(ErrorKind::Internal, format!("cannot find the path of this program: {error}"))
    })?;
    for node in &plan.nodes {
        let mut arguments = vec!["broker".to_owned(), "--config".to_owned(), node.file.display().to_string()];
        arguments.extend(args.log_level.iter().flat_map(|level| ["--log-level".to_owned(), level.clone()]));
        let child = Child::start(&program, &arguments, hidden_variables(args), &node.log)
            .map_err(|error| Error::failure(format!("node {} cannot be started: {error}", node.id)))?;
        nodes.push(NodeProcess { plan: node, child });
    }

    let clock = Clock::system();
    let until = clock.moment() + START_TIMEOUT;
    loop {
        for node in nodes.iter_mut() {
            if let Some(ended) = node.child.ended().ok().flatten() {
                return Err(did_not_start(node.plan, &format!("ended with {ended}")));
            }
        }
        if is_formed(plan).await {
            return Ok(());
        }
        if clock.moment() >= until {
            let last = plan.nodes.last().ok_or_else(|| Error::failure("no nodes"))?;
            return Err(did_not_start(last, "or another node did not join the others in time"));
        }
        tokio::time::sleep(START_POLL).await;
    }
}

/// Whether every node shows all nodes. One node is not enough: it shows the others when they have registered,
/// which is before they listen.
async fn is_formed(plan: &Plan) -> bool {
    let all = plan.nodes.iter().map(|node| i32::from(node.port)).collect();
    for node in &plan.nodes {
        if ports_known_to(node).await != all {
            return false;
        }
    }
    true
}

/// The ports of the brokers that a client of this node finds. If its port is taken, the client may reach
/// another cluster.
async fn ports_known_to(node: &NodePlan) -> BTreeSet<i32> {
    let options = ConnectArgs {
        bootstrap: Bootstrap { list: format!("127.0.0.1:{}", node.port), source: Source::CommandLine },
        timeout: Duration::from_secs(2),
        security: ClientSecurityArgs::default(),
    };
    let Ok(mut cluster) = connect(&options).await else { return BTreeSet::new() };
    let metadata = cluster.refresh(Some(&[]), false).await;
    metadata.map(|metadata| metadata.brokers.iter().map(|broker| broker.port).collect()).unwrap_or_default()
}

/// Explains why the cluster's metadata store did not start: usually the same command runs already.
fn store_error(plan: &Plan, error: StartError) -> Error {
    let cause = match &error {
        StartError::Listen { listen, .. } => match process::listener_of(listen.port()) {
            Some(holder) => {
                format!("port {} is taken by {} (pid {})", listen.port(), holder.program, holder.pid)
            }
            None => format!("port {} is taken", listen.port()),
        },
        StartError::File(file) => file.to_string(),
        _ => return start_error(&anyhow::Error::from(error)),
    };
    let count = plan.nodes.len();
    let port = (plan.etcd_port - ETCD_PORT_OFFSET).saturating_add(10_000);
    Error::new(ErrorKind::InvalidConfig, format!("the embedded etcd of the cluster did not start: {cause}"))
        .at(plan.data.display())
        .help("if the cluster runs already, show it: ketcd cluster")
        .help(format!("a second cluster: ketcd dev --nodes {count} --port {port} --data DIR"))
}

/// The error for a node that did not start. Prints the end of its log.
fn did_not_start(node: &NodePlan, what: &str) -> Error {
    let text = read::small(&node.log, TAIL_BYTES_MAX).unwrap_or_default();
    let text = String::from_utf8_lossy(&text);
    let lines: Vec<&str> = text.lines().collect();
    let tail = lines.get(lines.len().saturating_sub(TAIL_LINES)..).unwrap_or_default();
    let mut error =
        Error::new(ErrorKind::InvalidConfig, format!("node {} {what}", node.id)).at(node.log.display());
    if tail.iter().any(|line| line.contains("port ")) {
        error = error.help("other ports: ketcd dev --nodes 3 --port 19092");
    }
    output::messages(&tail.iter().collect());
    error
}

/// Logs when a node ends. Returns only if it cannot.
async fn watch(nodes: &mut Vec<NodeProcess<'_>>) -> Outcome {
    let mut child = listen_for(SignalKind::child())?;
    loop {
        nodes.retain_mut(|node| {
            let Some(ended) = node.child.ended().ok().flatten() else { return true };
            warn!(
                node = node.plan.id,
                "node ended with {ended}; start it again with: ketcd broker --config {}",
                node.plan.file.display()
            );
            false
        });
        child.recv().await;
    }
}

/// Stops all nodes at the same time; a second signal does not kill them earlier. Ephemeral data needs no
/// clean stop.
async fn stop_all(nodes: &mut [NodeProcess<'_>], is_ephemeral: bool) {
    let clock = Clock::system();
    let until = clock.moment() + STOP_TIMEOUT;
    let stop = if is_ephemeral { Child::kill } else { Child::terminate };
    nodes.iter_mut().for_each(|node| stop(&mut node.child));
    while nodes.iter_mut().any(|node| matches!(node.child.ended(), Ok(None))) {
        if clock.moment() >= until {
            warn!("nodes did not stop in {} s and are killed", STOP_TIMEOUT.as_secs());
            nodes.iter_mut().for_each(|node| node.child.kill());
        }
        tokio::time::sleep(START_POLL).await;
    }
}

/// The start screen: addresses, directories, and commands to try.
fn screen(
    plan: &Plan,
    nodes: &[NodeProcess<'_>],
    store: Option<&str>,
    ephemeral: bool,
    reused: bool,
    seconds: f64,
) -> String {
    let state = match (ephemeral, reused) {
        (true, _) => "removed at the end",
        (_, true) => "reused",
        (_, false) => "new",
    };
    let mut text = format!(
        "ketcd {} dev cluster   {} nodes on this machine, metadata in this process\n\
         \x20 web UI     http://127.0.0.1:{}\n\
         \x20 etcd       http://127.0.0.1:{:<15} data   {} ({state})\n",
        env!("CARGO_PKG_VERSION"),
        nodes.len(),
        plan.nodes.first().map_or(0, |node| node.admin_port),
        plan.etcd_port,
        plan.data.display(),
    );
    text += &store::line(store);
    for node in nodes {
        let NodePlan { id, port, admin_port, .. } = node.plan;
        text.push_str(&format!(
            "  node {id}     127.0.0.1:{port:<15} admin  http://127.0.0.1:{admin_port}   pid {}   log \
             node-{id}.log\n",
            node.child.pid()
        ));
    }
    let bootstrap = match plan.nodes.first() {
        Some(node) if node.port != 9092 => format!(" -b 127.0.0.1:{}", node.port),
        _ => String::new(),
    };
    let victim = nodes.last();
    text.push_str(&format!(
        "ready in {seconds:.2} s. Try, in another terminal:\n\
         \x20 ketcd topic create hello -p 3{bootstrap}\n\
         \x20 echo hi | ketcd topic produce hello{bootstrap}\n\
         \x20 kill -9 {pid}     node {id} is gone, the others take over\n\
         \x20 ketcd topic consume hello --from start{bootstrap}\n\
         \x20 ketcd broker --config {file}     starts it again\n\
         Ctrl-C stops all nodes that were started here.\n",
        pid = victim.map_or(0, |node| node.child.pid()),
        id = victim.map_or(0, |node| node.plan.id),
        file = victim.map_or(Path::new(""), |node| &node.plan.file).display(),
    ));
    text
}
