//! A follower returns after its leader has deleted the records at which their logs diverge (rule F8).

use ketcd_log::testing::{NOW, build};

use super::*;

const TRANSACTIONAL: i16 = 0x10;
const LEADER_START: i64 = 5;

/// Returns a leader of epoch 2, which has deleted all its records.
fn trimmed_leader() -> Replica {
    let leader = Replica::new(0, 1, &topic_config());
    fill(&leader.partitions[0], &[(1, 0), (2, 1)], LEADER_START);
    leader.take(&image(&[]), &record(0, 2, &[0]));
    let log = leader.partitions[0].log();
    log.update_high_watermark(at(LEADER_START));
    log.delete_records_before(at(LEADER_START), "a test").wait_blocking().unwrap();
    leader
}

/// Returns the leader of epoch 1, whose log ends at `end`. Only its first record is committed, and that
/// record begins a transaction.
fn former_leader(end: i64) -> Replica {
    let replica = Replica::new(ME, 1, &topic_config());
    let log = replica.partitions[0].log();
    let builder = BatchBuilder::new().producer(7, 0, 0).attributes(TRANSACTIONAL).leader_epoch(1);
    log.append_as_follower(build(builder, NOW, &[b"open"]), LeaderEpoch(1)).wait_blocking().unwrap();
    log.update_high_watermark(at(1));
    fill(&replica.partitions[0], &[(1, 1)], end);
    replica
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn former_leader_forgets_the_transaction_whose_marker_was_trimmed() {
    // An outdated image still shows this broker in the ISR.
    for isr in [&[0][..], &[0, ME]] {
        for end in [LEADER_START - 1, LEADER_START, LEADER_START + 3] {
            let leader = trimmed_leader();
            let follower = former_leader(end);
            let socket = Leader::new(leader.partitions.clone()).serve().await;
            lead(&leader.partitions[0], 2, &["new"]);
            leader.partitions[0].log().update_high_watermark(at(LEADER_START + 1));

            let fetchers = fetchers_with(keys());
            follow(&fetchers, &follower, &image(&[(0, &socket.address)]), &record(0, 2, isr));
            let log = follower.partitions[0].log();
            eventually("the follower has the new record", async || log.high_watermark() > at(LEADER_START))
                .await;

            assert_eq!(log.last_stable_offset(), at(LEADER_START + 1), "{isr:?}, {end}");
            assert_eq!(follower.dirs.expiring_strays(|id| id == topic()).len(), 0, "{isr:?}, {end}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_that_cannot_be_compared_after_an_unclean_election_are_set_aside() {
    for end in [LEADER_START, LEADER_START + 3] {
        let leader = trimmed_leader();
        let follower = former_leader(end);
        let socket = Leader::new(leader.partitions.clone()).serve().await;
        lead(&leader.partitions[0], 2, &["new"]);
        leader.partitions[0].log().update_high_watermark(at(LEADER_START + 1));

        let state = PartitionImage { unclean_epoch: Some(LeaderEpoch(2)), ..(*record(0, 2, &[0])).clone() };
        let fetchers = fetchers_with(keys());
        follow(&fetchers, &follower, &image(&[(0, &socket.address)]), &Arc::new(state));
        let log = follower.partitions[0].log();
        eventually("the follower has the new record", async || log.high_watermark() > at(LEADER_START)).await;

        assert_eq!(log.last_stable_offset(), at(LEADER_START + 1));
        assert_eq!(follower.dirs.expiring_strays(|id| id == topic()).len(), 1);
    }
}
