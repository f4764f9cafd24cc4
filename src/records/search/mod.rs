//! Fills a page with the records that a filter finds, within limits of time and memory.

pub mod filter;
mod json;
pub mod page;
mod word;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use ketcd_base::types::Clock;
use ketcd_operations::prelude::*;
use ketcd_schemas::Decoder;
use serde_json::value::{RawValue, to_raw_value};

use self::filter::Filter;
use self::page::{Page, Rank};
use crate::decoding::{DecodingQueue, Undecoded};
use crate::format::RecordView;
use crate::reading::{Sink, TopicReader};

/// The most records of a response, and their size as JSON. A single record may have this size before it
/// becomes JSON.
pub const RECORDS_MAX: usize = 100;
pub const BYTES_MAX: usize = 2 << 20;
/// No more windows are begun after this time.
const TIME_MAX: Duration = Duration::from_millis(500);
/// The offsets in the first window of a partition, which doubles, and the most in the windows of all
/// partitions together.
const WINDOW_MIN: i64 = 8;
const WINDOWS_MAX: i64 = 100_000;

/// Puts the records that the filter finds on the page.
pub struct Finder {
    pub page: Page<Box<RawValue>>,
    filter: Option<Filter>,
    decoder: Option<Arc<Decoder>>,
    queue: DecodingQueue<Rank>,
    pub failed: BTreeMap<i32, String>,
    pub too_large: Vec<(i32, i64)>,
    pub undecoded: Option<String>,
}

impl Finder {
    /// `failed` has the partitions that cannot be read, with the causes.
    pub fn new(
        page: Page<Box<RawValue>>,
        filter: Option<Filter>,
        decoder: Option<Arc<Decoder>>,
        failed: BTreeMap<i32, String>,
    ) -> Self {
        let queue = DecodingQueue::default();
        Self { page, filter, decoder, queue, failed, too_large: Vec::new(), undecoded: None }
    }

    /// Reads windows until the page is complete or the time is over. They grow, since a record may have a few
    /// bytes or a megabyte.
    pub fn fill<'a>(
        mut self,
        cluster: &'a mut Cluster,
        topic: &'a MetadataResponseTopic,
    ) -> LocalBoxFuture<'a, Outcome<Self>> {
        Box::pin(async move {
            let clock = Clock::system();
            let mut width = WINDOW_MIN;
            let deadline = clock.moment() + TIME_MAX;
            loop {
                let windows = self.page.windows(width);
                let Some(most) = WINDOWS_MAX.checked_div(i64::try_from(windows.len()).unwrap_or(i64::MAX))
                else {
                    break;
                };
                self = self.read(cluster, topic, windows).await?;
                width = (width * 2).min(most).max(WINDOW_MIN);
                if clock.moment() > deadline {
                    break;
                }
            }
            Ok(self)
        })
    }

    async fn read(
        self,
        cluster: &mut Cluster,
        topic: &MetadataResponseTopic,
        windows: BTreeMap<i32, Range<i64>>,
    ) -> Outcome<Self> {
        let (firsts, ends) =
            windows.iter().map(|(index, window)| ((*index, window.start), (*index, window.end))).unzip();
        let mut reader = TopicReader::new(topic.clone(), firsts, Some(ends), self);
        let deadline = Clock::system().moment() + cluster.timeout;
        while !reader.is_done() {
            let before = (reader.next.clone(), reader.needs_aborted());
            reader.round(cluster).await?;
            let is_waiting = reader.is_behind() && Clock::system().moment() < deadline;
            // A new leader may have fewer records than the one that told the end.
            if !is_waiting && before == (reader.next.clone(), reader.needs_aborted()) {
                break;
            }
        }
        let mut finder = reader.sink;
        for (index, window) in windows {
            match reader.next.get(&index) {
                Some(next) if *next >= window.end => finder.page.pass(index, window.start..*next),
                Some(next) => {
                    let cause = format!("its leader returns no record at offset {next}");
                    finder.gives_up(index, &Error::new(ErrorKind::Temporary, cause));
                }
                None => {}
            }
        }
        Ok(finder)
    }

    /// Puts a record on the page, if the filter finds it.
    fn offer(&mut self, rank: Rank, record: &RecordView<'_>) -> Outcome {
        if self.filter.as_ref().is_none_or(|filter| filter.finds(record)) {
            let json = to_raw_value(record)?;
            let bytes = json.get().len();
            self.page.insert(rank, json, bytes);
        } else if self.undecoded.is_none() {
            self.undecoded = record.decoding_errors().next().map(|(_, why)| why.reason.clone());
        }
        Ok(())
    }
}

impl Sink for Finder {
    const RESPONSE_BYTES: i32 = 4 << 20;
    const MARKS_TRANSACTIONS: bool = true;

    /// A window is always read to its end.
    fn is_full(&self) -> bool {
        false
    }

    /// A small compressed batch can hold a record whose JSON needs more memory than the broker has.
    fn skips(&mut self, partition: i32, offset: i64, bytes: usize) -> bool {
        if bytes > BYTES_MAX && self.too_large.len() < RECORDS_MAX {
            self.too_large.push((partition, offset));
        }
        bytes > BYTES_MAX
    }

    fn gives_up(&mut self, partition: i32, error: &Error) -> bool {
        self.page.give_up(partition);
        self.failed.entry(partition).or_insert_with(|| error.cause.clone());
        true
    }

    async fn take(&mut self, record: RecordView<'_>) -> Outcome {
        let rank = self.page.rank(record.partition, record.offset, record.timestamp.unwrap_or(-1));
        let Some(rank) = rank else { return Ok(()) };
        let Some(decoder) = &self.decoder else { return self.offer(rank, &record) };
        self.queue.push(rank, Undecoded::new(&record, decoder).await);
        if self.queue.is_full() {
            self.flush().await?;
        }
        Ok(())
    }

    async fn flush(&mut self) -> Outcome {
        let Some(decoder) = self.decoder.clone() else { return Ok(()) };
        std::mem::take(&mut self.queue).drain(&decoder, |rank, record| self.offer(rank, &record)).await
    }
}
