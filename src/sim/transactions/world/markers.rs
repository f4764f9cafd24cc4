//! The rounds in which coordinators send markers.

use ketcd_coordinator::transaction::command::Command;
use ketcd_protocol::state_id::StateId;

use super::super::network::{Caller, PartitionId, Request, Response};
use super::{Event, REQUEST_TIMEOUT_MS, World};

impl World {
    pub(super) fn round(&mut self, task: u64) {
        let Some(sender) = self.senders.all.get_mut(&task) else { return };
        if sender.ends_at.is_some_and(|at| at <= self.now) {
            self.senders.all.remove(&task);
            return;
        }
        let places = sender.next_round();
        let round = sender.round;
        if places.is_empty() {
            return self.round_over(task);
        }
        for place in places {
            self.send_marker(task, round, place, StateId::default());
        }
        self.at(self.now + REQUEST_TIMEOUT_MS, Event::RoundOver { task, round });
        if self.random.chance(self.fragile) {
            let ms = self.random.below(8);
            self.at(self.now + ms, Event::Crash(PartitionId::Transactions));
        }
    }

    /// A marker keeps no order with other messages, because an abandoned request may arrive at any time.
    fn send_marker(&mut self, task: u64, round: u64, place: PartitionId, named: StateId) {
        let sender = self.senders.all.get(&task).filter(|sender| sender.waits_for(round, place));
        let Some(end) = sender.map(|sender| sender.marker(named)) else { return };
        let caller = Caller::Marker { task, round, place };
        self.send(None, &Event::Request { place, request: Request::Marker(end), caller });
    }

    pub(super) fn marker_answered(&mut self, task: u64, round: u64, place: PartitionId, response: &Response) {
        match *response {
            Response::OtherTransaction(open) => self.send_marker(task, round, place, open),
            Response::Code(code) => {
                let sender = self.senders.all.get_mut(&task);
                if sender.is_some_and(|sender| sender.answered(round, place, code)) {
                    self.round_over(task);
                }
            }
            Response::Continue(_) => unreachable!("only a producer gets this answer"),
        }
    }

    /// A replaced coordinator may go on for a while, also after its process was paused.
    pub(super) fn replace_senders(&mut self) {
        let paused_ms = self.random.pick(&[0, 0, 1_000, 3_000]);
        let learns_ms = self.random.pick(&[0, 500, 3_000]);
        for task in self.senders.replaced(self.now + paused_ms + learns_ms) {
            if paused_ms > 0 {
                self.round_later(task, paused_ms);
            }
        }
    }

    /// Abandons the present round, whose answers then do not count any more.
    fn round_later(&mut self, task: u64, pause_ms: u64) {
        let Some(sender) = self.senders.all.get_mut(&task) else { return };
        sender.round += 1;
        self.at(self.now + pause_ms, Event::Round { task });
    }

    pub(super) fn round_over(&mut self, task: u64) {
        let Some(sender) = self.senders.all.get_mut(&task) else { return };
        if !sender.missing.is_empty() {
            let pause = sender.pause();
            return self.round_later(task, pause);
        }
        let Some(sender) = self.senders.all.remove(&task) else { return };
        let epoch = sender.task.coordinator_epoch;
        self.transactions.tell(self.now, epoch, Command::MarkersWritten(sender.task));
    }
}
