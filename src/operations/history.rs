//! The history of a cluster: who has changed what.

use ketcd_client::reports::{HISTORY, History, HistoryFilter};
use ketcd_client::requests::configs::Resource;
use ketcd_client::requests::reports::ReportError;

use super::prelude::*;

/// Asks the bootstrap broker for the changes that `filter` selects.
pub async fn read(cluster: &mut Cluster, filter: &HistoryFilter) -> Outcome<History> {
    let history = cluster.first.report(&Resource::AllBrokers, &HISTORY, filter).await;
    match ReportError::if_supported(history).map_err(Error::from) {
        Ok(Some(history)) => Ok(history),
        Ok(None) => Err(Error::failure("this broker does not report a history")
            .at(cluster.address())
            .help("the history needs ketcd 0.8.0 or later")),
        Err(error) if error.is(ErrorCode::ClusterAuthorizationFailed) => {
            Err(error.help("the history needs the permissions Describe and DescribeConfigs on the cluster"))
        }
        Err(error) => Err(error),
    }
}
