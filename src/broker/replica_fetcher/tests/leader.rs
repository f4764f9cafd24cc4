//! A leader for tests: a socket, fetch sessions, and real partitions. A test can replace some responses.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicI32, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::{Buf as _, Bytes, BytesMut};
use kafka_protocol::messages::api_versions_response::ApiVersion;
use kafka_protocol::messages::{ApiVersionsResponse, ResponseHeader};
use kafka_protocol::protocol::Encodable as _;
use ketcd_base::types::{BrokerEpoch, BrokerId, LeaderEpoch, Moment, Offset, TopicId};
use ketcd_log::{ReadError, ReadOptions};
use ketcd_metadata::image::ReplicaEntry;
use ketcd_protocol::codec::header;
use ketcd_protocol::error::ErrorCode;
use ketcd_protocol::messages::fetch_request::FetchRequest;
use ketcd_protocol::messages::fetch_response::{
    EpochEndOffset, FetchResponse, FetchedPartition, FetchedTopic,
};
use ketcd_replication::fetch_waiter::{PartitionKey, TopicKey};
use ketcd_replication::follower::FetchPosition;
use ketcd_replication::{Partition, PartitionError};
use parking_lot::Mutex;
use support::Ports;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use crate::fetch::session::{FetchPartition, FetchSessions, SessionContext, SessionRequest};

/// A fault that a test sets for one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// Its records have a wrong CRC.
    Corrupt,
    Error(ErrorCode),
    /// Responses leave it out, as after one that the follower has ignored.
    Omitted,
}

/// The state behind the socket. It outlives the socket.
pub struct Leader {
    pub partitions: Vec<Arc<Partition>>,
    pub faults: Mutex<BTreeMap<i32, Fault>>,
    /// Requested positions: partition, fetch offset, and epoch of the last record.
    pub asked: Mutex<Vec<(i32, i64, i32)>>,
    pub senders: Mutex<BTreeSet<(i32, i64)>>,
    /// Maximum wait of each request, in ms.
    pub waits: Mutex<Vec<i32>>,
    /// The size limit of the latest request.
    pub max_bytes: AtomicI32,
    pub divergences: AtomicUsize,
    /// Responses with one of `faults`.
    pub failures: AtomicUsize,
    pub connections: AtomicUsize,
    /// Called for every requested position.
    pub inspect: Mutex<Option<OnFetch>>,
    sessions: FetchSessions,
    /// A follower still connects to a port that was closed, so no other test may get it.
    ports: Mutex<Vec<Ports>>,
}

/// Receives a partition and its fetch offset.
type OnFetch = Box<dyn Fn(i32, i64) + Send>;

/// The socket. Dropping it closes all connections.
pub struct Served {
    pub address: String,
    tasks: Arc<Mutex<Vec<JoinHandle<()>>>>,
}

impl Drop for Served {
    fn drop(&mut self) {
        self.tasks.lock().iter().for_each(JoinHandle::abort);
    }
}

impl Leader {
    pub fn new(partitions: Vec<Arc<Partition>>) -> Arc<Self> {
        Arc::new(Self {
            partitions,
            faults: Mutex::default(),
            asked: Mutex::default(),
            senders: Mutex::default(),
            waits: Mutex::default(),
            max_bytes: AtomicI32::new(0),
            divergences: AtomicUsize::new(0),
            failures: AtomicUsize::new(0),
            connections: AtomicUsize::new(0),
            inspect: Mutex::default(),
            sessions: FetchSessions::new(100, 64 << 20),
            ports: Mutex::default(),
        })
    }

    pub async fn serve(self: &Arc<Self>) -> Served {
        let port = Ports::reserve();
        let listener = TcpListener::bind(port.address()).await.unwrap();
        let address = port.address();
        self.ports.lock().push(port);
        let tasks: Arc<Mutex<Vec<JoinHandle<()>>>> = Arc::default();
        let leader = Arc::clone(self);
        let all = Arc::clone(&tasks);
        let accept = tokio::spawn(async move {
            while let Ok((socket, _)) = listener.accept().await {
                leader.connections.fetch_add(1, Ordering::SeqCst);
                let serving = tokio::spawn(Arc::clone(&leader).serve_connection(socket));
                all.lock().push(serving);
            }
        });
        tasks.lock().push(accept);
        Served { address, tasks }
    }

