//! Decides which brokers may get the replicas of new partitions, both for automatic placement and for a
//! manual assignment.
//!
//! Offline brokers may get replicas, as in Apache Kafka. Otherwise a cluster of three could create no topic
//! with three replicas during a rolling upgrade. Such a replica begins outside the ISR, and its broker copies
//! the log when it returns.

use ketcd_base::types::{BrokerId, words};
use ketcd_controller::placement::{Candidate, Round};
use ketcd_metadata::image::{ClusterImage, TopicImage};
use ketcd_protocol::error::ErrorCode;

use super::leaving::is_leaving;
use super::refusals;
use super::topics::invalid_assignment;
use crate::errors::ApiError;

/// The brokers that may get new replicas. A later group is used only if the earlier ones are too few.
#[derive(Debug, Default)]
pub struct Hosts {
    /// These brokers run and accept leaderships.
    ready: Vec<Candidate>,
    /// These brokers run, but are being drained or have no writable disk.
    reluctant: Vec<Candidate>,
    /// These brokers are offline or shutting down, and are expected back.
    offline: Vec<Candidate>,
}

impl Hosts {
    pub fn of(image: &ClusterImage) -> Self {
        let unregistered = image.broker_meta.keys().filter(|id| !image.brokers.contains_key(*id));

        let mut hosts = Self::default();
        for id in image.brokers.keys().chain(unregistered).copied() {
            if why_unfit(image, id).is_some() {
                continue;
            }
            let group = match image.brokers.get(&id) {
                Some(live) if live.accepts_leadership() => &mut hosts.ready,
                _ if runs(image, id) => &mut hosts.reluctant,
                _ => &mut hosts.offline,
            };
            group.push(Candidate { id, location: image.location_of(id) });
        }
        hosts
    }

    /// The brokers that run.
    pub fn running(&self) -> impl Iterator<Item = BrokerId> {
        self.ready.iter().chain(&self.reluctant).map(|broker| broker.id)
    }

    /// The brokers that are offline or shutting down.
    pub fn offline(&self) -> impl Iterator<Item = BrokerId> {
        self.offline.iter().map(|broker| broker.id)
    }

    /// How many of the brokers are not leaving the cluster, whether they run or not.
    pub fn count_staying(&self, image: &ClusterImage) -> usize {
        self.running().chain(self.offline()).filter(|id| !is_leaving(image, *id)).count()
    }

    /// Places the partitions of a new topic, or adds partitions to an `existing` topic. Each first replica is
    /// on a running broker.
    pub(super) fn place(
        &self,
        existing: Option<&TopicImage>,
        partitions: i32,
        factor: i32,
        start: usize,
    ) -> Result<Vec<Vec<BrokerId>>, ApiError> {
        let existing = existing.into_iter().flat_map(|topic| &topic.partitions);
        let round = Round::new(&self.ready).or_else(&self.reluctant).or_else(&self.offline);
        let round = round.beside(existing.map(|partition| partition.replicas.as_slice()));
        let placed = round.place(partitions, factor, start)?;

        if self.running().next().is_none() {
            let message =
                "All brokers are offline or shutting down, or have all their log directories cordoned.";
            return Err(ApiError::new(ErrorCode::InvalidReplicationFactor, message));
        }
        Ok(placed)
    }
}

fn runs(image: &ClusterImage, id: BrokerId) -> bool {
    image.brokers.get(&id).is_some_and(|live| !live.stopping)
}

/// Why a known broker must not get new replicas, as the end of a sentence that names it.
fn why_unfit(image: &ClusterImage, id: BrokerId) -> Option<&'static str> {
    if image.brokers.get(&id).is_some_and(|live| live.is_cordoned()) {
        Some("whose log directories are cordoned")
    } else if !runs(image, id) && is_leaving(image, id) {
        Some("which is offline and is leaving the cluster")
    } else {
        None
    }
}

/// Checks a manual assignment. Each partition needs the same number of distinct brokers, of which at least
/// one runs.
pub(super) fn check_assignment(image: &ClusterImage, assignment: &[Vec<BrokerId>]) -> Result<(), ApiError> {
    let invalid = |text: String| Err(invalid_assignment(text));
    let Some(first) = assignment.first() else { return invalid("it has no partitions".to_owned()) };

    for (index, replicas) in assignment.iter().enumerate() {
        if replicas.is_empty() {
            return invalid(format!("partition {index} has no replicas"));
        }
        refusals::check_replicas(replicas, |id| image.knows(id))?;
        if replicas.len() != first.len() {
            let has = words::count(replicas.len(), "replica");
            return invalid(format!("partition {index} has {has}, others {}", first.len()));
        }
        if let Some((id, why)) = replicas.iter().find_map(|id| Some((id, why_unfit(image, *id)?))) {
            return invalid(format!("partition {index} names broker {id}, {why}"));
        }
        if !replicas.iter().any(|id| runs(image, *id)) {
            return invalid(format!(
                "all brokers of partition {index} are offline or shutting down, so none could lead it"
            ));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use ketcd_base::types::BrokerEpoch;
    use ketcd_metadata::image::{BrokerImage, ConfigEntity};

    use super::*;
    use crate::admin::leaving::LEAVING;

    /// Broker 1 is ready, 2 is being drained, 3 is offline, 4 shuts down, and 5 is offline and leaving.
    fn image() -> ClusterImage {
        let mut image = ClusterImage::default();
        for id in [1, 2, 4] {
            let live = BrokerImage::of(BrokerId(id), BrokerEpoch(9));
            let live = BrokerImage { draining: id > 1, stopping: id == 4, ..live };
            image.brokers.insert(BrokerId(id), Arc::new(live));
        }
        for id in 1..=5 {
            image.broker_meta.insert(BrokerId(id), Arc::default());
        }
        let leaving = [(LEAVING.to_owned(), "true".to_owned())];
        image.configs.insert(ConfigEntity::Broker(BrokerId(5)), Arc::new(leaving.into()));
        image
    }

    #[test]
    fn offline_brokers_get_replicas_last_and_one_that_is_leaving_gets_none() {
        let place = |factor| Hosts::of(&image()).place(None, 2, factor, 0);
        let ids = |ids: [i32; 3]| ids.map(BrokerId).to_vec();

        let mut placed = place(3).unwrap();
        placed.sort();
        assert_eq!(placed, [ids([1, 2, 3]), ids([1, 2, 4])]);
        assert_eq!(place(5).unwrap_err().code, ErrorCode::InvalidReplicationFactor);
    }

    #[test]
    fn nothing_is_placed_without_a_running_broker() {
        let mut image = image();
        image.brokers.clear();

        assert!(
            Hosts::of(&image).place(None, 1, 1, 0).unwrap_err().message.contains("All brokers are offline")
        );
    }

    #[test]
    fn manual_assignment_may_name_offline_brokers_that_stay_beside_a_running_one() {
        let check = |ids: [i32; 2]| check_assignment(&image(), &[ids.map(BrokerId).to_vec()]);

        assert!(check([3, 1]).is_ok());
        assert!(check([3, 4]).unwrap_err().message.contains("none could lead it"));
        assert!(check([1, 5]).unwrap_err().message.contains("is leaving"));
    }
}
