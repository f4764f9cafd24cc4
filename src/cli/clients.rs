//! `ketcd clients`: who uses the cluster, and how much.

use std::collections::BTreeSet;

use ketcd_client::reports::{ClientFigures, ClientFilter};
use ketcd_operations::clients::{self, Client};

use super::prelude::*;
use super::security::acl::user;

/// The most topics that a cell of `-o table` names.
const TOPICS_NAMED_MAX: usize = 3;

/// Options of `ketcd clients`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ketcd clients
  ketcd clients --topic orders -o wide
  ketcd clients --broker 2 --sort requests
  ketcd clients --user shop -o json

Connections with the same user, client id, host and software are one client. Rates are averages over the \
last 30 to 60 seconds. A client that has left stays in the list for ten minutes, with 0 connections. \
Without the permissions Describe and DescribeConfigs on the cluster, you see only your own clients.")]
pub struct ClientsArgs {
    /// Only the clients that have written to this topic or read it
    #[arg(long, value_name = "TOPIC")]
    topic: Option<String>,
    /// Only the clients of this user
    #[arg(long, value_name = "USER", value_parser = user)]
    user: Option<String>,
    /// Only what the clients do on this broker
    #[arg(long, value_name = "ID")]
    broker: Option<i32>,
    /// The figure whose largest values come first
    #[arg(long, value_name = "FIGURE", value_enum, default_value_t = Figure::Bytes)]
    sort: Figure,
    #[command(flatten)]
    common: CommonArgs,
}

/// A figure by which the clients can be sorted.
#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum Figure {
    Connections,
    Requests,
    Bytes,
    BytesIn,
    BytesOut,
    Throttled,
    Denials,
    FailedLogins,
}

impl Figure {
    fn of(self, figures: &ClientFigures) -> f64 {
        match self {
            Self::Connections => figures.connections as f64,
            Self::Requests => figures.requests_per_second,
            Self::Bytes => figures.bytes_in_per_second + figures.bytes_out_per_second,
            Self::BytesIn => figures.bytes_in_per_second,
            Self::BytesOut => figures.bytes_out_per_second,
            Self::Throttled => figures.throttled_seconds,
            Self::Denials => figures.denials as f64,
            Self::FailedLogins => figures.failed_logins as f64,
        }
    }
}

/// Runs the command.
pub async fn run(args: ClientsArgs) -> Outcome {
    let mut cluster = connect(&args.common.connect).await?;
    let mut list =
        clients::list(&mut cluster, &ClientFilter { topic: args.topic, user: args.user }, args.broker)
            .await?;
    let figure = |client: &Client| args.sort.of(&client.report.figures);
    list.clients.sort_by(|a, b| figure(b).total_cmp(&figure(a)));

    let table = Table::new(&["USER", "CLIENT ID", "HOST", "SOFTWARE", "CONNS", "REQ/S", "IN/S", "OUT/S"]);
    let table = table.last(&["THROTTLED", "DENIALS", "FAILED LOGINS", "WRITES", "READS"]).wide(&["BROKERS"]);
    let format = args.common.output.format;
    args.common
        .output
        .list(&list.clients, table.if_empty("no client matches"), |client| cells(client, format))?;

    for id in &list.offline_brokers {
        message!("warning: broker {id} is offline, so its clients are not listed");
    }
    if list.has_only_own {
        message!(
            "these are only your own clients: the others need Describe and DescribeConfigs on the cluster"
        );
    }
    if list.clients.iter().any(|client| client.report.has_more_topics) {
        message!("warning: the brokers have no room to remember all topics of some of these clients");
    }
    cluster.gaps.check()
}

#[allow(clippy::cast_possible_truncation, reason = "the figures are rounded for people")]
fn cells(Client { report, brokers }: &Client, format: Format) -> serde_json::Value {
    let ClientFigures { connections, denials, failed_logins, .. } = report.figures;
    let whole = |figure: f64, for_people: fn(u64) -> String| match (format, figure.round() as u64) {
        (Format::Plain, whole) => whole.to_string(),
        (_, whole) => for_people(whole),
    };
    let it = &report.identity;
    json!([
        it.user.as_deref().unwrap_or("(unknown)"),
        it.client_id,
        it.host,
        it.software,
        connections,
        format!("{:.1}", report.figures.requests_per_second),
        whole(report.figures.bytes_in_per_second, words::bytes),
        whole(report.figures.bytes_out_per_second, words::bytes),
        whole(report.figures.throttled_seconds, words::seconds),
        denials,
        failed_logins,
        topics(&report.writes, format),
        topics(&report.reads, format),
        brokers,
    ])
}

fn topics(names: &BTreeSet<String>, format: Format) -> String {
    match names.len().checked_sub(TOPICS_NAMED_MAX) {
        Some(more @ 1..) if format == Format::Table => {
            format!("{} and {more} more", words::list(names.iter().take(TOPICS_NAMED_MAX)))
        }
        _ => words::list(names),
    }
}
