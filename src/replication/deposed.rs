//! Decides what a broker that has lost etcd tells its clients, and which roles it gives up
//! (rules L12, L16, L17). This module does no I/O.
//!
//! The metadata image of such a broker no longer changes. The broker may be *deposed*, which means that its
//! registration has ended and other brokers have taken over its partitions. It would still name itself as the
//! leader indefinitely, and clients believe the broker to which they are connected. So it corrects its image
//! with the leaders that other brokers name.
//!
//! If etcd is down for all brokers, no leader epoch rises, and nothing is corrected.

use std::sync::Arc;
use std::time::Duration;

use ketcd_base::types::mutation::{Mutation, mutated};
use ketcd_base::types::{BrokerEpoch, BrokerId, Moment, TopicId};
use ketcd_client::inter_broker::Leaders;
use ketcd_client::reports::LinkReport;
use ketcd_metadata::image::{ClusterImage, PartitionImage, ReplicaEntry};
use ketcd_metadata::txn::partition_ref::PartitionRef;

/// How long this broker's image may be behind the images of all other brokers before it tests its link to
/// etcd.
const BEHIND_MAX: Duration = Duration::from_secs(2);

/// What a broker without etcd does about its session.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SessionStep {
    Keep,
    /// Give up the session. Renewals whose responses were lost may keep the lease alive in etcd, and until
    /// the lease ends, no broker accepts writes with `acks=1` for the partitions that this broker leads.
    Resign,
    /// Test whether large requests reach etcd, and give up the session if only small requests do.
    ResignIfLargeRequestsFail,
}

/// One outage of etcd, as one broker sees it.
#[derive(Debug, Default)]
pub struct EtcdOutage {
    /// Whether another broker has reported that it lacks etcd too. etcd extends all leases when it returns,
    /// so after an outage for all brokers, it proves nothing that some of them are back earlier than this
    /// one.
    affects_others: bool,
    /// Since when this broker has been fenced.
    fenced_since: Option<Moment>,
    /// Since when this broker's image has been behind the images of all brokers that respond.
    behind_since: Option<Moment>,
}

/// What a broker knows at one of its periodic checks during an outage of etcd.
#[derive(Debug, Clone, Copy)]
pub struct OutageRound<'r> {
    /// Whether this broker is fenced, for example because the deadline of its session has passed (rule E6).
    pub is_fenced: bool,
    /// The etcd revision of this broker's metadata image.
    pub revision: i64,
    /// The reports of the other brokers that respond.
    pub reports: &'r [LinkReport],
    pub session_ttl: Duration,
}

impl EtcdOutage {
    /// Notes what the broker knows now, and returns what it should do about its session (rule L17).
    pub fn observe(&mut self, round: OutageRound<'_>, now: Moment) -> SessionStep {
        self.affects_others |= round.reports.iter().any(|report| !report.has_etcd);
        let is_behind =
            round.reports.iter().all(|report| report.has_etcd && report.revision > round.revision);
        self.fenced_since = round.is_fenced.then(|| self.fenced_since.unwrap_or(now));
        self.behind_since = is_behind.then(|| self.behind_since.unwrap_or(now));

        let has_lasted = |since: Option<Moment>, time| since.is_some_and(|since| now >= since + time);
        let is_alone = !self.affects_others || mutated(Mutation::L17ResignsWithAll);
        if round.reports.is_empty() {
            SessionStep::Keep
        } else if is_alone && has_lasted(self.fenced_since, round.session_ttl / 10) {
            // The safety margin of rule E6 has passed too, so the whole TTL of the lease is over.
            SessionStep::Resign
        } else if !round.is_fenced && has_lasted(self.behind_since, BEHIND_MAX) {
            SessionStep::ResignIfLargeRequestsFail
        } else {
            SessionStep::Keep
        }
    }
}

/// Returns whether a broker's roles still come from an image that lacks its newest registration. Other
/// brokers may have taken those roles over.
pub fn has_roles_of_ended_session(registered: BrokerEpoch, applied: BrokerEpoch) -> bool {
    registered != applied && !mutated(Mutation::L12BeforeImage)
}

/// Returns whether another replica may lead a partition in place of the fenced broker `me`. Only a registered
/// replica with etcd can be elected. `lacks_etcd` says whether a broker has just reported that it has none.
pub fn may_be_replaced(at: PartitionRef<'_>, me: BrokerId, lacks_etcd: impl Fn(BrokerId) -> bool) -> bool {
    let may_lead = |id| id != me && at.image.brokers.contains_key(&id) && !lacks_etcd(id);
    at.found().is_some_and(|(_, state)| state.isr.iter().chain(&state.elr).any(|entry| may_lead(entry.id)))
}

/// What another broker reports about its metadata.
#[derive(Debug, Clone)]
pub struct PeerMetadata {
    /// The etcd revision up to which the other broker's metadata contains all changes.
    pub revision: i64,
    /// Whether this broker is registered according to the other broker's metadata.
    pub is_registered: bool,
    pub leaders: Leaders,
}

