//! Broker processes with limited memory.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU32, Ordering};

use harness::client::{connect, produce_values};
use harness::{Broker, TIMEOUT, eventually_blocking};
use ketcd::client::BrokerConn;

use crate::broker::fixture::topic;
use crate::broker::wire;
use crate::hostile::MIB;

/// The memory of a small pod.
const MEMORY_BYTES: usize = 512 * MIB;
/// Memory that the allocator and caches may keep after an attack.
const KEPT_BYTES: usize = 96 * MIB;

/// A broker process in its own control group.
pub struct LimitedBroker {
    pub node: Broker,
    group: Option<ControlGroup>,
}

/// A control group for memory.
struct ControlGroup {
    path: PathBuf,
    /// Removes the group at the end of its input, which also comes if this value is never dropped.
    _remover: Child,
}

impl ControlGroup {
    /// `None` if this process may not create control groups.
    fn new() -> Option<Self> {
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let name = format!("ketcd-hostile-{}-{}", std::process::id(), COUNT.fetch_add(1, Ordering::Relaxed));
        let kinds = [("/sys/fs/cgroup/memory", "memory.limit_in_bytes"), ("/sys/fs/cgroup", "memory.max")];
        kinds.into_iter().find_map(|(root, limit)| {
            let group = Self::create(Path::new(root).join(&name))?;
            // The file must not be created: if it is missing, the group has no memory controller.
            let limited = fs::OpenOptions::new().write(true).open(group.path.join(limit));
            limited.and_then(|mut file| file.write_all(MEMORY_BYTES.to_string().as_bytes())).ok()?;
            Some(group)
        })
    }

    fn create(path: PathBuf) -> Option<Self> {
        fs::create_dir(&path).ok()?;
        // A group can be removed only after its broker has ended. In a process group of its own, the shell survives Ctrl-C.
        let script = r#"read -r _; for _ in $(seq 600); do rmdir -- "$0" && break; sleep 0.2; done"#;
        let mut shell = Command::new("sh");
        shell.args(["-c", script]).arg(&path).process_group(0);
        shell.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        Some(Self { path, _remover: shell.spawn().unwrap() })
    }
}

impl LimitedBroker {
    pub fn start() -> Self {
        Self::start_with(&[])
    }

    /// With more arguments for `ketcd dev`.
    pub fn start_with(arguments: &[&str]) -> Self {
        let data = harness::directory();
        let node = Broker::dev(data.path(), arguments).owning(data);
        let group = ControlGroup::new();
        let node = match &group {
            Some(ControlGroup { path, .. }) => {
                let join = r#"echo $$ > "$0/cgroup.procs" && exec "$@""#;
                node.under(&["sh", "-c", join, path.to_str().unwrap()])
            }
            None => node,
        };
        Self { node: node.started(), group }
    }

    /// Whether the system limits the broker's memory.
    pub const fn is_limited(&self) -> bool {
        self.group.is_some()
    }

    /// Memory that is neither file-backed nor shared.
    pub fn memory_bytes(&self) -> usize {
        self.node.memory_bytes("RssAnon")
    }

    /// Asserts that the broker runs, has not panicked, and has freed its memory.
    pub fn is_well_after(&mut self, what: &str, before_bytes: usize) {
        let ended = self.node.ended();
        assert!(ended.is_none(), "{what}: the broker ended with {ended:?}\n{}", self.node.output());
        assert_eq!(self.node.lines_with(0, "panicked"), 0, "{what}:\n{}", self.node.output());
        let most = before_bytes + KEPT_BYTES;
        eventually_blocking(&format!("{what}: its memory is free again"), || {
            self.wake_all_threads();
            self.memory_bytes() <= most
        });
    }

    /// Sends requests to all data threads: the allocator returns free memory to the system only when a thread works.
    fn wake_all_threads(&self) {
        let connect = |_| TcpStream::connect(self.node.bootstrap()).expect("the broker accepts connections");
        let mut sockets: Vec<TcpStream> = (0..16).map(connect).collect();
        for socket in &mut sockets {
            socket.set_read_timeout(Some(TIMEOUT)).unwrap();
            socket.write_all(&wire::request(18, 0, 1, &[])).unwrap();
            socket.read_exact(&mut [0; 4]).expect("ApiVersions is answered");
        }
    }
}

/// A connection to the shared broker.
pub async fn peer() -> BrokerConn {
    connect(shared()).await
}

/// The address of the broker that the tests share which need no broker of their own.
pub fn shared() -> &'static str {
    static SHARED: LazyLock<(String, LimitedBroker)> = LazyLock::new(|| {
        let broker = LimitedBroker::start();
        (broker.node.bootstrap(), broker)
    });
    &SHARED.0
}

/// Asserts that another client gets responses, on a new connection.
pub async fn others_are_served(address: &str) {
    let mut peer = connect(address).await;
    let topic = topic(&mut peer, "bystander").await;
    assert_eq!(produce_values(&mut peer, &topic.name, 0, &["served"]).await, 0);
}
