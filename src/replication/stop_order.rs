//! What a broker that waits to stop (rule U6) does if others were asked to stop too. Pure.
//!
//! Where all pods of a StatefulSet are deleted, each one comes back, and the brokers restart one after the other. Where the StatefulSet itself
//! is deleted or scaled to 0, none comes back, and waiting only delays what follows. A broker cannot tell these apart, so it waits briefly.

use std::collections::BTreeSet;
use std::time::Duration;

use ketcd_base::types::{BrokerEpoch, BrokerId};
use ketcd_metadata::image::ClusterImage;

/// The time in which Kubernetes signals all pods that are deleted together.
const SIGNALLED_WITHIN: Duration = Duration::from_secs(1);
/// The time in which the broker of a new pod registers.
const BACK_WITHIN: Duration = Duration::from_secs(10);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// Stop as soon as no partition needs this broker.
    StopIfSafe,
    /// Let the others go first.
    Wait,
    /// All brokers were asked to stop, and those that have stopped stay away.
    StopNow,
}

/// The view of one broker, from the moment at which it was asked to stop.
#[derive(Debug)]
pub struct StopOrder {
    me: BrokerId,
    /// The other brokers at that moment.
    others: BTreeSet<(BrokerId, BrokerEpoch)>,
    /// The other brokers as seen last, and since when.
    seen: BTreeSet<(BrokerId, BrokerEpoch)>,
    seen_since: Duration,
}

impl StopOrder {
    pub fn new(me: BrokerId, image: &ClusterImage) -> Self {
        let others = others(me, image);
        Self { me, seen: others.clone(), others, seen_since: Duration::ZERO }
    }

    /// What to do after a wait of `waited`.
    pub fn next(&mut self, image: &ClusterImage, waited: Duration) -> Step {
        let now = others(self.me, image);
        if now != self.seen {
            self.seen = now;
            self.seen_since = waited;
        }
        if self.were_all_asked(image) && waited >= self.seen_since + BACK_WITHIN {
            return Step::StopNow;
        }
        // A new StatefulSet creates its pods in the order of their numbers, and backs off for minutes if it gets only some of them because
        // the old ones still exist. So the first broker goes last.
        let is_first = self.others.first().is_some_and(|(id, _)| self.me < *id);
        let follows =
            image.brokers.values().any(|live| live.id != self.me && live.waits_to_stop && !live.stopping);
        if is_first && (waited < SIGNALLED_WITHIN || follows) { Step::Wait } else { Step::StopIfSafe }
    }

    /// Whether the other brokers wait to stop or have stopped. One that has died was not asked.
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

    /// The registered brokers: id, epoch, and whether it waits to stop. Broker 2 has stopped in its first epoch, and others have died.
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
