//! `ketcd group list`: ListGroups of every broker.

use crate::cli::client::coordinators::Kind;
use crate::cli::prelude::*;
use crate::security::authorizer::ResourceType;

/// Options of `ketcd group list`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ketcd group list
  ketcd group list --state Stable --state Empty --type consumer
  ketcd group list -o json | jq -r '.[].group'

States: Empty, PreparingRebalance, CompletingRebalance, Stable, Assigning, Reconciling, Dead. \
Types: classic, consumer (KIP-848), share (KIP-932).")]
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

/// One group, as `-o json` prints it.
#[derive(Debug, Serialize)]
pub struct ListedGroup {
    pub(super) group: String,
    #[serde(rename = "type")]
    kind: String,
    state: String,
    pub(super) protocol_type: String,
    coordinator: i32,
}

/// Runs the command.
pub async fn run(args: ListArgs) -> Outcome {
    let mut cluster = Cluster::connect(&args.common.connect).await?;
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

/// All groups, sorted by name.
pub async fn list(cluster: &mut Cluster) -> Outcome<Vec<ListedGroup>> {
    let request = ListGroupsRequest::default();
    let mut groups: Vec<ListedGroup> = Vec::new();
    for listed in cluster.call_coordinators(Kind::Group, &request, |response| response.error_code).await? {
        let Ok((coordinator, response)) = cluster.gaps.note(listed) else { continue };
        groups.extend(response.groups.into_iter().map(|group| ListedGroup {
            group: group.group_id.to_string(),
            kind: group.group_type.to_string(),
            state: group.group_state.to_string(),
            protocol_type: group.protocol_type.to_string(),
            coordinator,
        }));
    }
    groups.retain(|listed| cluster.may_describe(ResourceType::Group, &listed.group));
    groups.sort_by(|a, b| a.group.cmp(&b.group));
    Ok(groups)
}
