//! The embedded etcd or a real etcd, for tests that must pass on both.

use std::path::Path;
use std::time::Duration;

use etcd_client::Client;
use ketcd::embedded_etcd::{EmbeddedEtcd, EmbeddedOptions};
use tempfile::TempDir;

use crate::etcd::{Options, Release};
use crate::{Etcd, Ports, TIMEOUT, directory};

/// The limit of a whole test case. It has many waits, and some have seconds of work on an idle machine.
pub const CASE_TIMEOUT: Duration = TIMEOUT.saturating_mul(10);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Embedded,
    Debian,
    Current,
}

/// A server that keeps its port and its data over restarts.
pub enum Server {
    Embedded { store: Option<EmbeddedEtcd>, options: EmbeddedOptions, ports: Ports, folder: TempDir },
    Real(Etcd),
}

impl Server {
    /// Starts an empty server, with its default interval of progress notifications unless one is given. The
    /// error says that this kind is not installed.
    pub async fn start(kind: Kind, progress: Option<Duration>) -> Result<Self, String> {
        let (release, flag) = match kind {
            Kind::Embedded => return Ok(Self::start_embedded(progress).await),
            Kind::Debian => (Release::Debian, "--experimental-watch-progress-notify-interval"),
            Kind::Current => (Release::Current, "--watch-progress-notify-interval"),
        };
        let arguments =
            progress.iter().map(|interval| format!("{flag}={}ms", interval.as_millis())).collect();
        Ok(Self::Real(Etcd::start_with(Options { release, arguments, ..Options::default() }).await?))
    }

    async fn start_embedded(progress: Option<Duration>) -> Self {
        let ports = Ports::reserve();
        let folder = directory();
        let mut options = embedded_options(folder.path(), ports.first());
        options.progress_interval = progress.unwrap_or(options.progress_interval);
        let mut server = Self::Embedded { store: None, options, ports, folder };
        server.restart().await;
        server
    }

    pub fn endpoint(&self) -> String {
        match self {
            Self::Embedded { ports, .. } => format!("http://{}", ports.address()),
            Self::Real(etcd) => etcd.endpoint(),
        }
    }

    pub fn port(&self) -> u16 {
        match self {
            Self::Embedded { ports, .. } => ports.first(),
            Self::Real(etcd) => etcd.port(),
        }
    }

    /// Stops the server at once, if it runs. The embedded etcd closes its connections.
    pub async fn kill(&mut self) {
        match self {
            Self::Embedded { store, .. } => {
                if let Some(store) = store.take() {
                    store.shutdown().await;
                }
            }
            Self::Real(etcd) => etcd.kill(),
        }
    }

    /// Starts the server again, after stopping it if it runs.
    pub async fn restart(&mut self) {
        self.kill().await;
        match self {
            Self::Embedded { store, options, .. } => {
                *store = Some(EmbeddedEtcd::start(options.clone()).await.expect("the store starts"));
            }
            Self::Real(etcd) => etcd.restart().await,
        }
    }

    pub fn real(&self) -> &Etcd {
        match self {
            Self::Real(etcd) => etcd,
            Self::Embedded { .. } => panic!("this case needs a separate server process"),
        }
    }

    pub async fn client(&self) -> Client {
        Client::connect([self.endpoint()], None).await.expect("a client")
    }
}

/// An embedded etcd in `folder` on this port. It is only ever shut down, so it needs no syncs.
pub fn embedded_options(folder: &Path, port: u16) -> EmbeddedOptions {
    let path = Some(folder.join("store"));
    let listen = ([127, 0, 0, 1], port).into();
    EmbeddedOptions { path, listen, fsync: false, ..EmbeddedOptions::default() }
}
