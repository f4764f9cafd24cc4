//! `ketcd meta join`: the step before the start of a member of etcd, whose image has no shell to decide it.

use std::path::PathBuf;
use std::time::Duration;

use super::etcd::EtcdArgs;
use crate::cli::prelude::*;
use crate::cli::wait::retry;
use crate::metadata::members::{InitialState, Members};
use crate::sys::{read, small_file};

/// etcd changes its members only after all others have been connected for 5 s.
const ADMITTED_WITHIN: Duration = Duration::from_secs(60);

/// Options of `ketcd meta join`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ketcd meta join --settings \"$SETTINGS\" --to etcd.yaml --etcd http://etcd-0:2379,http://etcd-1:2379 && etcd --config-file etcd.yaml
  ketcd meta join --settings \"$SETTINGS\" --to etcd.yaml --etcd https://etcd-0:2379,https://etcd-1:2379 --ca ca.pem

A member without data that ran before is removed from the cluster and added again. If no member answers, the cluster is new.")]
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
    let (data, peer_url) =
        (setting(&args.settings, "data-dir")?, setting(&args.settings, "initial-advertise-peer-urls")?);
    // etcd itself decides by this directory.
    let state = if read::exists(&PathBuf::from(data).join("member/wal")) {
        InitialState::Existing
    } else {
        let members = Members::new(&args.etcd.connection()).map_err(|error| args.etcd.error(&error))?;
        let admit = async || members.admit(peer_url).await.map_err(|error| args.etcd.error(&error));
        let state = retry(Some(ADMITTED_WITHIN), admit).await?;
        eprintln!(
            "{peer_url} has no data, and joins {} cluster",
            if state == InitialState::New { "a new" } else { "the running" }
        );
        state
    };
    let state = if state == InitialState::New { "new" } else { "existing" };
    let file = format!("{}\ninitial-cluster-state: {state}\n", args.settings.trim_end());
    small_file::replace_unsynced(&args.to, file.as_bytes())
        .map_err(|error| CliError::cannot_write(&args.to, &error))
}

/// The value of a key at the top level, which is on its line.
fn setting<'s>(settings: &'s str, key: &str) -> Outcome<&'s str> {
    let line = settings.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix(':'));
    let value =
        line.and_then(|line| line.split_whitespace().next()).map(|word| word.trim_matches(['"', '\'']));
    value.ok_or_else(|| CliError::usage(format!("--settings has no line `{key}: VALUE`")))
}
