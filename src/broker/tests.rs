//! The guards of reads. Each test fails without its guard; the simulation has only a model of reads.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use ketcd_base::types::mutation::{Mutation, guarded};
use ketcd_base::types::{BrokerId, Clock, LeaderEpoch};
use ketcd_config::{self as config, LoadOptions, Mode, TopicConfig};
use ketcd_embedded_etcd::{EmbeddedEtcd, EmbeddedOptions};
use ketcd_log::Log;
use ketcd_log::testing::{Fixture, NOW, append_ok, at, batch};
use ketcd_metadata::image::BrokerImage;
use ketcd_metadata::{ConnectionOptions, Metadata, MetadataOptions};
use ketcd_protocol::error::ErrorCode;
use ketcd_replication::fetch_waiter::{PartitionKey, TopicKey};
use ketcd_replication::testing::{World, rules, topic};
use ketcd_replication::{Applied, Partition};
use tokio::runtime::Runtime;
use tokio::time::Instant;

use super::context::BrokerContext;
use super::fetch::Fetches;
use super::fetch::read::Reader;
use super::fetch::session::FetchPartition;
use super::fetch::{Content, FetchParams, Fetched, PartitionData};

/// Longer than any test takes.
const NEVER: Duration = Duration::from_secs(600);

/// Broker 1 with an embedded etcd. None of its tasks runs: a test calls their steps on its own thread.
struct IdleBroker {
    cx: Arc<BrokerContext>,
    _etcd: EmbeddedEtcd,
    runtime: Runtime,
    _logs: Fixture,
}

impl IdleBroker {
    fn start() -> Self {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let logs = Fixture::in_directory(support::directory());
        let etcd = runtime.block_on(EmbeddedEtcd::start(EmbeddedOptions::default())).unwrap();
        let connection =
            ConnectionOptions { request_timeout: NEVER, ..ConnectionOptions::new(vec![etcd.endpoint()]) };
        let options = MetadataOptions {
            node_id: Some(BrokerId(1)),
            session_ttl: NEVER,
            start_timeout: Duration::MAX,
            ..MetadataOptions::new(connection, "test", BrokerImage::default(), logs.path())
        };
        let no_files = Arc::new(|_: &Path| Err(io::ErrorKind::NotFound.into()));
        let defaults = LoadOptions { env: BTreeMap::new(), ..LoadOptions::from_process(Mode::Dev, no_files) };
        let config = Arc::new(config::load(&defaults).unwrap());
        let cx = runtime.block_on(async {
            let metadata = Metadata::connect(options).await.unwrap();
            BrokerContext::new(config, metadata, Arc::new(logs.dirs().clone()), Clock::system())
        });
        Self { cx, _etcd: etcd, runtime, _logs: logs }
    }

    /// Reads as a consumer that knows the leader epoch `epoch`.
    fn consume(&self, partition: &Arc<Partition>, from: i64, epoch: i32) -> Result<PartitionData, ErrorCode> {
        let asked = FetchPartition {
            key: PartitionKey { topic: TopicKey::Id(topic()), index: 0 },
            fetch_offset: from,
            max_bytes: 1_000,
            current_leader_epoch: Some(LeaderEpoch(epoch)),
            last_fetched_epoch: None,
            log_start: at(0),
            clean_end: at(0),
            cursor: None,
            sent: None,
        };
        let params = FetchParams {
            max_wait: Duration::ZERO,
            min_bytes: 0,
            max_bytes: 1_000,
            read_committed: false,
            follower: None,
            may_read_follower: false,
            near: None,
            permissions: None,
            pace: None,
            rotation: None,
            read_ahead: None,
        };
        let fetches = Fetches::new(self.cx.clone());
        let mut reader = Reader::new(&fetches, &params, Instant::now() + NEVER);
        let mut fetched = Fetched::unread(asked);
        let step = reader.begin(partition, &mut fetched).map_err(|error| error.code)?;
        let finished = self.runtime.block_on(reader.finish(partition, &mut fetched, step));
        finished.and(fetched.outcome).map_err(|error| error.code)
    }
}

impl Drop for IdleBroker {
    fn drop(&mut self) {
        self.runtime.block_on(self.cx.metadata.close());
    }
}

/// A log of three records that are not committed, each in its own segment.
fn filled_log(fixture: &Fixture) -> Arc<Log> {
    let log = fixture.log(TopicConfig { segment_bytes: 1_000, ..TopicConfig::default() });
    for _ in 0..3 {
        append_ok(&log, batch(NOW, &[&[0; 600]]));
    }
    log
}

/// Broker 1 leads this log in epoch 1, and broker 2 is in sync.
fn leader_of(log: Arc<Log>) -> Arc<Partition> {
    let world = World::with(&[1, 2], |state| state.leader_epoch = LeaderEpoch(1));
    let partition = Partition::new(
        log.partition().clone(),
        topic(),
        log,
        Clock::manual(NOW),
        Arc::default(),
        Arc::default(),
    );
    let state = Arc::clone(world.state());
    let me = world.me(1);
    partition.apply(&Applied { state, image: Arc::new(world.image), me, rules: rules(1) });
    partition.ready().wait_blocking().unwrap();
    partition
}

#[test]
fn consumer_with_another_leader_epoch_gets_no_records() {
    let broker = IdleBroker::start();
    guarded(&[Mutation::L8NoEpochCheck], || {
        let fixture = Fixture::in_directory(support::directory());
        let log = filled_log(&fixture);
        log.update_high_watermark(at(3));
        let partition = leader_of(log);
        let has_records = |epoch| {
            broker.consume(&partition, 0, epoch).map(|data| matches!(data.content, Content::Records(_)))
        };
        assert_eq!(has_records(0), Err(ErrorCode::FencedLeaderEpoch));
        assert_eq!(has_records(1), Ok(true));
        assert_eq!(has_records(2), Err(ErrorCode::UnknownLeaderEpoch));
    });
}

#[test]
fn consumer_beyond_the_high_watermark_of_a_new_leader_is_not_out_of_range() {
    let broker = IdleBroker::start();
    guarded(&[Mutation::C3OutOfRange], || {
        let fixture = Fixture::in_directory(support::directory());
        let partition = leader_of(filled_log(&fixture));
        let read = broker
            .consume(&partition, 2, 1)
            .map(|data| (data.high_watermark, matches!(data.content, Content::Nothing)));
        assert_eq!(read, Ok((at(0), true)));
    });
}
