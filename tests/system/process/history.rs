//! Checks all records that were read against all that were acknowledged.

use std::collections::BTreeMap;

use harness::client::{self, NumberedRecord, Producer};
use harness::eventually;

/// Reads partition 0 when it has at least `count` records: the high watermark of a new leader rises only when
/// its followers fetch.
pub async fn read_at_least(count: usize, leader: &str, topic: &str) -> Vec<NumberedRecord> {
    eventually(&format!("{count} records are readable"), async || {
        let found = client::read_all(leader, topic, 0, 0).await;
        if found.len() >= count { Ok(found) } else { Err(format!("{} records", found.len())) }
    })
    .await
}

/// Every acknowledged record was read at its offset, exactly once and in order, and no other record was read.
/// `producers` wrote to one partition and have no batch in flight; `found` is the partition from its start.
pub fn check(producers: &[&Producer], found: &[NumberedRecord]) {
    let mut end = None;
    let mut next: BTreeMap<i64, i32> = BTreeMap::new();
    for record in found {
        assert!(end.is_none_or(|end| record.offset == end), "a gap before {record:?}: expected {end:?}");
        end = Some(record.offset + 1);
        let expected = next.entry(record.producer).or_default();
        assert_eq!(record.number, *expected, "lost, repeated or out of order: {record:?}");
        *expected += 1;
    }
    let by_offset: BTreeMap<i64, &NumberedRecord> =
        found.iter().map(|record| (record.offset, record)).collect();
    for producer in producers {
        let read = next.remove(&producer.id).unwrap_or_default();
        assert_eq!(read, producer.next_number, "records of producer {}", producer.id);
        for &(offset, number, count) in &producer.acked {
            for index in 0..count {
                let record = by_offset.get(&(offset + i64::from(index)));
                assert_eq!(
                    record.map(|record| (record.producer, record.number)),
                    Some((producer.id, number + index)),
                    "acknowledged at offset {}",
                    offset + i64::from(index)
                );
            }
        }
    }
    assert!(next.is_empty(), "records of unknown producers: {next:?}");
}

#[cfg(test)]
mod tests {
    use harness::client::NumberedRecord;

    use super::check;

    #[test]
    #[should_panic(expected = "lost, repeated or out of order")]
    fn duplicate_record_is_detected() {
        let found = [(0, 0), (1, 0)].map(|(offset, number)| NumberedRecord { offset, producer: 1, number });
        check(&[], &found);
    }

    #[test]
    #[should_panic(expected = "a gap before")]
    fn gap_is_detected() {
        let found = [(0, 0), (2, 1)].map(|(offset, number)| NumberedRecord { offset, producer: 1, number });
        check(&[], &found);
    }
}
