//! Tests of the checks with which a partition enforces the rules. Each test runs a second time with its check
//! disabled by a `Mutation`, and must then fail. The simulation cannot test these checks, because it has only
//! a model of a partition.

use std::time::Duration;

use ketcd_base::types::LeaderEpoch;
use ketcd_base::types::mutation::{Mutation, guarded};
use ketcd_log::AppendOptions;
use ketcd_log::testing::{NOW, at, batch, build};
use ketcd_protocol::records::BatchBuilder;

use super::Replica;
use crate::follower::FetchPosition;
use crate::partition::{Acks, Appended, PartitionError, Role};

impl Replica {
    fn epoch(&self) -> LeaderEpoch {
        self.partition.role().epoch()
    }

    /// Begins the next leader epoch with this leader, and waits until the role has begun.
    fn begin_epoch(&mut self, leader: i32) {
        self.next_epoch(leader);
        self.partition.ready().wait_blocking().unwrap();
    }

    /// Lets broker 2 fetch from offset 1 with the leader epoch `epoch`.
    fn is_fetched_in(&self, epoch: LeaderEpoch) -> Result<(), PartitionError> {
        let position = FetchPosition { offset: at(1), last_fetched_epoch: Some(LeaderEpoch(0)) };
        let diverging = self.partition.fetched_by_follower(self.world.me(2), position, at(0), Some(epoch))?;
        assert_eq!(diverging, None);
        Ok(())
    }

    /// Appends a record that the leader of `epoch` has sent.
    fn copy(&self, epoch: LeaderEpoch) -> Result<(), PartitionError> {
        let end = self.partition.log().log_end_offset();
        let records =
            build(BatchBuilder::new().base_offset(end.get()).leader_epoch(epoch.get()), NOW, &[b"v"]);
        self.partition.follow(epoch, |log| log.append_as_follower(records, epoch)).wait_blocking()
    }
}

#[track_caller]
fn assert_not_leader(appended: &Appended) {
    assert!(matches!(appended, Err(PartitionError::NotLeader { .. })), "{appended:?}");
}

#[test]
fn broker_does_not_lead_by_the_record_of_its_earlier_registration() {
    guarded(&[Mutation::E3LeadsOn], || {
        let mut replica = Replica::leading(&[1, 2]);
        replica.world.restarts(1, true);
        replica.restart();
        assert_not_leader(&replica.append(1).wait_blocking());
    });
}

#[test]
fn leader_stops_appending_when_it_registers_again_in_a_restored_etcd() {
    guarded(&[Mutation::E3LeadsOn], || {
        let mut replica = Replica::leading(&[1, 2]);
        let backup = replica.world.clone();
        replica.begin_epoch(1);
        replica.world = backup;
        replica.world.restarts(1, true);
        replica.apply();
        assert_not_leader(&replica.append(1).wait_blocking());
    });
}

#[test]
fn registered_broker_leads_only_when_the_record_shows_that_its_ballot_has_won() {
    guarded(&[Mutation::E5LeaseIsProof], || {
        let mut replica = Replica::leading(&[1, 2]);
        replica.begin_epoch(2);
        replica.world.leaves(2);
        let ballot = replica.world.ballot(1, 1).unwrap();
        replica.apply();
        assert_not_leader(&replica.append(1).wait_blocking());
        replica.world.submit(&ballot.change);
        replica.apply();
        replica.append(1).wait_blocking().unwrap();
    });
}

#[test]
fn leader_refuses_acks_1_after_the_deadline_of_its_session() {
    guarded(&[Mutation::E6NoDeadline], || {
        let leader = Replica::leading(&[1, 2]);
        let acks = Acks { lease_over: true, ..Acks::LEADER };
        let appended = leader.partition.append_as_leader(batch(NOW, &[b"v"]), acks, AppendOptions::default());
        assert_not_leader(&appended.wait_blocking());
        assert_eq!(leader.partition.log().log_end_offset(), at(1));
    });
}

