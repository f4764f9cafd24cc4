//! Decides what a broker that waits to stop (rule U6) does if other brokers were asked to stop too. This
//! module does no I/O.
//!
//! If all pods of a Kubernetes StatefulSet are deleted, each pod comes back, and the brokers should restart
//! one after another. If the StatefulSet itself is deleted or scaled to 0, no pod comes back, and waiting
//! only causes a delay. A broker cannot tell these cases apart, so it waits briefly to see whether a stopped
//! broker returns.

use std::collections::BTreeSet;
use std::time::Duration;

use ketcd_base::types::{BrokerEpoch, BrokerId};
use ketcd_metadata::image::ClusterImage;

/// The time within which Kubernetes signals all pods that are deleted together.
const SIGNALLED_WITHIN: Duration = Duration::from_secs(1);
/// The time within which the broker of a new pod is expected to register.
const BACK_WITHIN: Duration = Duration::from_secs(10);

/// What a broker that was asked to stop does next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// Stop as soon as no partition needs this broker.
    StopIfSafe,
    /// Let the other brokers stop first.
    Wait,
    /// Stop without waiting any longer. All brokers were asked to stop, and the stopped brokers have not come
    /// back.
    StopNow,
}

/// What one broker has seen of the other brokers since it was asked to stop.
#[derive(Debug)]
pub struct StopOrder {
    me: BrokerId,
    /// The other brokers that were registered when this broker was asked to stop.
    others: BTreeSet<(BrokerId, BrokerEpoch)>,
    /// The other brokers that were registered at the last call of [`StopOrder::next`].
    seen: BTreeSet<(BrokerId, BrokerEpoch)>,
    /// How long this broker had been waiting when `seen` last changed.
    seen_since: Duration,
}

impl StopOrder {
    pub fn new(me: BrokerId, image: &ClusterImage) -> Self {
        let others = others(me, image);
        Self { me, seen: others.clone(), others, seen_since: Duration::ZERO }
    }

    /// Returns what the broker does next, after it has waited for `waited` in total.
    pub fn next(&mut self, image: &ClusterImage, waited: Duration) -> Step {
        let now = others(self.me, image);
        if now != self.seen {
            self.seen = now;
            self.seen_since = waited;
        }
        if self.were_all_asked(image) && waited >= self.seen_since + BACK_WITHIN {
            return Step::StopNow;
        }
        // A new StatefulSet creates its pods in the order of their numbers. It backs off for minutes if it
        // can create only some of them because old pods still exist. So the broker with the lowest id stops
        // last.
        let is_first = self.others.first().is_some_and(|(id, _)| self.me < *id);
        let follows =
            image.brokers.values().any(|live| live.id != self.me && live.waits_to_stop && !live.stopping);
        if is_first && (waited < SIGNALLED_WITHIN || follows) { Step::Wait } else { Step::StopIfSafe }
    }

    /// Returns whether all other brokers are waiting to stop, are stopping, or have stopped. A broker that
    /// has died does not count as asked.
    fn were_all_asked(&self, image: &ClusterImage) -> bool {
        let mut registered = image.brokers.values().filter(|live| live.id != self.me);
        let mut gone = self.others.difference(&self.seen);
        !self.others.is_empty()
            && registered.all(|live| live.waits_to_stop || live.stopping)
            && gone.all(|(id, epoch)| image.stopped.get(id) == Some(epoch))
    }
}

fn others(me: BrokerId, image: &ClusterImage) -> BTreeSet<(BrokerId, BrokerEpoch)> {
    image.brokers.values().filter(|live| live.id != me).map(|live| (live.id, live.epoch)).collect()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use ketcd_metadata::image::BrokerImage;

    use super::*;

    /// Returns an image with these registered brokers, each given by its id, its epoch, and whether it waits
    /// to stop. If broker 2 is missing, it has stopped cleanly in epoch 1. Any other missing broker has died.
    fn image(brokers: &[(i32, i64, bool)]) -> ClusterImage {
        let mut image = ClusterImage::default();
        image.stopped.insert(BrokerId(2), BrokerEpoch(1));
        for &(id, epoch, waits_to_stop) in brokers {
            let live = BrokerImage { waits_to_stop, ..BrokerImage::of(BrokerId(id), BrokerEpoch(epoch)) };
            image.brokers.insert(live.id, Arc::new(live));
        }
        image
    }

    const RUNNING: &[(i32, i64, bool)] = &[(0, 1, false), (1, 1, false), (2, 1, false)];

    fn step(order: &mut StopOrder, brokers: &[(i32, i64, bool)], seconds: u64) -> Step {
        order.next(&image(brokers), Duration::from_secs(seconds))
    }

    #[test]
    fn all_stop_if_the_one_that_has_stopped_stays_away() {
        let left = [(0, 1, true), (1, 1, true)];
        for (me, before) in [(0, Step::Wait), (1, Step::StopIfSafe)] {
            let order = &mut StopOrder::new(BrokerId(me), &image(RUNNING));
            assert_eq!(
                [2, 11, 12].map(|seconds| step(order, &left, seconds)),
                [before, before, Step::StopNow]
            );
        }
    }

    #[test]
    fn broker_that_is_back_gets_the_time_to_catch_up() {
        let order = &mut StopOrder::new(BrokerId(1), &image(RUNNING));
        step(order, &[(0, 1, true), (1, 1, true)], 2);
        let back = [(0, 1, true), (1, 1, true), (2, 9, false)];
        assert_eq!([8, 80].map(|seconds| step(order, &back, seconds)), [Step::StopIfSafe; 2]);
    }

    #[test]
    fn broker_that_alone_was_asked_keeps_waiting_for_a_dead_one() {
        for brokers in [&[(1, 1, false), (2, 1, true)][..], &[(2, 1, true)]] {
            let order = &mut StopOrder::new(BrokerId(2), &image(brokers));
            assert_eq!(step(order, brokers, 80), Step::StopIfSafe);
        }
    }

    #[test]
    fn broker_that_dies_during_the_wait_does_not_end_it() {
        let order = &mut StopOrder::new(BrokerId(2), &image(RUNNING));
        assert_eq!([2, 80].map(|seconds| step(order, &[(2, 1, true)], seconds)), [Step::StopIfSafe; 2]);
    }

    #[test]
    fn first_broker_waits_only_for_a_moment_if_no_other_was_asked() {
        let order = &mut StopOrder::new(BrokerId(0), &image(RUNNING));
        assert_eq!([0, 1].map(|seconds| step(order, RUNNING, seconds)), [Step::Wait, Step::StopIfSafe]);
    }
}
