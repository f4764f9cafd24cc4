//! `ketcd dev` with one broker, in this process.

use std::path::{Path, PathBuf};

use ketcd_base::sys::files::read;
use ketcd_base::types::Clock;
use ketcd_config::{Entry, EtcdEndpoints};
use ketcd_node::Node;
use ketcd_security::sasl::listener::SecurityProtocol;

use super::ready::{Ready, ReadyBroker};
use super::security::DevSecurity;
use super::supervisor::Supervisor;
use super::{ADMIN_PORT_OFFSET, DEV_PORT, DevArgs, ETCD_PORT_OFFSET, container, store};
use crate::prelude::*;
use crate::run::{WebUi, closed_web_ui, load, shut_down, start};

const DATA: &str = "./ketcd-data";

pub async fn run(mut args: DevArgs, web_ui: WebUi, supervisor: &mut Supervisor) -> Outcome {
    let begun = Clock::system().moment();
    store::add_settings(&mut args)?;
    let security = DevSecurity::new(args.data.as_deref().unwrap_or(Path::new(DATA)), args.tls, args.sasl);
    let protocol = security.as_ref().map(|security| security.protocol);
    let mut options = args.load_options();
    options.flags = dev_flags(args.port, protocol, args.data.as_deref(), args.ephemeral)?;
    if let Some(security) = &security {
        security.prepare(&mut options)?;
    }
    if args.image {
        container::choose_listener(&mut options, args.port.unwrap_or(DEV_PORT));
    }

    let (config, log) = load(&options, args.own_log_level())?;
    let data = config.broker().log_dirs.first().cloned().unwrap_or_default();
    let is_reused = is_reused(&data)?;

    // The start screen replaces the log lines of the start, unless the user set a log level.
    let level = log.get();
    let set_level =
        |level: &str| log.set(level).map_err(|error| Error::new(ErrorKind::Internal, error.to_string()));
    if level == "info" {
        set_level("warn")?;
    }
    let Some(node) = start(config, web_ui, supervisor.until_stop()).await? else { return Ok(()) };
    set_level(&level)?;

    let state = match (args.ephemeral, is_reused) {
        (true, _) => "removed at the end".to_owned(),
        (_, true) => format!("reused: {}", count(node.broker().image().topic_names.len(), "topic")),
        (_, false) => "new".to_owned(),
    };
    let seconds = (Clock::system().moment() - begun).as_secs_f64();
    let screen = screen(&node, &format!("{} ({state})", data.display()), security.as_ref(), seconds);

    let served = supervisor.serve(&ready(&node, data, security.as_ref()), &screen).await;
    shut_down(node, supervisor.until_stop()).await;
    served
}

fn is_reused(data: &Path) -> Outcome<bool> {
    let is_reused = read::exists(&data.join("meta.properties"));
    if !is_reused && read::exists(&data.join("node-1.properties")) {
        return Err(Error::new(ErrorKind::InvalidConfig, "the directory holds the data of several nodes")
            .at(data.display())
            .help("as they were started: ketcd dev --nodes N --data DIR")
            .help("or another directory: ketcd dev --data DIR"));
    }
    Ok(is_reused)
}

/// `--port P` sets three ports and `--data` sets the log directory, both as configuration keys. Options that
/// were not given are left out, because flags override all other sources.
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

fn admin_url(node: &Node) -> Option<String> {
    let scheme = if node.broker().broker_config().admin_tls { "https" } else { "http" };
    let address = node.admin_address()?;
    if address.ip().is_unspecified() {
        return Some(format!("{scheme}://localhost:{}", address.port()));
    }
    Some(format!("{scheme}://{address}"))
}

fn ready(node: &Node, data: PathBuf, security: Option<&DevSecurity>) -> Ready {
    let broker = ReadyBroker {
        id: node.broker().id().get(),
        address: node.listeners().first().map(|bound| bound.address.to_string()).unwrap_or_default(),
        admin: admin_url(node),
        pid: std::process::id(),
        config: None,
    };
    Ready {
        command_config: security.map(DevSecurity::librdkafka),
        java_config: security.map(DevSecurity::java),
        ..Ready::new(vec![broker], data)
    }
}

/// The start screen of `ketcd dev`: addresses, directories, and commands to try.
fn screen(node: &Node, data: &str, security: Option<&DevSecurity>, seconds: f64) -> String {
    let kafka = node.listeners().first().map_or_else(|| "-".to_owned(), |bound| bound.address.to_string());
    let keys = node.broker().broker_config();
    let admin = admin_url(node).unwrap_or_else(|| "off".to_owned());
    let closed = closed_web_ui(node).map(|note| format!("     {note}")).unwrap_or_default();
    let (what, etcd) = match &keys.etcd.endpoints {
        EtcdEndpoints::Embedded { .. } => {
            ("one node, embedded etcd: not a cluster".to_owned(), node.etcd_endpoint().unwrap_or_default())
        }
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
         \x20 web UI     {admin}{closed}\n\
         \x20 kafka      {kafka:<25} data   {data}\n\
         \x20 admin      {admin:<25} etcd   {etcd}\n\
         {store}{for_clients}\
         ready in {seconds:.2} s. Try, in another terminal:\n\
         \x20 ketcd topic create hello -p 3{options}\n\
         \x20 echo hi | ketcd topic produce hello{options}\n\
         \x20 ketcd topic consume hello --from start{options}\n\
         Ctrl-C stops; `ketcd dev --ephemeral` keeps nothing.\n",
        version = env!("CARGO_PKG_VERSION"),
        store = store::line(keys.store.url.as_deref()),
    )
}
