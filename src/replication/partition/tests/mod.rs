//! Tests of a partition with a real log. Most of them check that a role begins only when no append of an
//! earlier role is in progress, and what happens to the requests that wait meanwhile.

mod guards;
#[cfg(debug_assertions)]
mod invariants;

use std::sync::mpsc;

use futures_util::future::BoxFuture;
use ketcd_base::types::{MaybeFuture, Producer, ProducerEpoch, ProducerId, TopicName};
use ketcd_log::testing::{Fixture, NOW, at, batch, config, hold_recoveries, idempotent};
use ketcd_log::{AppendOptions, Extent, Origin};
use ketcd_metadata::keys::MissedTrim;
use ketcd_protocol::records::marker::EndMarker;
use support::{FileFault, in_time};

use super::*;
use crate::OfflineReason;
use crate::follower::{FetchPosition, divergence};
use crate::testing::{World, guarded, id, rules, topic};

/// The size of a record that exceeds the space allocated for a new segment, so that a storage thread has to
/// append it.
const LARGE: usize = 900_000;

/// Broker 1 with its replica of the partition.
pub(super) struct Replica {
    fixture: Fixture,
    pub(super) world: World,
    pub(super) partition: Arc<Partition>,
}

impl Replica {
    /// Creates broker 1 as the leader of a partition with these replicas. Its log has one record.
    pub(super) fn leading(replicas: &[i32]) -> Self {
        let fixture = Fixture::in_directory(support::directory());
        let world = World::new(replicas);
        let partition = partition_of(&fixture);
        let replica = Self { fixture, world, partition };
        replica.apply();
        replica.partition.ready().wait_blocking().unwrap();
        replica.append(1).wait_blocking().unwrap();
        replica.fixture.storage.settle();
        replica
    }

    /// Creates broker 1 as a leader that has just restarted after a crash, with one record in its log. The
    /// log is not recovered until the returned sender is dropped.
    fn recovering(replicas: &[i32]) -> (Self, mpsc::Sender<()>) {
        let mut replica = Self::leading(replicas);
        replica.fixture.reopen_logs();
        let recovery = hold_recoveries(&replica.fixture.storage);
        replica.partition = partition_of(&replica.fixture);
        replica.apply();
        (replica, recovery)
    }

    /// Ends the process cleanly and starts the next one, which applies the current image.
    pub(super) fn restart(&mut self) {
        self.fixture.close();
        self.fixture.open();
        self.partition = partition_of(&self.fixture);
        self.apply();
        self.partition.ready().wait_blocking().unwrap();
    }

    /// Applies the current image.
    pub(super) fn apply(&self) {
        let image = Arc::new(self.world.image.clone());
        let state = Arc::clone(self.world.state());
        let me = self.world.me(1);
        self.partition.apply(&Applied { state, image, me, rules: rules(1) });
    }

    /// Begins the next leader epoch with this leader.
    pub(super) fn next_epoch(&mut self, leader: i32) {
        let leader = self.world.me(leader);
        self.world.write(|state| {
            state.leader_epoch = LeaderEpoch(state.leader_epoch.get() + 1);
            state.leader = Some(leader);
        });
        self.apply();
    }

    pub(super) fn append(&self, size_bytes: usize) -> MaybeFuture<Appended> {
        let records = batch(NOW, &[&vec![0; size_bytes]]);
        self.partition.append_as_leader(records, Acks::LEADER, AppendOptions::default())
    }

    /// Starts an append that a storage thread begins to write, and does not finish until [`Replica::release`]
    /// is called.
    fn append_and_hold(&self) -> MaybeFuture<Appended> {
        let faults = self.fixture.dirs().faults(0).unwrap();
        faults.set_hold_writes(true);
        let appended = self.append(LARGE);
        faults.wait_for_held_write();
        appended
    }

    fn release(&self) {
        self.fixture.dirs().faults(0).unwrap().set_hold_writes(false);
    }

