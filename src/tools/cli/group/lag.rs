//! `ketcd group lag`: committed offsets against the ends of the partitions.

use std::collections::{BTreeMap, BTreeSet};

use super::blocked::{OldestTransaction, oldest_transactions};
use super::committed::{Offsets, committed};
use super::list::list;
use super::members::{Group, Member, describe, no_such_group};
use super::share::{Lags, start_offsets};
use crate::cli::client::incomplete::may_pass;
use crate::cli::client::offsets::{ByPartition, END};
use crate::cli::prelude::*;
use crate::security::authorizer::ResourceType;
use crate::types::Clock;

/// Options of `ketcd group lag`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ketcd group lag
  ketcd group lag billing --topic orders
  ketcd group lag billing -o json | jq '.[0].lag'

END is the high watermark. Without a committed offset or a leader, the lag is unknown. BEHIND is the age of the first unread record. \
In a share group, COMMITTED is the oldest unfinished record, and LAG counts the unfinished ones.")]
pub struct LagArgs {
    /// Names of the groups [default: all]
    #[arg(value_name = "GROUP")]
    groups: Vec<String>,
    /// Only this topic (repeatable)
    #[arg(long, value_name = "TOPIC")]
    topic: Vec<String>,
    #[command(flatten)]
    common: CommonArgs,
}

/// A group's lag, as `-o json` prints it.
#[derive(Debug, Serialize)]
pub struct GroupLag {
    group: String,
    state: String,
    /// Sum over all partitions with a known lag.
    lag: i64,
    /// Partitions whose lag is unknown.
    unknown_partitions: usize,
    partitions: Vec<PartitionLag>,
    /// Why its coordinator has not told its offsets.
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
}

/// A group with its offsets, and for a share group the lags that the broker has counted.
type Position = (Group, Offsets, Lags);

/// The high watermarks, or why they are unknown.
type Ends = ByPartition<Result<i64, String>>;

/// The lag of one partition, as `-o json` prints it.
#[derive(Debug, Serialize)]
struct PartitionLag {
    topic: String,
    partition: i32,
    committed: Option<i64>,
    end: Option<i64>,
    lag: Option<i64>,
    member: Option<String>,
    client: Option<String>,
    host: Option<String>,
    /// Age of the first record that the group has not read; 0 if there is none.
    behind_ms: Option<i64>,
    /// Only if the group has a lag.
    #[serde(skip_serializing_if = "Option::is_none")]
    open_transaction: Option<OldestTransaction>,
    /// Why its leader has not told the end.
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
}

/// Runs the command.
pub async fn run(args: LagArgs) -> Outcome {
    let mut cluster = Cluster::connect(&args.common.connect).await?;
    let lags = lags(&mut cluster, &args.groups, &args.topic).await?;
    args.common.output.print(&lags, |format| {
        if lags.iter().all(|group| group.partitions.is_empty()) && format != Format::Plain {
            if cluster.gaps.check().is_ok() {
                message!("no committed offsets");
            }
            return Screen::default();
        }
        page(&lags, format)
    })?;
    cluster.gaps.check()
}

/// The lag of these groups in these topics. An empty list stands for all.
pub async fn lags(cluster: &mut Cluster, groups: &[String], topics: &[String]) -> Outcome<Vec<GroupLag>> {
    let named = !groups.is_empty();
    let names = if named { groups.to_vec() } else { all(cluster).await? };
    let (mut seen, mut lags) = (Vec::new(), Vec::new());
    for name in names {
        match position(cluster, &name, topics).await {
            Ok(Some(position)) => seen.push(position),
            Ok(None) if named => return Err(no_such_group(cluster, &name)),
            // The group was deleted in the meantime.
            Ok(None) => {}
            Err(error) if groups.len() == 1 && !may_pass(&error) => return Err(error),
            Err(error) => lags.push(unknown(name, cluster.gaps.note::<()>(Err(error)).err())),
        }
    }
    let ends = ends(cluster, &seen).await?;
    lags.splice(
        ..0,
        seen.iter().map(|(group, committed, unfinished)| lag_of(group, committed, unfinished, &ends)),
    );
    explain(cluster, &mut lags).await;
    Ok(lags)
}

/// `None` if the group does not exist.
async fn position(cluster: &mut Cluster, name: &str, topics: &[String]) -> Outcome<Option<Position>> {
    let Some(mut group) = describe(cluster, name).await? else { return Ok(None) };
    let (mut committed, unfinished) = if group.is_share() {
        start_offsets(cluster, name).await?
    } else {
        (committed(cluster, name).await?, Lags::new())
    };
    let wanted = |topic: &String| topics.is_empty() || topics.contains(topic);
    committed.retain(|topic, _| wanted(topic) && cluster.may_describe(ResourceType::Topic, topic));
    for assignment in group.members.iter_mut().filter_map(|member| member.assignment.as_mut()) {
        assignment.retain(|topic, _| wanted(topic));
    }
    Ok(Some((group, committed, unfinished)))
}

