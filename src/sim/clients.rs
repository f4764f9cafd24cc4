//! Producers and consumers: what they know, what they requested, and the answers they got.

use std::collections::BTreeMap;

use ketcd_base::types::{BrokerId, LeaderEpoch, Offset};

use super::message::{ClientKind, ClientResponse};

/// The result of an operation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum State {
    Waiting,
    Done(ClientResponse),
}

#[derive(Debug, Clone)]
pub struct Op {
    pub client: usize,
    pub partition: i32,
    pub kind: ClientKind,
    pub state: State,
    /// The latest offset that this client knew when it sent the request.
    floor: Offset,
    /// How often committed records had been lost legitimately when the request was sent. Offsets from before
    /// and after a loss are not compared.
    cuts: u64,
}

/// What a client knows about a partition.
#[derive(Debug, Clone, Copy, Default)]
pub struct PartitionView {
    pub leader: Option<BrokerId>,
    pub epoch: LeaderEpoch,
    pub position: Offset,
    latest: Offset,
    cuts: u64,
}

#[derive(Debug, Default)]
pub struct Clients {
    pub ops: BTreeMap<u64, Op>,
    pub known: BTreeMap<(usize, i32), PartitionView>,
}

impl Clients {
    /// Takes metadata from a broker. Older leader epochs are ignored, as in Kafka's clients.
    pub fn learn(
        &mut self,
        client: usize,
        partition: i32,
        leader: Option<BrokerId>,
        epoch: LeaderEpoch,
    ) -> PartitionView {
        let known = self.known.entry((client, partition)).or_default();
        if epoch >= known.epoch {
            known.leader = leader;
            known.epoch = epoch;
        }
        *known
    }

    pub fn begin(&mut self, op: u64, client: usize, partition: i32, kind: ClientKind, cuts: u64) {
        let known = self.known.entry((client, partition)).or_default();
        if known.cuts != cuts {
            *known =
                PartitionView { cuts, leader: known.leader, epoch: known.epoch, ..PartitionView::default() };
        }
        let floor = known.latest;
        self.ops.insert(op, Op { client, partition, kind, state: State::Waiting, floor, cuts });
    }

    /// Takes an answer; returns what is wrong with it.
    pub fn end(&mut self, op: u64, response: ClientResponse, cuts: u64) -> Option<String> {
        let done = self.ops.get_mut(&op)?;
        if done.state != State::Waiting {
            return None;
        }
        done.state = State::Done(response.clone());
        let known = self.known.entry((done.client, done.partition)).or_default();
        if done.cuts != cuts {
            return None;
        }
        match response {
            ClientResponse::Latest { offset, epoch } => {
                let floor = done.floor;
                known.latest = known.latest.max(offset);
                known.epoch = known.epoch.max(epoch);
                (offset < floor)
                    .then(|| format!("the latest offset decreased from {floor} to {offset} (rule C2)"))
            }
            ClientResponse::Read { from, values } => {
                let to = from.advance(u32::try_from(values.len()).unwrap());
                known.position = known.position.max(to);
                None
            }
            _ => None,
        }
    }
}
