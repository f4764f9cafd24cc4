//! Sends partition requests to the share coordinators of other brokers, in batches and over few connections.
//!
//! One request carries the partitions of one API and one group. While it is under way, the next ones of that
//! kind and group collect in a queue. Retries have their own queues and connections: a state partition that
//! does not respond delays the others only once.

use std::any::Any;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ketcd_base::types::{BrokerId, TopicId, task};
use ketcd_client::Request as _;
use ketcd_coordinator::group::command::Name;
use ketcd_coordinator::share::ShareKey;
use ketcd_protocol::messages::share_state::{PartitionRequest, by_topic};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, oneshot};

use super::ShareGroups;
use crate::context::partitions::PartitionId;
use crate::peers::ReplicatedWrite;

/// Most requests that are under way in one channel.
const REQUESTS_MAX: usize = 4;
/// The most partitions in a request.
const BATCH_MAX: usize = 1_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Channel {
    pub to: BrokerId,
    pub is_for_retries: bool,
}

/// What the partitions of one request have in common.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct QueueId {
    channel: Channel,
    api_key: i16,
    group: Name,
}

/// The request for one partition, and who waits for its response.
struct Queued<Q: PartitionRequest> {
    topic: TopicId,
    request: Q,
    sender: oneshot::Sender<Q::Response>,
}

impl<Q: PartitionRequest> Queued<Q> {
    fn partition(&self) -> PartitionId {
        (self.topic, self.request.index())
    }
}

type Queue<Q> = Vec<Queued<Q>>;

#[derive(Default)]
pub(super) struct Channels {
    /// The [`Queue`] of each API key. A queue exists as long as its task runs.
    queues: Mutex<BTreeMap<QueueId, Box<dyn Any + Send>>>,
    /// Each channel has [`REQUESTS_MAX`] permits.
    permits: Mutex<BTreeMap<Channel, Arc<Semaphore>>>,
}

impl Channels {
    /// The partitions for the next request, sorted by partition. `None` removes the queue, which is empty.
    fn take<Q: PartitionRequest>(&self, id: &QueueId) -> Option<Queue<Q>> {
        let mut queues = self.queues.lock();
        let queue = queues.get_mut(id)?.downcast_mut::<Queue<Q>>()?;
        queue.retain(|queued| !queued.sender.is_closed());

        // A request can name a partition only once.
        let mut named = BTreeSet::new();
        let is_new = |queued: &mut Queued<Q>| named.insert(queued.partition());
        let mut taken: Queue<Q> = queue.extract_if(.., is_new).take(BATCH_MAX).collect();
        if taken.is_empty() {
            queues.remove(id);
            return None;
        }

        taken.sort_by_key(Queued::partition);
        Some(taken)
    }

    fn permits_of(&self, channel: Channel) -> Arc<Semaphore> {
        let mut permits = self.permits.lock();
        Arc::clone(permits.entry(channel).or_insert_with(|| Arc::new(Semaphore::new(REQUESTS_MAX))))
    }
}

impl ShareGroups {
    /// Returns the response; `None` if the other broker cannot be reached.
    pub(super) async fn ask_over<Q: PartitionRequest>(
        &self,
        channel: Channel,
        key: &ShareKey,
        request: Q,
    ) -> Option<Q::Response> {
        let id = QueueId { channel, api_key: Q::Request::KEY, group: key.group.clone() };
        let (sender, response) = oneshot::channel();
        self.enqueue(id, Queued { topic: key.topic, request, sender })?;
        response.await.ok()
    }

    /// Adds a request to its queue, and starts the task of a new queue. Returns `None` if the broker is gone.
    fn enqueue<Q: PartitionRequest>(&self, id: QueueId, queued: Queued<Q>) -> Option<()> {
        let share_groups = self.me.upgrade()?;
        let mut queues = self.channels.queues.lock();
        let queue = queues.entry(id).or_insert_with_key(|id| {
            task::spawn_on(&self.runtime, share_groups.send_queue::<Q>(id.clone()));
            Box::new(Queue::<Q>::new())
        });
        queue.downcast_mut::<Queue<Q>>()?.push(queued);
        Some(())
    }

    /// Sends the requests of a queue, one batch at a time, until it is empty.
    async fn send_queue<Q: PartitionRequest>(self: Arc<Self>, id: QueueId) {
        let permits = self.channels.permits_of(id.channel);
        let timeout = self.cx.broker_config().groups.share.write_timeout;

        while let Ok(_under_way) = permits.acquire().await
            && let Some(taken) = self.channels.take::<Q>(&id)
        {
            let (partitions, senders): (Vec<_>, Vec<_>) =
                taken.into_iter().map(|queued| ((queued.topic, queued.request), queued.sender)).unzip();
            let request =
                ReplicatedWrite { request: Q::request(id.group.clone(), by_topic(partitions)), timeout };

            if let Ok(response) = self.peers.ask_leader(id.channel.to, &request).await {
                let responses = Q::responses(response).into_iter().flat_map(|(_, responses)| responses);
                for (sender, response) in senders.into_iter().zip(responses) {
                    // The task that asked may have ended.
                    drop(sender.send(response));
                }
            }
        }
    }
}
