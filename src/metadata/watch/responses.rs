//! Converts watch responses to batches of whole revisions: joins fragments and combines queued responses.

use etcd_client::proto::{PbEvent, PbWatchResponse};
use etcd_client::{WatchRequestSender, WatchResponse, WatchResponseStream};
use futures_util::FutureExt as _;
use ketcd_base::types::mutation::{Mutation, mutated};

use super::error::WatchError;
use crate::etcd::client::Watch;
use crate::image::apply::{Change, KeyEvent};

/// Maximum number of events for which queued responses are combined into one batch, and so one image.
const BATCH_EVENTS_MAX: usize = 4_096;
/// `Event.type` of a deletion.
const DELETE: i32 = 1;

/// Events of whole revisions, in revision order.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Batch {
    pub events: Vec<KeyEvent>,
    /// A revision that the server has completely sent, or 0.
    pub progress: i64,
}

/// Why a watch ended.
#[derive(Debug, thiserror::Error)]
pub(crate) enum End {
    /// The stream ended: open it again at the revision of the image.
    #[error("{0}")]
    Stream(WatchError),
    /// Events are missing: read all keys again.
    #[error("{0}")]
    Reload(&'static str),
}

/// A stream of watch responses.
pub(crate) struct Responses {
    stream: WatchResponseStream,
    /// The first response, until the collector has taken it.
    created: Option<WatchResponse>,
    collector: Collector,
}

impl Responses {
    /// Splits a watch that was requested from revision `start` into its requests and its responses.
    pub fn split(Watch { stream, created }: Watch, start: i64) -> (WatchRequestSender, Self) {
        let (requests, stream) = stream.split();
        (requests, Self { stream, created, collector: Collector { start, ..Collector::default() } })
    }

    /// The next batch. Cancel safe: nothing read from the stream is lost.
    pub async fn next(&mut self) -> Result<Batch, End> {
        loop {
            let message = match self.created.take() {
                None => self.stream.message().await,
                created => Ok(created),
            };
            let response = match message {
                Ok(Some(WatchResponse(response))) => response,
                Ok(None) => return Err(End::Stream(WatchError::Ended)),
                Err(error) => return Err(End::Stream(error.into())),
            };
            self.collector.take(response)?;
            while self.collector.events.len() < BATCH_EVENTS_MAX {
                match self.stream.message().now_or_never() {
                    Some(Ok(Some(WatchResponse(response)))) => self.collector.take(response)?,
                    // The next call reaches the end again and reports it.
                    _ => break,
                }
            }
            if let Some(batch) = self.collector.batch() {
                return Ok(batch);
            }
        }
    }
}

/// Combines responses.
#[derive(Default)]
struct Collector {
    events: Vec<KeyEvent>,
    /// Number of `events` that belong to complete responses.
    whole: usize,
    progress: i64,
    /// The requested start revision of the watch.
    start: i64,
}

impl Collector {
    fn take(&mut self, response: PbWatchResponse) -> Result<(), End> {
        if response.compact_revision > 0 && !mutated(Mutation::E7NoResync) {
            return Err(End::Reload("the watch fell behind etcd's compaction"));
        }
        if response.canceled {
            return Err(End::Stream(WatchError::Canceled { reason: response.cancel_reason }));
        }
        let revision = response.header.map_or(0, |header| header.revision);
        // The server was rolled back, or this member is stale.
        if response.created && revision > 0 && revision + 1 < self.start {
            return Err(End::Reload("etcd is behind what this broker has seen"));
        }
        // The response to the create request contains a revision, but does not imply that all events up to it
        // were sent.
        if response.events.is_empty() {
            self.progress = self.progress.max(if response.created { 0 } else { revision });
            return Ok(());
        }
        self.events.extend(response.events.into_iter().filter_map(event));
        if !response.fragment {
            self.whole = self.events.len();
        }
        Ok(())
    }

    fn batch(&mut self) -> Option<Batch> {
        let progress = std::mem::take(&mut self.progress);
        let events: Vec<KeyEvent> = self.events.drain(..std::mem::take(&mut self.whole)).collect();
        (progress > 0 || !events.is_empty()).then_some(Batch { events, progress })
    }
}

fn event(event: PbEvent) -> Option<KeyEvent> {
    let kv = event.kv?;
    let change = if event.r#type == DELETE {
        Change::Delete
    } else {
        Change::Put { value: kv.value, create_revision: kv.create_revision }
    };
    Some(KeyEvent { key: kv.key, mod_revision: kv.mod_revision, change })
}

#[cfg(test)]
mod tests {
    use etcd_client::proto::{PbKeyValue, PbResponseHeader};

    use super::*;

    fn response(revision: i64, mod_revisions: &[i64], fragment: bool) -> PbWatchResponse {
        let events = mod_revisions
            .iter()
            .map(|mod_revision| PbEvent {
                kv: Some(PbKeyValue {
                    key: b"k".to_vec(),
                    mod_revision: *mod_revision,
                    ..Default::default()
                }),
                ..Default::default()
            })
            .collect();
        let header = Some(PbResponseHeader { revision, ..Default::default() });
        PbWatchResponse { header, events, fragment, ..Default::default() }
    }

    fn revisions(batch: Option<Batch>) -> (Vec<i64>, i64) {
        batch.map_or((vec![], 0), |Batch { events, progress }| {
            (events.iter().map(|event| event.mod_revision).collect(), progress)
        })
    }

    #[test]
    fn fragments_of_one_revision_are_joined() {
        let mut collector = Collector::default();
        collector.take(response(5, &[4, 5], true)).unwrap();
        assert_eq!(revisions(collector.batch()), (vec![], 0));
        collector.take(response(5, &[5], false)).unwrap();
        collector.take(response(6, &[6], true)).unwrap();
        assert_eq!(revisions(collector.batch()), (vec![4, 5, 5], 0));
        collector.take(response(6, &[6], false)).unwrap();
        assert_eq!(revisions(collector.batch()), (vec![6, 6], 0));
    }

    #[test]
    fn progress_is_used_but_the_revision_of_the_create_answer_is_not() {
        let mut collector = Collector::default();
        collector.take(PbWatchResponse { created: true, ..response(9, &[], false) }).unwrap();
        assert_eq!(revisions(collector.batch()), (vec![], 0));
        collector.take(response(9, &[], false)).unwrap();
        assert_eq!(revisions(collector.batch()), (vec![], 9));
    }

    #[test]
    fn compaction_and_cancellation_end_the_watch() {
        let mut collector = Collector::default();
        let cancelled =
            PbWatchResponse { canceled: true, cancel_reason: "no leader".into(), ..Default::default() };
        assert!(collector.take(cancelled).unwrap_err().to_string().contains("no leader"));
        let compacted = PbWatchResponse { canceled: true, compact_revision: 7, ..Default::default() };
        assert!(matches!(collector.take(compacted), Err(End::Reload(_))));
    }

    #[test]
    fn server_with_an_older_revision_is_detected() {
        let created = PbWatchResponse { created: true, ..response(9, &[], false) };
        let mut collector = Collector { start: 10, ..Collector::default() };
        collector.take(created.clone()).unwrap();
        assert_eq!(collector.batch(), None);
        let mut collector = Collector { start: 11, ..Collector::default() };
        assert!(matches!(collector.take(created), Err(End::Reload(_))));
    }
}
