//! The process of etcd in a container.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use futures_util::future::join_all;
use ketcd_base::net;
use ketcd_base::sys::child::Child;
use ketcd_metadata::etcd::member_data::MemberData;
use ketcd_metadata::etcd::members::Members;
use ketcd_security::http::HttpClient;
use tokio::signal::unix::{Signal, SignalKind};

use super::plan::MemberPlan;
use super::quorum::{Address, Quorum, REQUEST_TIMEOUT, RETRY_PAUSE, Voter, lacks_quorum};
use crate::meta::join::{Member, initial_cluster_state};
use crate::prelude::*;
use crate::signals::listen_for;

/// With `--pre-vote`, a member that comes back does not depose the leader.
const FIXED_OPTIONS: [&str; 4] =
    ["--pre-vote", "--auto-compaction-retention=1h", "--logger=zap", "--log-level=error"];
/// Other containers may be pulled or built first.
const ADMITTED_WITHIN: Duration = Duration::from_mins(10);
/// Compose starts its services together. By this time, the etcd of a voter that has its data responds.
const OTHERS_START_WITHIN: Duration = Duration::from_secs(2);
/// When all containers stop at once, the other brokers need the quorum for their last writes.
const OUTLIVES_BROKER: Duration = Duration::from_secs(2);
/// A leader tries for many seconds to hand over to members that have stopped. All that it has confirmed is on
/// its disk.
const STOPS_WITHIN: Duration = Duration::from_secs(1);

pub struct Etcd {
    process: Child,
    child_ended: Signal,
}

impl Etcd {
    pub async fn start(
        quorum: &Quorum,
        plan: &MemberPlan,
        data: &Path,
        cluster_id: Option<String>,
    ) -> Outcome<Self> {
        let member = Member {
            data,
            peer_url: &plan.advertised.for_peers().url(),
            initial_cluster: &quorum.initial_cluster(),
        };
        let for_clients = listen_url(&plan.listener).await?;
        let for_peers = listen_url(&plan.listener.for_peers()).await?;
        let state = prepare_cluster(quorum, &member).await?;

        let mut command = command();
        command.args(FIXED_OPTIONS).arg("--data-dir").arg(data).args([
            format!("--name={}", plan.advertised),
            format!("--listen-client-urls={for_clients}"),
            format!("--advertise-client-urls={}", plan.advertised.url()),
            format!("--listen-peer-urls={for_peers}"),
            format!("--initial-advertise-peer-urls={}", member.peer_url),
            format!("--initial-cluster={}", member.initial_cluster),
            format!("--initial-cluster-state={state}"),
            format!("--initial-cluster-token={}", cluster_id.as_deref().unwrap_or("ketcd")),
        ]);

        let child_ended = listen_for(SignalKind::child())?;
        let process = Child::spawn(command)
            .map_err(|error| Error::failure(format!("the program etcd cannot be started: {error}")))?;
        message!(
            "a member of etcd runs in the place of the controller, at {}, with its data in {}",
            plan.advertised,
            data.display()
        );
        Ok(Self { process, child_ended })
    }

    pub async fn until_ended(&mut self) -> Error {
        loop {
            if let Err(error) = self.check_running() {
                return error;
            }
            self.child_ended.recv().await;
        }
    }

    /// Fails if it has ended by itself.
    pub async fn stop(mut self) -> Outcome {
        self.check_running()?;
        tokio::time::sleep(OUTLIVES_BROKER).await;

        self.process.terminate();
        if tokio::time::timeout(STOPS_WITHIN, self.until_ended()).await.is_err() {
            self.process.kill();
            self.until_ended().await;
        }
        Ok(())
    }

    fn check_running(&mut self) -> Outcome {
        match self.process.ended()? {
            Some(how) => Err(Error::failure(format!("etcd has ended with {how}")).help(
                "start the container again; if etcd says that this member was removed, give it a new volume",
            )),
            None => Ok(()),
        }
    }
}

