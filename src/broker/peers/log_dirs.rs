//! Asks all brokers for their log directories and the sizes of their logs.

use futures_util::future::join_all;
use ketcd_base::types::BrokerId;
use ketcd_metadata::image::ClusterImage;
use ketcd_protocol::messages::log_dirs::{DescribeLogDirsRequest, DescribedLogDir};

use super::{AtLatestVersion, Peers};

/// The log directories of each registered broker. A broker that does not respond has none.
pub(crate) type Described = Vec<(BrokerId, Vec<DescribedLogDir>)>;

pub(crate) async fn describe(peers: &Peers, image: &ClusterImage) -> Described {
    let request = &AtLatestVersion(DescribeLogDirsRequest { topics: None });
    let responses = image.brokers.keys().map(|id| async move {
        (*id, peers.ask_broker(*id, request).await.map(|response| response.results).unwrap_or_default())
    });
    join_all(responses).await
}
