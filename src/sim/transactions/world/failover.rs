//! Leaders that are replaced.

use super::super::network::PartitionId;
use super::{Event, World};

impl World {
    /// When etcd is back, if it is away.
    pub(super) fn outage_end(&self) -> Option<u64> {
        self.outages.iter().filter(|outage| outage.contains(&self.now)).map(|outage| outage.end).max()
    }

    /// The leader of a partition is replaced. While etcd is away, there is no election.
    pub fn crash(&mut self, place: PartitionId) {
        let outage_end = self.outage_end();
        if let Some(end) = outage_end
            && let PartitionId::Data(_) = place
        {
            return self.at(end, Event::Crash(place));
        }
        self.checker.counters.failovers += 1;
        let more = usize::try_from(self.random.below(101)).unwrap();
        let load_ms = self.random.between(2, 600);
        let epoch = match place {
            PartitionId::Transactions => {
                self.transactions.crash(more);
                self.producer_ids.fail_over();
                self.checker.failed_over();
                self.replace_senders();
                self.transactions.epoch
            }
            PartitionId::Groups => {
                self.groups.crash(more);
                self.groups.epoch
            }
            PartitionId::Data(index) => {
                self.partition(index).fail_over(more);
                return;
            }
        };
        self.at(outage_end.unwrap_or(self.now) + load_ms, Event::Begins { place, epoch });
    }
}
