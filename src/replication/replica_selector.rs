//! Lets consumers read from followers (KIP-392). It chooses the replica that the leader recommends to a
//! consumer, and decides how a follower responds (rule C3). This module does no I/O.

use ketcd_base::types::mutation::{Mutation, mutated};
use ketcd_base::types::{BrokerId, Moment, Offset};
use ketcd_metadata::image::ClusterImage;

/// A follower that has the records at a consumer's fetch offset.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReplicaView {
    pub id: BrokerId,
    /// The follower's log end offset at its last fetch.
    pub log_end: Offset,
    /// The last time at which the follower had all records of the leader.
    pub caught_up_at: Option<Moment>,
}

/// The location of a consumer, from its request and its connection.
#[derive(Debug, Clone, Copy)]
pub struct ClientMetadata<'a> {
    /// The consumer's `client.rack`, which is empty if it has no rack.
    pub rack: &'a str,
    /// The listener to which the consumer is connected. It can connect only to the same listener of other
    /// brokers.
    pub listener: &'a str,
}

/// Returns the follower that a consumer should read from: the most caught-up of the `holders` in the
/// consumer's rack, as in Kafka's `RackAwareReplicaSelector`.
///
/// Returns `None` if the consumer should read from the leader, because the leader is in its rack or no holder
/// is.
pub fn nearest(
    image: &ClusterImage,
    leader: BrokerId,
    place: ClientMetadata<'_>,
    holders: impl Iterator<Item = ReplicaView>,
) -> Option<BrokerId> {
    let is_near = |id: BrokerId| {
        image.brokers.get(&id).is_some_and(|broker| {
            let is_reached = |name: &str| name.eq_ignore_ascii_case(place.listener);
            broker.rack.as_deref() == Some(place.rack)
                && broker.endpoints.iter().any(|endpoint| is_reached(&endpoint.listener))
        })
    };
    if place.rack.is_empty() || is_near(leader) {
        return None;
    }
    let near = holders.filter(|holder| is_near(holder.id));
    near.max_by_key(|holder| (holder.log_end, holder.caught_up_at, holder.id)).map(|holder| holder.id)
}

/// The state of a follower that decides how it responds to a consumer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReplicaOffsets {
    /// The follower's log start offset.
    pub start: Offset,
    pub high_watermark: Offset,
    /// The follower's log end offset.
    pub end: Offset,
    /// The leader's log start offset. It is `None` until the leader of this epoch has sent it, which the
    /// leader does once both logs agree.
    pub leader_start: Option<Offset>,
    /// Whether the follower is in the ISR.
    pub in_sync: bool,
}

/// A follower's response to a consumer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FollowerResponse {
    /// Return the records below the high watermark. A consumer at or above the high watermark waits for more.
    Records,
    /// Return `OFFSET_NOT_AVAILABLE`. The leader may have the offset, and the consumer goes back to the
    /// leader.
    NotAvailable,
    /// Return `OFFSET_OUT_OF_RANGE`, because the leader has deleted the offset too.
    OutOfRange,
}

