//! `ketcd meta join`: the step before the start of a member of etcd, whose image has no shell to decide it.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures_util::future::join_all;
use ketcd_base::net::{self, ConnectError};
use ketcd_base::sys::files::small_file;
use ketcd_base::types::Clock;
use ketcd_metadata::etcd::member_data::{self, MemberData};
use ketcd_metadata::etcd::members::{InitialState, Members};

use super::etcd::EtcdArgs;
use crate::prelude::*;
use crate::wait::retry;

/// etcd changes its members only after all others have been connected for 5 s.
const ADMITTED_WITHIN: Duration = Duration::from_secs(60);

/// Options of `ketcd meta join`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ketcd meta join --settings \"$SETTINGS\" --to etcd.yaml --etcd http://etcd-0:2379,http://etcd-1:2379 && \
etcd --config-file etcd.yaml
  ketcd meta join --settings \"$SETTINGS\" --to etcd.yaml --etcd https://etcd-0:2379,https://etcd-1:2379 \
--ca ca.pem

A member without data that ran before is removed from the cluster and added again. The same is done for a \
member that has founded a new cluster by mistake. The cluster is new if no member responds although the \
hosts of most members in initial-cluster can be reached.")]
pub struct JoinArgs {
    /// The configuration of the member in etcd's YAML, with data-dir and initial-advertise-peer-urls
    #[arg(long, value_name = "TEXT")]
    settings: String,
    /// The file for etcd's --config-file: the same, with initial-cluster-state
    #[arg(long, value_name = "FILE")]
    to: PathBuf,
    #[command(flatten)]
    etcd: EtcdArgs,
}

/// Runs the command.
pub async fn run(args: JoinArgs) -> Outcome {
    let member = Member {
        data: Path::new(setting(&args.settings, "data-dir")?),
        peer_url: setting(&args.settings, "initial-advertise-peer-urls")?,
        initial_cluster: setting(&args.settings, "initial-cluster").unwrap_or_default(),
    };
    let state = initial_cluster_state(&member, &args.etcd, ADMITTED_WITHIN).await?;

    let file = format!("{}\ninitial-cluster-state: {state}\n", args.settings.trim_end());
    small_file::create_directory_of(&args.to)
        .and_then(|()| small_file::replace_unsynced(&args.to, file.as_bytes()))
        .map_err(|error| Error::cannot_write(&args.to, &error))
}

/// The settings of a member that is about to start.
pub struct Member<'a> {
    pub data: &'a Path,
    pub peer_url: &'a str,
    pub initial_cluster: &'a str,
}

/// The value for etcd's setting of this name. Waits at most `limit` for the other members.
pub async fn initial_cluster_state(
    member: &Member<'_>,
    etcd: &EtcdArgs,
    limit: Duration,
) -> Outcome<&'static str> {
    let state = match MemberData::of(member.data) {
        MemberData::Used => InitialState::Existing,
        found => join(member, etcd, found == MemberData::Unused, limit).await?,
    };
    Ok(if state == InitialState::New { "new" } else { "existing" })
}

/// Finds out whether the cluster exists, and prepares it and the data directory for this member.
async fn join(
    member: &Member<'_>,
    etcd: &EtcdArgs,
    has_started: bool,
    limit: Duration,
) -> Outcome<InitialState> {
    let &Member { data, peer_url, initial_cluster } = member;
    let members = Members::new(&etcd.connection()).map_err(|error| etcd.error(&error))?;
    let others = others(initial_cluster, peer_url);
    let mut is_waiting = false;
    let admit = async || {
        // This comes first: the silence of the members says something only if the network has worked before
        // they were asked.
        let reached = reach_majority(&others, etcd.timeout).await;
        let state = members.admit(peer_url, has_started).await.map_err(|error| etcd.error(&error))?;
        let InitialState::New = state else { return Ok(state) };
        let Err(why) = reached else { return Ok(state) };

        if !std::mem::replace(&mut is_waiting, true) {
            message!("waiting for the hosts of the other members: {why}");
        }
        Err(Error::new(ErrorKind::Unreachable, format!("it is unknown whether the cluster exists: {why}"))
            .help("check the names in initial-cluster and the network, then run the command again")
            .help("a new cluster needs the hosts of most members to be up; etcd need not run there"))
    };
    let state = retry(Some(limit), admit).await?;
    if has_started && state == InitialState::Existing {
        let unused = member_data::set_aside(data, Clock::system().now_ms())
            .map_err(|error| Error::cannot_write(data, &error))?;
        message!(
            "{peer_url} has started before without reaching the cluster: {} can be deleted",
            unused.display()
        );
    }
    let cluster = if state == InitialState::New { "a new" } else { "the running" };
    message!("{peer_url} has no data, and joins {cluster} cluster");
    Ok(state)
}

/// A `HOST:PORT` of each other member in etcd's `initial-cluster`. Those with Unix sockets are on this host,
/// and are left out.
fn others<'s>(initial_cluster: &'s str, own_urls: &str) -> Vec<&'s str> {
    let members = || initial_cluster.split(',').filter_map(|member| member.split_once('='));
    let own = members().find(|(_, url)| own_urls.split(',').any(|own| own == *url)).map(|(name, _)| name);
    let addresses = members().filter(|(name, _)| Some(*name) != own).filter_map(|(name, url)| {
        let address = url.strip_prefix("http://").or_else(|| url.strip_prefix("https://"))?;
        Some((name, address.trim_end_matches('/')))
    });
    addresses.collect::<BTreeMap<_, _>>().into_values().collect()
}

/// Succeeds if this member and those whose hosts it reaches are a majority. Then a cluster that works has a
/// member on one of these hosts.
async fn reach_majority(others: &[&str], timeout: Duration) -> Result<(), String> {
    let tries = others.iter().map(|address| async move {
        match net::probe(address, timeout).await {
            Ok(_) | Err(ConnectError::Refused(_)) => None,
            Err(error) => Some(format!("{address} cannot be reached ({error})")),
        }
    });
    let missing: Vec<String> = join_all(tries).await.into_iter().flatten().collect();
    if 2 * missing.len() <= others.len() { Ok(()) } else { Err(missing.join(", ")) }
}

/// The value of a key at the top level, which is on its line.
fn setting<'s>(settings: &'s str, key: &str) -> Outcome<&'s str> {
    let line = settings.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix(':'));
    let value =
        line.and_then(|line| line.split_whitespace().next()).map(|word| word.trim_matches(['"', '\'']));
    value.ok_or_else(|| Error::invalid(format!("--settings has no line `{key}: VALUE`")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_other_member_has_one_address() {
        let cluster = "a=http://a:1,a=http://a:2,b=https://[::1]:1/,c=http://c:1,c=http://c:2,d=unix://d:1";
        assert_eq!(others(cluster, "http://a:2"), ["[::1]:1", "c:2"]);
        assert!(others("", "http://a:1").is_empty());
    }
}
