//! `ketcd group describe`: groups of all types in one view.

use ketcd_client::reports::Rebalance;
use ketcd_operations::group::assignment;
use ketcd_operations::group::members::Group;
use ketcd_operations::group::rebalances::{DescribedGroup, describe_with_rebalances};

use crate::prelude::*;

/// Options of `ketcd group describe`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ketcd group describe billing
  ketcd group describe billing -o wide
  ketcd group describe billing -o json | jq '.[0].members[].assignment'")]
pub struct DescribeArgs {
    /// Names of the groups
    #[arg(value_name = "GROUP", required = true)]
    groups: Vec<String>,
    #[command(flatten)]
    common: CommonArgs,
}

/// Runs the command.
pub async fn run(args: DescribeArgs) -> Outcome {
    let mut cluster = connect(&args.common.connect).await?;
    let mut groups = Vec::new();
    for name in &args.groups {
        groups.push(describe_with_rebalances(&mut cluster, name).await?);
    }
    let screen =
        |it: &DescribedGroup, format| page(&it.group, format) + rebalances(it.rebalances.as_deref(), format);
    args.common
        .output
        .print(&groups, |format| Screen::pages(groups.iter().map(|group| screen(group, format))))
}

/// `-o plain` has only the rows of the members.
fn rebalances(rebalances: Option<&[Rebalance]>, format: Format) -> Screen {
    let rebalances = rebalances.unwrap_or_default();
    if rebalances.is_empty() || format == Format::Plain {
        return Screen::default();
    }
    let table = Table::new(&["REBALANCE", "REASON", "CAUSED BY", "CLIENT'S REASON"]);
    Screen::line("")
        + table.rows(rebalances, |it| json!([it.at, it.reason, it.member, it.client_reason])).render(format)
}

fn page(group: &Group, format: Format) -> Screen {
    let mut head = format!("group {}  {}  {}", group.group, group.kind, group.state);
    if let Some(epoch) = group.epoch
        && let Some(assignment) = group.assignment_epoch
    {
        head.push_str(&format!("  epoch {epoch}  assignment epoch {assignment}"));
    }
    if group.kind == "classic" && !group.protocol_type.is_empty() {
        head.push_str(&format!("  protocol {}", group.protocol_type));
    }
    if !group.assignor.is_empty() {
        head.push_str(&format!("  assignor {}", group.assignor));
    }
    head.push_str(&format!("  {}", count(group.members.len(), "member")));
    if let Some(coordinator) = group.coordinator {
        head.push_str(&format!("  coordinator {coordinator}"));
    }
    let table = members(group);
    match format {
        Format::Plain => table.render(format),
        _ if group.members.is_empty() => Screen::line(head),
        _ => Screen::line(head) + table.render(format),
    }
}

/// A streams group has two more columns.
fn members(group: &Group) -> Table {
    let is_streams = group.kind == "streams";
    let for_streams = |column| is_streams.then_some(column);
    let columns =
        ["MEMBER", "CLIENT", "HOST", "PARTITIONS", "ASSIGNMENT"].into_iter().chain(for_streams("STANDBY"));
    let wide = ["INSTANCE", "RACK", "EPOCH", "TARGET"].into_iter().chain(for_streams("PROCESS"));
    Table::new(&Vec::from_iter(columns)).wide(&Vec::from_iter(wide)).rows(&group.members, |it| {
        let owned = it.assignment.as_ref();
        let partitions = owned.map(|owned| owned.values().map(Vec::len).sum::<usize>());
        // Only if it differs from the current assignment.
        let target = it.target.as_ref().filter(|target| Some(*target) != owned).map(assignment::text);
        let owned = owned.map(assignment::text);

        let mut row =
            vec![json!(it.member), json!(it.client), json!(it.host), json!(partitions), json!(owned)];
        row.extend(is_streams.then(|| json!(it.standby.as_ref().map(assignment::text))));
        row.extend([json!(it.instance), json!(it.rack), json!(it.epoch), json!(target)]);
        row.extend(is_streams.then(|| json!(it.process)));
        row.into()
    })
}

#[cfg(test)]
mod tests {
    use ketcd_operations::group::members::{Member, Partitions};

    use super::*;

    fn group() -> Group {
        Group {
            has_hidden_topics: false,
            group: "billing".to_owned(),
            kind: "consumer",
            state: "Reconciling".to_owned(),
            coordinator: Some(1),
            protocol_type: "consumer".to_owned(),
            assignor: "uniform".to_owned(),
            epoch: Some(7),
            assignment_epoch: Some(7),
            members: vec![Member {
                member: "m-1".to_owned(),
                instance: None,
                client: "py".to_owned(),
                host: "127.0.0.1".to_owned(),
                rack: None,
                epoch: Some(6),
                assignment: Some(Partitions::from([("orders".to_owned(), vec![0, 1, 2])])),
                target: Some(Partitions::from([("orders".to_owned(), vec![0])])),
                ..Member::default()
            }],
        }
    }

    #[test]
    fn page_shows_epochs_members_and_partitions() {
        assert_eq!(
            page(&group(), Format::Wide),
            "\
group billing  consumer  Reconciling  epoch 7  assignment epoch 7  assignor uniform  1 member  coordinator 1
MEMBER  CLIENT  HOST       PARTITIONS  ASSIGNMENT  INSTANCE  RACK  EPOCH  TARGET
m-1     py      127.0.0.1  3           orders:0-2  -         -     6      orders:0
"
        );
        let empty = Group { members: Vec::new(), kind: "classic", epoch: None, ..group() };
        assert_eq!(
            page(&empty, Format::Table),
            "group billing  classic  Reconciling  protocol consumer  assignor uniform  0 members  \
             coordinator 1\n"
        );
    }

    #[test]
    fn group_json_shape_is_stable() {
        assert_eq!(
            serde_json::to_string(&[group()]).unwrap(),
            concat!(
                r#"[{"group":"billing","type":"consumer","state":"Reconciling","coordinator":1,"#,
                r#""protocol_type":"consumer","assignor":"uniform","epoch":7,"assignment_epoch":7,"#,
                r#""members":[{"member":"m-1","instance":null,"client":"py","host":"127.0.0.1","rack":null,"#,
                r#""epoch":6,"assignment":{"orders":[0,1,2]},"target":{"orders":[0]}}]}]"#,
            )
        );
    }
}
