//! `ketcd config describe|set|unset --loggers`: the log levels of running brokers.

use ketcd_operations::cluster::loggers::{self, Brokers};

use crate::prelude::*;

/// Prints the levels of one broker or of all. Leaves out the inherited levels, unless `shows_all`.
pub async fn describe(
    cluster: &mut Cluster,
    broker: Option<i32>,
    shows_all: bool,
    output: OutputArgs,
) -> Outcome {
    let brokers = online_brokers(cluster, broker).await?;
    let mut shown = loggers::list(cluster, &brokers).await?;
    shown.retain(|logger| shows_all || !logger.is_like_parent);

    let table = Table::new(&["BROKER", "LOGGER", "LEVEL"]);
    output.list(&shown, table, |it| json!([it.broker, it.logger, it.level]))?;
    cluster.gaps.check()
}

pub async fn set(cluster: &mut Cluster, broker: Option<i32>, levels: &[(String, String)]) -> Outcome {
    // `log.level` has its levels in lower case, but a request needs capitals.
    let levels: Vec<_> = levels.iter().map(|(logger, level)| (logger, level.to_ascii_uppercase())).collect();
    let changes: Vec<_> =
        levels.iter().map(|(logger, level)| (logger.as_str(), Some(level.as_str()))).collect();
    let texts: Vec<_> = levels.iter().map(|(logger, level)| format!("{logger}={level}")).collect();
    change(cluster, broker, &changes, &format!("set {} until its next start", texts.join(", "))).await
}

pub async fn unset(cluster: &mut Cluster, broker: Option<i32>, loggers: &[String]) -> Outcome {
    let changes: Vec<_> = loggers.iter().map(|logger| (logger.as_str(), None)).collect();
    change(cluster, broker, &changes, &format!("unset {}", loggers.join(", "))).await
}

/// Prints `done` for each broker that has made the changes.
async fn change(
    cluster: &mut Cluster,
    broker: Option<i32>,
    changes: &[(&str, Option<&str>)],
    done: &str,
) -> Outcome {
    let brokers = online_brokers(cluster, broker).await?;
    for id in loggers::change(cluster, &brokers, changes).await? {
        output::line(format!("broker {id}: {done}"))?;
    }
    cluster.gaps.check()
}

/// An offline broker is no error, because operators need more log lines most of all while a broker is down.
async fn online_brokers(cluster: &mut Cluster, only: Option<i32>) -> Outcome<Vec<i32>> {
    let brokers = Brokers::find(cluster, only).await?;
    for id in brokers.offline {
        message!("warning: broker {id} is offline, and will start with the levels of its log.level");
    }
    Ok(brokers.online)
}
