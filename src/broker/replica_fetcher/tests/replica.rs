//! Replicas of brokers with real logs, and the records and images that set their roles.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ketcd_base::types::{
    BrokerEpoch, BrokerId, Clock, LeaderEpoch, Offset, PartitionEpoch, TopicId, TopicName, TopicPartition,
};
use ketcd_config::{ReplicationConfig, TopicConfig};
use ketcd_log::testing::{NOW, open_dirs};
use ketcd_log::{AppendOptions, LogDirs, LogDirsOptions, LogOptions, ReadOptions, Storage};
use ketcd_metadata::image::{BrokerImage, ClusterImage, Endpoint, PartitionImage, ReplicaEntry};
use ketcd_protocol::records::{BatchBuilder, NewRecord};
use ketcd_replication::leader::Rules;
use ketcd_replication::{Applied, Partition};
use tempfile::TempDir;
use uuid::Uuid;

use crate::replica_fetcher::Fetchers;

/// The follower.
pub const ME: i32 = 1;

/// The logs of one broker, and its partitions.
pub struct Replica {
    pub me: ReplicaEntry,
    pub partitions: Vec<Arc<Partition>>,
    pub dirs: LogDirs,
    _root: TempDir,
}

pub fn topic() -> TopicId {
    TopicId::new(Uuid::from_u128(7)).unwrap()
}

pub fn at(raw: i64) -> Offset {
    Offset::new(raw).unwrap()
}

pub fn entry(id: i32) -> ReplicaEntry {
    ReplicaEntry { id: BrokerId(id), epoch: BrokerEpoch(100 + i64::from(id)) }
}

pub fn topic_config() -> TopicConfig {
    TopicConfig { retention_ms: None, ..TopicConfig::default() }
}

impl Replica {
    pub fn new(id: i32, partitions: i32, config: &TopicConfig) -> Self {
        let root = support::directory();
        let clock = Clock::manual(NOW);
        let dirs = open_dirs(LogDirsOptions {
            dirs: vec![root.path().to_owned()],
            node_id: BrokerId(id),
            cluster_id: None,
            clock: clock.clone(),
            storage: Storage::start(2),
            options: LogOptions { reserve_bytes: 0, ..LogOptions::default() },
        });
        let open = |index: i32| {
            let name = TopicPartition::new(TopicName::new("t").unwrap(), index);
            let log = dirs.open_log(&name, topic(), Arc::new(config.clone())).unwrap();
            Partition::new(name, topic(), log, clock.clone(), Arc::default(), Arc::default())
        };
        let partitions = (0..partitions).map(open).collect();
        Self { me: entry(id), partitions, dirs, _root: root }
    }

    pub fn take(&self, image: &Arc<ClusterImage>, state: &Arc<PartitionImage>) {
        for partition in &self.partitions {
            take_role(partition, self.me, image, state);
        }
    }

    pub fn bytes(&self, index: usize) -> Vec<u8> {
        let log = self.partitions[index].log();
        let mut next = log.log_start_offset();
        let mut bytes = Vec::new();
        while next < log.log_end_offset() {
            let options = ReadOptions {
                max_bytes: 1 << 20,
                min_one_batch: true,
                end: log.log_end_offset(),
                cursor: None,
            };
            let read = log.read(next, options).wait_blocking().unwrap();
            for chunk in &read.chunks {
                for batch in ketcd_protocol::records::batch::split(chunk) {
                    next = at(batch.unwrap().0.next_offset());
                }
                bytes.extend_from_slice(chunk);
            }
        }
        bytes
    }
}

/// Gives one partition of the broker `me` the role that `state` assigns to it.
pub fn take_role(
    partition: &Arc<Partition>,
    me: ReplicaEntry,
    image: &Arc<ClusterImage>,
    state: &Arc<PartitionImage>,
) {
    let rules = Rules { min_insync_replicas: 1, lag_max: Duration::from_secs(30), followers_serve: false };
    partition.apply(&Applied { state: Arc::clone(state), image: Arc::clone(image), me, rules });
    partition.ready().wait_blocking().unwrap();
}

/// Record of a partition with the replicas 0, 1 and 2. Brokers 0 and 2 lead, broker 1 follows.
pub fn record(leader: i32, epoch: i32, in_sync: &[i32]) -> Arc<PartitionImage> {
    Arc::new(PartitionImage {
        replicas: vec![BrokerId(0), BrokerId(1), BrokerId(2)],
        leader: Some(entry(leader)),
        leader_epoch: LeaderEpoch(epoch),
        isr: in_sync.iter().map(|id| entry(*id)).collect(),
        partition_epoch: PartitionEpoch(i64::from(epoch)),
        ..PartitionImage::assigned(Vec::new())
    })
}

pub fn image(addresses: &[(i32, &str)]) -> Arc<ClusterImage> {
    let mut image = ClusterImage::default();
    for id in 0..3 {
        let address =
            addresses.iter().find(|(of, _)| *of == id).map_or("127.0.0.1:1", |(_, address)| address);
        let (host, port) = address.rsplit_once(':').unwrap();
        let endpoint = Endpoint {
            listener: "PLAINTEXT".to_owned(),
            host: host.to_owned(),
            port: port.parse().unwrap(),
            security_protocol: "PLAINTEXT".to_owned(),
        };
        let broker = BrokerImage {
            endpoints: vec![endpoint],
            mod_revision: 1,
            ..BrokerImage::of(BrokerId(id), entry(id).epoch)
        };
        image.brokers.insert(BrokerId(id), Arc::new(broker));
    }
    Arc::new(image)
}

pub fn keys() -> ReplicationConfig {
    ReplicationConfig {
        // Longer than any test takes: a test that waits for the end of a poll fails.
        fetch_wait_max_ms: 3_600_000,
        socket_timeout: Duration::from_secs(3_600),
        fetch_backoff: Duration::from_millis(50),
        ..ReplicationConfig::default()
    }
}

/// Applies `state` to the follower, and makes it fetch from the leader.
pub fn follow(
    fetchers: &Fetchers,
    follower: &Replica,
    image: &Arc<ClusterImage>,
    state: &Arc<PartitionImage>,
) {
    fetchers.set_brokers(image, follower.me);
    follower.take(image, state);
    for partition in &follower.partitions {
        fetchers.follow(partition, state);
    }
}

pub fn batch(base: i64, epoch: i32, values: &[&str]) -> Bytes {
    let mut builder = BatchBuilder::new().base_offset(base).leader_epoch(epoch);
    for value in values {
        let record = NewRecord { timestamp: NOW, key: None, value: Some(value.as_bytes()), headers: &[] };
        builder.push(record).unwrap();
    }
    builder.build()
}

/// Appends as leader of `epoch`.
pub fn lead(partition: &Arc<Partition>, epoch: i32, values: &[&str]) {
    let options = AppendOptions::default();
    partition.log().append(batch(0, epoch, values), LeaderEpoch(epoch), options).wait_blocking().unwrap();
}

/// Fills a log with single records up to `end`. `epochs`: leader epochs and their start offsets.
pub fn fill(partition: &Arc<Partition>, epochs: &[(i32, i64)], end: i64) {
    for (number, (epoch, start)) in epochs.iter().enumerate() {
        let until = epochs.get(number + 1).map_or(end, |(_, next)| *next);
        for offset in *start..until {
            let bytes = batch(offset, *epoch, &[&format!("{epoch}-{offset}")]);
            partition.log().append_as_follower(bytes, LeaderEpoch(*epoch)).wait_blocking().unwrap();
        }
    }
}
