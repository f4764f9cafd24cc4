//! Copies all partitions that one broker of the source leads.
//!
//! A lane fetches from that broker while it produces the previous response to the leaders of the mirrors. So
//! it holds at most two responses, whatever the backlog is. It handles no error: it ends the job of the
//! partition, and wakes the supervisor.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::join_all;
use ketcd_base::types::Clock;
use ketcd_base::types::mirror::{Stop, StopCause};
use ketcd_client::requests::mirrors::{COPY_TAG, CopiedFrom};
use ketcd_client::{BrokerConn, ClientError};
use ketcd_operations::client::records::Acks;
use ketcd_operations::prelude::*;
use ketcd_security::client::ClientSecurity;
use tokio::sync::{Notify, mpsc};

use super::cursor::Response;
use super::job::{Ending, Job};
use crate::clusters::at_source;
use crate::fetch::{Fetched, Wanted, fetch};

/// The `client.id` of the fetches and the Produce requests, with which a quota can limit the copy.
const CLIENT_ID: &str = "ketcd-mirror";
/// How long the source may wait for new records.
const FETCH_WAIT: Duration = Duration::from_millis(500);
/// How long a quota may hold back all records before that counts as a failure.
const THROTTLED_MAX: Duration = Duration::from_secs(20);
/// The smallest size of a response that a lane asks for. A new lane begins with it.
const FETCH_BYTES_MIN: i32 = 256 << 10;
/// A partition gets at least this much of a response, so that it is not read in many small pieces.
const PARTITION_BYTES_MIN: i32 = 1 << 20;

/// Opens connections to the brokers of one cluster.
#[derive(Debug, Clone)]
pub struct Connector {
    security: Arc<ClientSecurity>,
    timeout: Duration,
}

impl Connector {
    pub fn of(cluster: &Cluster) -> Self {
        Self { security: Arc::clone(&cluster.security), timeout: cluster.timeout }
    }

    /// Returns the `kept` connection, or a new one if the broker has closed it in the meantime.
    async fn reuse(&self, kept: Option<BrokerConn>, address: &str) -> Result<BrokerConn, ClientError> {
        if let Some(mut peer) = kept
            && peer.closed().now_or_never().is_none()
        {
            return Ok(peer);
        }
        BrokerConn::connect_as(&self.security, address, CLIENT_ID, self.timeout).await
    }
}

/// What a lane needs besides its jobs.
#[derive(Debug, Clone)]
pub struct LaneOptions {
    pub source: Connector,
    pub target: Connector,
    /// The largest response that the lane may ask for.
    pub fetch_bytes_max: i32,
    /// Notified when a job has ended.
    pub supervisor: Arc<Notify>,
}

/// Copies the jobs that arrive in `inbox`, until its sender is dropped and all jobs have ended.
pub async fn run(address: String, options: LaneOptions, mut inbox: mpsc::UnboundedReceiver<Arc<Job>>) {
    let mut reader = Reader {
        address,
        connector: options.source,
        peer: None,
        jobs: Vec::new(),
        throttled_for: Duration::ZERO,
    };
    let mut writer = Writer { connector: options.target, peers: BTreeMap::new() };
    let clock = Clock::system();
    let mut fetch_bytes = FETCH_BYTES_MIN;
    let mut parcels = Vec::new();
    loop {
        if reader.jobs.is_empty() {
            let Some(job) = inbox.recv().await else { return };
            reader.jobs.push(job);
        }
        reader.jobs.extend(std::iter::from_fn(|| inbox.try_recv().ok()));

        let begun = clock.moment();
        (parcels, ()) = tokio::join!(reader.read(fetch_bytes), writer.write(parcels));
        let took = clock.moment() - begun;
        fetch_bytes = adapted(fetch_bytes, took, reader.connector.timeout).min(options.fetch_bytes_max);

        let jobs = reader.jobs.len();
        reader.jobs.retain(|job| job.is_running());
        parcels.retain(|parcel| parcel.job.is_running());
        if reader.jobs.len() < jobs {
            options.supervisor.notify_one();
        }
    }
}

/// Returns the size of the next fetch after a round that `took` this long. On a slow link, a response of the
/// largest size would never arrive within the `timeout`.
fn adapted(fetch_bytes: i32, took: Duration, timeout: Duration) -> i32 {
    if took > timeout / 2 {
        (fetch_bytes / 4).max(FETCH_BYTES_MIN)
    } else if took < timeout / 8 {
        fetch_bytes.saturating_mul(2)
    } else {
        fetch_bytes
    }
}