fn unknown(group: String, error: Option<String>) -> GroupLag {
    GroupLag {
        group,
        state: "Unknown".to_owned(),
        lag: 0,
        unknown_partitions: 0,
        partitions: Vec::new(),
        error,
    }
}

/// Adds how old the unread records are, and the transactions that may hold them back.
async fn explain(cluster: &mut Cluster, lags: &mut [GroupLag]) {
    let mut behind = ByPartition::new();
    for partition in lags.iter_mut().flat_map(|group| &mut group.partitions) {
        partition.behind_ms = behind_ms(cluster, partition).await;
        let end = partition.end.filter(|_| partition.lag > Some(0));
        behind.extend(end.map(|end| ((partition.topic.clone(), partition.partition), end)));
    }
    let oldest = oldest_transactions(cluster, &behind).await;
    for partition in lags.iter_mut().flat_map(|group| &mut group.partitions).filter(|it| it.lag > Some(0)) {
        partition.open_transaction = oldest.get(&(partition.topic.clone(), partition.partition)).cloned();
    }
}

/// The names of all groups of consumers, including those that only have offsets.
async fn all(cluster: &mut Cluster) -> Outcome<Vec<String>> {
    let mut groups = list(cluster).await?;
    groups.retain(|group| matches!(group.protocol_type.as_str(), "consumer" | "share" | ""));
    // Two brokers may list a group while its coordinator moves.
    groups.dedup_by(|a, b| a.group == b.group);
    Ok(groups.into_iter().map(|listed| listed.group).collect())
}

/// The end offsets of all topics that the groups have committed to or are assigned.
async fn ends(cluster: &mut Cluster, groups: &[Position]) -> Outcome<Ends> {
    let assigned = groups.iter().flat_map(|(group, ..)| &group.members).filter_map(|m| m.assignment.as_ref());
    let committed = groups.iter().flat_map(|(_, committed, _)| committed.keys());
    let topics: BTreeSet<&str> =
        committed.chain(assigned.flat_map(BTreeMap::keys)).map(String::as_str).collect();
    let topics: Vec<&str> = topics.into_iter().collect();
    // A topic may be deleted while its offsets are kept: it has no partitions then.
    let topics = cluster.refresh(Some(&topics), false).await?.topics.clone();
    Ok(cluster.known_offsets(&topics, END).await)
}

/// `None` if the record cannot be read: the user may lack the permission, or retention has deleted it.
async fn behind_ms(cluster: &mut Cluster, of: &PartitionLag) -> Option<i64> {
    if of.lag? == 0 {
        return Some(0);
    }
    let topic = cluster.known_topic(&of.topic).ok()?;
    let at_ms = cluster.timestamp_at(&topic, of.partition, of.committed?).await?;
    Some(at_ms.map_or(0, |at_ms| Clock::system().now_ms().saturating_sub(at_ms).max(0)))
}

/// `unfinished`: the lags that the broker has counted for a share group.
fn lag_of(group: &Group, committed: &Offsets, unfinished: &Lags, ends: &Ends) -> GroupLag {
    let mut owners: BTreeMap<(&str, i32), Option<&Member>> = BTreeMap::new();
    for (topic, partitions) in committed {
        owners.extend(partitions.keys().map(|partition| ((topic.as_str(), *partition), None)));
    }
    for member in &group.members {
        for (topic, partitions) in member.assignment.iter().flatten() {
            owners.extend(partitions.iter().map(|partition| ((topic.as_str(), *partition), Some(member))));
        }
    }
    let partitions: Vec<_> = owners
        .into_iter()
        .map(|((topic, partition), owner)| {
            let committed = committed.get(topic).and_then(|offsets| offsets.get(&partition)).copied();
            let found = ends.get(&(topic.to_owned(), partition));
            let end = found.and_then(|end| end.as_ref().ok()).copied();
            PartitionLag {
                topic: topic.to_owned(),
                partition,
                committed,
                end,
                // A recreated topic may end before the committed offset.
                lag: unfinished
                    .get(&(topic.to_owned(), partition))
                    .copied()
                    .or(committed.zip(end).map(|(committed, end)| end.saturating_sub(committed).max(0))),
                member: owner.map(|member| member.member.clone()),
                client: owner.map(|member| member.client.clone()),
                host: owner.map(|member| member.host.clone()),
                behind_ms: None,
                open_transaction: None,
                error: found.and_then(|end| end.as_ref().err()).cloned(),
            }
        })
        .collect();
    GroupLag {
        group: group.group.clone(),
        state: group.state.clone(),
        lag: partitions.iter().filter_map(|partition| partition.lag).sum(),
        unknown_partitions: partitions.iter().filter(|partition| partition.lag.is_none()).count(),
        partitions,
        error: None,
    }
}

