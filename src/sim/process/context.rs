//! Input and output of one step of a process.

use std::collections::BTreeMap;

use ketcd_base::types::{BrokerId, LeaderEpoch, Offset};
use ketcd_metadata::keys::{Key, PartitionImage, Record};
use ketcd_replication::leader::Leader;
use ketcd_replication::reassignment::KnownHoles;
use ketcd_replication::restored::ComparedLogs;
use support::Random;

use super::Topic;
use crate::etcd::{Request, State};
use crate::message::{ClientRequest, ClientResponse, Message};
use crate::storage::Disks;
use crate::{keys, topic_id};

/// The input of a step, and the effects that the step adds.
pub struct Context<'a> {
    pub now: u64,
    pub topic: Topic,
    pub random: &'a mut Random,
    /// Only for [`Context::cluster_record`]: a process learns all else from answers and its watch.
    pub etcd_state: &'a State,
    /// After a restore of etcd: the logs that the brokers list to each other.
    pub logs: BTreeMap<i32, ComparedLogs>,
    /// The lowest `min.insync.replicas` so far. It stands for the value that brokers hold after a restore of
    /// etcd (rule E16).
    pub held_min_isr: usize,
    /// The logs of the partitions for which this process campaigns.
    pub leaderless_logs: BTreeMap<i32, ComparedLogs>,
    /// The damage that the brokers report, while this process has holes or requests of an operator.
    pub holes: BTreeMap<i32, KnownHoles>,
    /// Decides which writes are slow.
    pub disks: &'a mut Disks,
    pub ids: &'a mut u64,
    pub sends: Vec<(BrokerId, Message)>,
    pub replies: Vec<Reply>,
    pub etcd: Vec<(u64, Request)>,
    /// Partitions with a write that was passed to a storage thread.
    pub writes: Vec<i32>,
    /// Partitions whose log files are now being deleted.
    pub deletions: Vec<i32>,
    pub facts: Vec<Observation>,
    pub exit: bool,
}

/// An answer to a client.
#[derive(Debug, Clone)]
pub struct Reply {
    pub request: ClientRequest,
    pub response: ClientResponse,
    /// The leader epoch in which the sender leads or follows.
    pub in_epoch: Option<LeaderEpoch>,
    /// The size of the ISR, and the required size.
    pub isr: (usize, usize),
}

/// An event that the checker receives as it happens.
#[derive(Debug, Clone)]
pub enum Observation {
    /// A record was written to the log.
    Stored { partition: i32, index: usize, value: u64 },
    /// The high watermark of a leader advanced from `from` over these values.
    Advanced { partition: i32, epoch: LeaderEpoch, from: usize, values: Vec<u64> },
    /// A produce with acks=all was accepted: the size of the ISR, and the required size (rule L7).
    Taken { partition: i32, isr: (usize, usize) },
    /// A produce with acks=1 was accepted after the session deadline (rule L12).
    TakenLate { partition: i32 },
    /// A replica has gone offline for a repair, which cuts the intact records after its damage too.
    GaveUpRecords,
    /// The log was truncated.
    Cut { partition: i32, from: Offset, to: Offset, below_high_watermark: bool },
}

impl Context<'_> {
    /// The value of the key `cluster`.
    pub fn cluster_record(&self) -> Vec<u8> {
        self.etcd_state.keys[&keys().bytes(&Key::Cluster)].value.clone()
    }

    /// Whether the record in etcd has only this broker in its ISR.
    pub fn is_only_in_sync(&self, partition: i32, id: BrokerId) -> bool {
        let stored = self.etcd_state.keys.get(&keys().bytes(&Key::Partition(topic_id(), partition)));
        let state = stored.map(|stored| Record::<PartitionImage>::decode(&stored.value).unwrap().value);
        state.is_some_and(|state| matches!(state.isr.as_slice(), [only] if only.id == id))
    }

    pub fn id(&mut self) -> u64 {
        *self.ids += 1;
        *self.ids
    }

    pub fn send(&mut self, to: BrokerId, message: Message) {
        self.sends.push((to, message));
    }

    pub fn reply(&mut self, request: ClientRequest, response: ClientResponse) {
        self.replies.push(Reply { request, response, in_epoch: None, isr: (0, 0) });
    }

    /// Sends the answer of a leader, with its epoch and ISR size.
    pub fn reply_of(&mut self, core: &Leader, request: ClientRequest, response: ClientResponse) {
        let isr = (core.isr_size(), core.min_isr());
        self.replies.push(Reply { request, response, in_epoch: Some(core.epoch), isr });
    }

    /// Sends the answer of a follower in `epoch` to a consumer.
    pub fn reply_in(&mut self, epoch: LeaderEpoch, request: ClientRequest, response: ClientResponse) {
        self.replies.push(Reply { request, response, in_epoch: Some(epoch), isr: (0, 0) });
    }

    /// Passes a write to a storage thread, which finishes it later and in order.
    pub fn write_later(&mut self, partition: i32) {
        self.writes.push(partition);
    }

    pub fn stored(&mut self, partition: i32, index: usize, value: u64) {
        self.facts.push(Observation::Stored { partition, index, value });
    }

    pub fn cut(&mut self, partition: i32, from: Offset, to: Offset, below_high_watermark: bool) {
        self.facts.push(Observation::Cut { partition, from, to, below_high_watermark });
    }
}
