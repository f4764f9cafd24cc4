//! State shared by all shards of a coordinator.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use arc_swap::ArcSwap;
use futures_util::future::BoxFuture;
use ketcd_base::types::Clock;
use ketcd_metadata::image::ClusterImage;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;

use super::options::RuntimeOptions;
use super::shard::{Now, Shard, Ticket};
use super::timer_waker::TimerWaker;
use super::totals::Totals;

/// Runs a task of a shard and returns the command with its result.
pub type RunTask<S> =
    Box<dyn Fn(<S as Shard>::Task) -> BoxFuture<'static, <S as Shard>::Command> + Send + Sync + 'static>;

pub(super) struct Shared<S: Shard> {
    pub options: RuntimeOptions,
    pub clock: Clock,
    pub settings: ArcSwap<S::Settings>,
    pub image: ArcSwap<ClusterImage>,
    pub run_task: RunTask<S>,
    pub loads: Semaphore,
    pub timer_waker: TimerWaker,
    pub totals: Mutex<Totals>,
    /// The control runtime, for tasks that wait for the disk or for other brokers.
    pub runtime: Handle,
    /// The number of the next ticket.
    pub tickets: AtomicU64,
    pub stopping: AtomicBool,
}

impl<S: Shard> Shared<S> {
    pub fn now(&self) -> Now {
        let moment = self.clock.moment();
        let wall_ms = self.clock.latest_ms();
        Now { wall_ms, moment, uncertainty_ms: wall_ms.saturating_sub(self.clock.earliest_ms()).max(0) }
    }

    pub fn next_ticket(&self) -> Ticket {
        Ticket(self.tickets.fetch_add(1, Ordering::Relaxed))
    }

    pub fn is_stopping(&self) -> bool {
        self.stopping.load(Ordering::Acquire)
    }

    pub fn stop(&self) {
        self.stopping.store(true, Ordering::Release);
    }
}
