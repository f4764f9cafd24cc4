//! `ketcd mirror resume` and `ketcd mirror acknowledge`.

use ketcd_mirror::repair::{self, Acknowledged, Resumption};

use super::{SourceArgs, print_warning};
use crate::prelude::*;

/// The mirrors that a command changes.
#[derive(Debug, clap::Args)]
pub struct MirrorsArgs {
    /// Names of the mirrors
    #[arg(value_name = "TOPIC", required_unless_present = "all")]
    topics: Vec<String>,
    /// All mirrors
    #[arg(long, conflicts_with = "topics")]
    all: bool,
    #[command(flatten)]
    connect: ConnectArgs,
}

/// Options of `ketcd mirror resume`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
A restore of the metadata pauses all mirrors, because it does not know of later promotions. The
command compares each mirror with its source, and leaves it paused if the source lacks its last records.

Examples:
  ketcd mirror resume orders payments --from old-kafka:9092
  ketcd mirror resume --all --from old-kafka:9092")]
pub struct ResumeArgs {
    #[command(flatten)]
    mirrors: MirrorsArgs,
    #[command(flatten)]
    source: SourceArgs,
}

/// Options of `ketcd mirror acknowledge`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Commands, metrics and alerts report the offsets that a source has deleted before they were copied,
until you acknowledge them. The history keeps them.

Examples:
  ketcd mirror acknowledge orders
  ketcd mirror acknowledge --all")]
pub struct AcknowledgeArgs {
    #[command(flatten)]
    mirrors: MirrorsArgs,
}

/// Runs `ketcd mirror resume`.
pub async fn resume(ResumeArgs { mirrors, source }: ResumeArgs) -> Outcome {
    let mut clusters = source.connect(&mirrors.connect).await?;
    let Resumption { resumed, mut refusals } = repair::resume(&mut clusters, &mirrors.topics).await?;
    if resumed.is_empty() && refusals.is_empty() {
        message!("none of these mirrors is paused");
    }
    output::text(&resumed.iter().map(|topic| format!("{topic}: resumed")).collect())?;

    let last = refusals.pop();
    refusals.iter().for_each(print_warning);
    last.map_or(Ok(()), Err)
}

/// Runs `ketcd mirror acknowledge`.
pub async fn acknowledge(AcknowledgeArgs { mirrors }: AcknowledgeArgs) -> Outcome {
    let acknowledged = repair::acknowledge(&mut connect(&mirrors.connect).await?, &mirrors.topics).await?;
    if acknowledged.is_empty() {
        message!("none of these mirrors has lost offsets");
    }
    output::text(&acknowledged.iter().map(describe).collect())
}

fn describe(Acknowledged { topic, partition, offsets }: &Acknowledged) -> String {
    let ranges = offsets.iter().map(|range| format!("{} to {}", range.start, range.end - 1));
    format!("{topic}-{partition}: acknowledged the loss of the offsets {}", Vec::from_iter(ranges).join(", "))
}