    fn is_ready(&self) -> bool {
        matches!(self.partition.ready(), MaybeFuture::Ready(Ok(())))
    }
}

fn partition_of(fixture: &Fixture) -> Arc<Partition> {
    let name = TopicPartition::new(TopicName::new("t").unwrap(), 0);
    Partition::new(
        name,
        topic(),
        fixture.log(config()),
        fixture.clock.clone(),
        Arc::default(),
        Arc::default(),
    )
}

impl Drop for Replica {
    fn drop(&mut self) {
        // A test that fails must not wait for its storage threads.
        self.release();
    }
}

#[test]
fn epoch_begins_after_last_append_of_earlier_epoch() {
    guarded(&[Mutation::L1Unsettled], || {
        for replicas in [&[1, 2][..], &[1]] {
            let mut leader = Replica::leading(replicas);
            let earlier = leader.partition.role().epoch();
            let appended = leader.append_and_hold();
            leader.next_epoch(1);
            assert!(!leader.is_ready());
            leader.release();
            assert_eq!(appended.wait_blocking().unwrap().first_offset, at(1));
            leader.partition.ready().wait_blocking().unwrap();
            let log = leader.partition.log();
            assert_eq!(log.latest_epoch(), Some(leader.partition.role().epoch()));
            // If the new epoch began before the held record, a follower that has the record would diverge,
            // truncate it, and fetch it again.
            let follower = FetchPosition { offset: at(2), last_fetched_epoch: Some(earlier) };
            assert_eq!(divergence(log.as_ref(), follower), None);
            leader.append(1).wait_blocking().unwrap();
        }
    });
}

/// A Produce request has one time limit, also if it writes to many partitions whose results are awaited in
/// turn.
#[tokio::test]
async fn time_limit_of_acknowledgement_begins_with_append() {
    let leader = Replica::leading(&[1, 2]);
    let limit = Duration::from_secs(3_600);
    let acks = Acks { all_within: Some(limit), ..Acks::LEADER };
    let records = batch(NOW, &[b"v"]);
    let appended = leader.partition.append_as_leader(records, acks, AppendOptions::default());
    leader.fixture.clock.advance(limit);
    let outcome = in_time(appended).await;
    assert!(matches!(outcome, Err(PartitionError::TimedOut { .. })), "{outcome:?}");
}

#[test]
fn follower_does_not_fetch_before_its_last_append_as_leader_is_written() {
    guarded(&[Mutation::L1Unsettled], || {
        let mut replica = Replica::leading(&[1, 2]);
        let appended = replica.append_and_hold();
        replica.next_epoch(2);
        assert!(!replica.is_ready());
        let epoch = replica.partition.role().epoch();
        let early = replica.partition.follow(epoch, |log| log.append_as_follower(batch(NOW, &[b"v"]), epoch));
        let early = early.wait_blocking();
        assert!(matches!(early, Err(PartitionError::NotFollowing { .. })), "{early:?}");
        replica.release();
        appended.wait_blocking().unwrap();
        replica.partition.ready().wait_blocking().unwrap();
        assert_eq!(replica.partition.position().offset, at(2));
    });
}

#[test]
fn role_begins_without_a_storage_thread_if_nothing_is_under_way() {
    let mut replica = Replica::leading(&[1, 2]);
    replica.next_epoch(2);
    assert!(replica.is_ready());
    replica.next_epoch(1);
    assert!(replica.is_ready());
}

#[test]
fn leadership_ends_with_its_registration_if_etcd_has_forgotten_the_leader_epoch() {
    let mut leader = Replica::leading(&[1, 2]);
    let record = leader.world.state().clone();
    leader.next_epoch(1);
    assert!(matches!(leader.partition.role(), Role::Leader { .. }));
    // etcd is restored from a backup that has the same registration of the broker.
    leader.world.write(|state| *state = (*record).clone());
    leader.apply();
    assert!(matches!(leader.partition.role(), Role::Leader { .. }));
    leader.world.restarts(1, true);
    leader.apply();
    assert!(matches!(leader.partition.role(), Role::NotLeader { leader: None, .. }));
}

