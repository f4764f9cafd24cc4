//! Sends partition requests to the share coordinators of other brokers, in batches and over few connections.
//!
//! One request carries the partitions of one API and one group. While it is under way, the next ones of that kind and group collect in a
//! queue. Retries have their own queues and connections: a state partition that does not respond delays the others only once.

use std::any::Any;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::{Semaphore, oneshot};

use super::ShareGroups;
use crate::broker::peers::ReplicatedWrite;
use crate::client::Request as _;
use crate::coordinator::group::command::Name;
use crate::coordinator::share::ShareKey;
use crate::protocol::messages::share_state::{PartitionRequest, by_topic};
use crate::types::{BrokerId, TopicId, task};

/// Most requests that are under way in one channel.
const REQUESTS_MAX: usize = 4;
/// The most partitions in a request.
const BATCH_MAX: usize = 1_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Channel {
    pub to: BrokerId,
    pub is_for_retries: bool,
}

/// A channel, an API key and a group.
type QueueId = (Channel, i16, Name);

type Queue<Q> = Vec<(TopicId, Q, oneshot::Sender<<Q as PartitionRequest>::Response>)>;

#[derive(Default)]
pub(super) struct Channels {
    /// The [`Queue`] of each API key. A queue exists as long as its task runs.
    queues: Mutex<BTreeMap<QueueId, Box<dyn Any + Send>>>,
    requests: Mutex<BTreeMap<Channel, Arc<Semaphore>>>,
}

impl Channels {
    /// The partitions for the next request, sorted by partition. `None` removes the queue, which is empty.
    fn take<Q: PartitionRequest>(&self, id: &QueueId) -> Option<Queue<Q>> {
        let mut queues = self.queues.lock();
        let queue = queues.get_mut(id)?.downcast_mut::<Queue<Q>>()?;
        queue.retain(|(.., response)| !response.is_closed());
        // A request can name a partition only once.
        let mut named = BTreeSet::new();
        let is_new = |(topic, request, _): &mut (TopicId, Q, _)| named.insert((*topic, request.index()));
        let mut taken: Queue<Q> = queue.extract_if(.., is_new).take(BATCH_MAX).collect();
        if taken.is_empty() {
            queues.remove(id);
            return None;
        }
        taken.sort_by_key(|(topic, request, _)| (*topic, request.index()));
        Some(taken)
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
        let id = (channel, Q::Request::KEY, key.group.clone());
        let (sender, response) = oneshot::channel();
        let share_groups = self.me.upgrade()?;
        let start = |id: &QueueId| -> Box<dyn Any + Send> {
            task::spawn_on(&self.runtime, share_groups.send_queue::<Q>(id.clone()));
            Box::new(Queue::<Q>::new())
        };
        let queues = &self.channels.queues;
        queues
            .lock()
            .entry(id)
            .or_insert_with_key(start)
            .downcast_mut::<Queue<Q>>()?
            .push((key.topic, request, sender));
        response.await.ok()
    }

    async fn send_queue<Q: PartitionRequest>(self: Arc<Self>, id: QueueId) {
        let (channel, _, group) = &id;
        let channels = &self.channels;
        let new = || Arc::new(Semaphore::new(REQUESTS_MAX));
        let requests = Arc::clone(channels.requests.lock().entry(*channel).or_insert_with(new));
        let timeout = self.cx.broker_config().groups.share.write_timeout;
        while let Ok(_under_way) = requests.acquire().await
            && let Some(taken) = channels.take::<Q>(&id)
        {
            let (partitions, senders): (Vec<_>, Vec<_>) =
                taken.into_iter().map(|(topic, request, sender)| ((topic, request), sender)).unzip();
            let request =
                ReplicatedWrite { request: Q::request(group.clone(), by_topic(partitions)), timeout };
            if let Ok(response) = self.peers.ask_leader(channel.to, &request).await {
                let responses = Q::responses(response).into_iter().flat_map(|(_, responses)| responses);
                // The task that asked may have ended.
                senders.into_iter().zip(responses).for_each(|(sender, response)| drop(sender.send(response)));
            }
        }
    }
}
