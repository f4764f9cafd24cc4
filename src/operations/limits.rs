//! The limits of prefixes, each with its use in the whole cluster.

use ketcd_client::reports::{LIMITS, LimitReport};
use ketcd_client::requests::configs::Resource;
use ketcd_client::requests::reports::ReportError;

use super::clients::of_broker;
use super::prelude::*;

/// The limits of one prefix, as `-o json` prints them.
#[derive(Debug, Serialize)]
pub struct PrefixLimits {
    /// Its `bytes` are those on the fullest broker.
    #[serde(flatten)]
    pub report: LimitReport,
    /// The broker on which the prefix has the most bytes, or `None` if it has none.
    pub fullest_broker: Option<i32>,
}

/// Asks the bootstrap broker for all limits. Their bytes are only those on that broker.
pub async fn of_bootstrap_broker(cluster: &mut Cluster) -> Outcome<Vec<LimitReport>> {
    let reports = cluster.first.report(&Resource::AllBrokers, &LIMITS, &()).await;
    ReportError::if_supported(reports)?.ok_or_else(|| {
        let error = Error::failure("this broker has no limits for prefixes").at(cluster.address());
        error.help("limits need ketcd 0.8.0 or later")
    })
}

/// Lists all limits. A broker that does not report its bytes is a gap of `cluster`.
pub async fn list(cluster: &mut Cluster) -> Outcome<Vec<PrefixLimits>> {
    let unmeasured =
        |report| PrefixLimits { report: LimitReport { bytes: 0, ..report }, fullest_broker: None };
    let mut prefixes: Vec<_> = of_bootstrap_broker(cluster).await?.into_iter().map(unmeasured).collect();
    if prefixes.is_empty() {
        return Ok(prefixes);
    }

    let brokers = cluster.brokers().await?;
    cluster.find_unreachable().await;
    for id in brokers {
        let asked =
            async { Ok(cluster.broker(id).await?.report(&Resource::AllBrokers, &LIMITS, &()).await?) };
        let reports = asked.await.map_err(|error| of_broker(id, error));
        for report in cluster.gaps.note(reports).unwrap_or_default() {
            let is_fuller = |known: &&mut PrefixLimits| {
                known.report.prefix == report.prefix && known.report.bytes < report.bytes
            };
            if let Some(known) = prefixes.iter_mut().find(is_fuller) {
                (known.report.bytes, known.fullest_broker) = (report.bytes, Some(id));
            }
        }
    }
    Ok(prefixes)
}
