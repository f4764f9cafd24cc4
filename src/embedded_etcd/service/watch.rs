//! Watch: one task per stream, with any number of watches on it.
//!
//! The task follows the visible revision and sends each watch its new events. The flow control of the stream
//! bounds the queue: a client that does not read falls behind in the log, and its watch ends with a
//! compaction error if it falls too far behind.

use std::collections::BTreeMap;

use etcd_client::proto::{PbEvent, PbWatchRequest, PbWatchRequestUnion, PbWatchResponse, PbWatchService};
use ketcd_base::types::task;
use tokio::sync::mpsc;
use tokio::time::{MissedTickBehavior, interval_at};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use super::super::key_range::{is_empty, key_range};
use super::super::watcher::{Due, Watcher};
use super::{ResponseStream, RpcResult, Service};

/// Maximum number of queued messages per stream.
const QUEUE: usize = 16;
/// Larger messages are split for a watch that allows it (etcd's request limit).
const FRAGMENT_BYTES: usize = 3 << 19;
/// The id in the response to a watch that was not created, and in progress notifications for the whole
/// stream.
const NO_WATCH: i64 = -1;

const DUPLICATE_ID: &str = "etcdserver: mvcc: duplicate watch ID provided on the WatchStream";
const EMPTY_RANGE: &str = "mvcc: watcher range is empty";

#[tonic::async_trait]
impl PbWatchService for Service {
    type WatchStream = ResponseStream<PbWatchResponse>;

    async fn watch(&self, request: Request<Streaming<PbWatchRequest>>) -> RpcResult<Self::WatchStream> {
        let (responses, queue) = mpsc::channel(QUEUE);
        let stream = WatchStream { shared: self.clone(), watchers: BTreeMap::new(), next_id: 0, responses };
        task::spawn_tracked(&self.tasks, stream.run(request.into_inner()));
        Ok(Response::new(Box::pin(ReceiverStream::new(queue))))
    }
}

/// The client has gone away.
struct Gone;

struct WatchStream {
    shared: Service,
    watchers: BTreeMap<i64, Watcher>,
    next_id: i64,
    responses: mpsc::Sender<Result<PbWatchResponse, Status>>,
}

impl WatchStream {
    async fn run(mut self, mut requests: Streaming<PbWatchRequest>) {
        let closing = self.shared.closing.clone();
        let responses = self.responses.clone();
        tokio::select! {
            biased;
            () = closing.cancelled() => {}
            () = responses.closed() => {}
            _ = self.serve(&mut requests) => {}
        }
    }

    async fn serve(&mut self, requests: &mut Streaming<PbWatchRequest>) -> Result<(), Gone> {
        let mut moves = self.shared.state.moves();
        let interval = self.shared.progress_interval;
        let mut notes = interval_at(tokio::time::Instant::now() + interval, interval);
        notes.set_missed_tick_behavior(MissedTickBehavior::Delay);
        // A client that has closed its side of the stream still receives events.
        let mut sends_requests = true;
        loop {
            tokio::select! {
                biased;
                request = requests.message(), if sends_requests => match request {
                    Ok(Some(PbWatchRequest { request_union: Some(request) })) => self.handle(request).await?,
                    Ok(Some(PbWatchRequest { request_union: None })) => {}
                    Ok(None) => sends_requests = false,
                    Err(_) => return Err(Gone),
                },
                moved = moves.changed() => {
                    moved.map_err(|_| Gone)?;
                    self.send_all_events().await?;
                }
                _ = notes.tick() => self.send_progress().await?,
            }
        }
    }

    async fn handle(&mut self, request: PbWatchRequestUnion) -> Result<(), Gone> {
        match request {
            PbWatchRequestUnion::CreateRequest(create) => {
                let visible = self.visible();
                let watcher = Watcher {
                    // No key means the smallest one.
                    key: if create.key.is_empty() { vec![0] } else { create.key },
                    range_end: create.range_end,
                    next_revision: if create.start_revision > 0 {
                        create.start_revision
                    } else {
                        visible + 1
                    },
                    puts: !create.filters.contains(&0),
                    deletes: !create.filters.contains(&1),
                    prev_kv: create.prev_kv,
                    fragment: create.fragment,
                    progress_notify: create.progress_notify,
                    recently_notified: false,
                };
                self.create(create.watch_id, watcher, visible).await
            }
            PbWatchRequestUnion::CancelRequest(cancel) => match self.watchers.remove(&cancel.watch_id) {
                Some(_) => {
                    let response = self.response(cancel.watch_id, self.visible());
                    self.send(PbWatchResponse { canceled: true, ..response }).await
                }
                None => Ok(()),
            },
            PbWatchRequestUnion::ProgressRequest(_) => {
                // First all events, then the progress up to which they are complete.
                let visible = self.send_all_events().await?;
                self.send(self.response(NO_WATCH, visible)).await
            }
        }
    }

