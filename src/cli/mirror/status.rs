//! `ketcd mirror status`.

use ketcd_mirror::status::{self, MirrorStatus, State, Status};

use super::{SourceArgs, print_warning};
use crate::prelude::*;

/// Options of `ketcd mirror status`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
The lag is known only if the source is named. If you name topics, each partition gets a row.
The exit code is 1 if a partition is stopped.

Examples:
  ketcd mirror status --from old-kafka:9092
  ketcd mirror status orders --from old-kafka:9092 -o json
  ketcd mirror status")]
pub struct StatusArgs {
    /// Mirrors to show [default: all]
    #[arg(value_name = "TOPIC")]
    topics: Vec<String>,
    #[command(flatten)]
    source: SourceArgs,
    #[command(flatten)]
    common: CommonArgs,
}

/// Runs the command.
pub async fn run(args: StatusArgs) -> Outcome {
    let (Status { mirrors: statuses, uncopied }, ended) =
        read(&args.source, &args.common.connect, &args.topics).await?;
    match args.common.output.format {
        Format::Json => output::json(&statuses)?,
        format if args.topics.is_empty() => of_mirrors(&statuses).print(format)?,
        format => of_partitions(&statuses).print(format)?,
    }

    statuses.iter().flat_map(|status| &status.problems).chain(&uncopied).for_each(print_warning);
    if !args.source.cluster().is_given() && !statuses.is_empty() && args.common.output.format == Format::Table
    {
        message!("add --from HOST:PORT to compare the mirrors with their source");
    }
    ended?;

    let has_stops = statuses.iter().any(|status| status.state == State::Stopped);
    if has_stops { Err(Error::reported(ErrorKind::Failed)) } else { Ok(()) }
}

/// Reads the status of mirrors. If the source cannot be asked, the status has what the target knows, and the
/// source's error is returned beside it.
pub(super) async fn read(
    source: &SourceArgs,
    target: &ConnectArgs,
    topics: &[String],
) -> Outcome<(Status, Outcome)> {
    let mut ended = Ok(());
    if source.cluster().is_given() {
        let compared = async {
            let mut clusters = source.connect(target).await?;
            Ok((status::of_both(&mut clusters, topics).await?, clusters.target.gaps.check()))
        };
        match compared.await {
            Err(error @ Error { kind: ErrorKind::InvalidInput, .. }) => return Err(error),
            Err(error) => ended = Err(error),
            read => return read,
        }
    }

    let mut cluster = connect(target).await?;
    // The first error says more, for example of a topic that was promoted.
    let known = status::of_target(&mut cluster, topics).await.map_err(|error| match &ended {
        Err(first) if first.cause == error.cause => first.clone(),
        _ => error,
    })?;
    Ok((known, ended.and(cluster.gaps.check())))
}

fn of_mirrors(statuses: &[MirrorStatus]) -> Table {
    let table = Table::new(&["TOPIC", "PARTITIONS", "STATE", "LAG"]).wide(&["SOURCE CLUSTER"]);
    table
        .if_empty("no mirrors")
        .rows(statuses, |it| json!([it.topic, it.partitions.len(), it.state, it.lag, it.source_cluster_id]))
}

fn of_partitions(statuses: &[MirrorStatus]) -> Table {
    let partitions =
        statuses.iter().flat_map(|status| status.partitions.iter().map(|it| (&status.topic, it)));
    Table::new(&["TOPIC", "PARTITION", "STATE", "MIRROR END", "SOURCE END", "LAG"])
        .rows(partitions, |(topic, it)| {
            json!([topic, it.partition, it.state, it.mirror_end, it.source_end, it.lag])
        })
}
