//! Runs members whose coordinator assigns their work. They send heartbeats as clients do: at once if there is
//! something to acknowledge, and otherwise at the interval that the broker returns.

use std::time::Duration;

use ketcd::client::BrokerConn;
use ketcd::types::Clock;
use tokio::sync::{mpsc, watch};

use super::RebalanceTimes;
use crate::measure::ms;

/// The pause after an error that passes.
pub(super) const RETRY_AFTER: Duration = Duration::from_millis(20);

/// A member of a consumer group or a streams group.
pub(super) trait Member: Send + 'static {
    /// Sends one heartbeat, and returns the time until the next one.
    fn heartbeat(&mut self, peer: &mut BrokerConn) -> impl Future<Output = Duration> + Send;

    fn leave(&mut self, peer: &mut BrokerConn) -> impl Future<Output = ()> + Send;

    /// The number of its partitions or active tasks.
    fn owned(&self) -> usize;
}

/// The time until a member's next heartbeat.
pub(super) fn pause(must_acknowledge: bool, interval_ms: i32) -> Duration {
    Duration::from_millis(if must_acknowledge { 0 } else { u64::try_from(interval_ms).unwrap_or_default() })
}

/// Measures how long `members` take to divide `total` partitions or tasks, and to divide them again after the
/// first member has left.
pub(super) async fn start_and_leave(
    clock: &Clock,
    members: Vec<(impl Member, BrokerConn)>,
    total: i32,
) -> RebalanceTimes {
    let count = members.len();
    let (owned_sender, mut owned_counts) = mpsc::channel(count);
    let (leave, leave_requested) = watch::channel(None);
    let mut owned = vec![0; count];

    let begun = clock.moment();
    let tasks = members.into_iter().enumerate().map(|(place, (member, peer))| {
        tokio::spawn(run(member, peer, place, owned_sender.clone(), leave_requested.clone()))
    });
    let tasks = Vec::from_iter(tasks);
    until_even(&mut owned_counts, &mut owned, total, count).await;
    let start_ms = ms(clock.moment() - begun);

    let begun = clock.moment();
    leave.send_replace(Some(0));
    while owned[0] > 0 {
        until_even(&mut owned_counts, &mut owned, total, count - 1).await;
    }
    let leave_ms = ms(clock.moment() - begun);
    tasks.iter().for_each(tokio::task::JoinHandle::abort);
    RebalanceTimes { start_ms, leave_ms }
}

/// Waits until every partition or task has an owner and no member owns more than its share.
async fn until_even(
    owned_counts: &mut mpsc::Receiver<(usize, usize)>,
    owned: &mut [usize],
    total: i32,
    members: usize,
) {
    let total = usize::try_from(total).expect("positive");
    let most = total.div_ceil(members);
    loop {
        let (place, count) = owned_counts.recv().await.expect("members live");
        *owned.get_mut(place).expect("a member") = count;
        if owned.iter().sum::<usize>() == total && owned.iter().all(|count| *count <= most) {
            return;
        }
    }
}

/// Sends heartbeats until `leaver` names this member's `place`.
async fn run(
    mut member: impl Member,
    mut peer: BrokerConn,
    place: usize,
    owned_counts: mpsc::Sender<(usize, usize)>,
    mut leaver: watch::Receiver<Option<usize>>,
) {
    loop {
        let pause = member.heartbeat(&mut peer).await;
        owned_counts.send((place, member.owned())).await.expect("the caller receives");
        if tokio::time::timeout(pause, leaver.wait_for(|it| *it == Some(place))).await.is_ok() {
            break;
        }
    }
    member.leave(&mut peer).await;
    owned_counts.send((place, 0)).await.expect("the caller receives");
}