/// Why a broker does not trust its image.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outdated {
    /// Another broker knows leaders of later epochs.
    Behind,
    /// Another broker has seen this broker's registration end.
    Deposed,
    /// This broker's session has ended, and no other broker tells it who leads.
    Isolated,
}

/// An outdated metadata image, corrected with the leaders that other brokers name. No change in etcd is ever
/// computed from it.
#[derive(Debug)]
pub struct CorrectedImage {
    pub image: Arc<ClusterImage>,
    pub why: Outdated,
    lost: Vec<BrokerId>,
}

/// Returns whether a fenced broker may be on the minority side of a network partition. That is the case if
/// none of the brokers that it has `reached` has etcd, and together with them it has no majority.
///
/// `lost` is the number of brokers that it cannot reach. If they are a minority, they have more likely died
/// during an outage of etcd, and the broker keeps serving.
pub fn may_be_isolated(reached: &[Option<LinkReport>], lost: usize) -> bool {
    lost > reached.len() && !reached.iter().flatten().any(|report| report.has_etcd)
}

impl CorrectedImage {
    /// Corrects the image `own` of the broker `me` with the metadata of `peer`. `lost` lists the unreachable
    /// brokers that may have taken over unnoticed. Returns `None` if there is no reason to distrust `own`.
    pub fn new(
        own: &ClusterImage,
        me: BrokerId,
        peer: Option<&PeerMetadata>,
        lost: &[BrokerId],
    ) -> Option<Self> {
        let mut image = own.clone();
        let mut why = None;

        if let Some(peer) = peer
            && peer.revision > own.revision
            && *peer.leaders.cluster_id == *own.cluster_id
            && !mutated(Mutation::L16IgnoresEpoch)
        {
            let has_later_leaders = adopt_leaders(&mut image, me, &peer.leaders);
            if !peer.is_registered {
                why = Some(Outdated::Deposed);
            } else if has_later_leaders {
                why = Some(Outdated::Behind);
            }
        }

        if !lost.is_empty() && !mutated(Mutation::L16LeadsIsolated) {
            forget_own_leaderships(&mut image, me, lost);
            why = Some(Outdated::Isolated);
        }

        why.map(|why| Self { image: Arc::new(image), why, lost: lost.to_vec() })
    }

    /// Returns the partition state from which a replica takes its role. It equals `state`, but has no leader
    /// if the leader is in doubt. The epochs are unchanged, so the same role begins again if the doubt ends.
    pub fn role_state(&self, topic: TopicId, index: i32, state: &Arc<PartitionImage>) -> Arc<PartitionImage> {
        let is_replaced = self
            .image
            .partition(topic, index)
            .is_some_and(|corrected| corrected.leader_epoch > state.leader_epoch);
        // A follower's role ends too. Otherwise the consumers that read from it would wait indefinitely.
        if is_replaced || has_candidate_among(state, &self.lost) {
            Arc::new(PartitionImage { leader: None, ..PartitionImage::clone(state) })
        } else {
            Arc::clone(state)
        }
    }
}

fn has_candidate_among(state: &PartitionImage, brokers: &[BrokerId]) -> bool {
    state.isr.iter().chain(&state.elr).any(|entry| brokers.contains(&entry.id))
}

/// Copies the controller from `leaders` into `image`, and each partition leader that has a later epoch.
/// Returns whether there was such a leader.
fn adopt_leaders(image: &mut ClusterImage, me: BrokerId, leaders: &Leaders) -> bool {
    image.controller = leaders.controller.zip(image.controller.map(|(_, epoch)| epoch));

    let mut has_later_leaders = false;
    for named in &leaders.partitions {
        let known = image.partition(named.topic, named.partition);
        if known.is_none_or(|known| known.leader_epoch >= named.epoch) {
            continue;
        }

        let broker = named.leader.filter(|id| *id != me).and_then(|id| image.brokers.get(&id));
        let leader = broker.map(|broker| ReplicaEntry { id: broker.id, epoch: broker.epoch });
        if let Some(state) = image.partition_mut(named.topic, named.partition).map(Arc::make_mut) {
            state.leader = leader;
            state.leader_epoch = named.epoch;
            has_later_leaders = true;
        }
    }
    has_later_leaders
}

