//! Delivers records to share groups. The decisions are made by
//! [`SharePartition`](ketcd_coordinator::share::partition::SharePartition).
//!
//! A request enters its session ([`sessions`]), which names the partitions. [`request`] applies the
//! acknowledgements; `fetch` waits for records, which `read` takes from the log. `turns` decides which of
//! the waiting fetches is woken.
//!
//! Requests never talk to a share coordinator. Tasks in the background load the state of a partition
//! (`slot`), store it (`loaded`) and write its dead letters (`dead_letters`); their requests are sent in
//! batches (`channel`). A request serves the partitions that are ready.
//!
//! Partitions that no member fetches are loaded at the request of their share coordinator ([`idle`]).
//!
//! Read first: [`request`].

mod channel;
mod dead_letters;
mod failures;
mod fetch;
pub mod idle;
mod loaded;
pub mod lost;
mod read;
pub mod request;
pub mod sessions;
mod slot;
pub mod state;
mod turns;

use std::sync::{Arc, Weak};

use ketcd_base::telemetry::line_limit::LineLimit;
use ketcd_base::types::memory::MemoryPool;
use ketcd_coordinator::share::ShareKey;
use parking_lot::Mutex;
use tokio::runtime::Handle;

use self::channel::Channels;
use self::sessions::ShareSessions;
use super::admin::Admin;
use super::context::BrokerContext;
use super::coordinators::Coordinators;
use super::peers::Peers;

/// Delivers the records of the partitions that this broker leads to share groups.
pub struct ShareGroups {
    /// For the tasks that a request starts.
    me: Weak<Self>,
    cx: Arc<BrokerContext>,
    peers: Arc<Peers>,
    admin: Arc<Admin>,
    coordinators: Arc<Coordinators>,
    sessions: ShareSessions,
    /// Limits each kind of log line.
    lines: LineLimit<&'static str>,
    channels: Channels,
    /// Share partitions of the groups that this broker coordinates, whose state was lost.
    lost: Mutex<Vec<ShareKey>>,
    /// The control runtime, for the tasks of share partitions: a data thread may be blocked by a disk.
    runtime: Handle,
}

impl ShareGroups {
    /// Must be called on the control runtime.
    pub fn new(
        cx: Arc<BrokerContext>,
        peers: Arc<Peers>,
        admin: Arc<Admin>,
        coordinators: Arc<Coordinators>,
    ) -> Arc<Self> {
        let keys = cx.broker_config();
        let bytes_max = MemoryPool::ShareSessions.of(keys.memory_limit_bytes);
        let sessions = ShareSessions::new(keys.groups.share.sessions_max, bytes_max);
        Arc::new_cyclic(|me| Self {
            me: Weak::clone(me),
            cx,
            peers,
            admin,
            coordinators,
            sessions,
            lines: LineLimit::default(),
            channels: Channels::default(),
            lost: Mutex::default(),
            runtime: Handle::current(),
        })
    }
}
