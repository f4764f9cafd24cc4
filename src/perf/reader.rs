//! Reads a partition without decoding its records: only batch headers, to find the next offset and to detect
//! missing batches.

use std::time::Duration;

use bytes::Bytes;
use ketcd_client::BrokerConn;
use ketcd_client::inter_broker::{offsets_of_topic, offsets_request};
use ketcd_operations::client::leader;
use ketcd_operations::client::offsets::START;
use ketcd_operations::client::records::{fetch_request, version_max};
use ketcd_operations::prelude::*;
use ketcd_protocol::records::batch::{BatchError, split};

/// How long a broker may wait for a record.
const WAIT: Duration = Duration::from_millis(500);

/// A connection that reads one partition.
pub struct PartitionReader {
    peer: BrokerConn,
    topic: MetadataResponseTopic,
    partition: i32,
    version: i16,
    bytes_max: i32,
    checks_crc: bool,
    /// The offset to fetch next.
    pub next: i64,
}

impl PartitionReader {
    /// Connects to the leader of a partition.
    pub async fn connect(
        cluster: &Cluster,
        topic: &MetadataResponseTopic,
        partition: i32,
        next: i64,
    ) -> Outcome<Self> {
        let peer = cluster.open(leader(topic, partition)?).await?;
        let version = peer.version_of::<FetchRequest>()?.min(version_max(topic));
        let topic = topic.clone();
        Ok(Self { peer, topic, partition, version, bytes_max: 1 << 20, checks_crc: true, next })
    }

    /// Sets the most bytes of a fetch, and whether the CRC of each batch is checked.
    pub fn with(mut self, bytes_max: i32, checks_crc: bool) -> Self {
        self.bytes_max = bytes_max;
        self.checks_crc = checks_crc;
        self
    }

    /// Moves to the start of the log, if retention has deleted the next records. Returns whether it did.
    pub async fn skip_deleted(&mut self) -> Outcome<bool> {
        let topic = offsets_of_topic(&name_of(&self.topic), [self.partition].into_iter(), START);
        let response = self.peer.call(&offsets_request(vec![topic])).await?;
        let start = response.topics.iter().flat_map(|topic| &topic.partitions).map(|it| it.offset).next();

        let Some(start) = start.filter(|start| *start > self.next) else { return Ok(false) };
        self.next = start;
        Ok(true)
    }

    /// Fetches once.
    pub async fn fetch(&mut self) -> Outcome<Fetched> {
        let request = fetch_request(&self.topic, [(self.partition, self.next)], self.bytes_max, WAIT);
        let response = self.peer.call_at(&request, self.version).await?;
        let place = || format!("{}-{}", name_of(&self.topic), self.partition);
        let partition = response.responses.into_iter().flat_map(|topic| topic.partitions).next();
        let code = partition.as_ref().map_or(response.error_code, |partition| partition.error_code);
        check("fetch", code, None).map_err(|error| error.at(place()))?;
        let records = partition.and_then(|partition| partition.records).unwrap_or_default();
        let fetched = walk(&records, self.next, self.checks_crc);
        let fetched = fetched.map_err(|why| Error::failure(why).at(place()))?;
        self.next = fetched.next;
        Ok(fetched)
    }
}

/// What a fetch returned.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Fetched {
    /// The offset to fetch next.
    pub next: i64,
    /// Records in whole batches.
    pub records: u64,
    /// Bytes of whole batches.
    pub bytes: u64,
}

/// Reads the headers of the batches in `records`, which were fetched from offset `next`.
fn walk(records: &Bytes, next: i64, check_crc: bool) -> Result<Fetched, String> {
    let mut seen = Fetched { next, records: 0, bytes: 0 };
    for batch in split(records) {
        let (header, batch) = match batch {
            Ok(batch) => batch,
            // The fetch limit may cut off the last batch.
            Err(BatchError::Truncated { .. }) => break,
            Err(error) => return Err(format!("after offset {}: {error}", seen.next)),
        };
        // Only the first batch may begin before the requested offset.
        if header.base_offset > seen.next || header.base_offset < seen.next && seen.bytes > 0 {
            return Err(format!("offset {} comes where {} is expected", header.base_offset, seen.next));
        }
        if check_crc {
            header
                .verify_crc(&batch)
                .map_err(|error| format!("batch at offset {}: {error}", header.base_offset))?;
        }
        seen.next = header.next_offset();
        seen.records += u64::try_from(header.record_count).unwrap_or_default();
        seen.bytes += batch.len() as u64;
    }
    Ok(seen)
}

#[cfg(test)]
mod tests {
    use ketcd_protocol::records::{BatchBuilder, NewRecord};

    use super::*;

    fn batch(base_offset: i64, records: i32) -> Vec<u8> {
        let mut builder = BatchBuilder::new().base_offset(base_offset);
        (0..records)
            .for_each(|_| builder.push(NewRecord { value: Some(b"v"), ..NewRecord::default() }).unwrap());
        builder.build().to_vec()
    }

    #[test]
    fn complete_batches_are_counted_and_partial_batch_is_fetched_again() {
        let mut bytes = [batch(10, 3), batch(13, 2)].concat();
        let whole = bytes.len() as u64;
        bytes.extend_from_slice(batch(15, 1).get(..65).unwrap());
        let seen = walk(&bytes.into(), 11, true).unwrap();
        assert_eq!(seen, Fetched { next: 15, records: 5, bytes: whole });
    }

    #[test]
    fn gap_repetition_and_flipped_bit_are_errors() {
        let gap = [batch(10, 3), batch(14, 1)].concat();
        assert!(walk(&gap.into(), 10, false).unwrap_err().contains("offset 14 comes where 13"));
        let again = [batch(10, 3), batch(10, 3)].concat();
        assert!(walk(&again.into(), 10, false).is_err());
        let mut flipped = batch(10, 3);
        *flipped.last_mut().unwrap() ^= 1;
        assert!(walk(&flipped.into(), 10, true).is_err());
    }
}
