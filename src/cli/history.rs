//! `ketcd history`: who has changed the cluster, and how.

use ketcd_base::types::Millis;
use ketcd_client::reports::{AuditEntry, HistoryFilter};
use ketcd_operations::client::start::Start;
use ketcd_operations::history;

use super::prelude::*;
use super::security::acl::user;

/// Options of `ketcd history`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ketcd history
  ketcd history --topic orders
  ketcd history --user alice --since 7d
  ketcd history --search ACLs -n 500 -o json

The cluster keeps its changes for 90 days, in 16 MiB. If that is full, the user with the most changes loses \
its oldest ones. Reading them needs the permissions Describe and DescribeConfigs on the cluster.")]
pub struct HistoryArgs {
    /// Only the changes of this topic, and of the ACLs that apply to it
    #[arg(long, value_name = "TOPIC")]
    topic: Option<String>,
    /// Only the changes of this group, and of the ACLs that apply to it
    #[arg(long, value_name = "GROUP")]
    group: Option<String>,
    /// Only the changes that this user has made
    #[arg(long, value_name = "USER", value_parser = user)]
    user: Option<String>,
    /// Only the entries that contain this text
    #[arg(long, value_name = "TEXT")]
    search: Option<String>,
    /// Only the changes since then: an RFC 3339 time, @MILLIS, or an age such as 7d
    #[arg(long, value_name = "WHEN", value_parser = time)]
    since: Option<Millis>,
    /// Show this many of the newest entries, at most 10000
    #[arg(short = 'n', long, value_name = "N", default_value_t = 100)]
    count: usize,
    #[command(flatten)]
    common: CommonArgs,
}

fn time(text: &str) -> Result<Millis, &'static str> {
    let since = text.parse().ok().and_then(Start::since);
    since.ok_or("give a time like 2026-01-31T12:00:00Z, @MILLIS, or an age like 7d")
}

/// Runs the command.
pub async fn run(args: HistoryArgs) -> Outcome {
    let HistoryArgs { topic, group, user, search: text, since: since_ms, count: most, common } = args;
    let filter = HistoryFilter { topic, group, user, text, since_ms, most };
    let history = history::read(&mut connect(&common.connect).await?, &filter).await?;

    let nothing = match &history.begins {
        Some(begins) => format!("no change matches; the history begins at {begins}"),
        None => "the history is empty".to_owned(),
    };
    common.output.list(&history.entries, table().if_empty(&nothing), cells)?;
    if history.has_gaps {
        message!("the history was full, and lacks old changes of some users: ketcd history --search forgot");
    }
    if history.left_out > 0 {
        message!("{} left out: -n shows more", count(history.left_out, "earlier change"));
    }
    Ok(())
}

/// Returns the table for entries of the history, without rows.
pub(super) fn table() -> Table {
    Table::new(&["TIME", "CHANGED BY", "CHANGE"]).wide(&["BROKER", "REVISION"])
}

pub(super) fn cells(entry: &AuditEntry) -> serde_json::Value {
    json!([entry.at, entry.who, entry.what, entry.broker, entry.revision])
}
