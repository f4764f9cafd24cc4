//! Reads and changes the log levels of brokers. A broker keeps its levels only in memory, so each broker is
//! asked itself, and an offline broker has none.

use ketcd_base::telemetry::loggers::{ROOT, parent};
use ketcd_client::BrokerConn;
use ketcd_client::requests::AdminError;
use ketcd_client::requests::configs::{self, ConfigValue, Resource};

use super::snapshot::{ClusterSnapshot, fenced, is_at_last_address};
use crate::prelude::*;

/// A logger of one broker.
#[derive(Debug, Clone, Serialize)]
pub struct Logger {
    pub broker: i32,
    pub logger: String,
    pub level: String,
    /// Whether it has the same level as the logger above it.
    #[serde(skip)]
    pub is_like_parent: bool,
}

/// The brokers that an operation is for.
#[derive(Debug, Default)]
pub struct Brokers {
    pub online: Vec<i32>,
    pub offline: Vec<i32>,
}

impl Brokers {
    /// Finds all brokers of the cluster, or `only` one, which must be online. A broker that runs without a
    /// registration counts as online, because its log may tell why it cannot reach etcd.
    pub async fn find(cluster: &mut Cluster, only: Option<i32>) -> Outcome<Self> {
        let metadata = cluster.refresh(Some(&[]), false).await?.clone();
        let seen = ClusterSnapshot { metadata, fenced: fenced(cluster).await?, ..ClusterSnapshot::default() };
        let mut known = seen.known_brokers();
        known.retain(|broker| only.is_none_or(|id| id == broker.node_id.0));
        let ids = only.map_or_else(|| known.iter().map(|broker| broker.node_id.0).collect(), |id| vec![id]);

        known.retain(|broker| !broker.host.is_empty());
        cluster.set_brokers(known, &[]);
        cluster.find_unreachable().await;

        let mut brokers = Self::default();
        for id in ids {
            if !seen.fenced.contains_key(&id) || is_at_last_address(cluster, id).await {
                brokers.online.push(id);
            } else if only.is_none() {
                brokers.offline.push(id);
            } else {
                return Err(Error::new(ErrorKind::Temporary, format!("broker {id} is offline"))
                    .help("a broker starts with the levels of log.level or --log-level: set them there"));
            }
        }
        Ok(brokers)
    }
}

/// Lists the loggers of the `brokers` that respond. The errors of the others are in [`Cluster::gaps`].
pub async fn list(cluster: &mut Cluster, brokers: &[i32]) -> Outcome<Vec<Logger>> {
    let describe =
        async |peer: &mut BrokerConn, resource: &Resource| configs::describe_one(peer, resource, None).await;
    let described = ask_each(cluster, brokers, describe).await?;
    Ok(described.iter().flat_map(|(broker, values)| loggers_of(*broker, values)).collect())
}

/// Gives loggers other levels; `None` undoes a change. Returns the brokers that have done so. The errors of
/// the others are in [`Cluster::gaps`].
pub async fn change(
    cluster: &mut Cluster,
    brokers: &[i32],
    levels: &[(&str, Option<&str>)],
) -> Outcome<Vec<i32>> {
    let alter = async |peer: &mut BrokerConn, resource: &Resource| {
        configs::alter(peer, resource, levels.iter().copied()).await
    };
    Ok(ask_each(cluster, brokers, alter).await?.into_iter().map(|(broker, ())| broker).collect())
}

/// Asks each broker, even if another one has failed. Fails only if all of them fail, as for a misspelt name.
async fn ask_each<T>(
    cluster: &mut Cluster,
    brokers: &[i32],
    ask: impl AsyncFn(&mut BrokerConn, &Resource) -> Result<T, AdminError>,
) -> Outcome<Vec<(i32, T)>> {
    let mut answers = Vec::new();
    let mut first_error = None;
    for &id in brokers {
        let answer = async { Ok(ask(cluster.broker(id).await?, &Resource::BrokerLoggers(id)).await?) };
        let answer: Outcome<T> = answer.await;

        first_error = first_error.or_else(|| answer.as_ref().err().cloned());
        answers.extend(cluster.gaps.note(answer).map(|answer| (id, answer)));
    }

    match first_error {
        Some(error) if answers.is_empty() => Err(error),
        _ => Ok(answers),
    }
}

/// The loggers of one broker, with the root first.
fn loggers_of(broker: i32, values: &[ConfigValue]) -> Vec<Logger> {
    let level_of = |logger: &str| values.iter().find(|value| value.key == logger)?.value.as_deref();
    let logger = |value: &ConfigValue| {
        let parent = parent(&value.key, values.iter().map(|other| other.key.as_str()));
        Logger {
            broker,
            logger: value.key.clone(),
            level: value.value.clone().unwrap_or_default(),
            is_like_parent: value.key != ROOT && level_of(parent) == value.value.as_deref(),
        }
    };

    let mut loggers: Vec<Logger> = values.iter().map(logger).collect();
    loggers.sort_by_key(|one| one.logger != ROOT);
    loggers
}