/// Decides how a follower with the offsets `held` responds to a consumer that reads from `offset` (rule C3).
///
/// A follower in Apache Kafka returns `OFFSET_OUT_OF_RANGE` for every offset outside its log, and some
/// clients then reset their position without asking the leader. So ketcd returns that error only for offsets
/// that the leader has deleted too.
pub fn as_follower(held: ReplicaOffsets, offset: Offset) -> FollowerResponse {
    if mutated(Mutation::C3OutOfRange) && offset > held.high_watermark {
        return FollowerResponse::OutOfRange;
    }
    // Until its log agrees with the leader's, this replica may still truncate committed records after an
    // unclean election.
    let leader_start = held.leader_start.or_else(|| mutated(Mutation::C3OldLeader).then_some(Offset::ZERO));
    let Some(leader_start) = leader_start else { return FollowerResponse::NotAvailable };
    if offset < held.start {
        return if offset < leader_start {
            FollowerResponse::OutOfRange
        } else {
            FollowerResponse::NotAvailable
        };
    }
    // A replica outside the ISR may get no new records for a long time, so the consumer must not wait there.
    let is_behind = !held.in_sync && offset >= held.high_watermark;
    if offset > held.end || is_behind { FollowerResponse::NotAvailable } else { FollowerResponse::Records }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use ketcd_base::types::BrokerEpoch;
    use ketcd_metadata::image::{BrokerImage, Endpoint};

    use super::*;

    fn at(offset: i64) -> Offset {
        Offset::new(offset).unwrap()
    }

    /// Returns an image in which broker 1 is in rack a, and brokers 2 to 4 are in rack b. Broker 4 lacks the
    /// consumer's listener, and broker 5 has no rack.
    fn image() -> ClusterImage {
        let mut image = ClusterImage::default();
        for (id, rack, listener) in [
            (1, Some("a"), "PLAINTEXT"),
            (2, Some("b"), "PLAINTEXT"),
            (3, Some("b"), "PLAINTEXT"),
            (4, Some("b"), "INTERNAL"),
            (5, None, "PLAINTEXT"),
        ] {
            let endpoint = Endpoint {
                listener: listener.to_owned(),
                host: "h".to_owned(),
                port: 9092,
                security_protocol: "PLAINTEXT".to_owned(),
            };
            let broker = BrokerImage {
                rack: rack.map(str::to_owned),
                endpoints: vec![endpoint],
                ..BrokerImage::of(BrokerId(id), BrokerEpoch(1))
            };
            image.brokers.insert(BrokerId(id), Arc::new(broker));
        }
        image
    }

    fn chosen(leader: i32, rack: &str, holders: &[(i32, i64, u64)]) -> Option<i32> {
        let holders = holders.iter().map(|(id, log_end, caught_up_at)| ReplicaView {
            id: BrokerId(*id),
            log_end: at(*log_end),
            caught_up_at: Some(Moment::from_millis(*caught_up_at)),
        });
        let place = ClientMetadata { rack, listener: "plaintext" };
        nearest(&image(), BrokerId(leader), place, holders).map(BrokerId::get)
    }

    #[test]
    fn consumer_reads_from_most_caught_up_replica_in_its_rack() {
        assert_eq!(chosen(1, "b", &[(2, 10, 5), (3, 11, 1)]), Some(3), "the longer log");
        assert_eq!(chosen(1, "b", &[(2, 10, 5), (3, 10, 1)]), Some(2), "caught up later");
        assert_eq!(chosen(1, "b", &[(2, 10, 5), (3, 10, 5)]), Some(3));
    }

    #[test]
    fn consumer_reads_from_leader_if_no_replica_is_nearer() {
        let all = [(2, 10, 5), (3, 10, 5), (4, 10, 5), (5, 10, 5)];
        assert_eq!(chosen(1, "a", &all), None, "the leader is in its rack");
        assert_eq!(chosen(2, "b", &all), None);
        assert_eq!(chosen(1, "c", &all), None, "no replica is in its rack");
        assert_eq!(chosen(1, "", &all), None, "the consumer has no rack");
        assert_eq!(chosen(1, "b", &[(4, 10, 5)]), None, "its listener does not reach that broker");
        assert_eq!(chosen(1, "b", &[]), None, "no follower has the records");
    }

    #[test]
    fn follower_returns_out_of_range_only_for_offsets_that_the_leader_deleted() {
        let held = ReplicaOffsets {
            start: at(5),
            high_watermark: at(10),
            end: at(12),
            leader_start: Some(at(3)),
            in_sync: true,
        };
        let responses = |offsets: std::ops::RangeInclusive<i64>, held: ReplicaOffsets| {
            let mut responses: Vec<FollowerResponse> =
                offsets.map(|offset| as_follower(held, at(offset))).collect();
            responses.dedup();
            responses
        };
        assert_eq!(responses(0..=2, held), [FollowerResponse::OutOfRange]);
        assert_eq!(responses(3..=4, held), [FollowerResponse::NotAvailable], "the leader still has it");
        assert_eq!(responses(5..=12, held), [FollowerResponse::Records]);
        assert_eq!(
            responses(13..=20, held),
            [FollowerResponse::NotAvailable],
            "these records have not arrived here yet"
        );
        let without_leader_start = ReplicaOffsets { leader_start: None, ..held };
        assert_eq!(
            responses(0..=20, without_leader_start),
            [FollowerResponse::NotAvailable],
            "the new leader may not have it"
        );
        let behind = ReplicaOffsets { in_sync: false, ..held };
        assert_eq!(responses(5..=9, behind), [FollowerResponse::Records]);
        assert_eq!(
            responses(10..=12, behind),
            [FollowerResponse::NotAvailable],
            "the leader has more, and this replica may not"
        );
    }
}
