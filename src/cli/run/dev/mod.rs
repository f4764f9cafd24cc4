//! `ketcd dev`: a broker or a cluster for development and tests.
//!
//! Read first: [`single`] or [`nodes`] (what is started), then [`supervisor`] (until when it runs).

mod container;
mod nodes;
mod ready;
mod security;
mod single;
pub mod store;
mod supervisor;

use std::ffi::OsString;
use std::path::PathBuf;

use ketcd_base::sys::files::scratch::ScratchDir;
use ketcd_base::telemetry::stderr;
use ketcd_base::types::random;
use ketcd_config::{LoadOptions, Mode};

use self::supervisor::Supervisor;
use super::{WebUi, unadopted};
use crate::config::load_options;
use crate::prelude::*;

const DEV_PORT: u16 = 9092;
/// Offset of the admin port and of the embedded etcd's port from the client port.
const ADMIN_PORT_OFFSET: u16 = 100;
const ETCD_PORT_OFFSET: u16 = 200;
/// The most nodes of `--nodes`: the ports of more would overlap the admin ports.
const NODES_MAX: u8 = 9;

/// Options of `ketcd dev`.
#[derive(Debug, Clone, clap::Args)]
#[command(after_help = "\
Examples:
  ketcd dev
  ketcd dev --port 19092 --ephemeral --topic orders:6
  ketcd dev --tls --sasl --data /tmp/k --set log.retention.hours=1
  ketcd dev --nodes 3 --topic orders -- pytest

With COMMAND, -o json or --exit-with-stdin, KAFKA_* variables do not configure the broker, and a --topic \
that cannot be created fails the start.")]
pub struct DevArgs {
    /// Port for Kafka clients; the admin port is P+100, the port of the embedded etcd P+200; 0: any free
    /// ports [default: 9092]
    #[arg(short = 'p', long, value_name = "P", env = "KETCD_PORT")]
    pub port: Option<u16>,
    /// Data directory; existing data is used [default: ./ketcd-data]
    #[arg(long, value_name = "DIR", env = "KETCD_DATA")]
    pub data: Option<PathBuf>,
    /// Run a cluster of N brokers, one process each, on ports P, P+1, ...; the data directory is then
    /// ./ketcd-cluster by default
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=i64::from(NODES_MAX)))]
    pub nodes: Option<u8>,
    /// Delete all data when the broker stops
    #[arg(long)]
    pub ephemeral: bool,
    /// Use TLS, with a new CA in the data directory
    #[arg(long, conflicts_with = "nodes")]
    pub tls: bool,
    /// Require SASL authentication, with a user created in the data directory, and enable ACLs; a resource
    /// without ACLs is open to all users
    #[arg(long, conflicts_with = "nodes")]
    pub sasl: bool,
    /// Enable tiered storage, with a folder in the data directory as its bucket; later starts keep using it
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
    /// json: print one line with addresses and process ids when all is ready
    #[arg(short, long, value_name = "FORMAT", value_parser = ["json"], hide_possible_values = true)]
    pub output: Option<String>,
    /// Stop when stdin is closed, which also happens if the program that holds it is killed
    #[arg(long, conflicts_with = "command")]
    pub exit_with_stdin: bool,
    /// Serve clients outside of the container, and read the file in KETCD_CONFIG, as the image `ketcd` does
    #[arg(long, hide = true, conflicts_with_all = ["nodes", "tls", "sasl"])]
    pub image: bool,
    /// A command to run while the broker serves, such as your tests. It finds the broker in
    /// KAFKA_BOOTSTRAP_SERVERS and KETCD_BROKERS, and ketcd exits with its code. With a command, --port 0 and
    /// --ephemeral are the defaults
    #[arg(last = true)]
    pub command: Vec<OsString>,
}

impl DevArgs {
    /// Whether a program uses the broker, and no person reads its start screen.
    fn is_for_tests(&self) -> bool {
        !self.command.is_empty() || self.output.is_some() || self.exit_with_stdin
    }

    /// In tests, these variables belong to the application, or name the etcd of a real cluster.
    fn ignores_variable(&self, name: &str) -> bool {
        self.is_for_tests()
            && (name.starts_with("KAFKA_") || name.starts_with("KETCD_ETCD_") || name == "CLUSTER_ID")
    }

    fn load_options(&self) -> LoadOptions {
        let mut options = load_options(Mode::Dev, None, self.set.clone());
        options.env.retain(|name, _| !self.ignores_variable(name));
        if self.image {
            options.file = container::file(&options);
        }
        options
    }

    /// The log of this process mixes with the output of the tests.
    fn own_log_level(&self) -> Option<String> {
        self.log_level.clone().or_else(|| self.is_for_tests().then(|| "warn".to_owned()))
    }

    /// clap would take the variable for a conflict too.
    fn ignore_data_variable(&mut self) -> Outcome {
        if self.data.take().is_some_and(|data| std::env::var_os("KETCD_DATA") != Some(data.into())) {
            return Err(Error::invalid("--ephemeral cannot be used with --data"));
        }
        Ok(())
    }

    fn check_data(&self) -> Outcome {
        match &self.data {
            Some(data) => {
                unadopted::check(&[data], None, false)?;
                unadopted::check_current(&[data], Mode::Dev)
            }
            None if self.ephemeral => Ok(()),
            None => unadopted::check_log_dirs(&self.load_options()),
        }
    }
}

/// Runs the command.
pub async fn run(mut args: DevArgs, web_ui: WebUi) -> Outcome {
    if args.ephemeral {
        args.ignore_data_variable()?;
    }
    if !args.command.is_empty() {
        args.port.get_or_insert(0);
        args.ephemeral = args.data.is_none();
    }
    if !args.is_for_tests() && args.nodes.is_none_or(|count| count < 2) && !args.topics.is_empty() {
        // The broker keeps trying to create these. In a cluster, the supervisor creates them when all nodes
        // have joined, because the first node would give all replicas to itself.
        args.set.push(("create.topics".to_owned(), std::mem::take(&mut args.topics).join(",")));
    }
    args.check_data()?;

    let mut supervisor = Supervisor::new(&args)?;
    let scratch = args.ephemeral.then(scratch_directory).transpose()?;
    if let Some(scratch) = &scratch {
        args.data = Some(scratch.path().to_owned());
    }

    match args.nodes {
        Some(count @ 2..) => nodes::run(args, count, &mut supervisor).await?,
        _ => single::run(args, web_ui, &mut supervisor).await?,
    }
    drop(scratch);

    if let Some(ended) = supervisor.end_of_command()? {
        stderr::flush();
        ended.end_this_process();
    }
    Ok(())
}

fn scratch_directory() -> Outcome<ScratchDir> {
    let parent = std::env::temp_dir();
    if parent.to_string_lossy().contains(',') {
        let cause = "the temporary directory has a comma in its path, which would split log.dirs";
        return Err(Error::new(ErrorKind::InvalidConfig, cause).at(parent.display()).help("set TMPDIR"));
    }

    ScratchDir::remove_abandoned(&parent);
    ScratchDir::new(&parent, &random::uuid().simple().to_string()).map_err(|error| {
        Error::failure(format!("no directory for the ephemeral data: {error}")).help("set TMPDIR")
    })
}