    /// Starts requests and sends responses in the order of the requests, as the broker does.
    async fn serve_connection(self: Arc<Self>, socket: TcpStream) {
        let (mut read, mut write) = socket.into_split();
        let (responses, mut to_send) = mpsc::channel::<JoinHandle<Bytes>>(16);
        let reading = async {
            loop {
                let Ok(size) = read.read_u32().await else { return };
                let mut frame = vec![0; size as usize];
                if read.read_exact(&mut frame).await.is_err() {
                    return;
                }
                let (header, body) = header::parse(&Bytes::from(frame)).unwrap();
                let response = match header.api_key {
                    18 => tokio::spawn(std::future::ready(versions(header.correlation_id))),
                    1 => self.fetch(header.api_version, header.correlation_id, &body),
                    other => panic!("a follower sent api {other}"),
                };
                if responses.send(response).await.is_err() {
                    return;
                }
            }
        };
        let writing = async {
            while let Some(response) = to_send.recv().await {
                let Ok(response) = response.await else { return };
                if write.write_all(&response).await.is_err() {
                    return;
                }
            }
        };
        tokio::select! {
            () = reading => {}
            () = writing => {}
        }
    }

    fn fetch(self: &Arc<Self>, version: i16, correlation_id: i32, body: &Bytes) -> JoinHandle<Bytes> {
        let request = FetchRequest::decode(body, version).unwrap();
        let from = request.replica();
        let from = ReplicaEntry { id: BrokerId(from.replica_id), epoch: BrokerEpoch(from.replica_epoch) };
        self.senders.lock().insert((from.id.get(), from.epoch.get()));
        self.waits.lock().push(request.max_wait_ms);
        self.max_bytes.store(request.max_bytes, Ordering::SeqCst);
        let key = |id, index| PartitionKey { topic: TopicKey::Id(TopicId::new(id).unwrap()), index };
        let leader_epoch = |raw: i32| (raw >= 0).then_some(LeaderEpoch(raw));
        let wanted = request.topics.iter().flat_map(|topic| {
            topic.partitions.iter().map(|it| FetchPartition {
                key: key(topic.id, it.index),
                fetch_offset: it.fetch_offset,
                max_bytes: it.max_bytes,
                current_leader_epoch: leader_epoch(it.current_leader_epoch),
                last_fetched_epoch: leader_epoch(it.last_fetched_epoch),
                log_start: Offset::new(it.log_start_offset).unwrap_or_default(),
                clean_end: Offset::new(it.clean_end).unwrap_or_default(),
                cursor: None,
                sent: None,
            })
        });
        let forgotten: Vec<_> = request
            .forgotten_topics
            .iter()
            .flat_map(|topic| topic.partitions.iter().map(|index| key(topic.id, *index)))
            .collect();
        let id = request.session_id;
        let epoch = request.session_epoch;
        let session = SessionRequest { id, epoch, uses_ids: true, follower: false };
        let begun = self.sessions.begin(session, wanted.collect(), &forgotten, Moment::BOOT);
        let frame = move |response: &FetchResponse| {
            Bytes::from(response.encode_frame(version, correlation_id).concat())
        };
        let (session, partitions) = match begun {
            Ok(session) => {
                let partitions = session.current().unwrap().session().partitions().to_vec();
                (session, partitions)
            }
            Err(_) => {
                let refused =
                    FetchResponse { error: ErrorCode::FetchSessionIdNotFound, ..FetchResponse::default() };
                return tokio::spawn(std::future::ready(frame(&refused)));
            }
        };
        let leader = Arc::clone(self);
        let wait = Duration::from_millis(request.max_wait_ms.unsigned_abs().into());
        tokio::spawn(async move {
            let deadline = tokio::time::sleep(wait);
            tokio::pin!(deadline);
            loop {
                let responses = leader.respond(from, &session, &partitions).await;
                let mut is_over = !responses.is_empty() || session.current().unwrap().is_superseded();
                if !is_over {
                    tokio::select! {
                        () = &mut deadline => is_over = true,
                        () = tokio::time::sleep(Duration::from_millis(2)) => {}
                    }
                }
                if is_over {
                    let id = leader.partitions[0].topic_id().uuid();
                    let topics = match responses.is_empty() {
                        true => Vec::new(),
                        false => vec![FetchedTopic { id, partitions: responses, ..FetchedTopic::default() }],
                    };
                    return frame(&FetchResponse {
                        session_id: session.id(),
                        topics,
                        ..FetchResponse::default()
                    });
                }
            }
        })
    }

