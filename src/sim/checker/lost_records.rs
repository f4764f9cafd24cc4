//! Decides whether an election that compares logs was allowed to lose an acknowledged record (rules U1, E17).

use std::collections::{BTreeMap, BTreeSet};

use ketcd_base::types::BrokerId;
use ketcd_metadata::image::ReplicaEntry;
use ketcd_metadata::keys::Key;

use super::TrueState;
use crate::etcd::Etcd;
use crate::keys;
use crate::log::Log;
use crate::node::Node;
use crate::process::Process;

/// A record's index in the log, and its value.
type StoredRecord = (usize, u64);

/// An election whose winner lacks acknowledged records.
pub(super) struct Election<'a> {
    pub partition: i32,
    pub leader: ReplicaEntry,
    pub replicas: &'a [BrokerId],
    /// The election follows a restore of etcd.
    pub by_logs: bool,
    pub etcd: &'a Etcd,
    pub nodes: &'a BTreeMap<BrokerId, Node>,
}

/// The accidents that can excuse a lost record.
pub(super) struct LossHistory<'a> {
    /// The brokers that have lost data, in order.
    pub losses: &'a [BrokerId],
    /// The number of losses that came before the last restore of etcd.
    pub forgotten: usize,
    pub min_isr: usize,
}

impl Election<'_> {
    /// Why this election must not have lost `record`; `None` if accidents excuse the loss.
    pub fn why_inexcusable(
        &self,
        record: StoredRecord,
        truth: &TrueState,
        history: &LossHistory<'_>,
    ) -> Option<String> {
        let (holders, born) = truth.holders.get(&record)?;
        let has_held = |id: &BrokerId| holders & (1 << id.get()) != 0;
        let losses: Vec<_> =
            history.losses.iter().copied().enumerate().skip(*born).filter(|(_, id)| has_held(id)).collect();
        let lossy: BTreeSet<_> = losses.iter().map(|(_, id)| *id).collect();
        let lost = format!("the record at {} is lost by the election of {}", record.0, self.leader.id);

        // After a restore, an election does without some brokers if it trusts the others. It cannot know a
        // loss that etcd has forgotten.
        let mut excused = lossy.clone();
        if self.by_logs && losses.iter().any(|(position, _)| *position < history.forgotten) {
            excused.extend(self.nodes.keys().filter(|id| has_held(id) && !self.is_registered(**id)));
        }
        if excused.len() < history.min_isr {
            return Some(format!("{lost}, only {lossy:?} lost data"));
        }

        // A winner that has crashed since never leads with this registration, and the logs are compared
        // again.
        let is_winner_running =
            self.nodes[&self.leader.id].process.as_ref().is_some_and(|it| it.me == Some(self.leader));
        if self.by_logs || !is_winner_running {
            return None;
        }

        // No run lasts as long as the wait after a power failure, so the election has compared the logs of
        // all replicas. But a delayed response to a fetch may have brought the record to a replica after that
        // comparison.
        let (last_loss, _) = losses.last()?;
        let had_it_before =
            |id: &BrokerId| truth.last_stored.get(id).is_some_and(|stored| stored <= last_loss);
        let mut intact = self.replicas.iter().filter(|id| !lossy.contains(id) && had_it_before(id));
        let holder = intact.find(|id| self.can_read(**id, record))?;
        Some(format!("{lost}, although broker {holder} has it (rule U1)"))
    }

    fn is_registered(&self, id: BrokerId) -> bool {
        self.etcd.state.keys.contains_key(&keys().bytes(&Key::BrokerLive(id)))
    }

    /// Whether a broker has this record in a log that it could lead with.
    fn can_read(&self, id: BrokerId, (index, value): StoredRecord) -> bool {
        let node = &self.nodes[&id];
        let has_failed = node.process.as_ref().is_some_and(Process::has_failed);
        let has_record = |log: &Log| log.damaged.is_none() && log.values.get(index) == Some(&value);
        !has_failed && node.log(self.partition).is_some_and(has_record)
    }
}