#[test]
fn log_whose_first_record_is_damaged_is_compared_by_its_start() {
    let replica = Replica::leading(&[1]);
    let log = replica.partition.log();
    replica.append(100).wait_blocking().unwrap();
    log.delete_records_before(at(1), "a test").wait_blocking().unwrap();
    FileFault::FlippedBeforeEnd(1).apply(&replica.fixture.file("00000000000000000000.log"));
    log.check_offsets(1..2).wait_blocking().unwrap();

    let expected = Extent { leader_epoch: replica.partition.role().epoch(), end: at(1) };
    assert_eq!(replica.partition.compared_log().unwrap().extent, expected);
}

#[test]
fn follower_whose_records_were_all_trimmed_joins_the_isr_only_after_it_has_begun_again() {
    let mut leader = Replica::leading(&[1, 2]);
    let trimmed_in = leader.partition.role().epoch();
    let log = Arc::clone(leader.partition.log());
    log.update_high_watermark(at(1));
    log.delete_records_before(at(1), "a test").wait_blocking().unwrap();
    leader.world.write(|state| state.isr.retain(|entry| entry.id != id(2)));
    leader.next_epoch(1);
    leader.partition.ready().wait_blocking().unwrap();

    let may_join = |log_start, last_fetched_epoch| {
        let position = FetchPosition { offset: at(1), last_fetched_epoch };
        let epoch = Some(leader.partition.role().epoch());
        let diverging = leader.partition.fetched_by_follower(leader.world.me(2), position, log_start, epoch);
        assert_eq!(diverging.unwrap(), None);
        leader.partition.take_isr_change(&leader.world.image).is_some()
    };
    assert!(!may_join(at(0), Some(trimmed_in)));
    assert!(may_join(at(1), None));
}

#[test]
fn isr_change_on_its_way_holds_back_the_high_watermark_after_a_withdrawal() {
    let mut leader = Replica::leading(&[1, 2, 3]);
    leader.world.write(|state| state.isr.retain(|entry| entry.id != id(3)));
    leader.apply();
    let epoch = leader.partition.role().epoch();
    let fetch = |leader: &Replica, broker, offset| {
        let position = FetchPosition { offset: at(offset), last_fetched_epoch: Some(epoch) };
        let from = leader.world.me(broker);
        assert_eq!(leader.partition.fetched_by_follower(from, position, at(0), Some(epoch)).unwrap(), None);
    };
    fetch(&leader, 2, 1);
    fetch(&leader, 3, 1);
    let (change, _) = leader.partition.take_isr_change(&leader.world.image).unwrap();
    assert_eq!(change.value.value.isr.len(), 3);
    // etcd applies the change, but the response is lost.
    drop(leader.partition.take_offline(OfflineReason::Offline));
    leader.partition.ready().wait_blocking().unwrap();
    leader.partition.rejoin();
    leader.apply();
    leader.partition.ready().wait_blocking().unwrap();
    assert_eq!(leader.partition.role(), Role::Leader { epoch });
    leader.append(1).wait_blocking().unwrap();
    fetch(&leader, 2, 2);
    assert_eq!(leader.partition.log().high_watermark(), at(1), "3 may be in the ISR and be elected");
    fetch(&leader, 3, 2);
    assert_eq!(leader.partition.log().high_watermark(), at(2));
}

