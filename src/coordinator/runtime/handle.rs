//! A coordinator: sends each request to the shard of its key.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicU64, Ordering};

use arc_swap::ArcSwap;
use ketcd_base::error;
use ketcd_base::types::{Clock, LeaderEpoch, TopicId};
use ketcd_metadata::image::ClusterImage;
use ketcd_protocol::error::ErrorCode;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, oneshot};

use super::AnyCoordinator as _;
use super::active::Reply;
use super::log::CoordinatorLog;
use super::options::RuntimeOptions;
use super::owned_partition::OwnedShard;
use super::shard::{IntoCommand, Shard};
use super::shared::{RunTask, Shared};
use super::timer_waker::TimerWaker;

/// Number of shards that are loaded concurrently: each uses a thread.
const LOADS_AT_A_TIME: usize = 4;

/// A partition of the internal topic that this broker leads.
pub struct OwnedPartition {
    /// Partition index.
    pub index: i32,
    /// Id of the topic. A recreated topic has another one.
    pub topic: TopicId,
    /// The epoch in which this broker leads.
    pub epoch: LeaderEpoch,
    pub log: Arc<dyn CoordinatorLog>,
}

/// A coordinator of this broker. Cheap to share; every request takes one short lock of one shard.
pub struct Coordinator<S: Shard> {
    pub(super) shared: Arc<Shared<S>>,
    /// By partition.
    pub(super) shards: ArcSwap<BTreeMap<i32, Arc<OwnedShard<S>>>>,
    pub(super) changing: Mutex<()>,
    /// Number of partitions of the topic; 0 while it does not exist.
    pub(super) partitions: AtomicI32,
}

impl<S: Shard> Coordinator<S> {
    /// A coordinator without partitions. Must be called on the runtime that its tasks should use.
    pub fn new(
        options: RuntimeOptions,
        settings: S::Settings,
        image: Arc<ClusterImage>,
        clock: Clock,
        run_task: RunTask<S>,
    ) -> Arc<Self> {
        let shared = Shared {
            options,
            clock,
            settings: ArcSwap::from_pointee(settings),
            image: ArcSwap::new(image),
            run_task,
            loads: Semaphore::new(LOADS_AT_A_TIME),
            timer_waker: TimerWaker::new(),
            totals: Mutex::default(),
            runtime: Handle::current(),
            tickets: AtomicU64::new(0),
            stopping: AtomicBool::new(false),
        };
        Arc::new(Self {
            shared: Arc::new(shared),
            shards: ArcSwap::default(),
            changing: Mutex::new(()),
            partitions: AtomicI32::new(0),
        })
    }

    /// Sends a request to the shard of `key`. The call runs the step, so steps run in call order; the future
    /// waits until the response may be sent.
    ///
    /// Errors: NOT_COORDINATOR, COORDINATOR_LOAD_IN_PROGRESS, COORDINATOR_NOT_AVAILABLE. UNKNOWN_SERVER_ERROR
    /// if the records are too large for the log, as in Kafka.
    pub fn ask<A: IntoCommand<S>>(
        &self,
        key: &str,
        question: A,
    ) -> impl Future<Output = Result<A::Response, ErrorCode>> + Send + 'static + use<A, S> {
        self.ask_partition(self.partition_of(key), question)
    }

    /// Sends a request to the shard of the partition `index` of the internal topic. This is for a request
    /// that names a partition instead of a key. [`Coordinator::ask`] describes the order of requests and the
    /// errors.
    pub fn ask_partition<A: IntoCommand<S>>(
        &self,
        index: i32,
        question: A,
    ) -> impl Future<Output = Result<A::Response, ErrorCode>> + Send + 'static + use<A, S> {
        let asked = self.submit(index, question.into_command());
        respond::<S, A>(asked, self.shared.options.name)
    }

    /// Asks every shard of this broker.
    ///
    /// Errors: COORDINATOR_LOAD_IN_PROGRESS while a shard loads.
    pub async fn ask_all<A: IntoCommand<S> + Copy>(
        &self,
        question: A,
    ) -> Result<Vec<A::Response>, ErrorCode> {
        let shards = self.shards.load_full();
        let asked: Vec<_> = shards.values().map(|shard| shard.ask(question.into_command())).collect();
        let mut responses = Vec::with_capacity(asked.len());
        for asked in asked {
            match respond::<S, A>(asked, self.shared.options.name).await {
                Ok(response) => responses.push(response),
                // The new leader has this shard.
                Err(ErrorCode::NotCoordinator) => {}
                Err(code) => return Err(code),
            }
        }
        Ok(responses)
    }

    fn submit(&self, index: i32, command: S::Command) -> Result<oneshot::Receiver<Reply<S>>, ErrorCode> {
        match self.shards.load().get(&index) {
            Some(shard) => shard.ask(command),
            None if self.partitions.load(Ordering::Acquire) == 0 => Err(ErrorCode::CoordinatorNotAvailable),
            None => Err(ErrorCode::NotCoordinator),
        }
    }

    pub fn settings(&self) -> Arc<S::Settings> {
        self.shared.settings.load_full()
    }

    /// Replaces the settings. They apply from the next step on.
    pub fn set_settings(&self, settings: S::Settings) {
        self.shared.settings.store(Arc::new(settings));
    }

    /// Calls `look` with each loaded shard, under its lock: `look` must be short.
    pub fn inspect(&self, mut inspect: impl FnMut(&S)) {
        for shard in self.shards.load_full().values() {
            shard.inspect(&mut inspect);
        }
    }

    /// The partitions that this broker leads.
    pub fn partitions(&self) -> Vec<i32> {
        self.shards.load().keys().copied().collect()
    }

    /// Calls `inspect` with the shard of the partition `index`, under the shard's lock, so `inspect` must be
    /// short. Returns the leader epoch of the shard with the result, or `None` if the shard is not loaded.
    pub fn inspect_partition<T>(
        &self,
        index: i32,
        inspect: impl FnOnce(&S) -> T,
    ) -> Option<(LeaderEpoch, T)> {
        let shard = self.shards.load().get(&index).cloned()?;
        Some((shard.epoch, shard.inspect(inspect)?))
    }
}

/// Waits for the reply to a request and extracts the response.
async fn respond<S: Shard, A: IntoCommand<S>>(
    asked: Result<oneshot::Receiver<Reply<S>>, ErrorCode>,
    name: &'static str,
) -> Result<A::Response, ErrorCode> {
    // A dropped sender means that the shard is gone.
    let reply = asked?.await.unwrap_or(Err(ErrorCode::NotCoordinator))?;
    A::from_response(reply).ok_or_else(|| {
        error!(
            target: "ketcd::coordinator::runtime::coordinator",
            "a {name} shard returned the response to another request"
        );
        ErrorCode::UnknownServerError
    })
}
