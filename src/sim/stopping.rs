//! Graceful stop: flags, handover of leaderships, removal from the ISRs, synced logs, the clean-shutdown
//! marker, the end of the session (rules U5, B1).

use ketcd_base::types::BrokerId;
use ketcd_base::types::mutation::{Mutation, mutated};
use ketcd_metadata::image::{ClusterImage, ReplicaEntry};
use ketcd_metadata::txn::partitions::{PartitionChange, Precondition};
use ketcd_replication::election::{self, LeaderTransfer};

use super::etcd::Request;
use super::process::{Context, Process, Topic, election_of};
use super::topic_id;

/// How long the other brokers may take to accept the leaderships and to remove this broker from the ISRs.
const LEAVE_MAX: u64 = 700;
/// Time between the steps of closing: a power failure may occur in between.
const STEP: u64 = 40;

/// The phase of a graceful stop.
#[derive(Debug, Clone, Copy)]
pub enum Stop {
    /// Leaderships are handed over; then the broker registers that it is stopping, and leaves the ISRs.
    Leaving { since: u64, stopping: bool },
    /// Roles have ended; the first of the two final writes happens at `at`.
    First { at: u64 },
    /// The second final write happens at `at`, then the process ends.
    Second { at: u64 },
}

impl Stop {
    /// Whether the registration has the stopping flag.
    pub const fn is_stopping(&self) -> bool {
        !matches!(self, Self::Leaving { stopping: false, .. })
    }

    /// Whether all roles have ended.
    pub const fn is_closing(&self) -> bool {
        !matches!(self, Self::Leaving { .. })
    }
}

/// The change that hands over a leadership of `me`.
pub fn hand_over(
    image: &ClusterImage,
    partition: i32,
    me: ReplicaEntry,
    to: BrokerId,
    leaving: Option<BrokerId>,
    topic: Topic,
) -> Option<PartitionChange> {
    let hand_over = LeaderTransfer {
        to,
        sender: Precondition::BrokerEpochCurrent(me),
        leaving,
        min_insync_replicas: topic.min_isr,
        why: "stops or drains",
    };
    election::hand_over(image.at(topic_id(), partition), hand_over)
}

impl Process {
    /// Takes the next step of a stop.
    pub fn stop_on(&mut self, me: ReplicaEntry, context: &mut Context<'_>) {
        let Some(Stop::Leaving { since, stopping }) = self.stop else { return };
        let late = context.now >= since + LEAVE_MAX;
        if !stopping {
            let draining = self.image.brokers.get(&me.id).is_some_and(|live| live.draining);
            let leads = self.states().any(|state| {
                state.leader == Some(me) && election::successor(&self.image, state, me.id).is_some()
            });
            if late || draining && !leads {
                self.stop = Some(Stop::Leaving { since, stopping: true });
            }
            return;
        }
        let announced = self.image.brokers.get(&me.id).is_some_and(|live| live.stopping);
        let relied_on = self.states().any(|state| {
            let led_elsewhere =
                state.leader.is_some_and(|leader| leader.id != me.id && self.image.is_registered(leader));
            led_elsewhere && state.isr.iter().any(|entry| entry.id == me.id)
                || state.leader == Some(me) && election::successor(&self.image, state, me.id).is_some()
        });
        if late || announced && !relied_on {
            for replica in self.replicas.values_mut() {
                replica.step_down(context);
                replica.role = super::replica::Role::Idle;
            }
            self.stop = Some(Stop::First { at: context.now + STEP });
        }
    }

    fn states(&self) -> impl Iterator<Item = &std::sync::Arc<ketcd_metadata::image::PartitionImage>> {
        self.replicas.keys().filter_map(|partition| election_of(&self.image, *partition))
    }

    /// Takes the next step of closing.
    pub fn close_on(&mut self, disk: &mut super::node::Disk, context: &mut Context<'_>) {
        let marker_first = mutated(Mutation::B1MarkerFirst);
        match self.stop {
            Some(Stop::First { at }) if at <= context.now => {
                self.close_step(marker_first, disk, context);
                self.stop = Some(Stop::Second { at: context.now + STEP });
            }
            Some(Stop::Second { at }) if at <= context.now => {
                self.close_step(!marker_first, disk, context);
                if let Some(held) = self.held() {
                    let lease = held.lease;
                    let id = context.id();
                    context.etcd.push((id, Request::Revoke { lease }));
                }
                context.exit = true;
            }
            _ => {}
        }
    }

    fn close_step(&mut self, marker: bool, disk: &mut super::node::Disk, context: &mut Context<'_>) {
        if self.has_failed() {
            return; // nothing can be written any more
        }
        if marker {
            disk.marker = disk.precondition.map(|(_, epoch)| epoch);
        } else {
            for replica in self.replicas.values_mut() {
                while replica.written(context) {}
                replica.log.sync();
                replica.log.checkpoint = replica.high_watermark.get();
            }
        }
    }
}