#[test]
fn leader_without_a_session_does_not_acknowledge_acks_1_before_its_follower_has_fetched() {
    guarded(&[Mutation::L12BeforeHighWatermark], || {
        let leader = Replica::leading(&[1, 2]);
        let acks = Acks { lease_over: true, ..Acks::LEADER }.at_high_watermark(Duration::ZERO);
        let appended = leader.partition.append_as_leader(batch(NOW, &[b"v"]), acks, AppendOptions::default());

        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
        assert!(matches!(runtime.block_on(appended.into_future()), Err(PartitionError::TimedOut { .. })));
        assert_eq!(leader.partition.log().log_end_offset(), at(2));
    });
}

#[test]
fn replica_does_not_lead_in_an_older_epoch_than_its_log_has() {
    guarded(&[Mutation::E13Believes], || {
        let mut replica = Replica::leading(&[1, 2]);
        let backup = replica.world.clone();
        replica.begin_epoch(1);
        replica.append(1).wait_blocking().unwrap();
        replica.world = backup;
        replica.restart();
        assert_eq!(replica.partition.role(), Role::NotLeader { leader: None, epoch: LeaderEpoch(0) });
        assert_eq!(replica.partition.rolled_back(), Some((LeaderEpoch(1), LeaderEpoch(0))));
    });
}

#[test]
fn fetch_of_another_leader_epoch_commits_nothing() {
    guarded(&[Mutation::L8NoEpochCheck], || {
        let mut leader = Replica::leading(&[1, 2]);
        leader.begin_epoch(1);
        let older = leader.is_fetched_in(LeaderEpoch(0));
        let newer = leader.is_fetched_in(LeaderEpoch(2));
        assert_eq!(leader.partition.log().high_watermark(), at(0));
        assert!(matches!(older, Err(PartitionError::FencedLeaderEpoch { .. })), "{older:?}");
        assert!(matches!(newer, Err(PartitionError::UnknownLeaderEpoch { .. })), "{newer:?}");
        leader.is_fetched_in(LeaderEpoch(1)).unwrap();
        assert_eq!(leader.partition.log().high_watermark(), at(1));
    });
}

#[test]
fn record_that_the_next_leader_has_replaced_is_not_acknowledged() {
    guarded(&[Mutation::L11LateAck], || {
        let mut replica = Replica::leading(&[1, 2]);
        let committed = replica.partition.committed(at(1), replica.epoch());
        replica.begin_epoch(2);
        let epoch = replica.epoch();
        replica.partition.follow(epoch, |log| log.truncate_to(at(0))).wait_blocking().unwrap();
        replica.copy(epoch).unwrap();
        replica.partition.update_from_leader(epoch, at(1), at(0)).wait_blocking();
        assert_eq!(replica.partition.log().high_watermark(), at(1));
        let committed = committed.wait_blocking();
        assert!(matches!(committed, Err(PartitionError::FencedLeaderEpoch { .. })), "{committed:?}");
    });
}

#[test]
fn follower_drops_records_from_the_leader_of_an_earlier_epoch() {
    guarded(&[Mutation::F1OtherEpoch], || {
        let mut follower = Replica::leading(&[1, 2, 3]);
        follower.begin_epoch(2);
        let earlier = follower.epoch();
        follower.begin_epoch(3);
        let late = follower.copy(earlier);
        assert!(matches!(late, Err(PartitionError::NotFollowing { .. })), "{late:?}");
        assert_eq!(follower.partition.log().log_end_offset(), at(1));
        follower.copy(follower.epoch()).unwrap();
    });
}

#[test]
fn replaced_leader_does_not_lead_again_by_an_older_record() {
    guarded(&[Mutation::F7OldEpoch], || {
        let mut replica = Replica::leading(&[1, 2]);
        let older = replica.world.clone();
        replica.begin_epoch(2);
        replica.world = older;
        replica.apply();
        assert_not_leader(&replica.append(1).wait_blocking());
    });
}

#[test]
fn latest_offset_is_unknown_until_the_high_watermark_reaches_the_start_of_the_epoch() {
    guarded(&[Mutation::C2Early], || {
        let mut leader = Replica::leading(&[1, 2]);
        leader.begin_epoch(2);
        // Broker 2 may have committed the record, and told a client so.
        leader.begin_epoch(1);
        assert_eq!(leader.partition.latest(), None);
        leader.is_fetched_in(leader.epoch()).unwrap();
        assert_eq!(leader.partition.latest(), Some(at(1)));
    });
}
