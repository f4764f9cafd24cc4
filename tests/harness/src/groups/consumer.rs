//! KIP-848: many connections send heartbeats as clients do: at once if there is something to acknowledge,
//! otherwise at the interval that the broker returns.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use ketcd::client::BrokerConn;
use ketcd::client::messages::ConsumerGroupHeartbeatRequest;
use ketcd::client::messages::consumer_group_heartbeat_request::TopicPartitions;
use ketcd::types::{Clock, random};
use tokio::sync::{Barrier, mpsc, watch};
use uuid::Uuid;

use super::{RebalanceTimes, group, passes, text, topic};
use crate::measure::ms;
use crate::{Broker, TIMEOUT};

type Owned = BTreeSet<(Uuid, i32)>;

pub async fn start_and_leave(
    broker: &Broker,
    clock: &Clock,
    name: &str,
    count: usize,
    partitions: i32,
) -> RebalanceTimes {
    let (owned_sender, mut owned_counts) = mpsc::channel(count);
    let (leave, leave_requested) = watch::channel(false);
    let ready = Arc::new(Barrier::new(count + 1));
    let mut members = Vec::new();
    for place in 0..count {
        let peer = broker.peer().await;
        let id = random::uuid().to_string();
        let member = Member { peer, group: name.to_owned(), id, epoch: 0, owned: Owned::new(), place };
        let leaves = (place == 0).then(|| leave_requested.clone());
        members.push(tokio::spawn(member.run(Arc::clone(&ready), owned_sender.clone(), leaves)));
    }
    let mut owned = vec![0; count];
    ready.wait().await;
    let begun = clock.moment();
    until_even(&mut owned_counts, &mut owned, partitions, count).await;
    let start_ms = ms(clock.moment() - begun);
    let begun = clock.moment();
    leave.send_replace(true);
    until_even(&mut owned_counts, &mut owned, partitions, count - 1).await;
    let leave_ms = ms(clock.moment() - begun);
    for member in members {
        member.abort();
    }
    RebalanceTimes { start_ms, leave_ms }
}

/// Waits until every partition has an owner and no member owns more than its share.
async fn until_even(
    owned_counts: &mut mpsc::Receiver<(usize, usize)>,
    owned: &mut [usize],
    partitions: i32,
    members: usize,
) {
    let partitions = usize::try_from(partitions).expect("positive");
    let most = partitions.div_ceil(members);
    loop {
        let (place, count) = owned_counts.recv().await.expect("members live");
        *owned.get_mut(place).expect("a member") = count;
        if owned.iter().sum::<usize>() == partitions && owned.iter().all(|count| *count <= most) {
            return;
        }
    }
}

struct Member {
    peer: BrokerConn,
    group: String,
    id: String,
    epoch: i32,
    owned: Owned,
    place: usize,
}

impl Member {
    async fn run(
        mut self,
        ready: Arc<Barrier>,
        owned_counts: mpsc::Sender<(usize, usize)>,
        leaves: Option<watch::Receiver<bool>>,
    ) {
        ready.wait().await;
        let mut acknowledge = true;
        loop {
            let pause = self.heartbeat(&mut acknowledge, &owned_counts).await;
            if acknowledge {
                continue;
            }
            match &leaves {
                None => crate::pause(pause).await,
                Some(leave) => {
                    let mut leave = leave.clone();
                    let requested = tokio::time::timeout(pause, leave.wait_for(|leave| *leave)).await.is_ok();
                    if requested {
                        return self.leave(&owned_counts).await;
                    }
                }
            }
        }
    }

    /// Sends one heartbeat. On input, `acknowledge` means that the heartbeat contains the owned partitions;
    /// on output, that the next one must.
    async fn heartbeat(
        &mut self,
        acknowledge: &mut bool,
        owned_counts: &mpsc::Sender<(usize, usize)>,
    ) -> Duration {
        let mut request = ConsumerGroupHeartbeatRequest::default()
            .with_group_id(group(&self.group))
            .with_member_id(text(&self.id))
            .with_member_epoch(self.epoch)
            .with_rebalance_timeout_ms(-1)
            .with_subscribed_topic_names(None);
        if self.epoch == 0 {
            request = request
                .with_rebalance_timeout_ms(60_000)
                .with_subscribed_topic_names(Some(vec![topic()]))
                .with_topic_partitions(Some(Vec::new()));
        } else if *acknowledge {
            request = request.with_topic_partitions(Some(self.by_topic()));
        }
        let response = self.peer.call_within(&request, 1, TIMEOUT).await.expect("an answer");
        if passes(response.error_code) {
            return Duration::from_millis(20);
        }
        assert_eq!(response.error_code, 0, "heartbeat: {:?}", response.error_message);
        self.epoch = response.member_epoch;
        *acknowledge = false;
        if let Some(assignment) = response.assignment {
            let assigned: Owned = assignment
                .topic_partitions
                .iter()
                .flat_map(|topic| topic.partitions.iter().map(|index| (topic.topic_id, *index)))
                .collect();
            *acknowledge = assigned != self.owned;
            self.owned = assigned;
            owned_counts.send((self.place, self.owned.len())).await.expect("the caller receives");
        }
        Duration::from_millis(u64::try_from(response.heartbeat_interval_ms).unwrap_or_default())
    }

    fn by_topic(&self) -> Vec<TopicPartitions> {
        let mut topics: Vec<TopicPartitions> = Vec::new();
        for (topic, index) in &self.owned {
            match topics.last_mut() {
                Some(last) if last.topic_id == *topic => last.partitions.push(*index),
                _ => topics
                    .push(TopicPartitions::default().with_topic_id(*topic).with_partitions(vec![*index])),
            }
        }
        topics
    }

    async fn leave(&mut self, owned_counts: &mpsc::Sender<(usize, usize)>) {
        let request = ConsumerGroupHeartbeatRequest::default()
            .with_group_id(group(&self.group))
            .with_member_id(text(&self.id))
            .with_member_epoch(-1)
            .with_subscribed_topic_names(None);
        self.peer.call_within(&request, 1, TIMEOUT).await.expect("an answer");
        owned_counts.send((self.place, 0)).await.expect("the caller receives");
    }
}
