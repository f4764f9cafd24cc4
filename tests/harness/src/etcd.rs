//! Real etcd servers.

use std::io::{self, Read as _};
use std::net::{Shutdown, TcpStream};
use std::path::{Path, PathBuf};
use std::time::Duration;

use etcd_client::{Client, GetOptions, MemberAddOptions};
use tempfile::TempDir;

use crate::process::{Process, command};
use crate::{Ports, Wait, directory, peers};

/// How long a member may take to answer before the next one is asked.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// The version of etcd.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Release {
    /// Debian's 3.4, which is end of life.
    Debian,
    /// The version that `tests/setup/etcd.sh` builds.
    Current,
}

impl Default for Release {
    /// The version for tests that name none. The smoke tests choose Debian's, which takes no minutes to
    /// build.
    fn default() -> Self {
        match std::env::var("KETCD_TEST_ETCD").as_deref() {
            Ok("debian") => Self::Debian,
            Ok("current") | Err(_) => Self::Current,
            Ok(other) => panic!("KETCD_TEST_ETCD is debian or current, not {other:?}"),
        }
    }
}

impl Release {
    /// The path of the server's program, or why it is missing.
    pub fn etcd(self) -> Result<PathBuf, String> {
        self.program("etcd")
    }

    /// The path of `etcdctl`, or why it is missing.
    pub fn etcdctl(self) -> Result<PathBuf, String> {
        self.program("etcdctl")
    }

    fn program(self, name: &str) -> Result<PathBuf, String> {
        let path = match self {
            Self::Debian => Path::new("/usr/bin").join(name),
            Self::Current => peers().join("etcd-3.7.3").join(name),
        };
        if path.is_file() { Ok(path) } else { Err(format!("{} is missing: run make etcd", path.display())) }
    }
}

/// Where a member runs.
#[derive(Debug, Clone)]
pub struct Host {
    pub address: String,
    /// The command that runs a program there.
    pub under: Vec<String>,
}

impl Default for Host {
    fn default() -> Self {
        Self { address: "127.0.0.1".to_owned(), under: Vec::new() }
    }
}

#[derive(Debug, Clone)]
pub struct Options {
    pub release: Release,
    /// One for each member.
    pub hosts: Vec<Host>,
    pub arguments: Vec<String>,
    /// Whether clients use TLS; `arguments` then name the files.
    pub tls: bool,
    /// Whether it syncs and uses all cores, as in production. Tests kill the process and not the machine, so
    /// they need neither.
    pub production: bool,
}

impl Default for Options {
    fn default() -> Self {
        let hosts = vec![Host::default()];
        Self { release: Release::default(), hosts, arguments: Vec::new(), tls: false, production: false }
    }
}

struct Member {
    process: Process,
    client: String,
    peer: String,
    ports: Ports,
}

/// An etcd with its members, which are numbered from 0. They keep their ports and their data over restarts,
/// and are killed when dropped.
pub struct Etcd {
    members: Vec<Member>,
    options: Options,
    folder: TempDir,
}

impl Etcd {
    /// Starts one member and waits until it answers. The error says that this release is not installed.
    pub async fn start(release: Release) -> Result<Self, String> {
        Self::start_with(Options { release, ..Options::default() }).await
    }

    /// [`Etcd::start`] with more options.
    pub async fn start_with(options: Options) -> Result<Self, String> {
        let mut etcd = Self::new(options)?;
        let members = etcd.initial_cluster("m");
        for number in 0..etcd.members() {
            etcd.configure(number, &format!("m{number}"), &members);
        }
        etcd.restart().await;
        Ok(etcd)
    }

    fn new(options: Options) -> Result<Self, String> {
        let scheme = if options.tls { "https" } else { "http" };
        let member = |Host { address, under }: &Host| {
            let mut process = Process::new("etcd", options.release.etcd()?, &[""; 0]);
            let ports = Ports::reserve();
            process.under.clone_from(under);
            let client = ports.first();
            let peer = ports.first() + 1;
            Ok(Member {
                process,
                client: format!("{scheme}://{address}:{client}"),
                peer: format!("http://{address}:{peer}"),
                ports,
            })
        };
        let members = options.hosts.iter().map(member).collect::<Result<_, String>>()?;
        Ok(Self { members, options, folder: directory() })
    }