    /// Returns responses for the partitions that have something new.
    async fn respond(
        &self,
        from: ReplicaEntry,
        session: &SessionContext,
        partitions: &[FetchPartition],
    ) -> Vec<FetchedPartition> {
        let mut responses = Vec::new();
        for asked in partitions {
            if self.faults.lock().get(&asked.key.index) == Some(&Fault::Omitted) {
                continue;
            }
            let one = self.answer_one(from, asked).await;
            let offsets = Offset::new(one.high_watermark).zip(Offset::new(one.log_start_offset));
            let is_new = !one.error.is_none()
                || one.diverging_epoch != EpochEndOffset::default()
                || !one.records.is_empty();
            if is_new && self.faults.lock().contains_key(&asked.key.index) {
                self.failures.fetch_add(1, Ordering::SeqCst);
            }
            let current = session.current().unwrap();
            let held = current.session().partitions().to_vec();
            let before = held.iter().find(|it| it.key == asked.key).and_then(|it| it.sent);
            current.note_sent([(&asked.key, offsets, None)]);
            if is_new || before != offsets {
                responses.push(one);
            }
        }
        responses
    }

    async fn answer_one(&self, from: ReplicaEntry, asked: &FetchPartition) -> FetchedPartition {
        let index = asked.key.index;
        let last = asked.last_fetched_epoch.map_or(-1, LeaderEpoch::get);
        self.asked.lock().push((index, asked.fetch_offset, last));
        if let Some(inspect) = self.inspect.lock().as_ref() {
            inspect(index, asked.fetch_offset);
        }
        let fault = self.faults.lock().get(&index).copied();
        if let Some(Fault::Error(error)) = fault {
            return FetchedPartition::failed(index, error);
        }
        let partition = &self.partitions[index as usize];
        partition.ready().await.unwrap();
        let log = partition.log();
        let offset = Offset::new(asked.fetch_offset).unwrap();
        let position = FetchPosition { offset, last_fetched_epoch: asked.last_fetched_epoch };
        let mut one = FetchedPartition::new(index);
        match partition.fetched_by_follower(from, position, asked.log_start, asked.current_leader_epoch) {
            Ok(None) => {}
            Ok(Some((epoch, end))) => {
                self.divergences.fetch_add(1, Ordering::SeqCst);
                one.diverging_epoch = EpochEndOffset { epoch: epoch.get(), end_offset: end.get() };
            }
            Err(PartitionError::Read(ReadError::OffsetOutOfRange { start, end, .. })) => {
                one.error = ErrorCode::OffsetOutOfRange;
                one.log_start_offset = start.get();
                one.high_watermark = end.get();
                return one;
            }
            Err(error) => {
                let code = match error {
                    PartitionError::FencedLeaderEpoch { .. } => ErrorCode::FencedLeaderEpoch,
                    PartitionError::UnknownLeaderEpoch { .. } => ErrorCode::UnknownLeaderEpoch,
                    _ => ErrorCode::NotLeaderOrFollower,
                };
                return FetchedPartition::failed(index, code);
            }
        }
        one.high_watermark = log.high_watermark().get();
        one.last_stable_offset = one.high_watermark;
        one.log_start_offset = log.log_start_offset().get();
        if one.diverging_epoch == EpochEndOffset::default() {
            let end = log.log_end_offset();
            // A few batches at a time, so that a copy takes many rounds.
            let options = ReadOptions { max_bytes: 300, min_one_batch: true, end, cursor: None };
            let read = log.read(offset, options).await.unwrap();
            let mut records = read.chunks.concat();
            if fault == Some(Fault::Corrupt)
                && let Some(last) = records.last_mut()
            {
                *last ^= 1;
            }
            if !records.is_empty() {
                one.records.push(Bytes::from(records));
            }
        }
        one
    }
}

fn versions(correlation_id: i32) -> Bytes {
    let fetch = ApiVersion::default().with_api_key(1).with_min_version(4).with_max_version(18);
    let response = ApiVersionsResponse::default().with_api_keys(vec![fetch]);
    let mut frame = BytesMut::new();
    ResponseHeader::default().with_correlation_id(correlation_id).encode(&mut frame, 0).unwrap();
    response.encode(&mut frame, 3).unwrap();
    let mut whole = BytesMut::from(&u32::try_from(frame.len()).unwrap().to_be_bytes()[..]);
    whole.extend_from_slice(frame.chunk());
    whole.freeze()
}