    async fn create(&mut self, requested_id: i64, watcher: Watcher, visible: i64) -> Result<(), Gone> {
        let refusal = if is_empty(&key_range(&watcher.key, &watcher.range_end)) {
            Some(EMPTY_RANGE)
        } else if requested_id != 0 && self.watchers.contains_key(&requested_id) {
            Some(DUPLICATE_ID)
        } else {
            None
        };
        if let Some(reason) = refusal {
            let response = PbWatchResponse {
                created: true,
                canceled: true,
                cancel_reason: reason.to_owned(),
                ..self.response(NO_WATCH, visible)
            };
            return self.send(response).await;
        }
        let watch_id = if requested_id == 0 { self.free_id() } else { requested_id };
        self.send(PbWatchResponse { created: true, ..self.response(watch_id, visible) }).await?;
        // A new watch must not start below the compaction, even if the log reaches further back.
        let compacted = self.shared.state.read().0.map.compacted();
        if watcher.next_revision < compacted {
            return self.send(self.compacted(watch_id, visible, compacted)).await;
        }
        self.watchers.insert(watch_id, watcher);
        self.send_events(watch_id).await.map(|_| ())
    }

    fn free_id(&mut self) -> i64 {
        while self.watchers.contains_key(&self.next_id) {
            self.next_id += 1;
        }
        self.next_id += 1;
        self.next_id - 1
    }

    /// Sends every watch its pending events. Returns up to which revision.
    async fn send_all_events(&mut self) -> Result<i64, Gone> {
        let mut sent = self.visible();
        for watch_id in self.watchers.keys().copied().collect::<Vec<_>>() {
            sent = sent.min(self.send_events(watch_id).await?);
        }
        Ok(sent)
    }

    /// Sends one watch its pending events. Returns up to which revision.
    async fn send_events(&mut self, watch_id: i64) -> Result<i64, Gone> {
        loop {
            let (due, visible, fragment) = {
                let (store, visible) = self.shared.state.read();
                let Some(watcher) = self.watchers.get_mut(&watch_id) else { return Ok(visible) };
                let due = watcher.advance(&store.map, visible);
                watcher.recently_notified |= due != Due::Nothing;
                (due, visible, watcher.fragment)
            };
            match due {
                Due::Nothing => return Ok(visible),
                Due::Compacted(compacted) => {
                    self.watchers.remove(&watch_id);
                    self.send(self.compacted(watch_id, visible, compacted)).await?;
                }
                Due::Events(events) => {
                    let mut parts =
                        split(events, if fragment { FRAGMENT_BYTES } else { usize::MAX }).peekable();
                    while let Some(events) = parts.next() {
                        let fragment = parts.peek().is_some();
                        let response = self.response(watch_id, visible);
                        self.send(PbWatchResponse { events, fragment, ..response }).await?;
                    }
                }
            }
        }
    }

    /// Sends progress notifications to the watches that requested them and got no message since the last
    /// time.
    async fn send_progress(&mut self) -> Result<(), Gone> {
        for watch_id in self.watchers.keys().copied().collect::<Vec<_>>() {
            let visible = self.send_events(watch_id).await?;
            let Some(watcher) = self.watchers.get_mut(&watch_id) else { continue };
            let is_due = watcher.progress_notify && !watcher.recently_notified;
            watcher.recently_notified = false;
            if is_due {
                self.send(self.response(watch_id, visible)).await?;
            }
        }
        Ok(())
    }

    fn compacted(&self, watch_id: i64, visible: i64, compact_revision: i64) -> PbWatchResponse {
        PbWatchResponse { canceled: true, compact_revision, ..self.response(watch_id, visible) }
    }

    fn visible(&self) -> i64 {
        self.shared.state.read().1
    }

    fn response(&self, watch_id: i64, revision: i64) -> PbWatchResponse {
        PbWatchResponse { header: Some(self.shared.header(revision)), watch_id, ..Default::default() }
    }

    async fn send(&self, response: PbWatchResponse) -> Result<(), Gone> {
        self.responses.send(Ok(response)).await.map_err(|_| Gone)
    }
}

/// Splits events into messages of about `limit` bytes, at least one event each.
fn split(events: Vec<PbEvent>, limit: usize) -> impl Iterator<Item = Vec<PbEvent>> {
    let mut events = events.into_iter().peekable();
    std::iter::from_fn(move || {
        let mut part = vec![events.next()?];
        let mut bytes: usize = part.iter().map(size_bytes).sum();
        while let Some(event) = events.next_if(|event| bytes + size_bytes(event) <= limit) {
            bytes += size_bytes(&event);
            part.push(event);
        }
        Some(part)
    })
}

fn size_bytes(event: &PbEvent) -> usize {
    [&event.kv, &event.prev_kv].into_iter().flatten().map(|kv| kv.key.len() + kv.value.len() + 64).sum()
}
