//! Actions from outside on a running cluster: topic configuration, copied disks, failed disks, flipped bits.

use ketcd_base::types::BrokerId;
use ketcd_metadata::image::ConfigEntity;
use ketcd_metadata::keys::{ConfigValue, Key, Record};
use ketcd_metadata::txn::GuardedTxn;

use super::{Event, World};
use crate::controller::AdminRequest;
use crate::etcd::Request;
use crate::node::Loss;
use crate::process::MIN_ISR;
use crate::{keys, topic_name};

/// The broker number of the node that runs on a copied disk. No real broker has it.
const COPY: BrokerId = BrokerId(9);

#[derive(Debug, Clone, Copy)]
pub enum ExternalEvent {
    /// Changes `min.insync.replicas` of the topic.
    MinIsr(usize),
    /// Copies the disk of a broker and starts a process on the copy.
    Copy(BrokerId),
    /// Removes the copy.
    CopyEnds,
    /// Assigns a partition again to a broker from which it was moved away.
    MoveBack(BrokerId, i32),
    /// The log directory of a broker fails while the process runs.
    DirectoryFails(BrokerId),
    /// A process dies, and its logs are damaged or removed before the next one starts.
    Damage(BrokerId, Loss),
    /// The scrub of a running broker finds damaged records.
    Scrub(BrokerId),
}

impl World {
    /// All brokers, without the copy.
    pub fn brokers(&self) -> Vec<BrokerId> {
        self.nodes.iter().filter(|(id, node)| **id == node.id).map(|(id, _)| *id).collect()
    }

    pub(super) fn apply_external_event(&mut self, external: ExternalEvent) {
        match external {
            _ if self.chaos.is_none() => {} // every fault has ended
            ExternalEvent::MinIsr(min) => self.configure(min),
            ExternalEvent::Copy(id) => {
                self.copy_disk(id.get(), COPY.get());
                self.start(COPY);
                let at = self.now + 1_500;
                self.at(at, Event::External(ExternalEvent::CopyEnds));
            }
            ExternalEvent::CopyEnds => self.remove_copy(),
            ExternalEvent::MoveBack(id, partition) => {
                let mut replicas = self.checker.truths[&partition].record.replicas.clone();
                if !replicas.contains(&id) {
                    replicas.push(id);
                    self.wish(&AdminRequest::Reassign(partition, replicas), Some(id));
                }
            }
            ExternalEvent::DirectoryFails(id) => self.fail_directory(id),
            ExternalEvent::Damage(id, loss) => {
                self.crash(id, loss);
                let at = self.now + self.random.between(5, 400);
                self.at(at, Event::Start { node: id });
            }
            ExternalEvent::Scrub(id) => self.scrub(id),
        }
    }

    /// The scrub finds a damaged record in each log of a broker (rule S9).
    pub fn scrub(&mut self, id: BrokerId) {
        self.note(|| format!("-- the scrub of {id} finds damaged records"));
        self.checker.lost(id);
        self.act(id, None, |process, _, context| {
            for replica in process.replicas.values_mut().filter(|replica| !replica.log.values.is_empty()) {
                let records = u64::try_from(replica.log.values.len()).unwrap();
                let from = usize::try_from(context.random.below(records)).unwrap();
                replica.log.scrubbed = Some(from);
            }
        });
    }

    /// Sets `min.insync.replicas`. A broker uses the value once its image has it.
    pub fn configure(&mut self, min: usize) {
        let entries = [(MIN_ISR.to_owned(), min.to_string())].into();
        let key = keys().bytes(&Key::Config(ConfigEntity::Topic(topic_name())));
        let change = GuardedTxn::new("configuration").put(key, Record::new(ConfigValue { entries }).encode());
        let now = self.now;
        self.note(|| format!("-- {MIN_ISR}={min}"));
        self.checker.configured(min);
        self.etcd.handle(Request::Txn(change), now);
        self.etcd_has_written(None);
    }

    /// Makes all log directories of a broker fail (rule B5).
    pub fn fail_directory(&mut self, id: BrokerId) {
        self.note(|| format!("-- the log directory of {id} fails"));
        self.checker.lost(id);
        self.act(id, None, |process, disk, context| {
            disk.error = true;
            process.fail_directory(context);
        });
    }

    /// Removes a copy of a broker once it has registered, because the checker would mistake the copy's logs
    /// for the original's logs.
    pub(super) fn look_at_copy(&mut self, id: BrokerId) {
        let registered = self.nodes[&id].process.as_ref().is_some_and(|process| process.held().is_some());
        if id == COPY && registered && self.chaos.is_some() {
            self.remove_copy();
        }
    }

    /// Removes the copy and its events.
    pub fn remove_copy(&mut self) {
        if self.nodes.remove(&COPY).is_some() {
            self.backlog.remove(&COPY);
            self.watching.remove(&COPY);
            self.queue.retain(|_, event| !concerns(event, COPY));
        }
    }

    /// Rule B7: a session may be ended only by its own process, or by a broker that saw that process dead.
    pub(super) fn look_at_end(&mut self, by: BrokerId, lease: i64) {
        let holds = |id: &BrokerId| {
            let process = self.nodes[id].process.as_ref();
            process.and_then(|process| process.held()).is_some_and(|held| held.lease == lease)
        };
        let whose = self.nodes.keys().find(|id| **id != by && holds(id));
        if let Some(whose) = whose.copied() {
            self.checker.say(format!(
                "the process on host {by} ends the session of the one on host {whose} (rule B7)"
            ));
        }
    }
}

fn concerns(event: &Event, id: BrokerId) -> bool {
    match event {
        Event::Tick { node, .. }
        | Event::Request { node, .. }
        | Event::EtcdResponse { node, .. }
        | Event::Timeout { node, .. }
        | Event::Watch { node, .. }
        | Event::PowerAtClose { node }
        | Event::Start { node } => *node == id,
        Event::Message { to, from, .. } => *to == id || *from == Some(id),
        _ => false,
    }
}