#[test]
fn append_of_a_coordinator_waits_while_its_partition_gets_a_second_replica() {
    let mut leader = Replica::leading(&[1]);
    let epoch = leader.partition.role().epoch();
    let earlier = leader.append_and_hold();
    leader.world.register(2, false);
    leader.world.write(|state| {
        state.replicas.push(id(2));
        state.adding.push(id(2));
    });
    leader.apply();
    assert!(!leader.is_ready());
    let appended = leader.partition.append_as_coordinator(batch(NOW, &[b"v"]), epoch);
    assert!(matches!(appended, MaybeFuture::Pending(_)));
    leader.release();
    earlier.wait_blocking().unwrap();
    assert_eq!(appended.wait_blocking().unwrap().first_offset, at(2));
}

#[tokio::test]
async fn append_that_waited_too_long_for_recovery_is_not_stored_and_neither_are_those_behind_it() {
    let (leader, recovery) = Replica::recovering(&[1]);
    let append = |role_timeout| {
        let acks = Acks { role_timeout, ..Acks::LEADER };
        leader.partition.append_as_leader(batch(NOW, &[b"v"]), acks, AppendOptions::default())
    };
    let late = append(Duration::from_millis(1));
    let behind = append(Duration::from_secs(3_600));
    for refused in [late.await, behind.await] {
        assert!(matches!(refused, Err(PartitionError::RoleNotReady { .. })), "{refused:?}");
    }
    let in_time = append(Duration::from_secs(3_600));
    drop(recovery);
    assert_eq!(in_time.await.unwrap().first_offset, at(1));
    assert_eq!(leader.partition.log().log_end_offset(), at(2));
}

#[tokio::test]
async fn append_whose_time_ended_behind_others_is_not_stored() {
    let (leader, recovery) = Replica::recovering(&[1]);
    let limits = [3_600, 1].map(Duration::from_secs);
    let [first, second] = limits.map(|role_timeout| {
        let acks = Acks { role_timeout, ..Acks::LEADER };
        leader.partition.append_as_leader(batch(NOW, &[b"v"]), acks, AppendOptions::default())
    });
    leader.fixture.clock.advance(Duration::from_secs(2));
    drop(recovery);
    assert_eq!(first.await.unwrap().first_offset, at(1));
    let refused = second.await;
    assert!(matches!(refused, Err(PartitionError::RoleNotReady { .. })), "{refused:?}");
    assert_eq!(leader.partition.log().log_end_offset(), at(2));
}

#[tokio::test]
async fn requests_that_wait_for_recovery_leave_one_job_in_the_queue() {
    let (leader, recovery) = Replica::recovering(&[1]);
    for _ in 0..100 {
        let ready = leader.partition.ready_before(tokio::time::Instant::now()).await;
        assert!(matches!(ready, Err(PartitionError::RoleNotReady { .. })), "{ready:?}");
    }
    assert_eq!(leader.partition.log().jobs(), 1);
    drop(recovery);
    leader.partition.ready().await.unwrap();
    assert!(leader.is_ready());
}

#[tokio::test]
async fn marker_does_not_wait_for_the_next_batch_of_its_producer() {
    let replica = Replica::leading(&[1]);
    let producer = Producer { id: ProducerId(7), epoch: ProducerEpoch(0) };
    let _next = append_without_confirmation(&replica);
    let marker = EndMarker { commits: true, coordinator_epoch: 0 }.batch(producer, NOW);
    let options = AppendOptions {
        origin: Origin::Marker { has_new_epoch: false, may_end: None },
        ..AppendOptions::default()
    };
    replica.partition.append_as_leader(marker, Acks::LEADER, options).await.unwrap();
}

/// Starts an append of producer 7 whose confirmation never comes.
fn append_without_confirmation(replica: &Replica) -> MaybeFuture<Appended> {
    let confirmed = || Box::pin(std::future::pending()) as BoxFuture<'static, Result<_, PartitionError>>;
    replica.partition.append_in_order(idempotent(7, 0, 0, 1).into(), Acks::LEADER, confirmed)
}