/// What one Produce request carries for one partition.
#[derive(Debug)]
struct Parcel {
    job: Arc<Job>,
    batches: Bytes,
    records: u64,
    /// The end of the mirror after the batches.
    end: i64,
    /// The job stops after the batches.
    stop: Option<Stop>,
}

/// The half of a lane that fetches from the source.
struct Reader {
    address: String,
    connector: Connector,
    peer: Option<BrokerConn>,
    /// In the order of the next request.
    jobs: Vec<Arc<Job>>,
    /// How long the source's quota has made the lane wait since the last records.
    throttled_for: Duration,
}

impl Reader {
    async fn read(&mut self, fetch_bytes: i32) -> Vec<Parcel> {
        let asked_ms = Clock::system().now_ms();
        let fetched = match self.fetch(fetch_bytes).await {
            Ok(fetched) => fetched,
            Err(error) => {
                fail_all(self.jobs.iter(), &at_source(error.into()));
                return Vec::new();
            }
        };

        let now_ms = Clock::system().now_ms();
        let mut parcels = Vec::new();
        let mut served = Vec::new();
        for (job, data) in std::mem::take(&mut self.jobs).into_iter().zip(fetched.partitions) {
            let parcel = parcel_of(&job, data, asked_ms, now_ms);
            let has_batches = parcel.as_ref().is_some_and(|parcel| !parcel.batches.is_empty());
            if has_batches {
                served.push(job);
            } else {
                self.jobs.push(job);
            }
            parcels.extend(parcel);
        }
        // Among equals, the partitions for which the response had no room come first in the next request.
        self.jobs.extend(served);

        self.wait_for_quota(fetched.throttle, !parcels.is_empty()).await;
        parcels
    }

    /// Waits as the source's quota demands. Kafka never returns a batch that is larger than the quota of its
    /// whole window, so a lane that only waits fails its jobs, and the user hears of it.
    async fn wait_for_quota(&mut self, throttle: Duration, has_progressed: bool) {
        if has_progressed || throttle.is_zero() {
            self.throttled_for = Duration::ZERO;
        }
        if throttle.is_zero() {
            return;
        }

        if self.throttled_for >= THROTTLED_MAX {
            self.throttled_for = Duration::ZERO;
            let error = Error::failure(format!("the source's quota for {CLIENT_ID} lets no records through"));
            return fail_all(
                self.jobs.iter(),
                &error.help("raise its consumer_byte_rate to 1 MiB/s or more"),
            );
        }
        self.throttled_for += throttle;
        tokio::time::sleep(throttle).await;
    }

    async fn fetch(&mut self, fetch_bytes: i32) -> Result<Fetched, ClientError> {
        self.jobs.sort_by_cached_key(|job| job.cursor.lock().turns_behind());
        let behind = self.jobs.iter().filter(|job| job.cursor.lock().has_more_to_fetch()).count();
        let share = fetch_bytes / i32::try_from(behind).unwrap_or(i32::MAX).max(1);
        let bytes_max = share.max(PARTITION_BYTES_MIN);
        let wanted = self.jobs.iter().map(|job| {
            let offset = job.cursor.lock().fetch_offset();
            Wanted { place: &job.route.source, offset, bytes_max }
        });
        let wanted: Vec<_> = wanted.collect();

        // The connection is kept only after a success, because a late response may follow an error.
        let mut peer = self.connector.reuse(self.peer.take(), &self.address).await?;
        let fetched = fetch(&mut peer, &wanted, fetch_bytes, FETCH_WAIT).await?;
        self.peer = Some(peer);
        Ok(fetched)
    }
}

/// Returns what the mirror must be told after the source's response `data`, if anything.
fn parcel_of(
    job: &Arc<Job>,
    data: Outcome<fetch_response::PartitionData>,
    asked_ms: i64,
    now_ms: i64,
) -> Option<Parcel> {
    let data = data.map_err(|error| job.end(Ending::Failed(at_source(error)))).ok()?;
    if data.high_watermark < 0 {
        return None;
    }

    let response = Response {
        asked_ms,
        records: data.records.unwrap_or_default(),
        log_start: data.log_start_offset,
        high_watermark: data.high_watermark,
    };
    let mut cursor = job.cursor.lock();
    let tombstone_retention_ms = job.topic.tombstone_retention.lock().since(cursor.synced_ms());
    let chunk = cursor.fetched(&response, tombstone_retention_ms, now_ms);
    if chunk.batches.is_empty() && chunk.stop.is_none() && !cursor.starts_too_early() {
        return None;
    }

    let batches = chunk.batches.into();
    Some(Parcel { job: Arc::clone(job), batches, records: chunk.records, end: chunk.end, stop: chunk.stop })
}

