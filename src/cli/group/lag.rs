//! `ketcd group lag`: committed offsets against the ends of the partitions.

use std::collections::BTreeSet;

use ketcd_operations::group::lag::{GroupLag, lags};
use ketcd_operations::group::partition_lag::{Consumer, PartitionLag};

use crate::prelude::*;

/// Options of `ketcd group lag`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ketcd group lag
  ketcd group lag billing --topic orders
  ketcd group lag billing -o json | jq '.[0].lag'

END is the high watermark. Without a committed offset or a leader, the lag is unknown. BEHIND is the age of \
the first unread record. In a share group, COMMITTED is the oldest unfinished record, and LAG counts the \
unfinished ones. The lines below the table name the partitions in which something is wrong.")]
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

/// Runs the command.
pub async fn run(args: LagArgs) -> Outcome {
    let mut cluster = connect(&args.common.connect).await?;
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
    words::seconds(ms.unsigned_abs() / 1_000)
}

fn page(groups: &[GroupLag], format: Format) -> Screen {
    let rows = groups.iter().flat_map(|group| group.partitions.iter().map(|it| (&group.group, it)));
    let table = Table::new(&["GROUP", "TOPIC", "PARTITION", "COMMITTED", "END", "LAG", "CONSUMER", "HOST"]);
    let table = table.wide(&["MEMBER"]).last(&["BEHIND"]).rows(rows, |(group, it)| {
        let (lag, behind) = match (format, it.lag) {
            (Format::Plain, lag) => (json!(lag), json!(it.behind_ms)),
            (_, lag) => (lag.map_or(json!("unknown"), |lag| json!(lag)), json!(it.behind_ms.map(age))),
        };
        let of_consumers = |field: fn(&Consumer) -> &Option<String>| {
            let all = std::iter::once(&it.consumer).chain(&it.other_consumers);
            it.consumer.member.as_ref().map(|_| words::list(all.filter_map(|one| field(one).as_ref())))
        };
        let client = of_consumers(|one| &one.client);
        let host = of_consumers(|one| &one.host);
        let member = of_consumers(|one| &one.member);
        json!([group, it.topic, it.partition, it.committed, it.end, lag, client, host, member, behind])
    });
    let mut page = table.render(format);
    if format != Format::Plain {
        let with_offsets =
            groups.iter().filter(|group| !group.partitions.is_empty() || group.error.is_some());
        let sums: Vec<_> = with_offsets.map(|group| format!("{} {}", group.group, total(group))).collect();
        page.push(format!("total lag: {}", sums.join(", ")));
        page += groups.iter().flat_map(warning_lines).collect();
        page += transaction_lines(groups).into_iter().collect();
    }
    page
}

/// A group without members is expected to stand still, so only members get a line for that.
fn warning_lines(group: &GroupLag) -> impl Iterator<Item = String> {
    group.partitions.iter().filter_map(|it| {
        let still = it.consumer.member.as_ref().and(it.still_ms);
        let still = still.map(|ms| format!("the committed offset has not moved for {}", age(ms)));
        let lines: Vec<_> = it.warning.clone().into_iter().chain(still).collect();
        lines.first()?;
        Some(format!("{} in {}-{}: {}", group.group, it.topic, it.partition, lines.join("; ")))
    })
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
    use ketcd_operations::group::committed::Offsets;
    use ketcd_operations::group::lag::{Extents, lag_of};
    use ketcd_operations::group::members::{Group, Member};
    use ketcd_operations::group::share::Lags;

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
                client: "py-1".to_owned(),
                host: "127.0.0.1".to_owned(),
                assignment: Some([("hello".to_owned(), vec![0, 1])].into()),
                ..Member::default()
            }],
            has_hidden_topics: false,
        }
    }

    /// The partitions begin at 0, and end at these offsets.
    fn extents(ends: &[(&str, i32, i64)]) -> Extents {
        let each = || ends.iter().map(|&(topic, partition, end)| ((topic.to_owned(), partition), end));
        Extents {
            starts: each().map(|(key, _)| (key, 0)).collect(),
            ends: each().map(|(key, end)| (key, Ok(end))).collect(),
        }
    }

    #[test]
    fn lag_is_end_minus_committed_and_never_negative() {
        let committed = Offsets::from([
            ("hello".to_owned(), [(0, 120)].into()),
            ("gone".to_owned(), [(3, 5)].into()),
            ("again".to_owned(), [(0, 9)].into()),
        ]);
        let ends =
            extents(&[("hello", 0, 140), ("hello", 1, 7), ("again", 0, 2), ("again", 1, 0), ("other", 0, 1)]);
        let mut lag = lag_of(&group(), &committed, &Lags::new(), &ends);
        (lag.partitions[3].behind_ms, lag.partitions[3].still_ms) = (Some(190_400), Some(60_000));
        assert_eq!(
            page(&[lag], Format::Table),
            "\
GROUP  TOPIC  PARTITION  COMMITTED  END  LAG      CONSUMER  HOST       BEHIND
bill   again  0          9          2    0        -         -          -
bill   again  1          -          0    0        -         -          -
bill   gone   3          5          -    unknown  -         -          -
bill   hello  0          120        140  20       py-1      127.0.0.1  3m10s
bill   hello  1          -          7    unknown  py-1      127.0.0.1  -
total lag: bill 20 or more (3m10s behind)
bill in again-0: the committed offset is 7 beyond the end
bill in hello-0: the committed offset has not moved for 1m0s
bill in hello-1: no offset is committed, and the partition has 7 records
"
        );
        assert_eq!(total(&lag_of(&group(), &Offsets::new(), &Lags::new(), &ends)), "unknown");
    }

    #[test]
    fn lag_json_shape_is_stable() {
        let committed = Offsets::from([("hello".to_owned(), [(0, 1)].into())]);
        let ends = extents(&[("hello", 0, 3)]);
        let mut group = group();
        group.members.clear();
        assert_eq!(
            serde_json::to_string(&lag_of(&group, &committed, &Lags::new(), &ends)).unwrap(),
            concat!(
                r#"{"group":"bill","state":"Stable","lag":2,"unknown_partitions":0,"#,
                r#""partitions":[{"topic":"hello","partition":0,"committed":1,"end":3,"lag":2,"#,
                r#""member":null,"client":null,"host":null,"behind_ms":null}]}"#,
            )
        );
    }
}
