//! One bad replica never changes what consumers read (rules S9, F9).

mod copies;
mod last_copy;
mod losses;
mod reassignments;
mod repairs;
mod table;

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use bytes::Bytes;
use harness::client::{self, fetch_partition, fetch_request, now_ms, produce, records_of};
use harness::eventually;
use harness::program::ketcd;
use ketcd::client::BrokerConn;
use ketcd::protocol::records::{BatchBuilder, NewRecord, batch};

use super::brokers::Brokers;

/// A segment is full after at most eight batches.
const SMALL_SEGMENTS: [(&str, &str); 2] = [("segment.index.bytes", "60"), ("index.interval.bytes", "0")];
const RECORDS: i64 = 28;

fn keyed(mut builder: BatchBuilder, key: &str, value: Option<&str>) -> Bytes {
    let value = value.map(str::as_bytes);
    builder.push(NewRecord { timestamp: now_ms(), key: Some(key.as_bytes()), value, headers: &[] }).unwrap();
    builder.build()
}

fn value_of(number: i64) -> String {
    format!("value {number}.")
}

/// The offsets and values that a consumer with `read_committed` gets from this broker, up to the end or to an
/// error.
async fn consume(
    peer: &mut BrokerConn,
    topic: &str,
    partition: i32,
    mut next: i64,
) -> Result<Vec<(i64, String)>, String> {
    let mut consumed = Vec::new();
    loop {
        let request = fetch_request(topic, vec![fetch_partition(partition, next)]).with_isolation_level(1);
        // Followers refuse this version.
        let data = peer.call_at(&request, 10).await.unwrap().responses.remove(0).partitions.remove(0);
        if data.error_code == 0 && next == data.high_watermark {
            return Ok(consumed);
        }

        let from = next;
        let aborted = data.aborted_transactions.unwrap_or_default();
        for item in batch::split(&data.records.unwrap_or_default()) {
            let (header, bytes) = item.map_err(|error| error.to_string())?;
            header.verify_crc(&bytes).map_err(|error| error.to_string())?;
            // Each transaction of these tests has one batch.
            let is_aborted = aborted
                .iter()
                .any(|it| (it.producer_id.0, it.first_offset) == (header.producer_id, header.base_offset));
            if !is_aborted && !header.is_control() {
                consumed.extend(records_of(Some(&bytes)).into_iter().map(|it| (it.offset, it.value)));
            }
            next = header.next_offset();
        }
        if next <= from {
            return Err(format!("error {} at offset {next}", data.error_code));
        }
    }
}

impl Brokers {
    /// Runs a command of the program against these brokers.
    fn command(&self, words: &str) -> (i32, String) {
        let line = format!("{words} -b {}", self.answering().join(","));
        ketcd(&line.split(' ').collect::<Vec<_>>())
    }

    /// Repeats a command until it exits with `code` and prints `text`.
    async fn until_command(&self, words: &str, code: i32, text: &str) {
        eventually(words, async || {
            let (found, output) = self.command(words);
            (found == code && output.contains(text)).then_some(()).ok_or(output)
        })
        .await;
    }

    async fn leader_of_t(&self) -> BrokerConn {
        let is_running = |id| self.running().contains(&id);
        let view = self
            .until("t", "a running broker leads", |view| {
                view.partitions.values().any(|it| is_running(it.leader))
            })
            .await;
        client::connect(&self.bootstrap(view.partitions[&0].leader)).await
    }

    /// Waits until the preferred replica of `t-0`, which is `id`, leads again.
    async fn until_led_by(&self, id: i32) {
        eventually("the preferred replica leads", async || {
            self.command("cluster elect");
            self.view("t").await.partitions[&0].leader == id
        })
        .await;
    }

    /// Appends a record to `t-0`, and returns its offset.
    async fn put(&self, key: &str, value: Option<&str>) -> i64 {
        eventually("a record is acknowledged", async || {
            let response =
                produce(&mut self.leader_of_t().await, "t", 0, keyed(BatchBuilder::new(), key, value)).await;
            if response.error_code == 0 { Ok(response.base_offset) } else { Err(format!("{response:?}")) }
        })
        .await
    }

    /// Starts a cluster whose topic `t` has [`RECORDS`] on these replicas.
    async fn filled(replicas: &[i32], configs: &[(&str, &str)]) -> Option<Self> {
        let brokers = Self::start(&["offsets.topic.num.partitions=1", "log.cleaner.backoff.ms=100"]).await?;
        brokers.create_topic(1, "t", &[replicas], configs).await;
        brokers.until_in_sync("t").await;
        for number in 0..RECORDS {
            brokers.put(&number.to_string(), Some(&value_of(number))).await;
        }
        Some(brokers)
    }

    /// Waits until a consumer of `t-0` that begins with the first of these offsets gets exactly them.
    async fn until_consumed(&self, expected: &[i64]) {
        eventually("the records are read", async || {
            let consumed = consume(&mut self.leader_of_t().await, "t", 0, expected[0]).await?;
            consumed
                .iter()
                .map(|(offset, _)| offset)
                .eq(expected)
                .then_some(())
                .ok_or(format!("{consumed:?}"))
        })
        .await;
    }

    /// The files of a log whose names end like this, in order.
    fn files(&self, id: i32, log: &str, ending: &str) -> Vec<PathBuf> {
        let all = fs::read_dir(self.data_of(id).join(log)).unwrap().map(|entry| entry.unwrap().path());
        let mut files: Vec<_> = all.filter(|path| path.to_str().unwrap().ends_with(ending)).collect();
        files.sort();
        files
    }

    /// Flips a bit of a record of `t-0`. The file changes in place, so the broker may run.
    fn flip_record(&self, id: i32, number: i64) {
        let value = value_of(number);
        for path in self.files(id, "t-0", ".log") {
            let bytes = fs::read(&path).unwrap();
            if let Some(at) = bytes.windows(value.len()).position(|part| part == value.as_bytes()) {
                let file = fs::File::options().write(true).open(path).unwrap();
                return file.write_all_at(&[bytes[at] ^ 1], at as u64).unwrap();
            }
        }
        panic!("broker {id} lacks record {number}");
    }

    /// Calls `change` while all brokers are stopped.
    async fn restart_all_after(&mut self, change: impl FnOnce(&Self)) {
        (1..=3).for_each(|id| assert!(self.stop(id).success()));
        change(self);
        for id in 1..=3 {
            self.restart(id).await;
        }
    }
}