/// `20`, `20 (3m10s behind)`, `20 or more` or `unknown`.
fn total(group: &GroupLag) -> String {
    let lag = match group.unknown_partitions {
        0 if group.error.is_none() => group.lag.to_string(),
        _ if group.lag == 0 => return "unknown".to_owned(),
        _ => format!("{} or more", group.lag),
    };
    match group.partitions.iter().filter_map(|partition| partition.behind_ms).max() {
        Some(ms @ 1_000..) => format!("{lag} ({} behind)", age(ms)),
        _ => lag,
    }
}

fn age(ms: i64) -> String {
    output::seconds(ms.unsigned_abs() / 1_000)
}

fn page(groups: &[GroupLag], format: Format) -> Screen {
    let rows = groups.iter().flat_map(|group| group.partitions.iter().map(|it| (&group.group, it)));
    let table = Table::new(&["GROUP", "TOPIC", "PARTITION", "COMMITTED", "END", "LAG", "CONSUMER", "HOST"]);
    let table = table.wide(&["MEMBER"]).last(&["BEHIND"]).rows(rows, |(group, it)| {
        let (lag, behind) = match (format, it.lag) {
            (Format::Plain, lag) => (json!(lag), json!(it.behind_ms)),
            (_, lag) => (lag.map_or(json!("unknown"), |lag| json!(lag)), json!(it.behind_ms.map(age))),
        };
        json!([
            group,
            it.topic,
            it.partition,
            it.committed,
            it.end,
            lag,
            it.client,
            it.host,
            it.member,
            behind
        ])
    });
    let mut page = table.render(format);
    if format != Format::Plain {
        let with_offsets =
            groups.iter().filter(|group| !group.partitions.is_empty() || group.error.is_some());
        let sums: Vec<_> = with_offsets.map(|group| format!("{} {}", group.group, total(group))).collect();
        page.push(format!("total lag: {}", sums.join(", ")));
        page += transaction_lines(groups).into_iter().collect();
    }
    page
}

/// A busy producer always has a transaction open, which explains nothing while it is young.
fn transaction_lines(groups: &[GroupLag]) -> BTreeSet<String> {
    let line = |it: &PartitionLag| {
        let open = it.open_transaction.as_ref().filter(|open| {
            open.age_ms.is_none_or(|ms| ms >= 1_000) || it.committed >= Some(open.last_stable_offset)
        })?;
        Some(format!("{}-{}: {}", it.topic, it.partition, open.text()))
    };
    groups.iter().flat_map(|group| &group.partitions).filter_map(line).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn group() -> Group {
        Group {
            group: "bill".to_owned(),
            kind: "classic",
            state: "Stable".to_owned(),
            coordinator: None,
            protocol_type: "consumer".to_owned(),
            assignor: "range".to_owned(),
            epoch: None,
            assignment_epoch: None,
            members: vec![Member {
                member: "py-1-uuid".to_owned(),
                instance: None,
                client: "py-1".to_owned(),
                host: "127.0.0.1".to_owned(),
                rack: None,
                epoch: None,
                assignment: Some([("hello".to_owned(), vec![0, 1])].into()),
                target: None,
            }],
        }
    }

    #[test]
    fn lag_is_end_minus_committed_and_never_negative() {
        let committed = Offsets::from([
            ("hello".to_owned(), [(0, 120)].into()),
            ("gone".to_owned(), [(3, 5)].into()),
            ("again".to_owned(), [(0, 9)].into()),
        ]);
        let ends = [("hello", 0, 140), ("hello", 1, 7), ("again", 0, 2)];
        let ends = Ends::from(ends.map(|(topic, partition, end)| ((topic.to_owned(), partition), Ok(end))));
        let mut lag = lag_of(&group(), &committed, &Lags::new(), &ends);
        lag.partitions[2].behind_ms = Some(190_400);
        assert_eq!(
            page(&[lag], Format::Table),
            "\
GROUP  TOPIC  PARTITION  COMMITTED  END  LAG      CONSUMER  HOST       BEHIND
bill   again  0          9          2    0        -         -          -
bill   gone   3          5          -    unknown  -         -          -
bill   hello  0          120        140  20       py-1      127.0.0.1  3m10s
bill   hello  1          -          7    unknown  py-1      127.0.0.1  -
total lag: bill 20 or more (3m10s behind)
"
        );
        assert_eq!(total(&lag_of(&group(), &Offsets::new(), &Lags::new(), &ends)), "unknown");
    }

    #[test]
    fn lag_json_shape_is_stable() {
        let committed = Offsets::from([("hello".to_owned(), [(0, 1)].into())]);
        let ends = Ends::from([(("hello".to_owned(), 0), Ok(3))]);
        let mut group = group();
        group.members.clear();
        assert_eq!(
            serde_json::to_string(&lag_of(&group, &committed, &Lags::new(), &ends)).unwrap(),
            r#"{"group":"bill","state":"Stable","lag":2,"unknown_partitions":0,"partitions":[{"topic":"hello","partition":0,"committed":1,"end":3,"lag":2,"member":null,"client":null,"host":null,"behind_ms":null}]}"#
        );
    }
}
