//! `ketcd limit`: limits for all topics whose names begin with a prefix.

use ketcd_client::reports::LimitReport;
use ketcd_client::requests::configs::Resource;
use ketcd_config::limits::Limit;
use ketcd_operations::limits::{self, PrefixLimits};

use super::prelude::*;

commands! {
    /// The commands of `ketcd limit`.
    LimitCommand {
        /// List the limits, each beside its use, and the topics that break them
        List(ListArgs) => list,
        /// Set limits of a prefix
        Set(SetArgs) => set,
        /// Remove limits of a prefix
        Unset(UnsetArgs) => unset,
    }
}

/// Options of `ketcd limit list`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ketcd limit list
  ketcd limit list -o json | jq '.[].breaches'")]
pub struct ListArgs {
    #[command(flatten)]
    common: CommonArgs,
}

/// Options of `ketcd limit set`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ketcd limit set shop. partitions=100 replicas=3 retention=7d bytes=50GiB
  ketcd limit set shop. locked=min.insync.replicas,unclean.leader.election.enable

partitions: the most partitions of all its topics together. replicas: the fewest replicas of a partition. \
retention: the longest time for which a topic keeps records. bytes: the most bytes of all its topics on one \
broker. locked: the settings in which no topic may differ from the cluster.")]
pub struct SetArgs {
    /// The beginning of the topics' names
    #[arg(value_name = "PREFIX")]
    prefix: String,
    /// The limits; those that are not named stay as they are
    #[arg(value_name = "LIMIT=VALUE", required = true, value_parser = limit_and_value)]
    limits: Vec<(Limit, String)>,
    #[command(flatten)]
    common: CommonArgs,
}

/// Options of `ketcd limit unset`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ketcd limit unset shop. retention
  ketcd limit unset shop.")]
pub struct UnsetArgs {
    /// The beginning of the topics' names
    #[arg(value_name = "PREFIX")]
    prefix: String,
    /// The limits to remove [default: all]
    #[arg(value_name = "LIMIT", value_parser = Limit::parse)]
    limits: Vec<Limit>,
    #[command(flatten)]
    common: CommonArgs,
}

fn limit_and_value(text: &str) -> Result<(Limit, String), String> {
    let (name, value) = key_value(text)?;
    let limit = Limit::parse(&name)?;
    // Without a unit, `retention=7` would mean 7 milliseconds.
    if limit == Limit::Retention && value.trim().parse::<u64>().is_ok() {
        return Err(format!("retention needs a unit, such as {value}d or {value}ms"));
    }
    Ok((limit, limit.stored(&value)?))
}

async fn list(args: ListArgs) -> Outcome {
    let mut cluster = connect(&args.common.connect).await?;
    let prefixes = limits::list(&mut cluster).await?;
    if prefixes.is_empty() && matches!(args.common.output.format, Format::Table | Format::Wide) {
        message!("no limits that you may see; set some: ketcd limit set PREFIX partitions=N");
        return Ok(());
    }
    args.common.output.print(&prefixes, |format| screen(&prefixes, format))?;
    cluster.gaps.check()
}

async fn set(args: SetArgs) -> Outcome {
    let mut cluster = connect(&args.common.connect).await?;
    let values = args.limits.iter().map(|(limit, value)| (limit.name(), Some(value.as_str())));
    alter(&mut cluster, &args.prefix, values).await?;

    // The limits are set, so the command succeeds also if it cannot show them.
    let mut prefixes = limits::list(&mut cluster).await.unwrap_or_default();
    prefixes.retain(|it| it.report.prefix == args.prefix);
    args.common.output.print(&prefixes, |format| {
        message!("set {} of prefix {}", count(args.limits.len(), "limit"), args.prefix);
        if prefixes.is_empty() { Screen::default() } else { screen(&prefixes, format) }
    })
}

async fn unset(args: UnsetArgs) -> Outcome {
    let mut cluster = connect(&args.common.connect).await?;
    let UnsetArgs { prefix, limits, common } = args;
    let known = limits::of_bootstrap_broker(&mut cluster).await;
    let removed =
        Vec::from_iter(if limits.is_empty() { &Limit::ALL[..] } else { &limits }.iter().map(|it| it.name()));
    alter(&mut cluster, &prefix, removed.iter().map(|name| (*name, None))).await?;
    // Only a user who may remove limits sees all of them, so this check comes after the removal.
    if known.is_ok_and(|known| known.iter().all(|it| it.prefix != prefix)) {
        return Err(Error::failure(format!("prefix {prefix:?} has no limits"))
            .help("list the limits: ketcd limit list"));
    }

    common.output.print(&json!({ "prefix": prefix, "removed": removed }), |_| {
        message!("prefix {prefix} has no limit of {} now", removed.join(", "));
        Screen::default()
    })
}

async fn alter<'a>(
    cluster: &mut Cluster,
    prefix: &str,
    values: impl IntoIterator<Item = (&'a str, Option<&'a str>)>,
) -> Outcome {
    cluster.alter_configs(&Resource::Limits(prefix.to_owned()), values).await.map_err(|error| {
        if error.is(ErrorCode::ClusterAuthorizationFailed) {
            return error.help("limits need the permission Alter on the cluster");
        }
        error
    })
}

fn screen(prefixes: &[PrefixLimits], format: Format) -> Screen {
    let rows = prefixes.iter().flat_map(|prefix| {
        Limit::ALL
            .into_iter()
            .filter_map(move |limit| Some((prefix, limit, prefix.report.limits.get(limit.name())?)))
    });
    let table = Table::new(&["PREFIX", "LIMIT", "VALUE", "USE"]).rows(rows, |(prefix, limit, stored)| {
        let shown = |value: &str| if format == Format::Plain { value.to_owned() } else { limit.shown(value) };
        let used = use_of(&prefix.report, limit).map(|used| match (limit, prefix.fullest_broker) {
            _ if format == Format::Plain => used,
            (Limit::Retention, _) if used == "-1" => "for ever".to_owned(),
            (Limit::Bytes, Some(broker)) => format!("{} on broker {broker}", shown(&used)),
            _ => shown(&used),
        });
        json!([prefix.report.prefix, limit.name(), shown(stored), used])
    });

    let breaches: Screen = prefixes.iter().flat_map(|prefix| breaches(&prefix.report)).collect();
    if format == Format::Plain || breaches.is_empty() {
        table.render(format)
    } else {
        table.render(format).and("") + breaches
    }
}

/// Returns the figure that a limit restricts, in the form of a stored limit.
fn use_of(report: &LimitReport, limit: Limit) -> Option<String> {
    match limit {
        Limit::Partitions => Some(report.partitions.to_string()),
        Limit::Replicas => report.replicas.map(|fewest| fewest.to_string()),
        Limit::Retention => report.retention_ms.map(|longest| longest.to_string()),
        Limit::Bytes => Some(report.bytes.to_string()),
        Limit::Locked => None,
    }
}

fn breaches(report: &LimitReport) -> impl Iterator<Item = String> {
    let more = (report.more_breaches > 0)
        .then(|| format!("and {} more in prefix {}", report.more_breaches, report.prefix));
    report.breaches.iter().cloned().chain(more)
}