#[tokio::test]
async fn appends_that_wait_end_with_the_leadership() {
    let mut replica = Replica::leading(&[1, 2]);
    let waiting = [append_without_confirmation(&replica), append_without_confirmation(&replica)];
    tokio::task::yield_now().await;
    replica.next_epoch(2);
    for append in waiting {
        let refused = append.await;
        assert!(matches!(refused, Err(PartitionError::NotLeader { .. })), "{refused:?}");
    }
}

#[test]
fn producer_does_not_wait_for_a_cancelled_append_on_a_blocked_thread_which_is_never_stored() {
    let replica = Replica::leading(&[1]);
    let blocked = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
    let confirmed = || Box::pin(async { Ok(AppendOptions::default()) }) as BoxFuture<'static, _>;
    let first: MaybeFuture<Appended> = {
        let _inside = blocked.enter();
        replica.partition.append_in_order(idempotent(7, 0, 0, 1).into(), Acks::LEADER, confirmed)
    };
    replica.partition.cancel_waiting_appends();
    let again =
        replica.partition.append_as_leader(idempotent(7, 0, 0, 1), Acks::LEADER, AppendOptions::default());
    assert_eq!(again.wait_blocking().unwrap().first_offset, at(1));
    let refused = blocked.block_on(first.into_future());
    assert!(matches!(refused, Err(PartitionError::RoleNotReady { .. })), "{refused:?}");
}

/// A refused follower begins again at the leader's start, and then lacks committed offsets.
#[test]
fn empty_follower_that_begins_later_is_refused_only_if_it_cannot_be_elected() {
    let mut leader = Replica::leading(&[1, 2, 3, 4]);
    leader.world.write(|state| {
        state.elr = state.isr.split_off(2);
        state.elr.truncate(1);
    });
    leader.apply();

    let position = FetchPosition { offset: at(1), last_fetched_epoch: None };
    let epoch = Some(leader.partition.role().epoch());
    let is_refused =
        |id| leader.partition.fetched_by_follower(leader.world.me(id), position, at(1), epoch).is_err();
    assert_eq!([2, 3, 4].map(is_refused), [false, false, true]);
}

#[test]
fn leader_names_the_electable_replicas_that_have_missed_a_trim() {
    let mut leader = Replica::leading(&[1, 2, 3, 4]);
    leader.world.write(|state| state.elr = vec![state.isr.split_off(2)[0]]);
    leader.apply();
    let position = FetchPosition { offset: at(1), last_fetched_epoch: Some(LeaderEpoch(0)) };
    leader.partition.fetched_by_follower(leader.world.me(2), position, at(1), Some(LeaderEpoch(0))).unwrap();

    let change = leader.partition.note_missed_trim(&leader.world.image, at(1)).unwrap();
    leader.world.submit(&change);
    assert_eq!(leader.world.state().missed_trim.as_ref().unwrap().by, [leader.world.me(3)]);
    assert_eq!(leader.partition.note_missed_trim(&leader.world.image, at(1)), None);
}

#[test]
fn new_leader_repeats_a_missed_trim_only_if_its_offsets_still_have_the_same_records() {
    // the replica that has missed it, the epoch of the last unclean election, the resulting log start
    for (missed_by, unclean_epoch, start) in [(1, None, 1), (1, Some(1), 1), (1, Some(2), 0), (3, None, 0)] {
        let mut replica = Replica::leading(&[1, 2, 3]);
        replica.next_epoch(2);
        let by = vec![replica.world.me(missed_by)];
        replica.world.write(|state| {
            state.missed_trim =
                Some(Box::new(MissedTrim { before: at(1), leader_epoch: LeaderEpoch(1), by }));
            state.unclean_epoch = unclean_epoch.map(LeaderEpoch);
        });

        replica.next_epoch(1);
        replica.partition.ready().wait_blocking().unwrap();
        assert_eq!(replica.partition.log().log_start_offset(), at(start), "{missed_by} {unclean_epoch:?}");
    }
}
