//! Scenarios in which records were lost, or could be, scripted on [`World`]. Each scenario passes, and fails
//! when its guard is left out. Other tests cite the scenarios by number.
//!
//! - N1: the followers are cut off, the leader goes on alone and dies (Jepsen on Kafka, 2013).
//! - N2: a follower restarts before it gets the new high watermark, truncates to its old one and becomes
//!   leader (KIP-101).
//! - N3: two hosts lose power and have different records at one offset (KIP-101).
//! - N4: after two quick failovers a log has an epoch that the leader never saw (KIP-279).
//! - N5: a follower takes a truncation offset from the leader of another epoch (KIP-320).
//! - N6: a fetch of a follower in an older epoch moves the high watermark (KIP-320).
//! - N7: after an election a follower that is behind the start of the epoch joins on a stale high watermark
//!   (KIP-320).
//! - N8: a follower leaves the ISR and comes back, and its leader sees one update (KIP-966).
//! - N9: a follower loses its disk while its addition to the ISR is on its way (KIP-903).
//! - N10: a broker that shuts down is taken back into the ISR and elected (KIP-841).
//! - N11: the last member of the ISR restarts after a power failure and is the only candidate (KIP-966).
//! - N12: all members of the ISR lose power, and one replica of the ELR is intact (KIP-966).
//! - N13: a broker restarts within its lease, and the others do not see its old registration end.
//! - N14: the high watermark moves by a smaller ISR that is proposed and then refused (KIP-497).
//! - N15: the answer to a change of the ISR comes after a newer image (KAFKA-12686).
//! - N16: a follower that may not join the ISR holds the high watermark back (KAFKA-15021).
//! - N17: the latest offset goes back after a failover (KIP-207).
//! - N18: a consumer fetches from a follower beyond its high watermark, and is reset (KIP-392).
//! - N19: a leader is paused for three leases and wakes with produce requests that wait.
//! - N20: a controller is paused in the middle of a failover and wakes when another one has finished it.
//! - N21: a transaction of the controller has no answer and takes effect late.
//! - N22: etcd is away, and then a follower dies.
//! - N23: etcd is restored from an old backup.
//! - N24: all leases end at once (etcd #15247).
//! - N25: events of a watch are lost, repeated, or come from the past.
//! - N26: the end of a transaction arrives when the next one has written (KAFKA-17754).
//! - N27: a batch arrives after the end of its transaction (KIP-890).
//! - N28: a replaced transaction coordinator writes a marker when the next transaction is open (KAFKA-9144).
//! - N29: a producer starts while the writes of the coordinator fail (KAFKA-9666).
//! - N30: the answers to markers are lost (KAFKA-19999).
//! - N31: a coordinator is replaced between the begin of a transaction and its first record.
//! - N32: a batch is sent again after a failover.
//! - N33: a coordinator is replaced before, between and after the markers of a transaction.
//! - N35: a bit is flipped in the leader's log, and the leader restarts.
//! - N40: a second process runs on a copy of a broker's disk.
//! - N41: a change of the ISR has no answer, reads show the old state, and it takes effect later.
//! - N42: the follower is away and intact, the leader has lost records and comes back first.
//! - N43: an entry of the ISR that may have lost records counts for `min.insync.replicas`.
//! - N44: an election on a stale image keeps an entry that may have lost records.
//! - N45: after a power failure the first start is killed before it registers, and the second one passes for
//!   intact.
//! - N46: a restarted leader goes on in its old epoch.
//!
//! N26 to N33 are in `src/sim/transactions/scripts.rs`.
//!
//! Not here: directory locks (rule B6), which have their own tests, and blocks of producer ids (rule T11),
//! see [`super::transactions`].

mod damage;
mod elections;
mod etcd;
mod fetching;
mod identity;
mod isr;
mod last_copy;
mod links;
mod outage;
mod reassignments;
mod restore;

use ketcd_base::types::BrokerId;
use ketcd_metadata::keys::Key;
use ketcd_metadata::txn::Operation;
pub use ketcd_replication::testing::guarded;

use super::etcd::Request;
use super::keys;
use super::message::{Body, Fetch, FetchResponse, Message};
use super::world::{Event, World};

/// A transaction of `node` that writes a partition's record, on its way to etcd.
fn changes_partition(event: &Event, node: i32) -> bool {
    let Event::Request { node: from, request, .. } = event else { return false };
    let txn = match request {
        Request::Txn(txn) | Request::AsController { txn, .. } => txn,
        _ => return false,
    };
    let partition = |operation: &Operation| match operation {
        Operation::Put { key, .. } => matches!(keys().parse(key), Ok(Key::Partition(..))),
        _ => false,
    };
    *from == BrokerId(node) && txn.operations.iter().any(partition)
}

/// A fetch on its way from a broker.
fn fetch_of(event: &Event, from: i32) -> Option<&Fetch> {
    match event {
        Event::Message { message: Message::Fetch(fetch), .. } if fetch.from.id == BrokerId(from) => {
            Some(fetch)
        }
        _ => None,
    }
}

/// An answer to a fetch on its way to a broker.
fn fetched_by(event: &Event, by: i32) -> Option<&FetchResponse> {
    match event {
        Event::Message { to, message: Message::FetchResponse(fetched), .. } if *to == BrokerId(by) => {
            Some(fetched)
        }
        _ => None,
    }
}

/// An answer that gives a broker a high watermark of at least `least`.
fn tells_high_watermark(event: &Event, to: i32, least: i64) -> bool {
    fetched_by(event, to).is_some_and(|fetched| {
        matches!(&fetched.body, Body::Records { high_watermark, .. } if high_watermark.get() >= least)
    })
}

impl World {
    /// Sends a produce to a broker, which must acknowledge it at once.
    fn acked(&mut self, broker: i32) -> u64 {
        let op = self.produce(broker, true);
        self.run(20);
        assert_eq!(self.breach(), None);
        assert!(self.is_acked(op), "{:?}", self.respond(op));
        op
    }

    /// Moves the leadership from `from` to the preferred one of the other in-sync replicas.
    fn moves_from(&mut self, from: i32) {
        self.process_mut(from).draining = true;
        self.run(150);
        self.process_mut(from).draining = false;
    }

    /// Marks the whole log of a broker as unsynced: a power failure would lose it.
    fn unsynced(&mut self, broker: i32) {
        for replica in self.process_mut(broker).replicas.values_mut() {
            replica.log.synced = 0;
        }
    }

    /// Cuts the connections between a broker and all other brokers.
    fn cut_off(&mut self, broker: i32) {
        let others: Vec<i32> = self.nodes.keys().map(|id| id.get()).filter(|id| *id != broker).collect();
        for other in others {
            self.cut_both(broker, other);
        }
    }

    /// Cuts a broker off from its leader until it leaves the ISR. No record that it lacks is acknowledged.
    fn falls_behind(&mut self, broker: i32, leader: i32) {
        self.cut_off(broker);
        self.produce(leader, false);
        self.run(800);
        assert!(!self.isr().contains(&broker), "{:?}", self.record());
    }

    /// Restores the connections between two brokers.
    fn mend_both(&mut self, one: i32, other: i32) {
        self.mend(one, other);
        self.mend(other, one);
    }

    fn values(&self, broker: i32) -> &[u64] {
        &self.replica(broker).log.values
    }

    /// Ends every fault; all partitions must recover.
    #[track_caller]
    fn ends_well(&mut self) {
        assert_eq!(self.settle(), Ok(()));
        assert_eq!(self.checker().counters.acked_lost, 0, "acknowledged records are lost");
    }
}
