//! Readers, which hide aborted transactions as Kafka's consumer does.

use std::collections::{BTreeMap, BTreeSet};

use ketcd_client::messages::FetchRequest;
use ketcd_client::messages::fetch_request::{FetchPartition, FetchTopic};
use ketcd_client::messages::fetch_response::PartitionData;
use ketcd_protocol::error::ErrorCode;
use ketcd_protocol::messages::list_offsets::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic};
use ketcd_protocol::records::marker::EndMarker;
use ketcd_protocol::records::{self, RecordView, batch};

use super::producer::label;
use super::{Clients, Connections, Failure, Need, Partition, name, succeeded};
use crate::checker::{Read, RecordId, Rule};
use crate::history::Topic;
use crate::journal::{check, fail, note, now};

/// The timestamps with which ListOffsets asks for the start and the end of a log.
pub const EARLIEST: i64 = -2;
pub const LATEST: i64 = -1;

/// A position in a topic.
pub struct Reader {
    topic: Topic,
    is_read_committed: bool,
    pub position: i64,
    /// The size of each fetch. A response that ends within a transaction needs the right list of aborted
    /// transactions too.
    most_bytes: i32,
}

impl Reader {
    /// A reader at the start of a topic.
    pub fn new(clients: &Clients, topic: Topic, is_read_committed: bool) -> Self {
        let most_bytes = clients.random(|random| random.pick(&[2_000, 10_000, 1 << 20]));
        Self { topic, is_read_committed, position: 0, most_bytes }
    }

    /// Fetches once, lets the ledger check the response, and returns its records by their offsets.
    pub async fn poll(&mut self, connections: &mut Connections) -> Result<BTreeMap<i64, RecordId>, Failure> {
        let clients = connections.clients;
        let trimmed_before = clients.ledger.borrow().trimmed(self.topic);
        let Self { position: from, is_read_committed, .. } = *self;
        let mut read = Read { from, next: from, is_read_committed, trimmed_before, ..Read::default() };

        let (leader, partition) = connections.leader(self.topic)?;
        let response = connections.call(leader, &self.request(&partition), 13).await?;
        succeeded(response.error_code)?;
        let fetched = &response.responses[0].partitions[0];
        match succeeded(fetched.error_code) {
            Ok(()) => {
                check(decode(fetched, &mut read).map_err(|error| {
                    Rule::InventedRecord.broken(format!("{} from offset {from}: {error}", self.topic))
                }));
                self.position = read.next;
            }
            Err(Failure::Refused(ErrorCode::OffsetOutOfRange)) => self.reset(connections, &mut read).await?,
            Err(failure) => return Err(failure),
        }

        read.at = now();
        let checked = clients.ledger.borrow_mut().read(self.topic, &read);
        if checked.is_err() {
            note(format_args!("broker {leader} has answered for {partition:?}: {read:?}"));
        }
        check(checked);
        Ok(read.records)
    }

    fn request(&self, partition: &Partition) -> FetchRequest {
        let wanted = FetchPartition::default()
            .with_current_leader_epoch(partition.epoch)
            .with_fetch_offset(self.position)
            .with_partition_max_bytes(self.most_bytes);
        FetchRequest::default()
            .with_max_wait_ms(500)
            .with_min_bytes(1)
            .with_isolation_level(self.is_read_committed.into())
            .with_topics(vec![
                FetchTopic::default().with_topic_id(partition.topic_id.uuid()).with_partitions(vec![wanted]),
            ])
    }

    /// Moves into the log, and makes `read` the offsets that the log has turned out to lack.
    async fn reset(&mut self, connections: &mut Connections, read: &mut Read) -> Result<(), Failure> {
        let start = list_offset(connections, self.topic, EARLIEST).await?;
        let end = list_offset(connections, self.topic, LATEST).await?;
        (read.from, read.next) =
            if start > self.position { (self.position, start) } else { (end, self.position) };
        if read.from >= read.next {
            let text =
                format!("{} from {start} to {end} has called {} out of range", self.topic, self.position);
            if !connections.clients.ledger.borrow().is_exposed(self.topic) {
                fail(Rule::FatalError.broken(text));
            }
            read.from = read.next;
        }
        self.position = self.position.clamp(start, end.max(start));
        Ok(())
    }
}

