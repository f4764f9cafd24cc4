//! A PostgreSQL with logical replication, on loopback.

use harness::{Ports, Process, directory, peers, process};
use rustix::process::{Signal, geteuid};
use tempfile::TempDir;

/// The name of the user, who needs no password, and of the database.
pub const NAME: &str = "postgres";

pub struct Postgres {
    server: Process,
    ports: Ports,
    _data: TempDir,
}

impl Postgres {
    pub fn start() -> Self {
        let data = directory();
        let path = data.path().to_str().unwrap();
        let mut initdb = spawn(
            "initdb",
            &["-D", path, "-U", NAME, "--auth=trust", "--encoding=UTF8", "--no-locale", "--no-sync"],
        );
        assert!(initdb.wait().success());

        let ports = Ports::reserve();
        let port = ports.first().to_string();
        let server =
            spawn("postgres", &["-D", path, "-h", "127.0.0.1", "-p", &port, "-k", "", "--wal-level=logical"]);
        server.wait_for_line(0, "ready to accept connections");
        Self { server, ports, _data: data }
    }

    pub fn port(&self) -> String {
        self.ports.first().to_string()
    }

    pub fn execute(&self, statement: &str) {
        let arguments = ["--no-psqlrc", "-h", "127.0.0.1", "-p", &self.port(), "-U", NAME, "-c", statement];
        let output = process::command(program("psql")).args(arguments).output().unwrap();
        assert!(output.status.success(), "{statement}: {output:?}");
    }
}

/// A server that is killed leaves its shared memory behind.
impl Drop for Postgres {
    fn drop(&mut self) {
        self.server.signal(Signal::QUIT);
        self.server.wait();
    }
}

fn program(name: &str) -> String {
    format!("{}/postgresql/bin/{name}", peers().display())
}

fn spawn(name: &str, arguments: &[&str]) -> Process {
    let program = program(name);
    // PostgreSQL needs another user than root. That of a user namespace can still read the peers in root's
    // home.
    let mut process = if geteuid().is_root() {
        Process::new(name, "unshare", &[&["--map-user=nobody", &program], arguments].concat())
    } else {
        Process::new(name, program, arguments)
    };
    process.spawn();
    process
}