/// Removes `me` as the leader wherever one of the `lost` brokers could have been elected.
fn forget_own_leaderships(image: &mut ClusterImage, me: BrokerId, lost: &[BrokerId]) {
    let before = image.clone();
    for (topic, index, state) in before.partitions() {
        if state.leader.is_some_and(|leader| leader.id == me)
            && has_candidate_among(state, lost)
            && let Some(state) = image.partition_mut(topic.id, index)
        {
            Arc::make_mut(state).leader = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use ketcd_base::types::LeaderEpoch;
    use ketcd_client::inter_broker::PartitionLeader;
    use ketcd_client::reports::LinkState;

    use super::*;
    use crate::election::leader_now;
    use crate::testing::{World, id, secs, topic};

    fn peer_naming(leader: i32, epoch: i32) -> PeerMetadata {
        let named = PartitionLeader {
            topic: topic(),
            partition: 0,
            leader: Some(id(leader)),
            epoch: LeaderEpoch(epoch),
        };
        let leaders = Leaders { partitions: vec![named], ..Leaders::default() };
        PeerMetadata { revision: 100, is_registered: true, leaders }
    }

    fn named_leader(corrected: &CorrectedImage) -> Option<BrokerId> {
        leader_now(&corrected.image, corrected.image.partition(topic(), 0).unwrap())
    }

    /// Returns the step after two rounds that are three seconds apart. `has_etcd` is what another broker
    /// reports in each round.
    fn step_after(is_fenced: bool, revision: i64, has_etcd: [bool; 2]) -> SessionStep {
        let mut outage = EtcdOutage::default();
        let mut observe = |has_etcd, now| {
            let report = LinkReport {
                is_asked_to_stop: false,
                state: LinkState::Up,
                revision: 5,
                is_sender_registered: true,
                has_etcd,
                now_ms: None,
            };
            outage.observe(OutageRound { is_fenced, revision, reports: &[report], session_ttl: secs(9) }, now)
        };
        assert_eq!(observe(has_etcd[0], Moment::from_secs(0)), SessionStep::Keep);
        observe(has_etcd[1], Moment::from_secs(3))
    }

    #[test]
    fn fenced_broker_resigns_only_if_the_others_have_kept_etcd() {
        assert_eq!(step_after(true, 5, [true, true]), SessionStep::Resign);
        assert_eq!(step_after(true, 5, [false, true]), SessionStep::Keep);
    }

    #[test]
    fn broker_with_a_lease_tests_its_link_only_if_it_stays_behind_the_others() {
        assert_eq!(step_after(false, 4, [true, true]), SessionStep::ResignIfLargeRequestsFail);
        assert_eq!(step_after(false, 5, [true, true]), SessionStep::Keep);
        assert_eq!(step_after(false, 4, [true, false]), SessionStep::Keep);
    }

    #[test]
    fn later_leader_is_named_but_not_followed() {
        let world = World::new(&[1, 2, 3]);
        let corrected = CorrectedImage::new(&world.image, id(1), Some(&peer_naming(2, 1)), &[]).unwrap();
        assert_eq!(named_leader(&corrected), Some(id(2)));
        assert_eq!(corrected.role_state(topic(), 0, world.state()).leader, None);
    }

    #[test]
    fn later_leader_is_not_named_if_it_is_unknown_or_this_broker() {
        let world = World::new(&[1, 2, 3]);
        for leader in [1, 4] {
            let corrected = CorrectedImage::new(&world.image, id(1), Some(&peer_naming(leader, 2)), &[]);
            assert_eq!(named_leader(&corrected.unwrap()), None);
        }
    }

    #[test]
    fn same_epoch_older_metadata_and_another_cluster_correct_nothing() {
        let world = World::new(&[1, 2, 3]);
        let older = PeerMetadata { revision: 0, ..peer_naming(2, 1) };
        let mut foreign = peer_naming(2, 1);
        foreign.leaders.cluster_id = "other".to_owned();

        for peer in [peer_naming(1, 0), older, foreign] {
            assert!(CorrectedImage::new(&world.image, id(1), Some(&peer), &[]).is_none(), "{peer:?}");
        }
    }

    #[test]
    fn fenced_leader_may_be_replaced_unless_all_electable_replicas_lack_etcd() {
        let is_in_doubt = |world: &World, lacking: &[i32]| {
            may_be_replaced(world.image.at(topic(), 0), id(1), |other| lacking.contains(&other.get()))
        };
        let mut world = World::with(&[1, 2, 3, 4], |state| state.isr.truncate(3));
        assert!(is_in_doubt(&world, &[]) && is_in_doubt(&world, &[2, 4]));
        assert!(!is_in_doubt(&world, &[2, 3]));
        assert!(!is_in_doubt(&World::new(&[1]), &[]));

        world.leaves(3);
        assert!(!is_in_doubt(&world, &[2]));
    }

    #[test]
    fn isolated_broker_keeps_only_leaderships_that_nobody_else_can_take() {
        let keeps_role = |replicas: &[i32]| {
            let world = World::new(replicas);
            let corrected = CorrectedImage::new(&world.image, id(1), None, &[id(2)]).unwrap();
            corrected.role_state(topic(), 0, world.state()).leader.is_some()
        };
        assert!(keeps_role(&[1]));
        assert!(keeps_role(&[1, 3]));
        assert!(!keeps_role(&[1, 2]));
        assert!(!keeps_role(&[2, 1]));
    }
}
