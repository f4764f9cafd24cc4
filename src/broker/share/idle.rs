//! Makes leaders load share partitions that no member fetches, because a group may have scaled to zero.
//!
//! Only a load compares the stored state with the log, and writes the dead letters that wait. Without one,
//! the lag could stay 0 after an unclean election, and no member would be started.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use ketcd_base::types::{BrokerId, LeaderEpoch, Offset};
use ketcd_client::{BrokerConn, ClientError};
use ketcd_coordinator::group::command::Name;
use ketcd_coordinator::share::{STATE_TOPIC, ShareKey};
use ketcd_metadata::image::ClusterImage;
use ketcd_protocol::messages::share_fetch::{AcknowledgedPartition, CLOSES, ShareFetch};
use ketcd_protocol::messages::share_state::by_topic;
use ketcd_replication::election;
use tokio_util::sync::CancellationToken;

use super::ShareGroups;
use super::request::{Limits, ShareRequest};
use super::sessions::{SessionId, ShareConnection};
use crate::peers::BrokerRequest;

const INTERVAL: Duration = Duration::from_secs(2);
/// Most requests that are under way.
const REQUESTS_MAX: usize = 8;

/// A search of the states finds the same as long as this stays the same.
#[derive(PartialEq, Eq)]
struct SearchedState {
    revision: i64,
    shards: Vec<SearchedShard>,
}

/// A shard that this broker has loaded.
#[derive(PartialEq, Eq)]
struct SearchedShard {
    index: i32,
    epoch: LeaderEpoch,
    /// Each change of a state is a record in its log.
    log_end: Offset,
}

/// Finds the states of this broker's share coordinator that need a load.
pub async fn run(share_groups: Arc<ShareGroups>, stop: CancellationToken) {
    let mut last_without_finds = None;
    let rounds = async {
        loop {
            tokio::time::sleep(INTERVAL).await;
            let image = share_groups.cx.image();
            let Some(state) = share_groups.state_to_search(&image) else { continue };
            if last_without_finds.as_ref() == Some(&state) {
                continue;
            }

            let mut keys = Vec::new();
            share_groups.coordinators.share.inspect(|shard| keys.extend(shard.to_load(&image).cloned()));
            last_without_finds = keys.is_empty().then_some(state);
            share_groups.load_at_leaders(keys).await;
        }
    };
    stop.run_until_cancelled(rounds).await;
}

impl ShareGroups {
    fn state_to_search(&self, image: &ClusterImage) -> Option<SearchedState> {
        if !image.has_share_groups() {
            return None;
        }

        let topic = self.cx.partitions.topic(STATE_TOPIC)?;
        let mut shards = Vec::new();
        for partition in topic.partitions() {
            let index = partition.name().partition;
            if let Some((epoch, ())) = self.coordinators.share.inspect_partition(index, |_| ()) {
                shards.push(SearchedShard { index, epoch, log_end: partition.log().log_end_offset() });
            }
        }
        Some(SearchedState { revision: image.events_revision, shards })
    }

    /// Asks the leaders once to load these share partitions, and waits for a short time.
    pub(super) async fn load_at_leaders(&self, keys: Vec<ShareKey>) {
        let image = self.cx.image();
        let mut requests = BTreeMap::<_, Vec<_>>::new();
        for ShareKey { group, topic, index } in keys {
            let state = image.partition(topic, index);
            if let Some(leader) = state.and_then(|state| election::leader_now(&image, state)) {
                let partition = AcknowledgedPartition { index, batches: Vec::new() };
                requests.entry((leader, group)).or_default().push((topic, partition));
            }
        }

        let send = |((leader, group), partitions)| {
            let request = ShareFetch { topics: by_topic(partitions), ..ShareFetch::default() };
            self.fetch_nothing(leader, group, request)
        };
        futures_util::stream::iter(requests).for_each_concurrent(REQUESTS_MAX, send).await;
    }

    /// A fetch of no records that opens a session loads its partitions.
    async fn fetch_nothing(&self, leader: BrokerId, group: Name, mut request: ShareFetch) {
        let member = Name::from(format!("broker-{}", self.cx.id()));
        if leader == self.cx.id() {
            let limits = Some(Limits { max_wait: Duration::ZERO, max_bytes: 0 });
            let request = &request;
            let connection = &ShareConnection::default();
            let asked = ShareRequest {
                id: SessionId { group, member },
                request,
                limits,
                permissions: None,
                connection,
            };
            let _ = self.share(asked).await;
        } else {
            request.group = Some(group);
            request.member = Some(member);
            let _ = self.peers.ask_broker(leader, &request).await;
        }
    }
}

/// Opens a session and closes it.
impl BrokerRequest for ShareFetch {
    type Response = ();

    async fn send(&self, peer: &mut BrokerConn) -> Result<(), ClientError> {
        peer.call(self).await?;
        peer.call(&Self { session_epoch: CLOSES, topics: Vec::new(), ..self.clone() }).await.map(drop)
    }
}