    fn initial_cluster(&self, prefix: &str) -> String {
        let members =
            self.members.iter().enumerate().map(|(number, it)| format!("{prefix}{number}={}", it.peer));
        members.collect::<Vec<_>>().join(",")
    }

    fn configure(&mut self, number: usize, name: &str, initial_cluster: &str) {
        let data = self.data_of(number).display().to_string();
        let Member { process, client, peer, .. } = &mut self.members[number];
        let arguments = [
            ["--name", name, "--data-dir", &data],
            ["--logger", "zap", "--log-level", "error"],
            ["--listen-client-urls", client, "--advertise-client-urls", client],
            ["--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer],
        ];
        process.arguments = arguments.concat().into_iter().map(str::to_owned).collect();
        process.arguments.push(format!("--initial-cluster={initial_cluster}"));
        process.arguments.extend(self.options.arguments.iter().cloned());
        if !self.options.production {
            // With the default cost, logins on a busy machine take longer than a broker waits for them.
            process.arguments.extend(["--unsafe-no-fsync", "--bcrypt-cost=4"].map(str::to_owned));
            process.set_environment("GOMAXPROCS", "1");
        }
    }

    fn data_of(&self, number: usize) -> PathBuf {
        self.folder.path().join(number.to_string())
    }

    /// Starts a learner of this cluster. It refuses all requests of brokers.
    pub async fn start_learner(&self) -> Self {
        let arguments = vec!["--initial-cluster-state=existing".to_owned()];
        let options = Options { release: self.options.release, arguments, ..Options::default() };
        let mut learner = Self::new(options).expect("the same release");
        let as_learner = MemberAddOptions::new().with_is_learner();
        let added = self.client().await.member_add([learner.members[0].peer.clone()], Some(as_learner)).await;
        added.expect("the learner is added");
        let members = format!("{},{}", self.initial_cluster("m"), learner.initial_cluster("learner"));
        learner.configure(0, "learner0", &members);
        learner.restart().await;
        learner
    }

    /// The value of `etcd.endpoints`.
    pub fn endpoint(&self) -> String {
        self.members.iter().map(|member| member.client.as_str()).collect::<Vec<_>>().join(",")
    }

    /// The first member's port for clients.
    pub fn port(&self) -> u16 {
        self.members[0].ports.first()
    }

    pub fn members(&self) -> usize {
        self.members.len()
    }

    /// The process of one member, to kill, freeze or start it alone.
    pub fn member(&mut self, number: usize) -> &mut Process {
        &mut self.members[number].process
    }

    /// A new connection to the first member.
    pub async fn client(&self) -> Client {
        self.client_of(0).await
    }

    pub async fn client_of(&self, number: usize) -> Client {
        Client::connect([&self.members[number].client], None).await.expect("connecting is lazy")
    }

    /// Kills all members.
    pub fn kill(&mut self) {
        self.members.iter_mut().for_each(|member| member.process.kill());
    }

    /// [`Process::freeze`] of all members.
    pub fn freeze(&self) {
        self.members.iter().for_each(|member| member.process.freeze());
    }

    pub fn thaw(&self) {
        self.members.iter().for_each(|member| member.process.thaw());
    }

    /// Kills the members that run, starts all, and waits until they answer.
    pub async fn restart(&mut self) {
        self.kill();
        self.members.iter_mut().for_each(|member| member.process.spawn());
        self.until_it_answers().await;
    }

    /// As [`Etcd::restart`], without the data of any member.
    pub async fn restart_empty(&mut self) {
        self.kill();
        (0..self.members())
            .for_each(|number| std::fs::remove_dir_all(self.data_of(number)).expect("it had data"));
        self.restart().await;
    }

    /// Waits until every member answers a linearizable read, which needs a leader. With TLS it only has to
    /// accept a connection.
    pub async fn until_it_answers(&mut self) {
        let wait = Wait::until("etcd answers");
        for number in 0..self.members() {
            while let Err(error) = self.probe(number).await {
                let ended = self.member(number).ended();
                assert!(ended.is_none(), "etcd ended with {ended:?}");
                wait.again(error).await;
            }
        }
    }

    async fn probe(&self, number: usize) -> Result<(), String> {
        if let Some(address) = self.members[number].client.strip_prefix("https://") {
            return until_it_closes_a_connection(address).map_err(|error| error.to_string());
        }
        match tokio::time::timeout(REQUEST_TIMEOUT, self.client_of(number).await.get("health", None)).await {
            Ok(Err(error)) if !error.to_string().contains("not supported for learner") => {
                Err(error.to_string())
            }
            Ok(_) => Ok(()),
            Err(late) => Err(late.to_string()),
        }
    }

    /// Waits until a member leads, and returns its number.
    pub async fn leader(&self) -> usize {
        let leads = async |number| {
            let status = self.client_of(number).await.status().await.ok()?;
            (status.header()?.member_id() == status.leader()).then_some(number)
        };
        self.ask_any("etcd has a leader", leads).await
    }

    /// All keys below a prefix, each with its lease.
    pub async fn keys(&self, prefix: &str) -> Vec<(String, i64)> {
        // An answer with "keys only" has no leases.
        let get = async |number| {
            self.client_of(number).await.get(prefix, Some(GetOptions::new().with_prefix())).await.ok()
        };
        let found = self.ask_any("etcd lists its keys", get).await;
        found.kvs().iter().map(|kv| (kv.key_str().expect("text").to_owned(), kv.lease())).collect()
    }

    /// Ends the lease of a key as its expiry would, if the key still exists.
    pub async fn revoke_lease_of(&self, key: &str) {
        let revoke = async |number| {
            let mut client = self.client_of(number).await;
            for found in client.get(key, None).await.ok()?.kvs() {
                client.lease_revoke(found.lease()).await.ok()?;
            }
            Some(())
        };
        self.ask_any(&format!("the lease of {key} ends"), revoke).await;
    }

    /// Asks the members one after the other until one has an answer.
    async fn ask_any<T>(&self, what: &str, ask: impl AsyncFn(usize) -> Option<T>) -> T {
        let wait = Wait::until(what);
        loop {
            for number in 0..self.members() {
                if let Ok(Some(response)) = tokio::time::timeout(REQUEST_TIMEOUT, ask(number)).await {
                    return response;
                }
            }
            wait.again("").await;
        }
    }

    /// Writes a snapshot of the store to `file`.
    pub fn save_snapshot(&self, file: &Path) {
        self.run(
            "etcdctl",
            &["--endpoints", &self.members[0].client, "snapshot", "save", &file.to_string_lossy()],
        );
    }

    /// Copies the data directory of the only member, as a snapshot of its volume would.
    pub fn save_volume(&self, to: &Path) {
        self.freeze();
        crate::process::copy_directory(&self.data_of(0), to);
        self.thaw();
    }

    /// Starts the only member again with a copy of [`Etcd::save_volume`].
    pub async fn restore_volume(&mut self, from: &Path) {
        self.kill();
        std::fs::remove_dir_all(self.data_of(0)).expect("it had data");
        crate::process::copy_directory(from, &self.data_of(0));
        self.restart().await;
    }

    /// Replaces the data of the only member by a snapshot, and starts it again.
    pub async fn restore_snapshot(&mut self, file: &Path) {
        self.restore_snapshot_with(file, &[]).await;
    }

    /// [`Etcd::restore_snapshot`] with more arguments for the restore.
    pub async fn restore_snapshot_with(&mut self, file: &Path, arguments: &[&str]) {
        self.kill();
        let data = self.data_of(0);
        let members = self.initial_cluster("m");
        std::fs::remove_dir_all(&data).expect("it had data");
        let file = file.to_string_lossy();
        let data = data.to_string_lossy();
        let restore = ["snapshot", "restore", &file, "--data-dir", &data, "--name", "m0"];
        let member = ["--initial-cluster", &members, "--initial-advertise-peer-urls", &self.members[0].peer];
        let program = if self.options.release == Release::Debian { "etcdctl" } else { "etcdutl" };
        self.run(program, &[&restore[..], &member, arguments].concat());
        self.restart().await;
    }

    fn run(&self, program: &str, arguments: &[&str]) {
        let program = self.options.release.program(program).expect("it is installed with etcd");
        let done = command(program).args(arguments).output().expect("it starts");
        assert!(done.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&done.stderr));
    }
}

/// Shows without a certificate that a member serves. Its port is open long before that, and a member that is
/// killed in between during its first start never elects a leader.
fn until_it_closes_a_connection(address: &str) -> io::Result<()> {
    let mut socket = TcpStream::connect(address)?;
    socket.set_read_timeout(Some(REQUEST_TIMEOUT))?;
    socket.shutdown(Shutdown::Write)?;
    socket.read_to_end(&mut Vec::new()).map(drop)
}