/// The half of a lane that produces to the mirrors.
struct Writer {
    connector: Connector,
    /// By the address of the broker.
    peers: BTreeMap<String, BrokerConn>,
}

impl Writer {
    /// Sends one request to each leader, all at the same time.
    async fn write(&mut self, parcels: Vec<Parcel>) {
        let mut by_leader: BTreeMap<String, Vec<Parcel>> = BTreeMap::new();
        for parcel in parcels {
            by_leader.entry(parcel.job.route.target_address.clone()).or_default().push(parcel);
        }
        self.peers.retain(|_, peer| peer.closed().now_or_never().is_none());

        let connector = &self.connector;
        let requests = by_leader.into_iter().map(|(address, parcels)| {
            let kept = self.peers.remove(&address);
            async move {
                let sent = send(connector.reuse(kept, &address).await, &parcels).await;
                let peer = sent.map_err(|error| fail_all(parcels.iter().map(|it| &it.job), &error.into()));
                Some((address, peer.ok()?))
            }
        });
        let working = join_all(requests).await;
        self.peers.extend(working.into_iter().flatten());
    }
}

/// Produces `parcels` to their leader, and returns the connection if it can be used again.
async fn send(peer: Result<BrokerConn, ClientError>, parcels: &[Parcel]) -> Result<BrokerConn, ClientError> {
    let mut peer = peer?;
    let mut topics: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for parcel in parcels {
        topics.entry(parcel.job.route.target.topic_id).or_default().push(partition_data(parcel));
    }
    let topics = topics.into_iter().map(|(id, partitions)| {
        produce_request::TopicProduceData::default().with_topic_id(id).with_partition_data(partitions)
    });
    let request = ProduceRequest::default()
        .with_acks(Acks::All as i16)
        // The broker gives up first, so that its error says what is wrong.
        .with_timeout_ms(peer.timeout_ms() / 4 * 3)
        .with_topic_data(topics.collect());

    let response = peer.call(&request).await?;
    let mut results = BTreeMap::new();
    for topic in &response.responses {
        results.extend(topic.partition_responses.iter().map(|it| ((topic.topic_id, it.index), it)));
    }
    for parcel in parcels {
        let target = &parcel.job.route.target;
        note_result(parcel, results.get(&(target.topic_id, target.partition)).copied());
    }

    if let Ok(throttle_ms @ 1..) = u64::try_from(response.throttle_time_ms) {
        tokio::time::sleep(Duration::from_millis(throttle_ms)).await;
    }
    Ok(peer)
}

fn partition_data(parcel: &Parcel) -> produce_request::PartitionProduceData {
    let job = &parcel.job;
    let source = CopiedFrom { topic_id: job.source_topic_id, log_start: job.cursor.lock().source_start() };
    produce_request::PartitionProduceData::default()
        .with_index(job.route.target.partition)
        .with_records(Some(parcel.batches.clone()))
        .with_unknown_tagged_field(COPY_TAG, source.encode())
}

fn note_result(parcel: &Parcel, result: Option<&produce_response::PartitionProduceResponse>) {
    let job = &parcel.job;
    let Some(result) = result else {
        return job.end(Ending::Failed(Error::failure("the broker has not answered for the partition")));
    };
    if result.error_code == ErrorCode::RecordListTooLarge.code() {
        let mirror_end = job.cursor.lock().mirror_end();
        let stop = Stop { cause: StopCause::TooLarge, mirror_end, source_offset: mirror_end };
        return job.end(Ending::Stopped(stop));
    }
    if let Err(error) = check("the mirror refuses", result.error_code, result.error_message.as_deref()) {
        return job.end(Ending::Failed(error));
    }

    job.cursor.lock().acknowledge(parcel.end, result.log_start_offset);
    job.topic.copied_bytes.fetch_add(parcel.batches.len() as u64, Ordering::Relaxed);
    job.topic.copied_records.fetch_add(parcel.records, Ordering::Relaxed);
    if let Some(stop) = parcel.stop {
        job.end(Ending::Stopped(stop));
    }
}

fn fail_all<'a>(jobs: impl Iterator<Item = &'a Arc<Job>>, error: &Error) {
    for job in jobs {
        job.end(Ending::Failed(error.clone()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fetches_grow_while_they_are_quick_and_shrink_before_they_time_out() {
        let next = |took| adapted(4 << 20, Duration::from_secs(took), Duration::from_secs(10));
        assert_eq!([1, 3, 6].map(next), [8 << 20, 4 << 20, 1 << 20]);
    }
}
