//! `ketcd group list`: ListGroups of every broker.

use ketcd_operations::group::list::list;

use crate::prelude::*;

/// Options of `ketcd group list`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ketcd group list
  ketcd group list --state Stable --state Empty --type consumer
  ketcd group list -o json | jq -r '.[].group'

States: Empty, PreparingRebalance, CompletingRebalance, Stable, Assigning, Reconciling, NotReady, Dead. \
Types: classic, consumer (KIP-848), share (KIP-932), streams (KIP-1071).")]
pub struct ListArgs {
    /// Only groups in this state (repeatable)
    #[arg(long, value_name = "STATE")]
    state: Vec<String>,
    /// Only groups of this type (repeatable)
    #[arg(long = "type", value_name = "TYPE")]
    kind: Vec<String>,
    #[command(flatten)]
    common: CommonArgs,
}

/// Runs the command.
pub async fn run(args: ListArgs) -> Outcome {
    let mut cluster = connect(&args.common.connect).await?;
    let mut groups = list(&mut cluster).await?;
    // Old brokers cannot filter.
    let wanted = |filter: &[String], value: &str| {
        filter.is_empty() || filter.iter().any(|one| one.eq_ignore_ascii_case(value))
    };
    groups.retain(|group| wanted(&args.state, &group.state) && wanted(&args.kind, &group.kind));
    let table = Table::new(&["GROUP", "TYPE", "STATE", "PROTOCOL"]).wide(&["COORDINATOR"]);
    args.common.output.list(&groups, table.if_empty("no groups"), |it| {
        json!([it.group, it.kind, it.state, it.protocol_type, it.coordinator])
    })?;
    cluster.gaps.check()
}
