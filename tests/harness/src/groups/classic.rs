//! The classic protocol: many connections join a group, one assigns the partitions, one leaves.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ketcd::client::messages::join_group_request::JoinGroupRequestProtocol;
use ketcd::client::messages::leave_group_request::MemberIdentity;
use ketcd::client::messages::sync_group_request::SyncGroupRequestAssignment;
use ketcd::client::messages::{
    HeartbeatRequest, JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest, SyncGroupRequest,
};
use ketcd::client::{BrokerConn, StrBytes};
use ketcd::types::Clock;
use tokio::sync::{Barrier, mpsc, watch};

use super::{RebalanceTimes, find_coordinator, group, passes, text};
use crate::measure::{ms, start_broker};
use crate::{Broker, TIMEOUT};

const MEMBER_ID_REQUIRED: i16 = 79;
const REBALANCE_IN_PROGRESS: i16 = 27;
/// Clients use seconds. The short interval measures the broker instead of the wait of its clients.
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(50);

pub async fn start_and_leave(broker: &Broker, clock: &Clock, name: &str, count: usize) -> RebalanceTimes {
    let (synced, mut settled) = mpsc::channel(count);
    let (leave, leave_requested) = watch::channel(false);
    let ready = Arc::new(Barrier::new(count + 1));
    let mut members = Vec::new();
    for place in 0..count {
        let peer = broker.peer().await;
        let member = Member { peer, group: name.to_owned(), id: StrBytes::default() };
        let leaves = (place == 0).then(|| leave_requested.clone());
        members.push(tokio::spawn(member.run(Arc::clone(&ready), synced.clone(), leaves)));
    }
    ready.wait().await;
    let begun = clock.moment();
    until_synced(&mut settled, count).await;
    let start_ms = ms(clock.moment() - begun);
    let begun = clock.moment();
    leave.send_replace(true);
    until_synced(&mut settled, count - 1).await;
    let leave_ms = ms(clock.moment() - begun);
    for member in members {
        member.abort();
    }
    RebalanceTimes { start_ms, leave_ms }
}

/// Time from a consumer's first request to its assignment, on a new broker that still has to create
/// `__consumer_offsets`.
pub async fn lone(clock: &Clock) -> f64 {
    let data = crate::directory();
    let mut broker = start_broker(data.path(), &[]);
    let begun = clock.moment();
    let mut peer = broker.peer().await;
    find_coordinator(&mut peer).await;
    let mut member = Member { peer, group: "lone".to_owned(), id: StrBytes::default() };
    let joined = member.join().await;
    assert!(member.sync(&joined).await, "there is no other member");
    let elapsed = ms(clock.moment() - begun);
    broker.stop();
    elapsed
}

/// Waits until `members` have reported the newest generation.
async fn until_synced(settled: &mut mpsc::Receiver<i32>, members: usize) {
    let mut newest = -1;
    let mut count = 0;
    while count < members {
        let generation = settled.recv().await.expect("members live");
        if generation > newest {
            newest = generation;
            count = 0;
        }
        if generation == newest {
            count += 1;
        }
    }
}

struct Member {
    peer: BrokerConn,
    group: String,
    id: StrBytes,
}

impl Member {
    async fn run(
        mut self,
        ready: Arc<Barrier>,
        synced: mpsc::Sender<i32>,
        leaves: Option<watch::Receiver<bool>>,
    ) {
        ready.wait().await;
        loop {
            let joined = self.join().await;
            if !self.sync(&joined).await {
                continue;
            }
            synced.send(joined.generation_id).await.expect("the caller receives");
            while self.heartbeat(joined.generation_id).await {
                crate::pause(HEARTBEAT_INTERVAL).await;
                if leaves.as_ref().is_some_and(|leave| *leave.borrow()) {
                    return self.leave().await;
                }
            }
        }
    }

    async fn join(&mut self) -> JoinGroupResponse {
        loop {
            let protocol = JoinGroupRequestProtocol::default()
                .with_name(text("range"))
                .with_metadata(Bytes::from_static(&[0, 1, 0, 0, 0, 0, 255, 255, 255, 255, 0, 0, 0, 0]));
            let request = JoinGroupRequest::default()
                .with_group_id(group(&self.group))
                .with_member_id(self.id.clone())
                .with_protocol_type(text("consumer"))
                .with_session_timeout_ms(45_000)
                .with_rebalance_timeout_ms(60_000)
                .with_protocols(vec![protocol]);
            let joined = self.peer.call_within(&request, 7, TIMEOUT).await.expect("an answer");
            match joined.error_code {
                0 => {
                    self.id = joined.member_id.clone();
                    return joined;
                }
                MEMBER_ID_REQUIRED => self.id = joined.member_id,
                error => {
                    assert!(passes(error), "join: error {error}");
                    crate::pause(Duration::from_millis(20)).await;
                }
            }
        }
    }

    /// The leader sends the same few bytes to every member: the broker does not interpret them.
    async fn sync(&mut self, joined: &JoinGroupResponse) -> bool {
        let assignments = joined.members.iter().map(|member| {
            SyncGroupRequestAssignment::default()
                .with_member_id(member.member_id.clone())
                .with_assignment(Bytes::from_static(&[0, 1, 0, 0, 0, 0, 255, 255, 255, 255]))
        });
        let request = SyncGroupRequest::default()
            .with_group_id(group(&self.group))
            .with_generation_id(joined.generation_id)
            .with_member_id(self.id.clone())
            .with_protocol_type(Some(text("consumer")))
            .with_protocol_name(joined.protocol_name.clone())
            .with_assignments(assignments.collect());
        let response = self.peer.call_within(&request, 5, TIMEOUT).await.expect("an answer");
        assert!([0, REBALANCE_IN_PROGRESS].contains(&response.error_code), "sync: {}", response.error_code);
        response.error_code == 0
    }

    /// Whether the generation is still current.
    async fn heartbeat(&mut self, generation: i32) -> bool {
        let request = HeartbeatRequest::default()
            .with_group_id(group(&self.group))
            .with_generation_id(generation)
            .with_member_id(self.id.clone());
        let response = self.peer.call_within(&request, 4, TIMEOUT).await.expect("an answer");
        assert!(
            [0, REBALANCE_IN_PROGRESS].contains(&response.error_code),
            "heartbeat: {}",
            response.error_code
        );
        response.error_code == 0
    }

    async fn leave(&mut self) {
        let me = MemberIdentity::default().with_member_id(self.id.clone());
        let request = LeaveGroupRequest::default().with_group_id(group(&self.group)).with_members(vec![me]);
        self.peer.call_within(&request, 4, TIMEOUT).await.expect("an answer");
    }
}