/// Reads a topic for ever, with a pause of `pause_ms` on average after each fetch.
pub async fn follow(clients: &'static Clients, topic: Topic, is_read_committed: bool, pause_ms: u64) {
    let mut connections = Connections::new(clients);
    let mut reader = Reader::new(clients, topic, is_read_committed);
    loop {
        clients.await_cue(pause_ms).await;
        // The slower a reader is, the sooner it begins again.
        if clients.random(|random| random.below(60_000) < pause_ms) {
            reader = Reader::new(clients, topic, is_read_committed);
        }
        let poll = async |connections: &mut Connections| reader.poll(connections).await;
        match connections.persist("Fetch", Need::Topic(topic), poll).await {
            Ok(_) => {}
            Err(_) if !clients.is_live(topic) || clients.ledger.borrow().is_exposed(topic) => {
                clients.until_live(topic).await;
            }
            Err(failure) => fail(Rule::FatalError.broken(format!("a reader of {topic} has got {failure}"))),
        }
    }
}

/// Reads a topic from its start, until a fetch fails or gets no further.
pub async fn reread(clients: &'static Clients, topic: Topic) -> Result<(), Failure> {
    let mut connections = Connections::new(clients);
    let mut reader = Reader::new(clients, topic, true);
    let end = clients.ledger.borrow().latest(topic);
    let mut reached = -1;
    while (reached + 1..end).contains(&reader.position) && clients.is_live(topic) {
        reached = reader.position;
        reader.poll(&mut connections).await?;
    }
    Ok(())
}

pub async fn list_offset(
    connections: &mut Connections,
    topic: Topic,
    timestamp: i64,
) -> Result<i64, Failure> {
    let (leader, partition) = connections.leader(topic)?;
    let partitions =
        vec![ListOffsetsPartition { index: 0, current_leader_epoch: partition.epoch, timestamp }];
    let topics = vec![ListOffsetsTopic { name: name(topic).0, partitions }];
    let response = connections.call(leader, &ListOffsetsRequest { topics, ..Default::default() }, 7).await?;
    let listed = response.topics[0].partitions[0];
    succeeded(listed.error.code()).map(|()| listed.offset)
}

/// Adds the records of a response that a consumer would return to `read`.
fn decode(fetched: &PartitionData, read: &mut Read) -> Result<(), String> {
    let aborted = fetched.aborted_transactions.iter().flatten();
    let mut aborted: BTreeSet<(i64, i64)> =
        aborted.map(|one| (one.first_offset, one.producer_id.0)).collect();
    let mut aborting = BTreeSet::new();

    // A response may end within a batch.
    for (header, bytes) in batch::split(&fetched.records.clone().unwrap_or_default()).map_while(Result::ok) {
        header.verify_crc(&bytes).map_err(|error| error.to_string())?;
        read.next = read.next.max(header.next_offset());
        let begun = aborted.extract_if(..(header.next_offset(), 0), |_| true);
        aborting.extend(begun.map(|(_, producer)| producer));

        let plain = records::plain(&header, &bytes)?;
        if header.is_control() {
            if EndMarker::of_records(&header, &plain).is_some_and(|marker| !marker.commits) {
                aborting.remove(&header.producer_id);
            }
        } else if !(header.is_transactional() && aborting.contains(&header.producer_id)) {
            for record in records::walk(&plain, header.record_count) {
                let record = record.map_err(|error| error.to_string())?;
                let offset = header.base_offset + i64::from(record.offset_delta);
                let id = id_of(&record).ok_or_else(|| format!("the record at {offset} has changed"))?;
                if read.records.last_key_value().is_some_and(|(last, _)| *last >= offset) {
                    return Err(format!("the offset {offset} is out of order"));
                }
                read.records.insert(offset, id);
            }
        }
    }
    read.records = read.records.split_off(&read.from);
    Ok(())
}

/// The id of a record whose key and value are as they were sent.
fn id_of(record: &RecordView<'_>) -> Option<RecordId> {
    let found = str::from_utf8(record.headers().next()?.value?).ok()?;
    let id = found.split(' ').next()?.parse().ok()?;
    (found == label(id, record.key?, record.value)).then_some(id)
}
