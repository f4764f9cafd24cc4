//! Finds the strays that an operator can adopt or delete: the logs that no replica uses, and whose topic id
//! is not in use.
//!
//! Every broker lists its stray logs in the read-only entry [`STRAYS`] of its configuration. A topic can
//! adopt the logs of a topic id ([`super::admin::adoption`]); a deletion of that topic id deletes them.

use std::collections::BTreeSet;
use std::sync::Arc;

use ketcd_base::types::{BrokerId, LeaderEpoch, Offset, TopicId, TopicName, TopicPartition};
use ketcd_base::warn;
use ketcd_client::reports::{STRAYS, StrayLog};
use ketcd_log::{Extent, Stray};
use ketcd_metadata::image::ClusterImage;
use parking_lot::Mutex;
use tokio::sync::OnceCell;

use super::context::BrokerContext;
use super::peers::Peers;

/// Orders the copies of a partition that a topic may adopt. The greatest one leads.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Completeness {
    pub extent: Extent,
    /// Of two copies with the same extent, the one that starts earlier has missed a deletion of records.
    start: Offset,
}

impl Completeness {
    pub const fn of(stray: &StrayLog) -> Self {
        Self {
            extent: Extent { leader_epoch: stray.leader_epoch, end: stray.end_offset },
            start: stray.start_offset,
        }
    }
}

fn is_of_deleted_topic(image: &ClusterImage, stray: &Stray) -> bool {
    stray.topic_id.and_then(|id| image.topics.get(&id)).is_some_and(|topic| topic.deleting)
}

/// The stray logs of a cluster.
#[derive(Debug, Default)]
pub(super) struct ClusterStrays {
    pub logs: Vec<(BrokerId, StrayLog)>,
    /// Why the logs of a broker are missing in `logs`.
    pub incomplete: Option<String>,
}

/// A search for stray logs that runs at most once: a request with many unknown topic ids needs only one
/// search.
#[derive(Debug, Default)]
pub struct StraySearch(OnceCell<ClusterStrays>);

impl StraySearch {
    /// Finds the stray logs of a topic id. Returns the name of the topic and the brokers that have the logs;
    /// `None` if no broker that responded has any.
    pub(crate) async fn find(
        &self,
        logs: &Arc<StrayLogs>,
        id: TopicId,
    ) -> Option<(TopicName, BTreeSet<BrokerId>)> {
        let search = async || {
            let found = logs.find_strays().await;
            if let Some(why) = &found.incomplete {
                warn!(why, "stray logs may have been missed");
            }
            found
        };
        let found = self.0.get_or_init(search).await;
        let strays = of_topic(&found.logs, id);
        let name = strays.iter().find_map(|(_, stray)| stray.topic.clone())?;
        Some((name, strays.iter().map(|(holder, _)| *holder).collect()))
    }
}

/// Finds the stray logs of this broker and of the others.
pub struct StrayLogs {
    cx: Arc<BrokerContext>,
    peers: Arc<Peers>,
    /// Open logs that no partition of this broker uses: see [`ketcd_replication::lifecycle`].
    pub(super) unused_logs: Mutex<Vec<TopicPartition>>,
    /// Held while the stray logs of all brokers are searched.
    search: tokio::sync::Mutex<()>,
}

impl StrayLogs {
    pub fn new(cx: Arc<BrokerContext>, peers: Arc<Peers>) -> Arc<Self> {
        Arc::new(Self { cx, peers, unused_logs: Mutex::default(), search: tokio::sync::Mutex::default() })
    }

    /// The logs of this broker whose topic is not in etcd, and that stay until an operator decides.
    pub fn strays(&self) -> Vec<Stray> {
        let mut strays = self.including_deleted();
        let image = self.cx.image();
        // A log with the id of a topic in use waits for an election ([`crate::election::after_restore`]). A
        // deletion of that id would delete the topic.
        strays.retain(|stray| stray.topic_id.is_none_or(|id| !image.topics.contains_key(&id)));
        strays.retain(|stray| stray.set_aside.is_none());
        strays
    }

    /// [`Self::strays`], and the logs that are kept so that a deletion can be undone.
    pub(super) fn including_deleted(&self) -> Vec<Stray> {
        let image = self.cx.image();
        let unused = self.unused_logs.lock().clone();
        self.cx.log_dirs.strays(&unused, |partition, id| {
            let by_name = || image.topic_names.get(&partition.topic).copied();
            let topic = id.or_else(by_name).and_then(|id| image.topics.get(&id));
            topic.is_some_and(|topic| topic.deleting || topic.partition(partition.partition).is_some())
        })
    }

    /// The stray logs of this broker and their end offsets. Blocks on the disk: reads the batch headers of
    /// each log's last segment.
    pub fn stray_logs(&self) -> Vec<StrayLog> {
        let image = self.cx.image();
        let describe = |stray: Stray| {
            let is_open = self.cx.log_dirs.open_stray(&stray).is_some();
            let extent = self.cx.log_dirs.extent(&stray);
            let unreadable = extent.as_ref().err().map(ToString::to_string);
            let Extent { leader_epoch, end } =
                extent.unwrap_or(Extent { leader_epoch: LeaderEpoch(-1), end: Offset::ZERO });
            Some(StrayLog {
                partition: stray.index?,
                topic: stray.partition.as_ref().map(|partition| partition.topic.clone()),
                topic_id: stray.topic_id,
                directory: stray.directory.display().to_string(),
                size_bytes: stray.size_bytes,
                leader_epoch,
                start_offset: stray.start,
                end_offset: end,
                is_open,
                is_of_deleted_topic: is_of_deleted_topic(&image, &stray),
                set_aside_ms: stray.set_aside.map(|note| note.at_ms),
                unreadable,
            })
        };
        let is_of_topic_in_use =
            |stray: &Stray| stray.topic_id.is_some_and(|id| image.topic_by_id(id).is_some());
        let strays = self.including_deleted().into_iter();
        strays.filter(|stray| !is_of_topic_in_use(stray)).filter_map(describe).collect()
    }

    /// The stray logs of all registered brokers. Only one search runs at a time: every broker reads its
    /// directories for it.
    pub(super) async fn find_strays(self: &Arc<Self>) -> ClusterStrays {
        let _searching = self.search.lock().await;
        let here = Arc::clone(self);
        let own = self.cx.log_dirs.on_storage_thread(move || here.stray_logs()).await;
        let mut found = ClusterStrays::default();
        found.logs.extend(own.into_iter().map(|stray| (self.cx.id(), stray)));
        for (id, strays) in self.peers.reports_of_others(&STRAYS).await {
            match strays {
                Ok(strays) => found.logs.extend(strays.into_iter().map(|stray| (id, stray))),
                Err(error) => found.incomplete = Some(error.to_string()),
            }
        }
        found
    }
}

pub(super) fn of_topic(strays: &[(BrokerId, StrayLog)], id: TopicId) -> Vec<&(BrokerId, StrayLog)> {
    strays.iter().filter(|(_, stray)| stray.topic_id == Some(id)).collect()
}