/// Makes the cluster ready for this member, and returns the member's `--initial-cluster-state`.
async fn prepare_cluster(quorum: &Quorum, member: &Member<'_>) -> Outcome<&'static str> {
    loop {
        if MemberData::of(member.data) == MemberData::Used {
            check_same_cluster(quorum, member).await?;
        } else {
            wait_while_earlier_cluster_lacks_quorum(quorum, member).await?;
        }

        // A cluster whose members respond too slowly looks like a new one. It cannot be new if another voter
        // has seen this member run, and etcd would then refuse to start.
        let state = initial_cluster_state(member, &quorum.client(), ADMITTED_WITHIN).await?;
        if state != "new" || !is_remembered(quorum, member.peer_url).await {
            return Ok(state);
        }
    }
}

/// Clusters that are founded with the same settings have the same ids. So etcd itself would mix the data of
/// an earlier one into a new one.
async fn check_same_cluster(quorum: &Quorum, member: &Member<'_>) -> Outcome {
    let etcd = quorum.client();
    let members = Members::new(&etcd.connection()).map_err(|error| etcd.error(&error))?;
    if !members.has_never_met(member.peer_url).await {
        return Ok(());
    }

    Err(Error::new(
        ErrorKind::InvalidConfig,
        "this volume belongs to an earlier cluster: the other voters have founded a new one",
    )
    .at(member.data.display())
    .help("give the other voters their earlier volumes")
    .help(
        "if those are lost, restore the metadata from this volume, as \
         docs/compose.md#when-most-voters-have-lost-their-volumes says",
    ))
}

/// The other half of [`check_same_cluster`]: voters without data must not found a cluster beside a voter of
/// an earlier one.
async fn wait_while_earlier_cluster_lacks_quorum(quorum: &Quorum, member: &Member<'_>) -> Outcome {
    if quorum.voters.len() == 1 {
        return Ok(());
    }
    tokio::time::sleep(OTHERS_START_WITHIN).await;

    let stored = quorum.client().stored()?;
    while is_remembered(quorum, member.peer_url).await && lacks_quorum(&stored).await {
        tokio::time::sleep(RETRY_PAUSE).await;
    }
    Ok(())
}

/// Whether another voter has seen this member run. A member that lacks a quorum says that only on its port
/// for peers.
async fn is_remembered(quorum: &Quorum, peer_url: &str) -> bool {
    #[derive(serde::Deserialize)]
    struct Listed {
        #[serde(rename = "peerURLs")]
        peer_urls: Vec<String>,
        /// A member announces them when it has started.
        #[serde(rename = "clientURLs", default)]
        client_urls: Vec<String>,
    }

    let remembers = |voter: &Voter| {
        let url = format!("{}/members", voter.address.for_peers().url());
        async move {
            let content = tokio::time::timeout(REQUEST_TIMEOUT, HttpClient::default().get(&url)).await;
            let Ok(Ok(content)) = content else { return false };
            let members: Vec<Listed> = serde_json::from_slice(&content).unwrap_or_default();
            members.iter().any(|member| member.peer_urls == [peer_url] && !member.client_urls.is_empty())
        }
    };
    join_all(quorum.voters.iter().map(remembers)).await.contains(&true)
}

/// etcd would take `ETCD_*` of another service for its settings, and send its traffic to a proxy.
fn command() -> Command {
    let mut command = Command::new("etcd");
    command.env_clear().env("PATH", std::env::var_os("PATH").unwrap_or_default());
    if cfg!(target_arch = "aarch64") {
        // Debian 12 has etcd 3.4, which asks for this.
        command.env("ETCD_UNSUPPORTED_ARCH", "arm64");
    }
    command
}

/// etcd listens only on IP addresses.
async fn listen_url(listener: &Address) -> Outcome<String> {
    if listener.host.is_empty() {
        return Ok(format!("http://0.0.0.0:{}", listener.port));
    }

    let unknown = |why: String| {
        Error::new(ErrorKind::InvalidConfig, format!("the controller listener {listener}: {why}"))
    };
    let addresses = net::resolve(&listener.to_string()).await.map_err(|error| unknown(error.to_string()))?;
    // As Java, take one and prefer IPv4: `localhost` also stands for `::1` where IPv6 is off.
    let chosen = addresses.into_iter().min_by_key(std::net::SocketAddr::is_ipv6);
    chosen.map(|address| format!("http://{address}")).ok_or_else(|| unknown("it has no address".to_owned()))
}
